# Says what a machine has, as lines of NAME=VALUE, and changes nothing. Runs as root; $1 is the engine's socket.
# If $2 is `brief`, it leaves out which engine and which code that is.
[ ! -d /run/systemd/system ] || echo systemd=yes
[ ! -e /var/lib/shoal/swarm/state.json ] || echo member=yes
release=/opt/shoal/current
if [ "$2" != brief ] && [ -d $release ] && ! $release/bin/python -I -B -c 'import shoal.daemon.daemon' 2>/dev/null; then
  echo "broken=$(sed -n 's/^VERSION = "\(.*\)"$/\1/p' $release/lib/*/site-packages/cluster/values/version.py 2>/dev/null)"
fi
for file in /etc/resolv.conf /run/systemd/resolve/resolv.conf /run/NetworkManager/no-stub-resolv.conf \
  /run/dnsmasq/resolv.conf; do
  awk '$1 == "nameserver" { print "resolver=" $2 }' $file 2>/dev/null
done
ip -4 route show table all 2>/dev/null | grep -Ev ' table (local|2132[01]) ' | head -n 1000 | sed 's/^/route=/'
for program in haproxy rsync btrfs; do
  command -v $program >/dev/null || echo "lacks=$program"
done
if [ "$1" = /var/run/docker.sock ]; then
  for unit in docker.socket docker.service; do
    [ "$(systemctl show --property=Id --value $unit 2>/dev/null)" = shoald.service ] && continue
    if systemctl is-active --quiet $unit || systemctl is-enabled --quiet $unit; then echo docker=yes; fi 2>/dev/null
  done
fi
if command -v shoal >/dev/null; then
  [ "$2" = brief ] || echo "digest=$(shoal system digest 2>/dev/null)"
  for question in info $([ "$2" = brief ] || echo version); do
    printf '%s=%s\n' $question "$(shoal --host "unix://$1" $question --format json 2>/dev/null | tr -d '\n')"
  done
elif awk '{ print $NF }' /proc/net/unix | grep -qxF -e "$1" -e "$(readlink -f "$1")"; then
  echo docker=yes
fi
