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
  tags: link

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
