---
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
  when: ansible_pkg_mgr == 'apt' and not kubernetes_bundle.stat.exists

# apt forgets the hold of a package that it upgrades.
- name: Hold the packages again
  command:
    argv: "{{ ['apt-mark', 'hold'] + kubernetes_names }}"
  when: ansible_pkg_mgr == 'apt' and kubernetes_prepared.stat.exists

- name: Install from RPM packages
  dnf:
    name: "{{ kubernetes_names | map('regex_replace', '$', kubernetes_of) | list }}"
    state: present
    disable_excludes: all
    allow_downgrade: true
  when: ansible_pkg_mgr != 'apt' and not kubernetes_bundle.stat.exists
