---
# A binary doesn't start with a feature gate that its version has removed or locked.
- name: Check the feature gates
  shell:
    cmd: |
      value() { tr '\0' ' ' <"/proc/$pid/cmdline" | grep -oE -e "--$1[= ][^ ]+" | sed "s/^--$1.//"; }
      while read -r service _; do
        pid=$(systemctl show --property MainPID --value "$service.service")
        [ "$pid" != 0 ] || continue
        # In a configuration file, only feature gates begin with a capital letter. A flag overrides that file.
        gates=$({ value config | xargs -r cat 2>/dev/null; echo; value feature-gates | tr , '\n' | tr '=' :; } |
          sed -nE 's/^ *"?([A-Z][A-Za-z0-9]+)"?: *(true|false).*/\1=\2/p' | paste -sd,)
        [ -n "$gates" ] || continue
        new=
        {{ feature_gates_find_binary }}
        if [ "$service" = kubelet ]; then
          # It checks its feature gates first, and then ends because the configuration file is missing.
          why=$("$new" --feature-gates="$gates" --config=/dev/null/missing 2>&1 | grep -m 1 -oE '(unrecognized|cannot set) feature gate[^"]*')
        else
          # The others would begin to work, so their binary is only searched for each name.
          why=$(echo "$gates" | tr , '\n' | while IFS='=' read -r gate _; do
            grep -qaF "$gate" "$new" || echo "unknown feature gate: $gate"
          done | head -n 1)
        fi
        [ -z "$why" ] || { echo "$service {{ kube_version }} wouldn't start, $why; remove it and restart the service" >&2; exit 1; }
      done
    stdin: "{{ feature_gates_services }}"
  changed_when: false
