add_user mysql 999 /var/lib/mysql /run/mysqld
rm -rf /etc/mysql /usr/bin/aria_* /usr/bin/myisam* /usr/bin/mariadb-binlog /usr/bin/innochecksum
mkdir -p /etc/mysql/conf.d
cat >/etc/mysql/my.cnf <<'CONFIG'
[client-server]
socket = /run/mysqld/mysqld.sock

[mariadbd]
datadir = /var/lib/mysql
pid-file = /run/mysqld/mysqld.pid
skip-name-resolve

!includedir /etc/mysql/conf.d/
CONFIG
