- name: what is in a directory
  files: {s: {dir: true}, s/a: {content: "x\n", mode: "0751", owner: 12}, s/d: {dir: true, mode: "0700"}, s/d/b: "y\n", s/d/e: {dir: true}, s/.h: z}
  task: {ansible.posix.synchronize: {src: DIR/s/, dest: DIR/t}}
  ignore: [cmd]
  times: true
- name: the directory itself
  files: {s: {dir: true}, s/a: "x\n", s/d: {dir: true}, s/d/b: "y\n", t: {dir: true}}
  task: {ansible.posix.synchronize: {src: DIR/s, dest: DIR/t}}
  ignore: [cmd]
- name: one file
  files: {a: {content: "x\n", mode: "0600"}}
  task: {ansible.posix.synchronize: {src: DIR/a, dest: DIR/b}}
  ignore: [cmd]
  times: true
- name: one file to a directory
  files: {a: "x\n", t: {dir: true}}
  task: {ansible.posix.synchronize: {src: DIR/a, dest: DIR/t}}
  ignore: [cmd]
- name: one file to a directory that is made
  files: {a: "x\n"}
  task: {ansible.posix.synchronize: {src: DIR/a, dest: DIR/t/}}
  ignore: [cmd]
- name: content, mode and owner that differ
  files: {s: {dir: true}, s/a: "xx\n", s/b: {content: "y\n", mode: "0600"}, s/c: {content: "z\n", owner: 12}, s/d: {dir: true, mode: "0700"}, s/same: s, t: {dir: true}, t/a: "x\n", t/b: "y\n", t/c: "z\n", t/d: {dir: true}, t/same: s}
  task: {ansible.posix.synchronize: {src: DIR/s/, dest: DIR/t}}
  ignore: [cmd]
  times: true
- name: content of the same size and time isn't noticed
  files: {s: {dir: true}, s/a: "x\n", t: {dir: true}, t/a: "y\n"}
  task: {ansible.posix.synchronize: {src: DIR/s/, dest: DIR/t}}
  ignore: [cmd]
- name: content of the same size and time, by checksum
  files: {s: {dir: true}, s/a: "x\n", s/b: "z\n", t: {dir: true}, t/a: "y\n", t/b: "z\n"}
  task: {ansible.posix.synchronize: {src: DIR/s/, dest: DIR/t, checksum: true}}
  ignore: [cmd]
- name: what the source doesn't have stays
  files: {s: {dir: true}, s/a: "x\n", t: {dir: true}, t/old: "y\n"}
  task: {ansible.posix.synchronize: {src: DIR/s/, dest: DIR/t}}
  ignore: [cmd]
- name: what the source doesn't have goes
  files: {s: {dir: true}, s/a: "x\n", s/d: {dir: true}, t: {dir: true}, t/old: "y\n", t/x/y/z: "1", t/x/f: "2", t/x/l: {link: gone}, t/d: {dir: true}, t/d/q: "3"}
  task: {ansible.posix.synchronize: {src: DIR/s/, dest: DIR/t, delete: true}}
  ignore: [cmd]
- name: what is excluded is neither sent nor deleted
  files: {s: {dir: true}, s/a.o: "x\n", s/b: "x\n", s/d: {dir: true}, s/d/c.o: "x\n", s/d/keep.o: "k", t: {dir: true}, t/old.o: "y\n", t/old: "y\n", t/x/in.o: "1", t/x/in: "2"}
  task: {ansible.posix.synchronize: {src: DIR/s/, dest: DIR/t, delete: true, rsync_opts: ["--include=keep.o", "--exclude=*.o"]}}
  ignore: [cmd]
- name: what is excluded is deleted
  files: {s: {dir: true}, s/a.o: "x\n", s/b: "x\n", t: {dir: true}, t/old.o: "y\n", t/b: "x\n"}
  task: {ansible.posix.synchronize: {src: DIR/s/, dest: DIR/t, rsync_opts: ["--delete-excluded", "--exclude=/*.o"]}}
  ignore: [cmd]
- name: rules of the directory itself
  files: {s: {dir: true}, s/.rsync-filter: "- *.o\n+ x\n", s/a.o: "1", s/d/.rsync-filter: "- /x\n", s/d/x: "2", s/d/e/x: "3"}
  task: {ansible.posix.synchronize: {src: DIR/s/, dest: DIR/t}}
  ignore: [cmd]
- name: directories of a pattern
  files: {s/cache/a: "1", s/d/cache: "2", s/d/logs/x/y: "3", s/logs/keep/z: "4"}
  task: {ansible.posix.synchronize: {src: DIR/s/, dest: DIR/t, rsync_opts: ["--exclude=cache/", "--exclude=/logs/***", "--exclude", "x/?"]}}
  ignore: [cmd]
- name: links as links
  files: {s/a: "1", s/l: {link: a}, s/far: {link: /nowhere}, s/ld: {link: d}, s/d/b: "2"}
  task: {ansible.posix.synchronize: {src: DIR/s/, dest: DIR/t}}
  ignore: [cmd]
- name: what links lead to
  files: {s/a: "1", s/l: {link: a}, s/ld: {link: d}, s/d/b: "2"}
  task: {ansible.posix.synchronize: {src: DIR/s/, dest: DIR/t, copy_links: true}}
  ignore: [cmd]
