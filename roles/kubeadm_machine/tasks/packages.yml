---
- name: Add the package repository
  import_role:
    name: kubernetes_packages
    tasks_from: repository.yml
  when: not node_has_bundle

- name: Check for containerd
  command:
    argv: [systemctl, cat, containerd.service]
  register: kubeadm_machine_runtime
  changed_when: false
  failed_when: false
  check_mode: false

# openssl makes the keys when certificates are issued or renewed later.
- name: List the packages
  set_fact:
    kubeadm_machine_packages: >-
      {{ ['kubeadm', 'kubelet', 'kubectl'] | map('regex_replace', '$', suffix) | list + ['openssl']
         + (container_runtime_packages if kubeadm_machine_runtime.rc != 0 else []) }}
  vars:
    suffix: "{{ '=' ~ kube_version[1:] ~ '-*' if ansible_pkg_mgr == 'apt' else '-' ~ kube_version[1:] }}"

# On a new machine cloud-init may still hold dpkg's lock.
- name: Finish an installation that was interrupted
  shell: |
    [ -n "$(ls /var/lib/dpkg/updates; dpkg --audit)" ] || exit 0
    dpkg --force-confold --configure -a
    # apt takes a package that was half unpacked for installed.
    half=$(dpkg-query -W -f='${db:Status-Eflag} ${binary:Package}=${Version}\n' | sed -n 's/=$//; s/^reinstreq //p')
    # shellcheck disable=SC2086 # a list of packages
    apt-get -qy -o Dpkg::Options::=--force-confold --no-remove --no-install-recommends --allow-change-held-packages \
      --fix-broken --reinstall install $half && echo finished
  environment:
    DEBIAN_FRONTEND: noninteractive
  register: kubeadm_machine_dpkg
  changed_when: kubeadm_machine_dpkg.stdout | length > 0
  until: kubeadm_machine_dpkg.rc == 0
  retries: 60
  delay: 5
  when: ansible_pkg_mgr == 'apt' and not node_has_bundle

- name: Install from the bundle
  command:
    argv: "{{ ['sh', '/var/lib/kopsrun/bundle/' ~ kube_version ~ '/install'] + kubeadm_machine_packages }}"
  when: node_has_bundle

# A broken source matters only if the packages can't be had.
- name: Refresh the package lists
  apt:
    update_cache: true
    update_cache_retries: 1
    lock_timeout: 600
  failed_when: false
  when: ansible_pkg_mgr == 'apt' and not node_has_bundle

- name: Install from Debian packages
  apt:
    name: "{{ kubeadm_machine_packages }}"
    state: present
    install_recommends: false
    allow_change_held_packages: true
    allow_downgrade: true
    lock_timeout: 600
  when: ansible_pkg_mgr == 'apt' and not node_has_bundle

# With dnf, the repository excludes them.
- name: Hold the Kubernetes packages
  command:
    argv: [apt-mark, hold, kubeadm, kubelet, kubectl]
  when: ansible_pkg_mgr == 'apt'

- name: Install from RPM packages
  dnf:
    name: "{{ kubeadm_machine_packages }}"
    state: present
    disable_excludes: all
    allow_downgrade: true
    lock_timeout: 600
  when: ansible_pkg_mgr != 'apt' and not node_has_bundle
