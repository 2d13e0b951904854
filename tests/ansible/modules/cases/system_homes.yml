# Users who exist get what they lack, and keep what they have.
# `home` is ignored where it is the directory of an earlier case, whose name varies.
- name: a user without a home
  task: {user: {name: keeper, uid: 4600, create_home: false}}
- name: the home stays away
  task: {user: {name: keeper, create_home: false}}
- name: the missing home is made
  task: {user: {name: keeper}}
- name: from the skeleton of the host
  task: {shell: "find /home -printf '%P %y %m %U:%G\n' | sort"}
- name: a new home from a skeleton
  files: {s/a: {content: x, mode: "0750"}, s/d: {dir: true, mode: "0700"}, s/d/b: y, s/l: {link: a}, s/n: {link: nowhere}}
  task: {user: {name: keeper, home: DIR/deep/home, skeleton: DIR/s}}
- name: a home without a skeleton
  task: {user: {name: keeper, home: DIR/home, skeleton: /dev/null}}
  ignore: [home]
- name: a home that is there stays as it is
  files: {home: {dir: true, mode: "0751", owner: 12}}
  task: {user: {name: keeper, home: DIR/home}}
  ignore: [home]
- name: the host has a umask for homes
  task: {copy: {content: "#HOME_MODE 0700\nUMASK\t\t027\nUSERGROUPS_ENAB yes\n", dest: /etc/login.defs}}
- name: a home by the umask
  task: {user: {name: keeper, home: DIR/home, skeleton: DIR/missing}}
  ignore: [home]
- name: the host has a mode for homes
  task: {lineinfile: {path: /etc/login.defs, line: HOME_MODE 0711}}
- name: a new user below directories that are missing
  files: {s/a: x}
  task: {user: {name: deep, uid: 4601, home: DIR/a/b/home, skeleton: DIR/s}}
  ignore: [stderr, stderr_lines]
- name: a public key that is there
  files: {home/.ssh/id_rsa.pub: "the old key\n"}
  task: {user: {name: keeper, home: DIR/home, generate_ssh_key: true}}
  warnings: true
  ignore: [home, ssh_key_file]
- name: a private key that is there
  files: {key: {content: "no key\n", mode: "0600"}}
  task: {user: {name: keeper, generate_ssh_key: true, ssh_key_file: DIR/key}}
  warnings: true
  ignore: [home]
- name: a missing home and key at once
  task: {user: {name: keeper, home: /home/keys, generate_ssh_key: true, ssh_key_type: ed25519}}
  ignore: [home, ssh_key_file, ssh_fingerprint, ssh_public_key]
  warnings: true
- name: keys are overwritten by force
  task: {user: {name: keeper, generate_ssh_key: true, ssh_key_type: ed25519, force: true}}
  ignore: [ssh_fingerprint, ssh_public_key]
  # Warnings aren't compared: Ansible removes the public key in check mode already.
- name: a key outside of a home that is missing
  task: {user: {name: keeper, home: /home/none, create_home: false, generate_ssh_key: true, ssh_key_type: ed25519, ssh_key_file: /home/key}}
  ignore: [ssh_fingerprint, ssh_public_key]
- name: whose the keys are
  task: {shell: "find /home -name .ansible -prune -o -printf '%P %y %m %U:%G\n' | sort"}
- name: a password in plain text
  task: {user: {name: deep, password: letmein}}
  warnings: true
  ignore: [home]
- name: a hash that is too short
  task: {user: {name: deep, password: $6$salt$short}}
  warnings: true
  ignore: [home]
- name: the mark for no password
  task: {user: {name: deep, password: "!"}}
  warnings: true
  ignore: [home]
- name: a new hash that is locked
  task: {user: {name: deep, password: $1$salt$abcdefghijklmnopqrstuv, password_lock: true}}
  warnings: true
  ignore: [home]
- name: it is locked
  task: {shell: "grep -c '^deep:![$]1' /etc/shadow"}
- name: nothing to append
  task: {user: {name: deep, append: true}}
  warnings: true
  ignore: [home]
- name: the primary group among the others
  task: {user: {name: deep, groups: [deep, " adm"]}}
  ignore: [home]
- name: a group with the name of a new user
  task: {user: {name: adm, uid: 4602, groups: [users]}}