- name: a link that leads elsewhere
  files: {s: {dir: true}, s/a: "1", s/l: {link: a}, t: {dir: true}, t/a: "1", t/l: {link: b}}
  task: {ansible.posix.synchronize: {src: DIR/s/, dest: DIR/t}}
  ignore: [cmd, msg, stdout_lines]
- name: a link in the place of a directory
  files: {s: {dir: true}, s/d: {dir: true}, s/d/x: "1", t: {dir: true}, t/d: {link: ../o}, o: {dir: true}, o/x: "old"}
  task: {ansible.posix.synchronize: {src: DIR/s/, dest: DIR/t}}
  ignore: [cmd]
- name: a file in the place of a directory, and the other way round
  files: {s: {dir: true}, s/d: {dir: true}, s/d/x: "1", s/f: "2", t: {dir: true}, t/d: "file", t/f: {dir: true}}
  task: {ansible.posix.synchronize: {src: DIR/s/, dest: DIR/t}}
  ignore: [cmd]
- name: a file in the place of a directory that holds something
  files: {s: {dir: true}, s/f: "2", t: {dir: true}, t/f/x: "3"}
  task: {ansible.posix.synchronize: {src: DIR/s/, dest: DIR/t}}
  ignore: [msg, cmd]
  check: false
- name: without what archive means
  files: {s/a: {content: "1", mode: "0640"}, s/d/b: "2"}
  task: {ansible.posix.synchronize: {src: DIR/s/, dest: DIR/t, archive: false, recursive: true}}
  ignore: [cmd]
- name: not recursive
  files: {s/a: "1", s/d/b: "2"}
  task: {ansible.posix.synchronize: {src: DIR/s/, dest: DIR/t, recursive: false}}
  ignore: [cmd]
- name: directories without what is in them
  files: {s/a: "1", s/d/b: "2"}
  task: {ansible.posix.synchronize: {src: DIR/s/, dest: DIR/t, recursive: false, dirs: true}}
  ignore: [cmd]
- name: without modes and owners
  files: {s: {dir: true}, s/a: {content: "1", mode: "0600", owner: 12}, s/b: {content: "22", mode: "0755"}, s/d: {dir: true, mode: "0700"}, t: {dir: true}, t/b: {content: "3", mode: "0640", owner: 13}}
  task: {ansible.posix.synchronize: {src: DIR/s/, dest: DIR/t, perms: false, owner: false, group: false}}
  ignore: [cmd]
- name: without times
  files: {s: {dir: true}, s/a: "1", t: {dir: true}, t/a: "2"}
  task: {ansible.posix.synchronize: {src: DIR/s/, dest: DIR/t, times: false, checksum: true}}
  ignore: [cmd]
- name: only what is there
  files: {s: {dir: true}, s/a: "11", s/b: "2", s/d: {dir: true}, s/d/c: "3", t: {dir: true}, t/a: "0"}
  task: {ansible.posix.synchronize: {src: DIR/s/, dest: DIR/t, existing_only: true}}
  ignore: [cmd]
- name: only what isn't there
  files: {s: {dir: true}, s/a: "11", s/b: "2", t: {dir: true}, t/a: "0"}
  task: {ansible.posix.synchronize: {src: DIR/s/, dest: DIR/t, rsync_opts: ["--ignore-existing"]}}
  ignore: [cmd]
- name: modes and owners that are set
  files: {s: {dir: true}, s/a: {content: "1", mode: "0777"}, s/d: {dir: true}, s/d/b: "2"}
  task: {ansible.posix.synchronize: {src: DIR/s/, dest: DIR/t, rsync_opts: ["--chmod=D700,F640", "--chown=12:13"]}}
  ignore: [cmd]
- name: one after the other
  files: {s: {dir: true}, s/a: "1"}
  task: {ansible.posix.synchronize: {src: DIR/s/, dest: DIR/t, delay_updates: false}}
  ignore: [cmd]
- name: pulled
  files: {s: {dir: true}, s/a: "1", s/d/b: "2"}
  task: {ansible.posix.synchronize: {src: DIR/s, dest: DIR/t, mode: pull}}
  ignore: [cmd]
- name: a name that isn't UTF-8 cannot be written in YAML, one with spaces and quotes can
  files: {"s/a 'b' \"c\" ä": "1", "s/ x": "2"}
  task: {ansible.posix.synchronize: {src: DIR/s/, dest: DIR/t}}
  ignore: [cmd, msg, stdout_lines]
- name: nothing at the source
  task: {ansible.posix.synchronize: {src: DIR/s/, dest: DIR/t}}
  ignore: [msg]
- name: no directory that could hold it
  files: {s/a: "1"}
  task: {ansible.posix.synchronize: {src: DIR/s/, dest: DIR/x/y/z}}
  check: false
  ignore: [msg]
- name: to a file
  files: {s/a: "1", t: "file"}
  task: {ansible.posix.synchronize: {src: DIR/s/, dest: DIR/t}}
  ignore: [msg]
- name: delete without directories
  files: {s/a: "1"}
  task: {ansible.posix.synchronize: {src: DIR/s/, dest: DIR/t, delete: true, recursive: false}}
  ignore: [msg]
