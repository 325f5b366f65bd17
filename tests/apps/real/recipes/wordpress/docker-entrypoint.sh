#!/bin/sh
# The program lives in the volume, beside its uploads: the first start copies it there.
set -eu
if [ "$1" = apache2-foreground ] && [ ! -e index.php ]; then
  echo "Copying WordPress to $PWD" >&2
  cp -r /usr/src/wordpress/. .
  chown -R www-data: .
fi
exec "$@"
