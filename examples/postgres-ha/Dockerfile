FROM debian:13-slim
RUN apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends \
      postgresql-17 patroni python3-etcd etcd-server etcd-client curl \
 && rm -rf /var/lib/apt/lists/* /var/lib/postgresql/17 \
 && install -d -o postgres -g postgres /data
ENV PATH=/usr/lib/postgresql/17/bin:$PATH PATRONICTL_CONFIG_FILE=/patroni.yml
COPY patroni.yml start-patroni.sh check-health.sh create-app.sh start-etcd.py /
USER postgres
