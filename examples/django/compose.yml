# Django under gunicorn behind its own nginx, with PostgreSQL, Redis, a Celery worker and shared uploads.
name: photos

x-app: &app
  build: .
  restart: unless-stopped
  environment:
    SITE_HOST: ${SITE_HOST:?set it in .env}
    SECRET_KEY: ${SECRET_KEY:?set it in .env}
    DB_PASSWORD: ${DB_PASSWORD:?set it in .env}
  volumes:
    - media:/app/media
  depends_on:
    db: {condition: service_healthy}
    redis: {condition: service_started}

services:
  nginx:
    image: nginx:1.28
    restart: unless-stopped
    volumes:
      - ./nginx.conf:/etc/nginx/conf.d/default.conf:ro
      - media:/app/media:ro
    depends_on: [web]
    x-shoal:
      http: {host: "${SITE_HOST}", port: 80}

  web:
    <<: *app
    expose: ["8000"]

  worker:
    <<: *app
    command: celery --app photos.tasks worker --concurrency 1
    stop_grace_period: 5m

  db:
    image: postgres:17.6
    restart: unless-stopped
    environment:
      POSTGRES_USER: photos
      POSTGRES_PASSWORD: ${DB_PASSWORD}
    volumes:
      - db:/var/lib/postgresql/data
    healthcheck:
      test: [CMD-SHELL, pg_isready --host 127.0.0.1 --username photos]
      interval: 10s
      timeout: 5s
      retries: 5

  redis:
    image: redis:7.4
    restart: unless-stopped
    command: redis-server --appendonly yes --appendfsync always
    volumes:
      - redis:/data

volumes:
  db:
  media:
  redis:
