# Puts a secret into every place that takes one, and makes most of them fail. It runs on a playground's host,
# where nothing listens on port 1. Every word that begins with "hush" is a secret, and so is all in ./made.
set -eux
fails() { if "$@"; then exit 1; fi; }
service() { docker service create -d --no-resolve-image --stop-grace-period 0s --restart-delay 1s --restart-max-attempts 3 --name "$@"; }
mkdir made project

# The cluster's own
docker swarm join-token -q worker >made/worker-token
docker swarm join-token -q manager >made/manager-token
fails docker swarm join --token SWMTKN-1-hushjoin 127.0.0.1:1
shoal user create --role admin helper >made/api-token
fails curl -fsS -H 'Authorization: Bearer hushbearer' 'http://127.0.0.1:2375/services/hushpath?token=hushquery'
docker node update --label-add key=hushnodelabel host1

# Notifications, backups, ACME, floating addresses and registries
shoal notify add --include-output hook 'http://user:hushhookpassword@127.0.0.1:1/hushhookpath?key=hushhookquery'
shoal notify add mail 'smtp://user:hushsmtp@127.0.0.1:1?from=a@example.test&to=b@example.test'
printf 'RESTIC_REST_USERNAME=hushrestuser\nRESTIC_REST_PASSWORD=hushrestpassword\n' >rest.env
printf 'AWS_ACCESS_KEY_ID=hushawsid\nAWS_SECRET_ACCESS_KEY=hushawskey\n' >s3.env
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=tls.test -addext subjectAltName=DNS:tls.test -keyout made/key -out certificate
export SHOAL_BACKUP_PASSPHRASE=hushbackuppassphrase
fails shoal backup setup --env-file rest.env rest:http://127.0.0.1:2375/backups
fails shoal backup setup --env-file s3.env s3:http://127.0.0.1:2375/backups
fails shoal backup setup --ssh-key made/key sftp://user@127.0.0.1:1//backups
shoal backup setup "$PWD/backups" &
printf hushexternalaccountbindingkey0000 | base64 >eab
echo "name:$(printf hushtsigkey | base64)" >tsig
shoal ingress update -d --acme https://127.0.0.1:1/hushacme --acme-eab-id husheabid --acme-eab-key-file eab \
  --acme-dns-server 127.0.0.1:1 --acme-dns-key-file tsig
shoal ingress update -d --acme-dns-server '' --acme-dns-command 'echo hushdnscommand; false'
shoal ingress address add 192.0.2.200 --command 'echo hushfloating; false'
fails docker login -u user -p hushlogin 127.0.0.1:1
echo "{\"auths\": {\"127.0.0.1:1\": {\"auth\": \"$(printf user:hushregistry | base64)\"}}}" >config.json
DOCKER_CONFIG=. service pull --with-registry-auth 127.0.0.1:1/app:hushtag
cat >helper <<'END'
#!/bin/sh
mkdir "$0.ran" 2>/dev/null || { echo hushhelpererror >&2; exit 1; }
echo '{"Username": "hushhelperuser", "Secret": "hushhelpersecret"}'
END
chmod +x helper
fails docker pull 127.0.0.1:2375/app  # with the helper's login
test -d helper.ran
fails docker pull 127.0.0.1:2375/app  # the helper fails

# Cluster volumes: the driver accepts the first password, and refuses the second
printf hushcsisecret | docker secret create disk -
docker volume create -d disk --type mount --secret password=disk -o secret=hushcsisecret accepted
docker volume create -d disk --type mount --secret password=disk -o secret=hushcsioption refused

# Services and containers
cat certificate made/key | docker secret create tls -
echo 'user:$5$salt$hushbasicauthG9NUT4Kh3xlZ3eQ67DxGrlYTTZlly7' | docker secret create staff -
echo hushsecret | docker secret create -l key=hushsecretlabel key -
echo hushconfig | docker config create settings -
echo '{{ secret "hushtemplate" }}' | docker config create --template-driver golang template -
docker network create -d overlay --label key=hushnetworklabel -o key=hushnetworkoption inside
service routed --replicas 0 -l shoal.http.host=tls.test -l shoal.http.port=80 -l shoal.http.tls=tls -l shoal.http.password=staff busybox
service issued -l shoal.http.host=shop.example.com -l shoal.http.port=80 -l shoal.http.tls=acme \
  -l 'shoal.backup.dump=sh -c "echo hushdump >&2; false"' -l shoal.backup.load=hushload \
  --log-driver loki --log-opt loki-url=http://user:hushloki@127.0.0.1:1/hushlokipath --log-opt loki-retries=1 \
  busybox sh -c 'echo hushshipped; sleep 1000'
service crash --secret key --config settings -l shoal.secret-env=KEY=key -e VALUE=hushvariable -l key=hushlabel \
  --container-label key=hushcontainerlabel busybox sh -c 'echo hushoutput $KEY $VALUE $(cat /settings); exit 3'
service entrypoint --entrypoint hushentrypoint busybox hushargument
service template --config template busybox true
service unhealthy --health-cmd 'echo hushhealth; false' --health-interval 100ms --health-retries 1 \
  -l 'shoal.container.pre-stop=sh -c "echo hushprestop >&2; false"' busybox sleep 1000
service unready -l 'shoal.ready.cmd=echo hushready; false' busybox sleep 1000
service hook -l 'shoal.container.post-start=sh -c "echo hushpoststart >&2; false"' busybox sleep 1000
service share --mount 'src=share,dst=/d,volume-opt=type=tmpfs,volume-opt=device=hushdevice,volume-opt=o=password=hushmount' busybox true
service disk --mount type=cluster,src=accepted,dst=/d busybox false
service bind --mount type=bind,src=/hushbind,dst=/d busybox true
service waiting --constraint node.labels.key==hushconstraint busybox true
fails docker run --pull never -e KEY=hushrunvariable -u hushuser busybox hushruncommand

wait $!
until docker service ps issued --format "{{.CurrentState}}" | grep -q Running; do sleep 0.2; done
shoal backup now &  # its dump fails

# A project: a build that fails, then a deployment that fails
cd project
echo DOT=hushdotenv >.env
echo FILE=hushenvfile >app.env
echo hushbuildsecret >token
cat >Dockerfile <<'END'
FROM busybox
ARG KEY
RUN --mount=type=secret,id=token echo hushdockerfile $KEY; cat /run/secrets/token; test "$KEY" = hushbuildargument
END
cat >compose.yaml <<'END'
name: shop
services:
  migrate:
    build: {context: ., args: {KEY: "${ARGUMENT}"}, secrets: [token]}
    env_file: app.env
    command: [sh, -c, "echo ${DOT} ${STORED} $$FILE; exit 4"]
    deploy: {mode: replicated-job, restart_policy: {condition: none}}
secrets: {token: {file: token}}
END
shoal env set STORED=hushstored
fails env ARGUMENT=hushwrongargument shoal deploy -y --resolve-image never
fails env ARGUMENT=hushbuildargument shoal deploy -y --resolve-image never
cd ..
fails wait $!

fails docker swarm update --external-ca protocol=cfssl,url=https://127.0.0.1:1/hushexternalca
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=root -days 3650 -keyout made/root-key -out root
fails docker swarm ca --rotate -d --ca-cert root --ca-key made/key
docker swarm ca --rotate -q --ca-cert root --ca-key made/root-key
docker swarm update --autolock
docker swarm unlock-key -q >made/unlock-key
