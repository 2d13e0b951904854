- name: a directory
  files: {d/e/a: {content: "1\n", mode: "0640", owner: 12}}
  task: {community.general.archive: {path: DIR/d, dest: DIR/o.tgz}}
  check: false
  ignore: [size]
- name: what is in a directory
  files: {d/a: "1\n", d/l: {link: a}, d/e/b: "2"}
  task: {community.general.archive: {path: DIR/d/, dest: DIR/o.tgz, mode: "0600", owner: "12"}}
  check: false
  ignore: [size, archived]
- name: one file is compressed
  files: {f: "x\n"}
  task: {community.general.archive: {path: DIR/f}}
  check: false
  ignore: [size]
- name: one file by bzip2
  files: {f: "x\n"}
  task: {community.general.archive: {path: DIR/f, format: bz2, remove: true}}
  check: false
  ignore: [size]
- name: one file by xz
  files: {f: "x\n"}
  task: {community.general.archive: {path: DIR/f, format: xz, dest: DIR/o.xz}}
  check: false
  ignore: [size]
- name: one file to a tar
  files: {f: "x\n"}
  task: {community.general.archive: {path: DIR/f, format: tar, dest: DIR/o.tar}}
  check: false
  ignore: [size]
- name: one file in a compressed tar
  files: {f: "x\n"}
  task: {community.general.archive: {path: DIR/f, force_archive: true, dest: DIR/o.gz}}
  check: false
  ignore: [size]
- name: one file that is another one now
  files: {f: "x\n", f.gz: "no gzip"}
  task: {community.general.archive: {path: DIR/f}}
  check: false
  ignore: [size]
- name: a zip
  files: {d/a: "1\n", d/e/b: "2\n"}
  task: {community.general.archive: {path: DIR/d, dest: DIR/o.zip, format: zip}}
  check: false
  ignore: [size, archived]
- name: a zip of one file
  files: {f: "x\n"}
  task: {community.general.archive: {path: DIR/f, dest: DIR/o.zip, format: zip}}
  check: false
  ignore: [size]
- name: a pattern
  files: {d/a.log: "1", d/b.log: "2", d/c: "3"}
  task: {community.general.archive: {path: "DIR/d/*.log", dest: DIR/o.tar.xz, format: xz}}
  check: false
  ignore: [size, archived, expanded_paths]
- name: several, less those that are excluded
  files: {d/a: "1", d/e/b: "2", d/e/c.o: "3", f: "4", g: "5"}
  task: {community.general.archive: {path: [DIR/d, DIR/f, DIR/g], dest: DIR/o.tgz, exclude_path: [DIR/g, DIR/d/a], exclusion_patterns: ["*.o", "d/e"]}}
  check: false
  ignore: [size, archived]
- name: of different directories
  files: {a/x/f: "1", a/y/g: "2"}
  task: {community.general.archive: {path: [DIR/a/x/f, DIR/a/y], dest: DIR/o.tgz}}
  check: false
  ignore: [size]
- name: some are missing
  files: {d/a: "1"}
  task: {community.general.archive: {path: [DIR/d, DIR/none], dest: DIR/o.tgz}}
  check: false
  ignore: [size]
- name: all are missing
  task: {community.general.archive: {path: [DIR/none], dest: DIR/o.tgz}}
- name: all are missing and the archive is there
  files: {o.tgz: {packed: [a]}}
  task: {community.general.archive: {path: [DIR/none], dest: DIR/o.tgz}}
- name: archived and removed
  files: {d/a: "1", d/e/b.o: "2", f: "3"}
  task: {community.general.archive: {path: [DIR/d, DIR/f], dest: DIR/o.tgz, remove: true, exclusion_patterns: ["*.o"]}}
  check: false
  ignore: [size, archived]
- name: an empty directory
  files: {d: {dir: true}}
  task: {community.general.archive: {path: DIR/d, dest: DIR/o.tgz}}
  check: false
  ignore: [size]
- name: a directory without a dest
  files: {d/a: "1"}
  task: {community.general.archive: {path: DIR/d}}
- name: to a directory
  files: {f: "1", d: {dir: true}}
  task: {community.general.archive: {path: DIR/f, dest: DIR/d}}
  check: false
  ignore: [msg]
- name: no pattern fits
  task: {community.general.archive: {path: "DIR/*.log", dest: DIR/o.tgz}}
- name: where there is no directory
  files: {f: "1"}
  task: {community.general.archive: {path: DIR/f, dest: DIR/no/f.gz}}
  check: false
  ignore: [msg]
