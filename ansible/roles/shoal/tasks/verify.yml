# Done when every host is a ready node of the seed's cluster.

- name: Look where each host is now
  ansible.builtin.import_tasks: membership.yml

- name: Wait until the cluster knows every host as a ready node
  ansible.builtin.command:
    argv: "{{ shoal_cli + ['node', 'ls', '--format', 'json'] }}"
  vars:
    shoal_wanted: "{{ ansible_play_hosts | map('extract', hostvars, ['shoal_swarm', 'NodeID']) }}"
  register: shoal_nodes
  until: >-
    shoal_nodes.rc == 0 and shoal_wanted | difference(
      shoal_nodes.stdout | from_json | selectattr("Status.State", "equalto", "ready") | map(attribute="ID")) == []
  retries: 30
  delay: 1
  changed_when: false
  when: inventory_hostname == shoal_seed and not ansible_check_mode

- name: Ask whether the nodes' traffic crosses a public network
  ansible.builtin.command:
    argv: "{{ shoal_cli + ['system', 'exposure'] }}"
  register: shoal_exposure
  changed_when: false
  when: inventory_hostname == shoal_seed and not ansible_check_mode

- name: Warn of unencrypted traffic on a public network
  ansible.builtin.debug:
    msg: "{{ shoal_exposure.stdout_lines }}"
  when: shoal_exposure.stdout | default("") | length > 0

- name: Check the roles
  ansible.builtin.assert:
    that: shoal_role == shoal_wanted_role
    fail_msg: >-
      The inventory wants {{ inventory_hostname }} to be a {{ shoal_wanted_role }}, but it is a {{ shoal_role }}. Change
      the inventory, or the node: on a manager, shoal node {{ "promote" if shoal_wanted_role == "manager" else "demote" }}
      {{ shoal_swarm.NodeID }}
    quiet: true
  when: not ansible_check_mode
  vars:
    shoal_role: "{{ 'manager' if shoal_swarm.ControlAvailable else 'worker' }}"
    shoal_wanted_role: "{{ 'manager' if inventory_hostname in groups['managers'] else 'worker' }}"
