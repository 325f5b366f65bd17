# WordPress with MariaDB, from the official images.
name: blog

services:
  wordpress:
    image: wordpress:6
    restart: always
    environment:
      WORDPRESS_DB_HOST: db
      WORDPRESS_DB_NAME: wordpress
      WORDPRESS_DB_USER: wordpress
      WORDPRESS_DB_PASSWORD: ${DB_PASSWORD:?set it in .env}
      # The database stores the site's address. Without WP_HOME, a copy in staging sends its logins to production.
      WORDPRESS_CONFIG_EXTRA: |
        define('DISALLOW_FILE_EDIT', true);
        define('WP_HOME', (empty($$_SERVER['HTTPS']) ? 'http' : 'https') . '://${SITE_HOST}');
        define('WP_SITEURL', WP_HOME);
    volumes:
      - wordpress:/var/www/html
    depends_on: [db]
    x-shoal:
      http: {host: "${SITE_HOST:?set it in .env}", port: 80}

  db:
    image: mariadb:11.4
    restart: always
    environment:
      MARIADB_DATABASE: wordpress
      MARIADB_USER: wordpress
      MARIADB_PASSWORD: ${DB_PASSWORD}
      MARIADB_RANDOM_ROOT_PASSWORD: "1"
      MARIADB_AUTO_UPGRADE: "1"
    volumes:
      - db:/var/lib/mysql

volumes:
  db:
  wordpress:
