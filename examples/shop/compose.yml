# A shop: orders in PostgreSQL, carts in Redis, reviews in SQLite. docs/tutorial.md deploys it.
name: shop

x-store: &store
  failover.after: ${FAILOVER_AFTER:-5m}

x-replicated: &replicated
  driver: shoal
  driver_opts:
    every: ${COPY_EVERY:-1m}

services:
  web:
    build: .
    command: [web]
    restart: unless-stopped
    secrets: [db_password]
    depends_on:
      migrate: {condition: service_completed_successfully}
      redis: {condition: service_started}
      reviews: {condition: service_started}
    healthcheck:
      test: [CMD, python3, -c, "import urllib.request as r; r.urlopen('http://127.0.0.1:8000/health')"]
      interval: 10s
      start_period: 30s
      start_interval: 1s
    deploy:
      replicas: 2
    x-shoal:
      http:
        host: ${SHOP_HOST:-shop.example.org}
        port: 8000
        tls: ${SHOP_TLS:-shop-tls}

  migrate:
    build: .
    command: [migrate, "${SCHEMA:-1}"]
    secrets: [db_password]
    depends_on:
      db: {condition: service_healthy}
    deploy:
      mode: replicated-job

  db:
    image: postgres:17
    restart: unless-stopped
    environment:
      POSTGRES_DB: shop
      POSTGRES_PASSWORD_FILE: /run/secrets/db_password
    secrets: [db_password]
    volumes: ["db:/var/lib/postgresql/data"]
    healthcheck:
      test: [CMD, pg_isready, --host, 127.0.0.1, --username, postgres]
      interval: 5s
      start_period: 2m
      start_interval: 1s
    stop_grace_period: 1m
    x-shoal: *store

  redis:
    image: redis:7
    restart: unless-stopped
    command: [redis-server, --appendonly, "yes", --appendfsync, always]
    volumes: ["redis:/data"]
    x-shoal: *store

  reviews:
    build: .
    command: [reviews]
    restart: unless-stopped
    volumes: ["reviews:/data"]
    x-shoal: *store

  dump:
    image: postgres:17
    restart: on-failure
    command:
      - sh
      - -c
      - >-
        PGPASSWORD=$$(cat /run/secrets/db_password)
        pg_dump --host db --username postgres --format custom --file /dumps/new shop
        && mv /dumps/new /dumps/shop-$$(date +%a).dump
    secrets: [db_password]
    volumes: ["dumps:/dumps"]
    deploy:
      mode: replicated-job
    x-shoal:
      schedule: "${DUMP_SCHEDULE:-30 4 * * *}"

volumes:
  db: *replicated
  redis: *replicated
  reviews: *replicated
  dumps: {}

secrets:
  db_password: {file: db_password.txt}
