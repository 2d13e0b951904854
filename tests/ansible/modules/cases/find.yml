- name: files only
  files: &tree
    a.log: {content: "key=1\n", mode: "0600"}
    b.txt: "x key=2\r\nend"
    .hidden: ""
    link: {link: b.txt}
    sub/c.log: ""
    sub/deep/d.log: "key=3"
    sub: {dir: true}
    sub/deep: {dir: true, mode: "0700"}
  task: {find: {paths: DIR}}
  ignore: [files]
- name: one file and all that is told of it
  files: *tree
  task: {find: {paths: DIR, patterns: "a*", get_checksum: true}}
- name: one directory
  files: *tree
  task: {find: {path: DIR, pattern: "deep", file_type: directory, recurse: true, mode: "0700"}}
- name: one link
  files: *tree
  task: {find: {name: DIR/, file_type: link}}
- name: one hidden file
  files: *tree
  task: {find: {paths: [DIR], hidden: true, patterns: ".*"}}
- name: any, with excludes
  files: *tree
  task: {find: {paths: DIR, file_type: any, patterns: "*", exclude: "b*,s*,link"}}
- name: not deeper than
  files: *tree
  task: {find: {paths: DIR, recurse: true, patterns: "c.log,d.log", depth: 2}}
- name: expressions
  files: *tree
  task: {find: {paths: DIR, recurse: true, use_regex: true, patterns: ['^[cx]\.(log|md)$', '^no']}}
- name: expressions that exclude
  files: *tree
  task: {find: {paths: DIR, recurse: true, use_regex: true, excludes: ['[bcd]']}}
- name: content at the start of a line
  files: *tree
  task: {find: {paths: DIR, contains: "key="}}
- name: content anywhere
  files: *tree
  task: {find: {paths: DIR, contains: "2\nend$", read_whole_file: true}}
- name: not smaller than
  files: *tree
  task: {find: {paths: DIR, size: 7}}
- name: not larger than
  files: *tree
  task: {find: {paths: DIR/sub, recurse: true, size: "-1b"}}
- name: old
  files: *tree
  task: {find: {paths: DIR, age: 10w, patterns: a.log}}
- name: young
  files: *tree
  task: {find: {paths: DIR, age: "-10w"}}
- name: one bit of a mode
  files: *tree
  task: {find: {paths: DIR, mode: "g=r", exact_mode: false}}
- name: a mode that is a number
  files: *tree
  task: {find: {paths: DIR, mode: 384}}
  ignore: [msg]
- name: nonsense of an age
  task: {find: {paths: DIR, age: 3 days}}
- name: nonsense of a size
  task: {find: {paths: DIR, size: 3x}}
- name: nonsense of a limit
  task: {find: {paths: DIR, limit: 0}}
- name: a directory that isn't there
  task: {find: {paths: DIR/no}}
- name: a limit
  files: *tree
  task: {find: {paths: DIR, recurse: true, limit: 1, patterns: a.log}}
- name: an encoding that doesn't fit
  files: {a: {latin1: "\xe9\n"}}
  task: {find: {paths: DIR, contains: x, encoding: utf-8}}
  ignore: [skipped_paths]
- name: another encoding
  files: {a: {latin1: "\xe9\n"}}
  task: {find: {paths: DIR, contains: "é", encoding: latin-1}}
- name: an encoding that few files have
  files: {a: {latin1: "\xc4\xe3\xba\xc3\n"}, b: "x\n"}
  task: {find: {paths: DIR, patterns: a, contains: "你", encoding: gbk}}
- name: an encoding that there isn't
  files: {a: "x\n"}
  task: {find: {paths: DIR, contains: x, encoding: no-such}}
  differs: Ansible finds nothing and only warns
- name: paths with a dot in them
  files: {d/x: "x\n"}
  task: {find: {paths: DIR/./d}}
- name: paths with two slashes and a dot at the end
  files: {d/x: "x\n"}
  task: {find: {paths: "DIR//d/."}}
- name: paths with two dots
  files: {d/x: "x\n", e: "e\n"}
  task: {find: {paths: "DIR/d/..", patterns: e}}
