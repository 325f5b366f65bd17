# What a user may set, in the inventory or with -e. README.md explains each.

# A checkout of Shoal, or an sdist or wheel made of one; on the controller.
shoal_source: "{{ playbook_dir | dirname }}"
# Each version has a folder here; the link `current` points to the one in use.
shoal_prefix: /opt/shoal
# The interpreter on the host that the virtual environment is made with: 3.11 or newer.
shoal_python: /usr/bin/python3
shoal_packages:
  - btrfs-progs # optional: for replicated volumes
  - restic # optional: for backups
  - ca-certificates
  - conmon
  - crun
  - haproxy # optional: for the HTTP ingress
  - iproute2
  - libnftables1
  - nftables
  - python3-venv
  - rsync # optional: for replicated volumes
  - tini
  - util-linux
# true installs what sync volumes need, too.
shoal_sync_volumes: false

# /etc/shoal/daemon.json
shoal_socket: unix:///var/run/docker.sock
shoal_labels: []
shoal_insecure_registries: []
shoal_registry_mirrors: []
shoal_log_level: info
# Any other setting of daemon.json, by its name there.
shoal_settings: {}

# false where the daemon is not run by systemd: then starting it and restarting it are up to you.
shoal_manage_service: true
# Whether shoald answers to docker.service, and the host gets a docker command, where Docker is absent.
shoal_as_docker: >-
  {{ shoal_settings.hosts | default([shoal_socket])
     | intersect(["unix:///var/run/docker.sock", "unix:///run/docker.sock"]) | length > 0 }}

# The command that speaks to the host's engine.
shoal_command: "{{ shoal_prefix }}/current/bin/shoal"
# The address at which the other nodes reach this host; empty: the one on the way to them.
shoal_advertise_addr: ""
# With autolock: the cluster's unlock key, for managers whose daemon is restarted. Keep it in a vault.
shoal_unlock_key: ""
# How long a node that leaves may take to stop its tasks.
shoal_drain_seconds: 120
