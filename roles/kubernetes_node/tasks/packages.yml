---
# A broken source matters only if the packages can't be had.
- name: Refresh the package lists
  command:
    argv: [apt-get, -q, update]
    removes: /etc/debian_version
  failed_when: false
  when: (kubernetes_packages + container_runtime_packages | default([])) | length > 0 and not node_has_bundle

- name: Install the packages that the inventory names
  package:
    name: "{{ kubernetes_packages + container_runtime_packages | default([]) }}"
    state: present
  when: (kubernetes_packages + container_runtime_packages | default([])) | length > 0 and not node_has_bundle

# A distribution offers few versions of a package, and another release may not have a tool at all.
- name: Install the packages of a healthy node
  shell: |
    set -- $EXACT
    if [ ! -e /etc/debian_version ]; then
      for package in $PREFERRED $OPTIONAL; do set -- "$@" "${package%%=*}"; done
      # shellcheck disable=SC2046 # a list of packages
      exec dnf -y --setopt='disable_excludes=all,*' install $(echo "$@" | tr '=' -)
    fi
    [ -z "$(ls /var/lib/dpkg/updates; dpkg --audit)" ] || dpkg --force-confold --configure -a
    apt-get -q -o Acquire::Languages=none update
    offers=$(for package in $PREFERRED $OPTIONAL; do echo "${package%%=*}"; done | xargs -r apt-cache madison | awk '{print $1; print $1 "=" $3}')
    # From Debian 13 on, the client is a package of its own.
    case $PREFERRED in *docker.io=*) [ -z "$(apt-cache madison docker-cli)" ] || set -- "$@" docker-cli ;; esac
    # No runtime may start before its settings are there: Docker would leave rules that drop the traffic of pods.
    [ -z "$EXACT$PREFERRED" ] || export SYSTEMD_OFFLINE=1
    lacking=
    for package in $PREFERRED $OPTIONAL; do
      if echo "$offers" | grep -qxF "$package"; then set -- "$@" "$package"
      elif [ "$package" != "${package%%=*}" ]; then set -- "$@" "${package%%=*}"
      else lacking="$lacking $package"; fi
    done
    apt-get -qy -o DPkg::Lock::Timeout=600 -o Dpkg::Options::=--force-confold --no-install-recommends --allow-downgrades \
      --allow-change-held-packages install "$@" || exit
    [ -z "$lacking" ] || { echo "no package source offers$lacking" >&2; exit 1; }
  environment:
    DEBIAN_FRONTEND: noninteractive
    EXACT: "{{ node_packages | join(' ') }}"
    PREFERRED: "{{ node_system_packages | join(' ') }}"
    OPTIONAL: "{{ node_tools | join(' ') }}"
  when: (node_packages + node_system_packages + node_tools) | length > 0
  tags: tools

# With dnf, the repository's file excludes them.
- name: Hold the packages that a healthy node holds
  command:
    argv: "{{ ['apt-mark', 'hold'] + node_held_packages }}"
    removes: /etc/debian_version
  when: node_held_packages | length > 0
