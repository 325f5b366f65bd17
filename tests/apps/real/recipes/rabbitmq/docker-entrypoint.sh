#!/bin/sh
set -eu
if [ "${1#rabbitmq}" != "$1" ] && [ "$(id -u)" = 0 ]; then
  chown -R rabbitmq: /var/lib/rabbitmq
  exec run-as rabbitmq "$0" "$@"
fi
exec "$@"
