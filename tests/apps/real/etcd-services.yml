# Three members of etcd as services of their own. A member is healthy only while it has a quorum.
name: kv

x-member: &member
  image: etcd:3
  healthcheck: {test: [CMD, etcdctl, endpoint, health], interval: 2s, start_period: 2m}

x-settings: &settings
  ETCD_DATA_DIR: /etcd-data
  ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
  ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
  ETCD_INITIAL_CLUSTER: etcd-1=http://etcd-1:2380,etcd-2=http://etcd-2:2380,etcd-3=http://etcd-3:2380
  ETCD_LOGGER: zap
  REVISION: ${REVISION}

services:
  etcd-1:
    <<: *member
    environment:
      <<: *settings
      ETCD_NAME: etcd-1
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd-1:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd-1:2379
    volumes: ["data-1:/etcd-data"]
  etcd-2:
    <<: *member
    environment:
      <<: *settings
      ETCD_NAME: etcd-2
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd-2:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd-2:2379
    volumes: ["data-2:/etcd-data"]
  etcd-3:
    <<: *member
    environment:
      <<: *settings
      ETCD_NAME: etcd-3
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd-3:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd-3:2379
    volumes: ["data-3:/etcd-data"]

volumes: {data-1: {}, data-2: {}, data-3: {}}

networks:
  default: {attachable: true}
