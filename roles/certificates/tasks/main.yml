---
- name: Make a private key
  shell:
    cmd: |
      umask 077
      [ -z "$keep" ] || cp -- "$key" "$key.new"
      [ -s "$key.new" ] || openssl genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:2048 -out "$key.new"
  environment:
    key: "{{ certificate_key }}"
    keep: "{{ 'yes' if certificate_keeps_key else '' }}"
  tags: key

- name: Put the private key in place
  shell:
    cmd: chown "$owner" "$key.new" && chmod "$mode" "$key.new" && mv -fT -- "$key.new" "$key"
  environment:
    key: "{{ certificate_key }}"
    owner: "{{ certificate_key_owner }}"
    mode: "{{ certificate_key_mode }}"
  tags: install-key

# What an interrupted run has kept is older than what is there now.
- name: Keep the old certificates
  shell:
    cmd: |
      {{ kopsrun_copy_whole }}
      [ -s "$saved" ] || copy_whole "$file" "$saved"
  environment:
    file: "{{ item }}"
    saved: "{{ item ~ certificate_saved_suffix }}"
  loop: "{{ certificate_files }}"
  tags: save

# A rename needs no free space.
- name: Put the old certificates back
  command:
    argv: [mv, -fT, --, "{{ item ~ certificate_saved_suffix }}", "{{ item }}"]
    expand_argument_vars: false
  loop: "{{ certificate_files }}"
  tags: back

- name: Make the private keys of a rotation
  shell:
    cmd: |
      set -e
      umask 077
      set -- {{ certificate_new_keys | map('quote') | join(' ') }}
      while [ $# -gt 0 ]; do
        mkdir -p "${1%/*}"
        [ -s "$1" ] || { openssl genpkey -algorithm "$2" -pkeyopt "$3" -out "$1.new"; sync "$1.new"; mv -fT "$1.new" "$1"; }
        shift 3
      done
  tags: new-keys

# A certificate and its key must not stay apart, so a lost connection doesn't end this.
- name: Put all new files in place
  shell:
    cmd: |
      set -e
      trap '' HUP INT TERM PIPE
      echo "$restarts" >"$restarts_file"
      set -- {{ certificate_renames | map('quote') | join(' ') }}
      while [ $# -gt 0 ]; do
        if [ -n "$1" ]; then mv -fT -- "$1" "$2"; else rm -f -- "$2"; fi
        shift 2
      done
      sync {{ certificate_renames | select | map('dirname') | unique | map('quote') | join(' ') }}
  environment:
    restarts: "{{ certificate_restarts }}"
    restarts_file: "{{ certificate_restarts_file }}"
  tags: replace

- name: Update the system's bundle of CAs
  shell: if command -v {{ item | quote }}; then {{ item | quote }}; fi
  loop: "{{ certificate_trust_updaters }}"
  tags: trust
