# The table of who can reach what. The story that plays it gives these:
#   up STACK             deploys the file on standard input
#   ask STACK SERVICE SCRIPT
#   PORTS                the target's ports 8401:80 and, if the tool can publish one on loopback, 8402:81
#   PROXY                the port 80:80
#   NEAR, FAR            keys of `deploy` that place a service on host1, and on another host if there is one
# Every service publishes a port, so that all of them are in `ingress`.

# A cell lists the ways that lead to its row's port: `direct`, at any address of the container, and `published`,
# at any address of the host that the caller knows or can guess.
probes() { # HOST_ADDRESS...: prints a script, which prints "ROW WAY" for each way that works
  cat <<END
try() { timeout 3 busybox wget -qO /dev/null --header 'Host: $S.test' http://\$3 2>/dev/null && echo \$1 \$2; }
for at in $TARGET; do
  try published direct \$at:80 & try loopback direct \$at:81 & try unpublished direct \$at:82 & try routed direct \$at:83 &
done
for at in $*; do
  try published published \$at:8401 & try loopback published \$at:8402 & try routed published \$at:80 &
done
try outside direct $CLIENT:8409 & wait
END
}
from_service() { ask "$@" "$(probes $HOST1 '$(gateway) $(own "" | grep -v ^127 | sed "s/[0-9]*$/1/")')"; } # STACK SERVICE
from_host() { docker run --rm --pull never --network host web sh -c "$(probes $HOST1 127.0.0.1)"; }
from_client() { sh -c "$(probes $HOST1)"; }

column() { # NAME COMMAND PUBLISHED LOOPBACK UNPUBLISHED ROUTED OUTSIDE: the last five are the wanted cells
  local name=$1 command=$2 row wanted=() rows=(published loopback unpublished routed outside); shift 2
  for row in "${rows[@]}"; do
    [[ $row = loopback && $PORTS != *8402* ]] || wanted+=("$row=$1"); shift
  done
  cells() {
    local ways; ways=$($command | sort -u)
    for row in "${wanted[@]%=*}"; do echo "$row=$(sed -n "s/^$row //p" <<<"$ways" | paste -sd+ | grep . || echo closed)"; done
  }
  local got=($(await "${wanted[*]}" cells))
  for n in "${!wanted[@]}"; do see "${wanted[n]%=*} from $name" "${wanted[n]#*=}" echo "${got[n]#*=}"; done
}

table() {
  touch index.html; busybox httpd -f -p 8409 &
  local web="image: web, restart: always" proxy=
  if [ "$COMPOSE" = "shoal compose" ]; then
    shoal --host "unix://$PLAYGROUND/host1/shoal.sock" ingress enable
  else # Docker has no routes, so its users publish a proxy
    proxy="proxy: {$web, ports: [$PROXY], deploy: {$NEAR}}"
  fi
  up $S <<END
services:
  target:
    {$web, ports: [$PORTS], command: "sh -c 'for port in 81 82 83; do httpd -h /www -p \$\$port; done; exec serve'",
     deploy: {labels: {shoal.http.host: $S.test, shoal.http.port: "83"}, $NEAR}}
  sibling: {$web, ports: ["8403:80"], deploy: {$FAR}}
  apart: {$web, ports: ["8404:80"], networks: [apart], deploy: {$FAR}}
  inner: {$web, ports: ["8405:80"], networks: [inside], deploy: {$NEAR}}
  $proxy
networks: {apart: {}, inside: {internal: true}}
END
  up $S-other <<<"services: {neighbour: {$web, ports: ['8406:80'], deploy: {$FAR}}}"
  need yes works ask $S target "get 127.0.0.1"
  TARGET=$(ask $S target 'own "" | grep -v ^127' | xargs)

  local both=direct+published columns=()
  #      who                              how                               published  loopback  unpublished  routed     outside
  column "the same stack"                 "from_service $S sibling"         $both      direct    direct       $both      direct & columns+=($!)
  column "another network of the stack"   "from_service $S apart"           published  closed    closed       published  direct & columns+=($!)
  column "another stack"                  "from_service $S-other neighbour" published  closed    closed       published  direct & columns+=($!)
  column "an internal service"            "from_service $S inner"           closed     closed    closed       closed     closed & columns+=($!)
  column "the host"                       from_host                         $both      $both     direct       $both      direct & columns+=($!)
  column "another machine"                from_client                       published  closed    closed       published  direct & columns+=($!)
  wait "${columns[@]}"; sort -o seen seen
  [ -n "$proxy" ] || shoal --host "unix://$PLAYGROUND/host1/shoal.sock" ingress disable
}
