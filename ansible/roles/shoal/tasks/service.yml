- name: Write the service's unit
  ansible.builtin.template:
    src: shoald.service.j2
    dest: /etc/systemd/system/shoald.service
    mode: "0644"
  register: shoal_unit

- name: Write the unit that stops containers at a shutdown without the daemon
  ansible.builtin.copy:
    src: shoal-shutdown.service
    dest: /etc/systemd/system/shoal-shutdown.service
    mode: "0644"
  register: shoal_shutdown_unit

- name: Make the folder of needrestart's settings
  ansible.builtin.file:
    path: /etc/needrestart/conf.d
    state: directory
    mode: "0755"

- name: Keep needrestart from restarting the daemon after every run of apt
  ansible.builtin.copy:
    src: needrestart.txt
    dest: /etc/needrestart/conf.d/shoal.conf
    mode: "0644"

- name: Make the folder of systemd's generators
  ansible.builtin.file:
    path: /etc/systemd/system-generators
    state: directory
    mode: "0755"
  when: shoal_as_docker | bool

- name: Answer to docker.service while Docker is absent
  ansible.builtin.copy:
    src: docker-service.sh
    dest: /etc/systemd/system-generators/shoal-docker-service
    mode: "0755"
  register: shoal_alias
  when: shoal_as_docker | bool

- name: Do not answer to docker.service
  ansible.builtin.file:
    path: /etc/systemd/system-generators/shoal-docker-service
    state: absent
  register: shoal_no_alias
  when: not shoal_as_docker | bool

- name: Start the daemon, now and with the machine
  ansible.builtin.systemd_service:
    name: shoald.service
    daemon_reload: >-
      {{ shoal_unit is changed or shoal_shutdown_unit is changed or shoal_alias is changed or shoal_no_alias is changed }}
    enabled: true
    state: started
  register: shoal_started
