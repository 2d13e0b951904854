- name: links to files, to directories and to nothing
  files: &tree {s/a: x, s/d/b: y, s/d/f: {link: ../a}, s/e: {link: d}, s/d/n: {link: /run/nowhere}}
  task: {copy: {src: DIR/s, dest: DIR/t}}
- name: all stay links, with an owner
  files: *tree
  task: {copy: {src: DIR/s/, dest: DIR/t, local_follow: false, owner: "12", mode: "0600"}}
- name: circles
  files: {s/a: x, s/d/e/b: y, s/self: {link: self}, s/here: {link: .}, s/d/e/up: {link: ..}, s/d/top: {link: ..}, s/in: {link: d/e}}
  task: {copy: {src: DIR/s, dest: DIR/t}}
- name: two directories that lead to each other
  files: {s/a/f: x, s/b/g: y, s/a/b: {link: ../b}, s/b/a: {link: ../a}}
  task: {copy: {src: DIR/s, dest: DIR/t, mode: preserve}}
- name: out of the tree and back
  files: {s/a: x, o/b: y, s/out: {link: ../o}, o/back: {link: ../s}, s/null: {link: /dev/null}}
  task: {copy: {src: DIR/s, dest: DIR/t}}
- name: links take the place of files, links and empty directories
  files: {s/a: x, s/d/b: y, s/f: {link: a}, s/l: {link: a}, s/e: {link: d}, t/f: old, t/l: {link: old}, t/e: {dir: true}}
  task: {copy: {src: DIR/s/, dest: DIR/t, local_follow: false, force: false}}
- name: not of a directory with something in it
  files: {s/a: x, s/b: y, s/l: {link: a}, t/a: x, t/b: y, t/l/kept: z}
  task: {copy: {src: DIR/s/, dest: DIR/t, local_follow: false}}
  check: false
- name: links at the destination aren't followed in a tree with directories
  files: {s/a: x, s/d/b: y, other: old, t/a: {link: ../other}}
  task: {copy: {src: DIR/s/, dest: DIR/t, follow: true}}
- name: a tree of the host keeps its links
  files: &remote {s/a: x, s/d/b: y, s/d/f: {link: ../a}, s/d/e: {link: ../o}, s/o/c: z}
  task: {copy: {src: DIR/s/, dest: DIR/t, remote_src: true}}
  ignore: [dest]
- name: unless they are to be followed
  files: *remote
  task: {copy: {src: DIR/s/, dest: DIR/t, remote_src: true, local_follow: true}}
  ignore: [dest]
- name: links of the host get the owner
  files: {s/d/a: x, s/d/l: {link: a}, s/d/n: {link: nowhere}}
  task: {copy: {src: DIR/s/, dest: DIR/t, remote_src: true, owner: daemon}}
  check: false
  ignore: [dest]
- name: a link of the host leaves a file that is there
  files: {s/a: x, s/l: {link: a}, t/l: old}
  task: {copy: {src: DIR/s/, dest: DIR/t, remote_src: true}}
  ignore: [dest, diff]
