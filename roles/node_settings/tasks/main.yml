---
- name: Create kopsrun's directory
  file:
    path: /var/lib/kopsrun
    state: directory
  tags: begin

- name: Install the script that puts the old files back
  copy:
    dest: /var/lib/kopsrun/change.sh
    content: |
      {{ kopsrun_copy_whole }}
      {{ lookup('file', 'change.sh') }}
    mode: "0600"
  tags: begin

- name: Start its timer
  command:
    argv: [sh, /var/lib/kopsrun/change.sh, begin, "{{ settings_run }}"]
  tags: begin

- name: Install the new files
  command:
    argv: [sh, /var/lib/kopsrun/change.sh, install, "{{ settings_run }}"]
    stdin: "{{ settings_files }}"
  environment:
    units: "{{ settings_units | join(' ') }}"
    state_files: "{{ settings_state_files | join(' ') }}"
  tags: install

- name: Keep the new files
  command:
    argv: [sh, /var/lib/kopsrun/change.sh, commit, "{{ settings_run }}"]
  tags: commit

- name: Put the old files back
  command:
    argv: [sh, /var/lib/kopsrun/change.sh, revert, "{{ settings_run }}"]
  tags: revert

- name: Apply a manifest
  shell:
    cmd: "{{ lookup('file', 'manifest.sh') }}"
  environment:
    manifest: "{{ settings_manifest }}"
    timeout: "{{ settings_timeout }}"
  tags: manifest
