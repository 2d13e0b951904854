- name: content over it
  files: {a: &a {content: "old\n", mode: "0640", immutable: true}}
  task: {copy: {content: "new\n", dest: DIR/a}}
- name: the same content
  files: {a: *a}
  task: {copy: {content: "old\n", dest: DIR/a}}
- name: content over it with a backup
  files: {a: *a}
  task: {copy: {content: "new\n", dest: DIR/a, backup: true}}
- name: content in place over it
  files: {a: *a}
  task: {copy: {content: "new\n", dest: DIR/a, unsafe_writes: true}}
- name: another mode
  files: {a: *a}
  task: {file: {path: DIR/a, mode: "0600"}}
- name: another owner
  files: {a: *a}
  task: {file: {path: DIR/a, owner: 12}}
- name: it is to go
  files: {a: *a}
  task: {file: {path: DIR/a, state: absent}}
- name: it is to be a link
  files: {a: *a}
  task: {file: {path: DIR/a, src: b, state: link, force: true}}
  differs: Ansible leaves its temporary link
- name: another time
  files: {a: *a}
  task: {file: {path: DIR/a, state: touch}}
- name: a tree with it is to go
  files: {d/a: *a, d: {dir: true}}
  task: {file: {path: DIR/d, state: absent}}
  ignore: [msg]
- name: it is no longer to be immutable
  files: {a: *a}
  task: {file: {path: DIR/a, attributes: "-i"}}
  differs: Ansible says each time that it changes attributes given with + or -
- name: it stays immutable
  files: {a: *a}
  task: {file: {path: DIR/a, attributes: "+i"}}
  differs: as above
- name: another line
  files: {a: *a}
  task: {lineinfile: {path: DIR/a, line: new}}
  ignore: [msg]
- name: another block
  files: {a: *a}
  task: {blockinfile: {path: DIR/a, block: new}}
  ignore: [msg]
- name: another word
  files: {a: *a}
  task: {replace: {path: DIR/a, regexp: old, replace: new}}
  ignore: [msg]
- name: another setting
  files: {a: *a}
  task: {community.general.ini_file: {path: DIR/a, section: s, option: o, value: v}}
  ignore: [msg]
- name: a file in a directory that can't change
  files: {d: {dir: true, immutable: true}}
  task: {copy: {content: "new\n", dest: DIR/d/a}}
  differs: Ansible's check mode doesn't see it
- name: a directory in one that can't change
  files: {d: {dir: true, immutable: true}}
  task: {file: {path: DIR/d/a, state: directory}}
- name: what is unpacked over it
  files: {a.tar.gz: {packed: [a]}, a: *a}
  task: {unarchive: {src: DIR/a.tar.gz, dest: DIR, remote_src: true}}
  check: false
- name: what it is told to be
  files: {a: *a}
  task: {stat: {path: DIR/a}}
- name: it is fetched
  files: {a: "x\n", b: {content: "old\n", immutable: true}}
  task: {fetch: {src: DIR/a, dest: DIR/b, flat: true}}
  ignore: [msg]
