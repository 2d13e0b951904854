- name: the first key
  task: {known_hosts: {name: n1, path: DIR/k, key: "n1 ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIGJpcmQgYmlyZCBiaXJkIGJpcmQgYmlyZCBiaXJk"}}
- name: a key that is there
  files: {k: "n0 ssh-rsa AAAAB3NzaC1yc2EAAAADAQABAAAAgQC4\nn1,10.0.0.1 ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIGJpcmQgYmlyZCBiaXJkIGJpcmQgYmlyZCBiaXJk\n"}
  task: {known_hosts: {name: n1, path: DIR/k, key: "n1 ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIGJpcmQgYmlyZCBiaXJkIGJpcmQgYmlyZCBiaXJk"}}
- name: another key of the same type
  files: {k: "n1 ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIGJpcmQgYmlyZCBiaXJkIGJpcmQgYmlyZCBiaXJl\nn0 ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIGJpcmQgYmlyZCBiaXJkIGJpcmQgYmlyZCBiaXJl\n"}
  task: {known_hosts: {name: n1, path: DIR/k, key: "n1 ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIGJpcmQgYmlyZCBiaXJkIGJpcmQgYmlyZCBiaXJk"}}
- name: a port
  task: {known_hosts: {name: "[n1]:2222", path: DIR/k, key: "[n1]:2222 ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIGJpcmQgYmlyZCBiaXJkIGJpcmQgYmlyZCBiaXJk"}}
- name: all keys of a host go
  differs: Ansible's diff shows no change, and ssh-keygen leaves k.old
  files: {k: "n1 ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIGJpcmQgYmlyZCBiaXJkIGJpcmQgYmlyZCBiaXJl\nn0 ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIGJpcmQgYmlyZCBiaXJkIGJpcmQgYmlyZCBiaXJl\n"}
  task: {known_hosts: {name: n1, path: DIR/k, state: absent}}
- name: one key goes
  files: {k: "n1 ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIGJpcmQgYmlyZCBiaXJkIGJpcmQgYmlyZCBiaXJl\nn0 ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIGJpcmQgYmlyZCBiaXJkIGJpcmQgYmlyZCBiaXJl\n"}
  task: {known_hosts: {name: n1, path: DIR/k, state: absent, key: "n1 ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIGJpcmQgYmlyZCBiaXJkIGJpcmQgYmlyZCBiaXJl"}}
- name: another key of the type goes as well
  files: {k: "n1 ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIGJpcmQgYmlyZCBiaXJkIGJpcmQgYmlyZCBiaXJl\n"}
  task: {known_hosts: {name: n1, path: DIR/k, state: absent, key: "n1 ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIGJpcmQgYmlyZCBiaXJkIGJpcmQgYmlyZCBiaXJk"}}
- name: a file that isn't there
  task: {known_hosts: {name: n1, path: DIR/k, state: absent}}
- name: another host in the key
  task: {known_hosts: {name: n2, path: DIR/k, key: "n1 ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIGJpcmQgYmlyZCBiaXJkIGJpcmQgYmlyZCBiaXJk"}}
- name: no key
  task: {known_hosts: {name: n2, path: DIR/k, state: "{{ 'present' }}"}}
  ignore: [msg]
- name: a directory that isn't there
  check: false
  task: {known_hosts: {name: n1, path: DIR/no/k, key: "n1 ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIGJpcmQgYmlyZCBiaXJkIGJpcmQgYmlyZCBiaXJk"}}
- name: a hashed name
  task: {known_hosts: {name: n1, path: DIR/k, hash_host: true, key: "n1 ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIGJpcmQgYmlyZCBiaXJkIGJpcmQgYmlyZCBiaXJk"}}
  differs: the hash has another salt each time
- name: another authority stays
  files: {k: "@cert-authority *.example.com ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIGJpcmQgYmlyZCBiaXJkIGJpcmQgYmlyZCBiaXJl\n# end\n"}
  task: {known_hosts: {name: "*.example.com", path: DIR/k, key: "@cert-authority *.example.com ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIGJpcmQgYmlyZCBiaXJkIGJpcmQgYmlyZCBiaXJk"}}
- name: one authority of two goes
  files: {k: "@cert-authority *.example.com ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIGJpcmQgYmlyZCBiaXJkIGJpcmQgYmlyZCBiaXJl\n@cert-authority *.example.com ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIGJpcmQgYmlyZCBiaXJkIGJpcmQgYmlyZCBiaXJk\n"}
  task: {known_hosts: {name: "*.example.com", path: DIR/k, state: absent, key: "@cert-authority *.example.com ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIGJpcmQgYmlyZCBiaXJkIGJpcmQgYmlyZCBiaXJk"}}
