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
