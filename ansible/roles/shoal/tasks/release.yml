# Each version is a virtual environment of its own, named after the digest of its source. The one in use is
# never written to, and a failed installation leaves the host as it was.

- name: Find the interpreter's version
  ansible.builtin.command:
    argv: ["{{ shoal_python }}", -c, "import sys; print('%d.%d' % sys.version_info[:2])"]
  register: shoal_python_version
  changed_when: false
  check_mode: false

- name: Check the interpreter
  ansible.builtin.assert:
    that: shoal_python_version.stdout is version("3.11", ">=")
    fail_msg: >-
      Shoal needs Python 3.11 or newer; {{ shoal_python }} is {{ shoal_python_version.stdout }}. Install a newer one
      and set shoal_python to it.
    quiet: true

# /usr/bin/python3 becomes another version with the distribution, which has none of Shoal's packages.
- name: Find the interpreter's own name
  ansible.builtin.command:
    argv:
      - "{{ shoal_python }}"
      - -c
      - import os, sys; print(os.path.realpath(sys.executable))
  register: shoal_python_path
  changed_when: false
  check_mode: false

- name: Keep apt from removing the interpreter when a newer one comes
  ansible.builtin.command:
    argv: [apt-mark, manual, "{{ shoal_python_path.stdout | basename }}"]
  environment:
    LC_ALL: C
  register: shoal_python_kept
  changed_when: "'already' not in shoal_python_kept.stdout"
  when: shoal_python_path.stdout is match("/usr/bin/python3[.][0-9]+$")

# The controller needs no sudo. The keyword `become: false` would lose against the inventory's ansible_become.
- name: Bring the source to the host and install it
  block:
    - name: Make a place for the archive on the controller
      ansible.builtin.tempfile:
        state: directory
        prefix: shoal-source-
      delegate_to: localhost
      vars: { ansible_become: false }
      run_once: true
      register: shoal_scratch
      changed_when: false
      check_mode: false

    - name: Pack the source on the controller
      ansible.builtin.command:
        argv: ["{{ ansible_playbook_python }}", "{{ role_path }}/files/pack.py", "{{ shoal_source }}", "{{ shoal_scratch.path }}"]
      delegate_to: localhost
      vars: { ansible_become: false }
      run_once: true
      register: shoal_packed
      changed_when: false
      check_mode: false

    - name: Name the version
      ansible.builtin.set_fact:
        shoal_archive: "{{ (shoal_packed.stdout | from_json).path }}"
        shoal_release: "{{ shoal_prefix }}/{{ (shoal_packed.stdout | from_json).digest }}-python{{ shoal_python_version.stdout }}"

    - name: Create the version's folder
      ansible.builtin.file:
        path: "{{ shoal_release }}"
        state: directory
        mode: "0755"

    - name: Copy the archive
      ansible.builtin.copy:
        src: "{{ shoal_archive }}"
        dest: "{{ shoal_release }}/{{ shoal_archive | basename }}"
        mode: "0644"
      when: not ansible_check_mode

    - name: Copy the versions of the libraries that Shoal was tested with
      ansible.builtin.copy:
        content: "{{ (shoal_packed.stdout | from_json).constraints }}\n"
        dest: "{{ shoal_release }}/constraints.txt"
        mode: "0644"
      when: not ansible_check_mode

    - name: Make the virtual environment
      ansible.builtin.command:
        argv: [sh, -c, 'umask 022 && exec "$@"', sh, "{{ shoal_python_path.stdout }}", -m, venv, "{{ shoal_release }}"]
        creates: "{{ shoal_release }}/bin/pip"

    - name: Install Shoal and the packages that it needs
      ansible.builtin.command:
        # The manager process is not root, and has to read this also where root's umask is strict.
        argv:
          - sh
          - -c
          - umask 022 && exec "$@"
          - sh
          - "{{ shoal_release }}/bin/pip"
          - install
          - --quiet
          - --disable-pip-version-check
          - --constraint={{ shoal_release }}/constraints.txt
          - "{{ shoal_release }}/{{ shoal_archive | basename }}"
        creates: "{{ shoal_release }}/bin/shoald"

  always:
    - name: Remove the archive from the controller
      ansible.builtin.file:
        path: "{{ shoal_scratch.path }}"
        state: absent
      delegate_to: localhost
      vars: { ansible_become: false }
      run_once: true
      when: shoal_scratch.path is defined
      changed_when: false
      check_mode: false

- name: Find out whether the version's Python is a pre-release
  ansible.builtin.command:
    argv:
      - "{{ shoal_python if ansible_check_mode else shoal_release ~ '/bin/python' }}"
      - -c
      - import platform, sys; print(platform.python_version() if sys.version_info.releaselevel != 'final' else '')
  register: shoal_prerelease
  changed_when: false
  check_mode: false

- name: Warn of a pre-release of Python
  ansible.builtin.debug:
    msg: >-
      warning: Python {{ shoal_prerelease.stdout }} is a pre-release, on which Shoal is not tested. Upgrade the
      distribution, or set shoal_python to a final release of a newer Python.
  when: shoal_prerelease.stdout != ""

# The new version judges. On the way back to one that can't, the version in use does.
- name: Check that the version may replace the one that runs
  ansible.builtin.shell:
    cmd: |
      set -e
      new={{ shoal_release | quote }}
      format=$("$new/bin/python" -I -c 'from cluster.objects.formats import NEWEST_FORMAT as f; print(int(f))')
      for home in "$new" {{ shoal_prefix | quote }}/current; do
        if "$home/bin/python" -I -c 'import shoal.daemon.upgrade_path' 2>/dev/null; then
          exec "$home/bin/python" -I -m shoal.daemon.upgrade_path "$format"
        fi
      done
  changed_when: false

- name: Activate the version
  ansible.builtin.file:
    src: "{{ shoal_release }}"
    dest: "{{ shoal_prefix }}/current"
    state: link

- name: Put the command on the path
  ansible.builtin.file:
    src: "{{ shoal_prefix }}/current/bin/shoal"
    dest: /usr/local/bin/shoal
    state: link
    force: "{{ ansible_check_mode }}" # a dry run has made no version to point to
