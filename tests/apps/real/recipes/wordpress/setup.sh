add_user www-data 33 /var/www/html

# Debian spreads WordPress over the system by links. The official image has one folder, to copy to the volume.
find /usr/share/wordpress -type l ! -exec test -e {} \; -exec rm {} \;
rm -rf /usr/share/wordpress/.htaccess /usr/share/wordpress/wp-content/languages
mkdir -p /usr/src /etc/apache2
cp -rL /usr/share/wordpress /usr/src/wordpress
rm -r /usr/share/wordpress /var/lib/wordpress
cp wp-config.php /usr/src/wordpress/

# A test must not call wordpress.org, or send mail.
mkdir /usr/src/wordpress/wp-content/mu-plugins
cat >/usr/src/wordpress/wp-content/mu-plugins/offline.php <<'PHP'
<?php
add_filter('pre_http_request', fn() => new WP_Error('offline', 'This site makes no requests.'));
add_filter('pre_wp_mail', '__return_true');
PHP

ln -s /usr/bin/php8.* /usr/local/bin/php
ln -s /usr/lib/apache2/modules/libphp8.*.so /usr/lib/apache2/modules/libphp.so
for folder in /etc/php/*/apache2 /etc/php/*/cli; do
  printf 'extension=%s\n' ctype fileinfo iconv mysqlnd mysqli tokenizer xml dom >"$folder/php.ini"
  printf '%s\n' zend_extension=opcache display_errors=Off log_errors=On >>"$folder/php.ini"
done

cp apache2.conf /etc/apache2/
printf '#!/bin/sh\nrm -f /run/apache2.pid\nexec apache2 -DFOREGROUND "$@"\n' >/usr/local/bin/apache2-foreground
chmod 755 /usr/local/bin/apache2-foreground
