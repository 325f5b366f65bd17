add_user rabbitmq 999 /var/lib/rabbitmq /var/log/rabbitmq /etc/rabbitmq /etc/rabbitmq/conf.d
[ -e /bin/bash ] || ln -s /usr/bin/bash /bin/bash
rm -rf /opt/conda/lib/perl5 /opt/conda/lib/erlang/lib/*/src /opt/conda/lib/erlang/lib/*/doc

# The data goes to /var/lib/rabbitmq/mnesia/rabbit@HOSTNAME.
sed -i 's/^SYS_PREFIX=.*/SYS_PREFIX=/' /opt/conda/lib/rabbitmq/sbin/rabbitmq-defaults
printf '%s\n' 'log.console = true' 'loopback_users.guest = false' >/etc/rabbitmq/conf.d/10-defaults.conf
