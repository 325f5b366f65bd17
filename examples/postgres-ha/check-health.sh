#!/bin/sh
# A replica is healthy if it is the primary, or a standby that streams from the primary and has caught up.
streams="SELECT NOT pg_is_in_recovery() OR EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming')"
answer=$(psql -Atc "$streams") || exit 1
if [ "$answer" != t ]; then
  echo "this standby does not stream from a primary"
  exit 1
fi
exec curl --fail --silent --show-error "http://127.0.0.1:8008/read-only?lag=16MB"
