# A file that is replaced keeps its owner, mode, access list and extended attributes.
- name: lineinfile, with a backup
  files: {a: &listed {content: "old\n", owner: 12, acl: true}}
  task: {lineinfile: {path: DIR/a, line: new, backup: true}}
- name: lineinfile through a link
  files: {a: *listed, l: {link: a}}
  task: {lineinfile: {path: DIR/l, line: new}}
- name: blockinfile
  files: {a: *listed}
  task: {blockinfile: {path: DIR/a, block: new}}
- name: replace
  files: {a: *listed}
  task: {replace: {path: DIR/a, regexp: old, replace: new}}
- name: copy
  files: {a: *listed}
  task: {copy: {content: new, dest: DIR/a, validate: "true %s"}}
- name: copy with another mode and owner
  files: {a: *listed}
  task: {copy: {content: new, dest: DIR/a, mode: "0440", owner: "13"}}
- name: copy of a tree
  files: {s/a: new, s/b: new, t/a: *listed}
  task: {copy: {src: DIR/s/, dest: DIR/t}}
  ignore: [diff]
- name: copy of a file of the host keeps neither mode nor owner
  files: {s: {content: new, mode: "0751", owner: 13}, a: {content: old, mode: "0600", owner: 12}}
  task: {copy: {src: DIR/s, dest: DIR/a, remote_src: true}}
- name: template
  files: {a: *listed, s: "{{ 1 + 1 }}\n"}
  task: {template: {src: DIR/s, dest: DIR/a}}
- name: assemble
  files: {a: *listed, s/one: "new\n"}
  task: {assemble: {src: DIR/s, dest: DIR/a}}
  check: false
- name: get_url
  files: {a: *listed, s: new}
  task: {get_url: {url: "file://DIR/s", dest: DIR/a, force: true}}
  check: false
  ignore: [msg, src, status_code]
- name: cron
  files: {a: *listed, bin/crontab: {content: "#!/bin/sh\n", mode: "0755"}}
  task: {cron: {name: job, user: root, job: /bin/job, cron_file: DIR/a}, environment: {PATH: "DIR/bin:/usr/bin:/bin"}}
- name: known_hosts
  files: {a: {content: "# keys\n", owner: 12, acl: true}}
  task: {known_hosts: {name: n1, path: DIR/a, key: "n1 ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIGJpcmQgYmlyZCBiaXJkIGJpcmQgYmlyZCBiaXJk"}}
- name: yum_repository
  files: {a.repo: {content: "[b]\nname = b\n", owner: 12, acl: true}}
  task: {yum_repository: {name: a, description: A, baseurl: "https://a/", reposdir: DIR}}
- name: ini_file
  files: {a: *listed}
  task: {community.general.ini_file: {path: DIR/a, section: a, option: b, value: c}}
- name: pam_limits
  files: {a: {content: "# limits\n", owner: 12, acl: true}}
  task: {community.general.pam_limits: {domain: root, limit_type: soft, limit_item: nofile, value: "1024", dest: DIR/a}}
- name: archive
  files: {a.tgz: {packed: [old], owner: 12, acl: true}, d/b: new}
  task: {community.general.archive: {path: DIR/d, dest: DIR/a.tgz}}
  check: false
  ignore: [size]
- name: authorized_key
  files: {ssh/k: {content: "# keys\n", acl: true}}
  task: {ansible.posix.authorized_key: {user: root, path: DIR/ssh/k, key: "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIB1 one@host"}}
- name: mount
  files: {a: {content: "# devices\n", owner: 12, acl: true}}
  task: {ansible.posix.mount: {path: DIR/data, src: LABEL=data, fstype: xfs, fstab: DIR/a, state: present}}
- name: sysctl
  files: {a: {content: "# settings\n", owner: 12, acl: true}}
  task: {ansible.posix.sysctl: {name: vm.swappiness, value: "1", sysctl_file: DIR/a, reload: false}}
- name: unarchive gives what the archive has
  files: {s.tgz: {packed: [a]}, d/a: *listed}
  task: {unarchive: {src: DIR/s.tgz, dest: DIR/d, remote_src: true}}
  check: false
  ignore: [extract_results, diff]
- name: a copy that is given away loses setuid
  files: {s: {content: new, mode: "4755"}, a: old}
  task: {copy: {src: DIR/s, dest: DIR/a, remote_src: true, owner: "12"}}
