# Brings the version of shoal_source and the inventory's settings to every host, one at a time, and stops at the first
# that does not come back. Containers go on running all the while.

- name: Check the inventory
  ansible.builtin.import_playbook: hosts.yml
  vars:
    shoal_wanted_hosts: managers:workers

- name: Upgrade, one host at a time
  hosts: managers:workers
  gather_facts: true
  serial: 1
  any_errors_fatal: true
  roles:
    - role: shoal
  tasks:
    - name: Restart
      ansible.builtin.include_role:
        name: shoal
        tasks_from: restart
      when: shoal_outdated | bool

- name: Say how the upgrade ends
  hosts: managers:workers
  gather_facts: false
  tasks:
    - name: Name the point of no return
      ansible.builtin.debug:
        msg: >-
          You can downgrade to the previous version until you run `shoal cluster finalize` on a manager, which this
          playbook never does. Run it when all nodes are upgraded and all is well.
      run_once: true
