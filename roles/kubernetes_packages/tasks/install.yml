---
# apt forgets the hold of a package that it upgrades. The file outlives a run that is killed in between.
- name: Remember the held packages
  shell: |
    set -eu
    mkdir -p {{ kubernetes_kept }}
    apt-mark showhold >>{{ kubernetes_kept }}/held
    {% if kubernetes_prepared.stat.exists %}printf '%s\n' {{ kubernetes_names | join(' ') }} >>{{ kubernetes_kept }}/held{% endif %}
  changed_when: false
  when: ansible_pkg_mgr == 'apt'

- name: Install the packages
  block:
    - name: Install from the bundle
      command:
        argv: "{{ ['sh', kubernetes_bundle_installer] + kubernetes_names }}"
      when: kubernetes_bundle.stat.exists

    - name: Install from Debian packages
      apt:
        name: "{{ kubernetes_names | map('regex_replace', '$', kubernetes_of) | list }}"
        state: present
        allow_change_held_packages: true
        allow_downgrade: true
        lock_timeout: 600
      when: ansible_pkg_mgr == 'apt' and not kubernetes_bundle.stat.exists
      environment: "{{ kopsrun_proxy[inventory_hostname] | default({}) }}"

    - name: Install from RPM packages
      dnf:
        name: "{{ kubernetes_names | map('regex_replace', '$', kubernetes_of) | list }}"
        state: present
        disable_excludes: all
        allow_downgrade: true
        lock_timeout: 600
      when: ansible_pkg_mgr != 'apt' and not kubernetes_bundle.stat.exists
      environment: "{{ kopsrun_proxy[inventory_hostname] | default({}) }}"
  always:
    # A pin to the old version would otherwise bring that version back.
    - name: Hold the packages again
      shell: |
        {{ kopsrun_apt_functions }}
        list_downgrades | grep -xE 'kube(adm|let|ctl)' >>{{ kubernetes_kept }}/held
        xargs -r apt-mark hold <{{ kubernetes_kept }}/held && rm {{ kubernetes_kept }}/held
      when: ansible_pkg_mgr == 'apt'
