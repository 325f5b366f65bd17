# PostgreSQL that loses no commit with a host: a primary and two standbys under Patroni, on three hosts.
# Clients connect to db:5432, which is always the primary. docs/how-to/databases.md deploys it.
name: pg

x-member: &member
  build: .
  restart: unless-stopped
  deploy:
    replicas: 3
    placement: {max_replicas_per_node: 1}
    # The delay is Patroni's time to choose a synchronous standby, before the next replica stops.
    update_config: {parallelism: 1, delay: 10s}
    rollback_config: {parallelism: 1, delay: 10s}

services:
  db:
    <<: *member
    hostname: db-{{.Task.Slot}}
    command: [sh, /start-patroni.sh]
    init: true # as process 1, Patroni logs from a signal handler, which can deadlock it
    networks: [default, etcd]
    volumes: ["db:/data"]
    secrets: [postgres_password, replication_password, app_password]
    shm_size: 256m
    stop_grace_period: 1m
    depends_on:
      etcd: {condition: service_healthy}
    healthcheck:
      test: [CMD, sh, /check-health.sh]
      interval: 5s
      retries: 6 # longer than a failover, during which no standby streams
      start_period: 1h
      start_interval: 1s
    x-shoal:
      ready: {http: 8008/primary, standbys: true, interval: 1s, retries: 2}
      health.action: unready
      # A replica that starts empty on another host copies the primary's data.
      failover.after: ${REBUILD_AFTER:-10m}
      secret-env:
        PATRONI_SUPERUSER_PASSWORD: postgres_password
        PATRONI_RESTAPI_PASSWORD: postgres_password
        PATRONI_REPLICATION_PASSWORD: replication_password

  # Patroni keeps here who is the primary, and which standby has every commit.
  etcd:
    <<: *member
    hostname: etcd-{{.Task.Slot}}
    command: [python3, /start-etcd.py]
    networks: [etcd]
    volumes: ["etcd:/data"]
    healthcheck:
      test: [CMD, etcdctl, endpoint, health]
      interval: 10s
      start_period: 5m
      start_interval: 1s
    x-shoal:
      discovery.early: true
      health.action: unready
      failover.after: never

networks:
  default: {attachable: true}
  etcd: {internal: true} # etcd asks for no password, so nothing else belongs in this network

volumes:
  db: {name: "${COMPOSE_PROJECT_NAME}_db-{{.Task.Slot}}"}
  etcd: {name: "${COMPOSE_PROJECT_NAME}_etcd-{{.Task.Slot}}"}

secrets:
  postgres_password: {file: postgres_password.txt}
  replication_password: {file: replication_password.txt}
  app_password: {file: app_password.txt}
