# Playbooks tell failures apart by their words: something is missing, or is there already.
- name: a program
  task: {command: no-such-program --version, environment: {no_proxy: "*"}}
  check: false
- name: a program by its path
  task: {command: DIR/no, environment: {no_proxy: "*"}}
  check: false
- name: a program that is no executable
  files: {a: x}
  task: {command: DIR/a, environment: {no_proxy: "*"}}
  check: false
- name: a program without a format
  files: {a: {content: x, mode: "0755"}}
  task: {command: DIR/a, environment: {no_proxy: "*"}}
  check: false
- name: a shell
  task: {shell: {cmd: "true", executable: DIR/no}, environment: {no_proxy: "*"}}
  check: false
- name: the directory of a command
  task: {command: {cmd: pwd, chdir: DIR/no}, environment: {no_proxy: "*"}}
  check: false
- name: a file for the directory of a command
  files: {a: x}
  task: {command: {cmd: pwd, chdir: DIR/a}, environment: {no_proxy: "*"}}
  check: false
- name: the source of copy
  task: {copy: {src: DIR/no, dest: DIR/b}, environment: {no_proxy: "*"}}
  check: false
- name: the source of template
  task: {template: {src: DIR/no, dest: DIR/b}, environment: {no_proxy: "*"}}
  check: false
- name: the source of unarchive
  task: {unarchive: {src: DIR/no, dest: DIR}, environment: {no_proxy: "*"}}
  check: false
- name: the source of assemble
  task: {assemble: {src: DIR/no, dest: DIR/b, remote_src: false}, environment: {no_proxy: "*"}}
  check: false
- name: a script
  task: {script: DIR/no, environment: {no_proxy: "*"}}
  check: false
- name: the source of uri
  task: {uri: {url: "http://127.0.0.1:9/", src: DIR/no, method: POST}, environment: {no_proxy: "*"}}
  check: false
- name: the source of copy on the host
  task: {copy: {src: DIR/no, dest: DIR/b, remote_src: true}, environment: {no_proxy: "*"}}
  check: false
- name: the directory of copy
  task: {copy: {content: x, dest: DIR/no/b}, environment: {no_proxy: "*"}}
  check: false
- name: a file for the directory of copy
  files: {a: x}
  task: {copy: {content: x, dest: DIR/a/b}, environment: {no_proxy: "*"}}
  check: false
- name: the owner of copy
  files: {a: x}
  task: {copy: {content: x, dest: DIR/a, owner: no-such-user}, environment: {no_proxy: "*"}}
  check: false
- name: the group of file
  files: {a: x}
  task: {file: {path: DIR/a, group: no-such-group}, environment: {no_proxy: "*"}}
  check: false
- name: the validator of copy
  task: {copy: {content: x, dest: DIR/b, validate: "no-such-program %s"}, environment: {no_proxy: "*"}}
  check: false
- name: the consent of the validator of lineinfile
  files: {a: x}
  task: {lineinfile: {path: DIR/a, line: y, validate: "sh -c 'echo bad >&2; exit 3' %s"}, environment: {no_proxy: "*"}}
  check: false
- name: the directory of touch
  task: {file: {path: DIR/no/a, state: touch}, environment: {no_proxy: "*"}}
  check: false
- name: the directory of a link
  task: {file: {path: DIR/no/a, src: /etc, state: link}, environment: {no_proxy: "*"}}
  check: false
- name: a file for the parent of a directory
  files: {a: x}
  task: {file: {path: DIR/a/b, state: directory}, environment: {no_proxy: "*"}}
  check: false
- name: a file at the place of a hard link
  files: {a: x, b: y}
  task: {file: {path: DIR/b, src: DIR/a, state: hard}, environment: {no_proxy: "*"}}
  check: false
- name: a directory at the place of a hard link
  files: {a: x, b/a/c: y}
  task: {file: {path: DIR/b, src: DIR/a, state: hard}, environment: {no_proxy: "*"}}
  check: false
- name: a file for the directory of lineinfile
  files: {a: x}
  task: {lineinfile: {path: DIR/a/b/c, line: y, create: true}, environment: {no_proxy: "*"}}
  check: false
- name: a file for the directory of stat
  files: {a: x}
  task: {stat: {path: DIR/a/b}, environment: {no_proxy: "*"}}
  check: false
- name: the directory of tempfile
  task: {tempfile: {path: DIR/no}, environment: {no_proxy: "*"}}
  check: false
- name: the archive on the host
  task: {unarchive: {src: DIR/no, dest: DIR, remote_src: true}, environment: {no_proxy: "*"}}
  check: false
- name: the content of an archive
  files: {a: ""}
  task: {unarchive: {src: DIR/a, dest: DIR, remote_src: true}, environment: {no_proxy: "*"}}
  check: false
- name: a file for fetch
  task: {fetch: {src: DIR/no, dest: DIR/b, flat: true}, environment: {no_proxy: "*"}}
  check: false
- name: a job
  task: {async_status: {jid: "1.2"}, environment: {no_proxy: "*"}}
  check: false
- name: a server for uri
  task: {uri: {url: "http://127.0.0.1:9/"}, environment: {no_proxy: "*"}}
  check: false
- name: a socket for uri
  task: {uri: {url: "http://localhost/", unix_socket: DIR/no}, environment: {no_proxy: "*"}}
  check: false
- name: a server for get_url
  task: {get_url: {url: "http://127.0.0.1:9/a", dest: DIR/a}, environment: {no_proxy: "*"}}
  check: false
- name: a file for get_url
  task: {get_url: {url: "file://DIR/no", dest: DIR/a}, environment: {no_proxy: "*"}}
  check: false
- name: the directory of get_url
  files: {a: x}
  task: {get_url: {url: "file://DIR/a", dest: DIR/no/a}, environment: {no_proxy: "*"}}
  check: false
- name: a server for unarchive
  task: {unarchive: {src: "http://127.0.0.1:9/a.tgz", dest: DIR, remote_src: true}, environment: {no_proxy: "*"}}
  check: false
- name: the file to send on the host
  task: {uri: {url: "http://127.0.0.1:9/", src: DIR/no, remote_src: true, method: POST}, environment: {no_proxy: "*"}}
  check: false
- name: the directory of pip
  task: {pip: {name: a, executable: no-such-pip}, environment: {no_proxy: "*"}}
  check: false
