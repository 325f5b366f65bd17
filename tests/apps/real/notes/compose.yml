# One container with SQLite, which migrates its database when it starts.
name: notes

services:
  app:
    build: .
    restart: unless-stopped
    volumes:
      - data:/data
    x-shoal:
      http: {host: "${SITE_HOST}", port: 8000}

volumes:
  data:
