- name: a file that is no archive
  files: {a: "text\n", d: {dir: true}}
  task: {unarchive: {src: DIR/a, dest: DIR/d, remote_src: true}}
  check: false
  ignore: [msg]
- name: a directory that isn't there
  files: {a: "text\n"}
  task: {unarchive: {src: DIR/a, dest: DIR/d, remote_src: true}}
  check: false
- name: creates
  files: {a: "text\n", d: {dir: true}}
  task: {unarchive: {src: DIR/a, dest: DIR/d, remote_src: true, creates: DIR/d}}
  check: false
- name: nothing of the controller
  files: {d: {dir: true}}
  task: {unarchive: {src: DIR/a, dest: DIR/d}}
  check: false
- name: an archive
  files: &packed {x.tgz: {packed: [s/a, s/b/c]}, d: {dir: true}}
  task: {unarchive: {src: DIR/x.tgz, dest: DIR/d, remote_src: true}}
  check: false
  ignore: [extract_results]
- name: an archive without its first directory, with mode and owner
  files: *packed
  task: {unarchive: {src: DIR/x.tgz, dest: DIR/d, remote_src: true, extra_opts: [--strip-components=1], mode: "0750", owner: "12", group: "13"}}
  check: false
  ignore: [extract_results]
- name: an archive and its list
  files: *packed
  task: {unarchive: {src: DIR/x.tgz, dest: DIR/d, remote_src: true, list_files: true, exclude: [s/b/c]}}
  check: false
  ignore: [extract_results]
- name: only a part
  files: *packed
  task: {unarchive: {src: DIR/x.tgz, dest: DIR/d, remote_src: true, include: [s/a]}}
  check: false
  ignore: [extract_results]
- name: an archive of the controller
  files: *packed
  task: {unarchive: {src: DIR/x.tgz, dest: DIR/d}}
  check: false
  ignore: [extract_results, src]
