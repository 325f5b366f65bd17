# Restarts the daemon; containers go on. Done when the node is back in its cluster, so that with `serial: 1` the
# managers keep their majority.

- name: Say that the daemon wants a restart
  ansible.builtin.debug:
    msg: >-
      shoald is not restarted because shoal_manage_service is false. (Re)start it to run the new version or settings;
      its containers go on.
  when: not shoal_manage_service | bool

- name: Restart the daemon and wait until the node is back
  when: shoal_manage_service | bool
  block:
    - name: Restart the daemon
      ansible.builtin.systemd_service:
        name: shoald.service
        state: restarted

    - name: Wait until the node is back
      ansible.builtin.import_tasks: membership.yml

    - name: Wait until all managers can be reached again
      ansible.builtin.command:
        argv: "{{ shoal_cli + ['node', 'ls', '--format', 'json'] }}"
      register: shoal_nodes
      until: >-
        shoal_nodes.rc == 0 and
        shoal_nodes.stdout | from_json | map(attribute="ManagerStatus", default={}) | select
        | rejectattr("Reachability", "equalto", "reachable") | length == 0
      retries: 60
      delay: 1
      changed_when: false
      check_mode: false
      when: shoal_swarm.ControlAvailable

    - name: Find the versions on this host
      ansible.builtin.find:
        paths: "{{ shoal_prefix }}"
        patterns: "*-python3.*"
        file_type: directory
      register: shoal_releases

    - name: Remove all versions except the current and the previous one
      ansible.builtin.file:
        path: "{{ item.path }}"
        state: absent
      loop: >-
        {{ (shoal_releases.files | rejectattr("path", "equalto", shoal_release)
            | sort(attribute="mtime", reverse=true))[1:] }}
      loop_control:
        label: "{{ item.path }}"
