# Takes one instance through every state. Needs the image tiny-linux and the connection settings in the environment.
- name: Instance lifecycle
  hosts: localhost
  gather_facts: false
  vars:
    key: ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIO0GY7GJFKrLN34vatdE+CcqVKlSou6sMfYGlqedm7M6 ada
  module_defaults:
    millpond.pool.instance: {name: life, force: true, wait_timeout: 120}
  tasks:
    - name: Predict the creation
      millpond.pool.instance: &complete
        state: present
        image: tiny-linux
        vcpus: 1
        memory_mib: 128
        disks: [{size_mib: 64, storage: default}]
        ports: [{guest: 80}]
        group: test
        note: first
        cloud_init:
          user: ada
          ssh_keys: ["# laptop\n{{ key }}\n"]
          user_data: "#cloud-config\nruncmd: [echo s3cret]\n"
      check_mode: true
      register: predicted
    - name: Create
      millpond.pool.instance: *complete
      register: created
    - name: Create again
      millpond.pool.instance: *complete
      register: again
    - ansible.builtin.assert:
        that:
          - predicted is changed and predicted.instance is none
          - created is changed and created.diff == predicted.diff and created.instance.state == "stopped"
          - again is not changed and again.instance.id == created.instance.id
          - "'s3cret' not in [predicted, created, again] | to_json"

    - name: Start
      millpond.pool.instance: {state: started}
      register: started
    - name: Start again
      millpond.pool.instance: {state: started}
      register: again
    - name: Predict a change
      millpond.pool.instance: &online {state: present, note: "", disks: [{size_mib: 96}]}
      check_mode: true
      register: predicted
    - name: Change the running instance
      millpond.pool.instance: *online
      register: updated
    - ansible.builtin.assert:
        that:
          - started is changed and started.instance.progress == "ready"
          - again is not changed
          - predicted is changed and updated is changed and updated.diff == predicted.diff
          - updated.instance.started_at == started.instance.started_at
          - updated.instance.spec == expected
      vars:
        expected: "{{ created.instance.spec | dict2items | rejectattr('key', 'eq', 'note') | items2dict | combine({'disks': [{'size_mib': 96}]}) }}"

    - name: Ask for changes that are refused
      millpond.pool.instance:
        image: "{{ item.image | default(omit) }}"
        memory_mib: "{{ item.memory_mib | default(omit) }}"
        disks: "{{ item.disks | default(omit) }}"
      loop:
        - {memory_mib: 160, cause: needs a restart}
        - {image: other, cause: cannot change}
        - {disks: [{size_mib: 64}], cause: cannot shrink}
      register: refused
      failed_when: refused is changed or item.cause not in refused.msg | default("")
    - name: Ask for a change that the host refuses only once the guest has stopped
      millpond.pool.instance: {vcpus: 250, allow_restart: true}
      register: refused
      failed_when: refused is not changed or "vcpus" not in refused.msg | default("") | lower
    - name: Resize
      millpond.pool.instance: {state: present, memory_mib: 160, allow_restart: true, wait_for: running}
      register: resized
    - name: Restart
      millpond.pool.instance: {state: restarted, wait_for: running}
      register: restarted
    - ansible.builtin.assert:
        that:
          - resized.diff.before.state == "started"
          - resized.instance.spec.memory_mib == 160 and resized.instance.state == "running"
          - restarted is changed and restarted.instance.started_at != resized.instance.started_at

    - name: Stop twice
      millpond.pool.instance: {state: stopped}
      loop: [1, 2]
      register: stopped
    - name: Predict the deletion, then delete twice
      millpond.pool.instance: {state: absent}
      check_mode: "{{ item }}"
      loop: [true, false, false]
      register: deleted
    - ansible.builtin.assert:
        that:
          - stopped.results | map(attribute="changed") | list == [true, false]
          - stopped.results[0].instance.state == "stopped"
          - deleted.results | map(attribute="changed") | list == [true, true, false]

    - name: Send a wrong token
      millpond.pool.instance: {token: mistyped}
      register: refused
      failed_when: "'token is unknown' not in refused.msg | default('')"
    - name: Name a socket that does not exist
      millpond.pool.instance: {socket: "{{ playbook_dir }}/missing.sock"}
      register: refused
      failed_when: "'no agent is listening' not in refused.msg | default('')"
