---
# The kubelet stops a static pod when its manifest is gone, so manifests go first.
- name: Move the static pod manifests aside
  command:
    argv: ["mv", "-T", "--", "/etc/kubernetes/manifests/{{ item }}.yaml", "/etc/kubernetes/{{ item }}.yaml.left"]
    removes: "/etc/kubernetes/manifests/{{ item }}.yaml"
  loop: "{{ node_leaves_pods }}"
  tags: stop

# A kubelet that is stopped too early leaves the pods running. So does one that has not reached an API server since it started
# (see the role etcd_service). So they are killed after their grace period of 30 s, as the kubelet would do.
- name: Wait for the static pods to stop
  shell: |
    names=$(for pod in {{ node_leaves_pods | join(' ') }}; do
      [ ! -e "/etc/kubernetes/$pod.yaml.left" ] || printf '%.15s|' "$pod"
    done)
    [ -n "$names" ] || exit 0
    for try in $(seq 300); do
      pids=$(systemctl is-active -q kubelet && pgrep --ns 1 --nslist net -x "${names%|}") || exit 0
      [ "$try" -lt 150 ] || kill -KILL $pids
      sleep 0.2
    done
    echo "static pod processes are still running: $(echo $pids)" >&2
    exit 1
  changed_when: false
  tags: stop

- name: Check which services exist
  command:
    argv: ["systemctl", "cat", "{{ item }}.service"]
  loop: "{{ node_leaves }}"
  register: node_services_there
  changed_when: false
  failed_when: false
  check_mode: false
  tags: stop

- name: Record which services are active or enabled
  shell: |
    if systemctl is-active -q "{{ item.item }}" || systemctl is-enabled -q "{{ item.item }}" 2>/dev/null; then
      mkdir -p /etc/kubernetes && touch "/etc/kubernetes/{{ item.item }}.left"
    fi
  loop: "{{ node_services_there.results }}"
  loop_control:
    label: "{{ item.item }}"
  when: item.rc == 0
  changed_when: false
  tags: stop

- name: Stop and disable the services
  systemd:
    name: "{{ item.item }}.service"
    state: stopped
    enabled: false
  loop: "{{ node_services_there.results }}"
  loop_control:
    label: "{{ item.item }}"
  when: item.rc == 0
  tags: stop

- name: Put the static pod manifests back
  command:
    argv: ["mv", "-T", "--", "/etc/kubernetes/{{ item }}.yaml.left", "/etc/kubernetes/manifests/{{ item }}.yaml"]
    removes: "/etc/kubernetes/{{ item }}.yaml.left"
    creates: "/etc/kubernetes/manifests/{{ item }}.yaml"
  loop: "{{ node_leaves_pods }}"
  tags: start

- name: Enable and start the recorded services
  shell: |
    set -e
    if [ -e "/etc/kubernetes/{{ item }}.left" ]; then
      systemctl enable --now "{{ item }}.service"
      rm "/etc/kubernetes/{{ item }}.left"
    fi
  loop: "{{ node_leaves }}"
  tags: start

- name: Stop the remaining pod processes
  shell: |
    # If the machine itself is a pod, all its processes would match: do nothing.
    ! grep -qs kubepods /proc/1/cgroup || exit 0
    left() { grep -ls kubepods /proc/[0-9]*/cgroup | cut -d/ -f3; }
    for try in $(seq 80); do
      pids=$(left)
      [ -n "$pids" ] || exit 0
      case $try in
        1) kill -TERM $pids 2>/dev/null ;;
        60) kill -KILL $pids 2>/dev/null ;;
      esac
      sleep 0.5
    done
    echo "pod processes are still running: $(echo $pids)" >&2
    exit 1
  changed_when: false
  tags: end

- name: Remove the Kubernetes configuration
  import_tasks: reset.yml
  tags: reset
