cd /usr/local/lib/python3.*/dist-packages
for program in pip gunicorn celery flask; do
  printf '#!/bin/sh\nexec python3 -m %s "$@"\n' $program >/usr/local/bin/$program
  chmod 755 /usr/local/bin/$program
done

# Translations and maps are most of Django's files.
rm -rf bin django/contrib/gis django/contrib/*/locale
find django/conf/locale -mindepth 1 -maxdepth 1 -type d ! -name en -exec rm -r {} +

# Compile what each start would. Compiling everything takes several times as long.
python3 -m compileall -q gunicorn celery/app celery/worker celery/loaders celery/fixups django/templatetags
python3 -c '
import celery.apps.worker, celery.backends.base, celery.bin.celery, celery.concurrency.prefork, celery.events.state
import django.core.management.commands.migrate, django.core.wsgi, django.db.backends.postgresql.base
import django.middleware.common, django.views.debug, django.views.decorators.http
import encodings.idna, flask, gunicorn.app.wsgiapp, gunicorn.glogging, kombu.transport.redis, pika
'
