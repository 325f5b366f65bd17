# Chooses the seed, the manager that the others join by. Only when no host is in a cluster yet, the first of the
# group `managers` founds one.

- name: Look for a manager of an existing cluster
  ansible.builtin.set_fact:
    shoal_seed: >-
      {{ ansible_play_hosts | map("extract", hostvars) | selectattr("shoal_swarm.ControlAvailable")
         | map(attribute="inventory_hostname") | first | default("") }}
    shoal_newcomers: >-
      {{ ansible_play_hosts | map("extract", hostvars)
         | selectattr("shoal_swarm.LocalNodeState", "equalto", "inactive") | map(attribute="inventory_hostname") }}
  run_once: true

- name: Check that no second cluster would be founded
  ansible.builtin.assert:
    that:
      - groups["managers"] | default([]) | difference(ansible_play_hosts) == []
      - ansible_play_hosts | difference(shoal_newcomers) == []
      - groups["managers"] | default([]) != []
    fail_msg: >-
      None of the managers of this run is in a cluster, and it is not clear that there is none: a host of the group
      managers is left out ({{ groups["managers"] | default([]) | difference(ansible_play_hosts) | join(", ") or "none" }}),
      or a host is a worker of some cluster ({{ ansible_play_hosts | difference(shoal_newcomers) | join(", ") or "none" }}),
      or the group is empty. With --limit, name a manager too.
    quiet: true
  run_once: true
  when: shoal_seed == ""

- name: Found the cluster
  ansible.builtin.command:
    argv: >-
      {{ shoal_cli + ["swarm", "init"]
         + (["--advertise-addr", shoal_advertise_addr] if shoal_advertise_addr else []) }}
  register: shoal_founding
  when: shoal_seed == "" and inventory_hostname == groups["managers"][0]
  changed_when: true
  failed_when: false # the next task says why, without the token
  no_log: true # it prints a token

- name: Check that the cluster was founded
  ansible.builtin.assert:
    that: shoal_founding.rc == 0
    fail_msg: >-
      {{ shoal_founding.stderr | default(shoal_founding.msg, true) }}
      (In the inventory, --advertise-addr is the variable shoal_advertise_addr.)
    quiet: true
  when: shoal_founding is not skipped

- name: Remember who founded it
  ansible.builtin.set_fact:
    shoal_seed: "{{ shoal_seed or groups['managers'][0] }}"

- name: Learn the new manager's address
  ansible.builtin.import_tasks: membership.yml
  when: shoal_founding is changed

- name: Get the tokens
  ansible.builtin.command:
    argv: "{{ shoal_cli + ['swarm', 'join-token', '--quiet', item] }}"
  loop: [manager, worker]
  register: shoal_tokens
  until: shoal_tokens.rc == 0 # a manager that has only just been elected may need a moment
  retries: 10
  delay: 1
  changed_when: false
  when:
    - inventory_hostname == shoal_seed
    - shoal_newcomers | difference([shoal_seed]) != []
    - not ansible_check_mode
  no_log: true
