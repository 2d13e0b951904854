---
- name: Detect the package manager
  setup:
    filter: [ansible_pkg_mgr]
  tags: [stage, swap, stage-back, back, follow]

- name: Format the version for the package manager
  set_fact:
    kubernetes_of: "{{ ('=' if ansible_pkg_mgr == 'apt' else '-') ~ kubernetes_package_version ~ ('-*' if ansible_pkg_mgr == 'apt' else '') }}"
  tags: [stage, swap, stage-back, back, follow]

- name: Check whether kopsrun has installed the packages
  stat:
    path: /var/lib/kopsrun/prepared
    get_checksum: false
  register: kubernetes_prepared
  tags: [stage, swap, stage-back, back, follow]

# Their keys expire, and then every update of the package lists fails. A rollback adds its repository again.
- name: Remove the repositories of versions before the kubelet's
  shell: |
    minor=$(kubelet --version | cut -d. -f2)
    for file in /etc/apt/sources.list.d/kopsrun-kubernetes-v1.* /etc/apt/keyrings/kopsrun-kubernetes-v1.* /etc/yum.repos.d/kopsrun-kubernetes-v1.*; do
      own=${file##*-v1.}
      if [ -e "$file" ] && [ "${own%%.*}" -lt "$minor" ]; then rm -v "$file"; fi
    done
  register: kubernetes_removed
  changed_when: kubernetes_removed.stdout | length > 0
  when: kubernetes_prepared.stat.exists or inventory_hostname in kopsrun_repositories
  tags: stage

- name: Look for the packages of a bundle
  stat:
    path: "{{ kubernetes_bundle_installer }}"
  register: kubernetes_bundle
  tags: [stage, swap, stage-back, back, follow]

- name: Add the package repository
  import_tasks: repository.yml
  when: (kubernetes_prepared.stat.exists or inventory_hostname in kopsrun_repositories) and not kubernetes_bundle.stat.exists
  tags: [stage, stage-back]
  environment: "{{ kopsrun_proxy[inventory_hostname] | default({}) }}"

- name: Check that the bundle's packages can be installed
  command:
    argv: [sh, "{{ kubernetes_bundle_installer }}", --check, kubeadm, kubelet, kubectl]
  changed_when: false
  when: kubernetes_bundle.stat.exists
  tags: [stage, stage-back]

# A package source that is broken matters only if the packages can't be had.
- name: Download the packages without installing
  shell: |
    {{ kopsrun_apt_functions }}
    # shellcheck disable=SC2194 # the word comes from a fact
    case {{ ansible_pkg_mgr }} in
      apt)
        apt-get -q update
        apt-get -qy install --download-only --allow-downgrades --allow-change-held-packages {{ packages }} && require_room install {{ packages }} ;;
      *) {{ ansible_pkg_mgr }} -y install --downloadonly --setopt='disable_excludes=all,*' {{ packages }} ;;
    esac
  vars:
    packages: "'kubeadm{{ kubernetes_of }}' 'kubelet{{ kubernetes_of }}' 'kubectl{{ kubernetes_of }}'"
  environment:
    - DEBIAN_FRONTEND: noninteractive
    - "{{ kopsrun_proxy[inventory_hostname] | default({}) }}"
  changed_when: false
  when: not kubernetes_bundle.stat.exists
  tags: [stage, stage-back]

- name: Check the kubelet's feature gates
  import_role:
    name: feature_gates
  vars:
    feature_gates_find_binary: |
      # A package that is installed already was not downloaded.
      new=$(command -v kubelet)
      if [ "$("$new" --version)" != "Kubernetes {{ kube_version }}" ]; then
        set -- /var/cache/apt/archives /var/cache/dnf /var/cache/libdnf5 /var/lib/kopsrun/bundle
        package=$(find "$@" -type f -user root -name 'kubelet[-_]{{ kubernetes_package_version }}[-_]*' 2>/dev/null | grep -m 1 -E '[.](deb|rpm)$') ||
          { echo "the feature gates can't be checked: the new kubelet's package is in none of $*" >&2; exit 1; }
        new={{ kubernetes_kept }}/new-kubelet
        trap 'rm -f "$new"' EXIT
        mkdir -p {{ kubernetes_kept }}
        case $package in
          *.deb) dpkg-deb --fsys-tarfile "$package" ;;
          *) rpm2archive - <"$package" | gzip -d ;;
        esac | tar -xO ./usr/bin/kubelet >"$new" && chmod 700 "$new" || exit 1
      fi
  tags: stage

- name: Upgrade the node
  import_tasks: swap.yml
  tags: swap

- name: Upgrade with kubeadm only, keep the kubelet
  import_tasks: kubeadm.yml
  tags: follow

- name: Roll back to an earlier version
  import_tasks: back.yml
  tags: back

- name: Restart the kubelet
  systemd:
    name: kubelet.service
    daemon_reload: true
    enabled: true
    state: restarted
  tags: [swap, back]
