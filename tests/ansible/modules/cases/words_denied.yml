# Playbooks tell failures apart by their words: a user may not do something.
# The Python of the tests may be in a directory that only root can enter.
- name: a command in a closed directory
  files: {d: {dir: true, mode: "0700"}}
  task: {command: {cmd: pwd, chdir: DIR/d}, become: true, become_user: nobody, vars: {ansible_python_interpreter: /usr/bin/python3}}
  check: false
- name: copy into a directory
  task: {copy: {content: x, dest: DIR/b}, become: true, become_user: nobody, vars: {ansible_python_interpreter: /usr/bin/python3}}
  check: false
- name: copy of a file
  files: {a: {content: x, mode: "0600"}, d: {dir: true, mode: "0777"}}
  task: {copy: {src: DIR/a, dest: DIR/d/b, remote_src: true}, become: true, become_user: nobody, vars: {ansible_python_interpreter: /usr/bin/python3}}
  check: false
- name: stat
  files: {d: {dir: true, mode: "0700"}}
  task: {stat: {path: DIR/d/a}, become: true, become_user: nobody, vars: {ansible_python_interpreter: /usr/bin/python3}}
  check: false
- name: slurp
  files: {a: {content: x, mode: "0600"}}
  task: {slurp: {src: DIR/a}, become: true, become_user: nobody, vars: {ansible_python_interpreter: /usr/bin/python3}}
  check: false
- name: fetch
  files: {a: {content: x, mode: "0600"}}
  task: {fetch: {src: DIR/a, dest: DIR/b, flat: true}, become: true, become_user: nobody, vars: {ansible_python_interpreter: /usr/bin/python3}}
  check: false
- name: a new directory
  task: {file: {path: DIR/d, state: directory}, become: true, become_user: nobody, vars: {ansible_python_interpreter: /usr/bin/python3}}
  check: false
- name: touch
  task: {file: {path: DIR/a, state: touch}, become: true, become_user: nobody, vars: {ansible_python_interpreter: /usr/bin/python3}}
  check: false
- name: a link
  task: {file: {path: DIR/a, src: /etc, state: link}, become: true, become_user: nobody, vars: {ansible_python_interpreter: /usr/bin/python3}}
  check: false
- name: removing a file
  files: {a: x}
  task: {file: {path: DIR/a, state: absent}, become: true, become_user: nobody, vars: {ansible_python_interpreter: /usr/bin/python3}}
  check: false
- name: removing a directory
  files: {d: {dir: true}}
  task: {file: {path: DIR/d, state: absent}, become: true, become_user: nobody, vars: {ansible_python_interpreter: /usr/bin/python3}}
  check: false
- name: a mode
  files: {a: x}
  task: {file: {path: DIR/a, mode: "0600"}, become: true, become_user: nobody, vars: {ansible_python_interpreter: /usr/bin/python3}}
  check: false
- name: an owner
  files: {a: x}
  task: {file: {path: DIR/a, owner: daemon}, become: true, become_user: nobody, vars: {ansible_python_interpreter: /usr/bin/python3}}
  check: false
- name: a group
  files: {a: x}
  task: {file: {path: DIR/a, group: daemon}, become: true, become_user: nobody, vars: {ansible_python_interpreter: /usr/bin/python3}}
  check: false
- name: lineinfile reads
  files: {a: {content: x, mode: "0600"}}
  task: {lineinfile: {path: DIR/a, line: y}, become: true, become_user: nobody, vars: {ansible_python_interpreter: /usr/bin/python3}}
  check: false
- name: lineinfile writes
  files: {a: x}
  task: {lineinfile: {path: DIR/a, line: y}, become: true, become_user: nobody, vars: {ansible_python_interpreter: /usr/bin/python3}}
  check: false
- name: lineinfile makes a directory
  task: {lineinfile: {path: DIR/d/a, line: y, create: true}, become: true, become_user: nobody, vars: {ansible_python_interpreter: /usr/bin/python3}}
  check: false
- name: blockinfile makes a directory
  task: {blockinfile: {path: DIR/d/a, block: y, create: true}, become: true, become_user: nobody, vars: {ansible_python_interpreter: /usr/bin/python3}}
  check: false
- name: replace reads
  files: {a: {content: x, mode: "0600"}}
  task: {replace: {path: DIR/a, regexp: x}, become: true, become_user: nobody, vars: {ansible_python_interpreter: /usr/bin/python3}}
  check: false
- name: get_url writes
  files: {a: x}
  task: {get_url: {url: "file://DIR/a", dest: DIR/b}, become: true, become_user: nobody, vars: {ansible_python_interpreter: /usr/bin/python3}}
  check: false
- name: unarchive reads
  files: {a: {content: x, mode: "0600"}}
  task: {unarchive: {src: DIR/a, dest: DIR, remote_src: true}, become: true, become_user: nobody, vars: {ansible_python_interpreter: /usr/bin/python3}}
  check: false
