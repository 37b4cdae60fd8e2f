# The configuration is written once, and is then yours: nothing here changes it again.
- name: Look for the configuration
  ansible.builtin.stat:
    path: /etc/blockrepl/blockrepl.toml
  register: blockrepl_configured

- name: Refuse clients that the new servers would not admit
  ansible.builtin.assert:
    that: blockrepl_open_nbd | bool or not groups.blockrepl_clients | default([])
    fail_msg: >-
      The clients need port 10809 of the servers, at which anyone may then write. If only trusted hosts reach it, set
      blockrepl_open_nbd=true. Otherwise empty the group blockrepl_clients, and give those hosts doors; see docs/setup.md.
  when: not blockrepl_configured.stat.exists

- name: Write configuration and certificates, on the first server
  ansible.builtin.command:
    argv: >-
      {{ ['blockrepl', 'setup', '--cluster', blockrepl_cluster, '--volume', blockrepl_volume, '--size', blockrepl_size]
         + (['--open-nbd'] if blockrepl_open_nbd | bool else []) + blockrepl_disk_flags.split() + blockrepl_addresses.split() }}
    creates: /etc/blockrepl/blockrepl.toml
  when: inventory_hostname == groups.blockrepl_servers[0]

- name: Fetch what it wrote for the others
  ansible.builtin.slurp:
    src: "/etc/blockrepl/certs/server-{{ 'abcdefg'[groups.blockrepl_servers.index(inventory_hostname)] }}.setup"
  delegate_to: "{{ groups.blockrepl_servers[0] }}"
  register: blockrepl_bundle
  no_log: true
  when:
    - not blockrepl_configured.stat.exists
    - inventory_hostname != groups.blockrepl_servers[0]
    - not ansible_check_mode

- name: Install it there
  ansible.builtin.command:
    cmd: blockrepl setup --from - {{ blockrepl_disk_flags }}
    stdin: "{{ blockrepl_bundle.content | b64decode }}"
    creates: /etc/blockrepl/blockrepl.toml
  no_log: true
  when: blockrepl_bundle.content is defined

- name: Start the servers, now and at each boot
  ansible.builtin.systemd:
    name: blockrepl
    enabled: true
    state: started

- name: Offer the hosts as gateways for shares
  ansible.builtin.systemd:
    name: blockrepl-shares
    enabled: true
    state: started
  when: blockrepl_shares | bool

- name: Wait until all volumes are healthy
  ansible.builtin.command: blockrepl status --ignore-archive
  register: blockrepl_status
  until: blockrepl_status.rc == 0
  retries: 60
  delay: 2
  changed_when: false
  run_once: true
