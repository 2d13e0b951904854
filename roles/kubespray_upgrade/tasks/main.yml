---
# kubeadm has one configuration for all nodes, and kubespray names each node's certificate after its host.
- name: Link the first host's certificate names to this host's files
  shell: |
    cd {{ kubespray_cert_dir | quote }} || exit 0
    for end in .pem -key.pem; do
      own=node-{{ inventory_hostname | quote }}$end
      first=node-{{ kubespray_first | quote }}$end
      [ -e "$first" ] || [ ! -e "$own" ] || { ln -sfv -- "$PWD/$own" "$first" || exit; }
    done
  register: kubespray_linked
  changed_when: kubespray_linked.stdout | length > 0
  when: kubespray_cert_dir | length > 0
  tags: prepare

# kubespray would start the new kubelet before kubeadm runs: it would be newer than its API server, and restart that once more.
# If the binary is in place already, the kubelet is restarted only after kubeadm.
- name: Install the downloaded kubelet without starting it
  shell: |
    {{ kopsrun_copy_whole }}
    program=$(readlink "/proc/$(systemctl show --property MainPID --value kubelet.service)/exe")
    for new in {{ kubespray_release_dir | quote }}/kubelet-*{{ kubespray_version | quote }}-*; do
      [ ! -f "$new" ] || [ ! -f "$program" ] || cmp -s "$new" "$program" || { copy_whole "$new" "$program" 755 && echo "$program"; } || exit
    done
  register: kubespray_installed
  changed_when: kubespray_installed.stdout | length > 0
  when: kubespray_release_dir | length > 0
  tags: prepare

# kubespray restarts a service only in the run that has replaced its program, and that run may have been killed.
- name: Restart services that run a replaced program
  shell: |
    for service in {{ kubespray_services | map('quote') | join(' ') }}; do
      pid=$(systemctl show --property MainPID --value "$service.service")
      case $(readlink "/proc/${pid:-0}/exe") in
        *' (deleted)') systemctl daemon-reload && systemctl restart "$service.service" && echo "$service" || exit ;;
      esac
    done
  register: kubespray_restarted
  changed_when: kubespray_restarted.stdout | length > 0
  tags: restart
