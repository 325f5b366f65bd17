#!/bin/sh
# The host name, such as db-2, stays with the replica wherever it runs, and the others reach it by that name.
set -eu
PATRONI_NAME=$(hostname)
export PATRONI_NAME
export PATRONI_POSTGRESQL_CONNECT_ADDRESS="$PATRONI_NAME:5432" PATRONI_RESTAPI_CONNECT_ADDRESS="$PATRONI_NAME:8008"

# A backup copies the replicas at different moments, so a restored standby can be ahead of the primary. It then stays
# on its old timeline, and commits wait for it. Patroni notices that, and rewinds the standby, only when PostgreSQL starts.
timeline() { curl --fail --silent --max-time 5 "$1" | grep -o '"timeline": [0-9]*'; }
is_left_behind() {
  own=$(timeline http://127.0.0.1:8008/replica) && primary=$(timeline http://db:8008/primary) && [ "$own" != "$primary" ] &&
    [ "$(psql -Atc "SELECT status FROM pg_stat_wal_receiver")" != streaming ]
}
while sleep 10; do
  if is_left_behind && sleep 10 && is_left_behind; then
    echo "stopping PostgreSQL, so that Patroni rewinds this standby to the primary's timeline"
    pg_ctl stop --pgdata /data/postgres || true
  fi
done &

exec patroni /patroni.yml
