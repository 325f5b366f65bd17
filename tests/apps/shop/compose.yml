# A shop: orders in PostgreSQL, carts in Redis, reviews in SQLite.
services:
  web:
    image: shop
    command: [web]
    ports: ["8080:8000"]
    secrets: [db_password]
    depends_on:
      migrate: {condition: service_completed_successfully}
      redis: {condition: service_started}
      reviews: {condition: service_started}
    deploy:
      replicas: 2

  migrate:
    image: shop
    command: [migrate, "${SCHEMA:-1}"]
    secrets: [db_password]
    depends_on:
      db: {condition: service_healthy}
    deploy:
      mode: replicated-job

  db:
    image: postgres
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

  redis:
    image: redis
    command: [redis-server, --appendonly, "yes", --appendfsync, always]
    volumes: ["redis:/data"]

  reviews:
    image: shop
    command: [reviews]
    volumes: ["reviews:/data"]

  dump:
    image: postgres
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
      labels:
        shoal.schedule: "${DUMP_SCHEDULE:-30 4 * * *}"

volumes:
  db: {driver: shoal}
  redis: {driver: shoal}
  reviews: {driver: shoal}
  dumps: {}

secrets:
  db_password: {file: db_password.txt}
