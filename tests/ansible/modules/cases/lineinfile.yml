- name: a line is added at the end
  files: {a: "x\ny\n"}
  task: {lineinfile: {path: DIR/a, line: z}}
- name: a file without a last line feed
  files: {a: "x\ny"}
  task: {lineinfile: {path: DIR/a, line: z}}
- name: the line is there
  files: {a: "x\nz\ny\n"}
  task: {lineinfile: {path: DIR/a, line: z}}
- name: the line is there without a line feed
  files: {a: "x\nz"}
  task: {lineinfile: {path: DIR/a, line: z}}
- name: the line is there with a carriage return
  files: {a: "z\r\n"}
  task: {lineinfile: {path: DIR/a, line: z}}
- name: the last line that fits is replaced
  files: {a: "k=1\nx\nk=2\nx\n"}
  task: {lineinfile: {dest: DIR/a, regex: "^k=", value: k=3}}
- name: the first line that fits is replaced
  files: {a: "k=1\nx\nk=2\nx\n"}
  task: {lineinfile: {path: DIR/a, regexp: "^k=", line: k=3, firstmatch: true}}
- name: nothing fits and the line goes before the first
  files: {a: "x\n"}
  task: {lineinfile: {path: DIR/a, regexp: "^k=", line: k=3, insertbefore: BOF}}
- name: insertafter BOF
  files: {a: "x\n"}
  task: {lineinfile: {path: DIR/a, line: k=3, insertafter: BOF}}
- name: after the last anchor
  files: {a: "a\nb\na\nc\n"}
  task: {lineinfile: {path: DIR/a, line: n, insertafter: "^a"}}
- name: after the first anchor
  files: {a: "a\nb\na\nc\n"}
  task: {lineinfile: {path: DIR/a, line: n, insertafter: "^a", firstmatch: true}}
- name: before the last anchor
  files: {a: "a\nb\na\nc\n"}
  task: {lineinfile: {path: DIR/a, line: n, insertbefore: "^a"}}
- name: before the first anchor
  files: {a: "b\na\nb\na\nc\n"}
  task: {lineinfile: {path: DIR/a, line: n, insertbefore: "^a", firstmatch: true}}
- name: the anchor is missing
  files: {a: "b\n"}
  task: {lineinfile: {path: DIR/a, line: n, insertbefore: "^a"}}
- name: after an anchor that is the last line
  files: {a: "b\na\n"}
  task: {lineinfile: {path: DIR/a, line: n, insertafter: "^a"}}
- name: after an anchor that is the last line without a line feed
  files: {a: "b\na"}
  task: {lineinfile: {path: DIR/a, line: n, insertafter: "^a"}}
  differs: Ansible appends to the anchor's own line and spoils both ("an"); kopsrun ends the line first
- name: an anchor and an expression that fits
  files: {a: "k=1\nanchor\n"}
  task: {lineinfile: {path: DIR/a, regexp: "^k=", line: k=2, insertafter: anchor}}
- name: back-references
  files: {a: "key   = old # comment\n"}
  task: {lineinfile: {path: DIR/a, regexp: '^(key\s*=\s*)\S+(.*)$', line: '\1new\g<2>', backrefs: true}}
- name: named back-references and escapes
  files: {a: "one two\n"}
  task: {lineinfile: {path: DIR/a, regexp: '(?P<a>\w+) (?P<b>\w+)', line: '\g<b>\t\g<a>\\', backrefs: true}}
- name: back-references of what isn't there
  files: {a: "x\n"}
  task: {lineinfile: {path: DIR/a, regexp: '^(k)$', line: '\1\1', backrefs: true}}
- name: a group that isn't there
  files: {a: "k\n"}
  task: {lineinfile: {path: DIR/a, regexp: '^(k)$', line: '\2', backrefs: true}}
  ignore: [msg]
- name: a plain text is searched for
  files: {a: "a.b*c\n"}
  task: {lineinfile: {path: DIR/a, search_string: "b*", line: "a.b*d"}}
- name: look-around
  files: {a: "foobar\nfoobaz\n"}
  task: {lineinfile: {path: DIR/a, regexp: "^foo(?!bar)", line: foobaz2}}
- name: letters beyond ASCII
  files: {a: "schlüssel=1\n"}
  task: {lineinfile: {path: DIR/a, regexp: "^schlüssel=", line: "schlüssel=ä"}}
- name: bytes that are no UTF-8
  files: {a: {latin1: "stra\xdfe\nx=1\n"}}
  task: {lineinfile: {path: DIR/a, regexp: "^x=", line: "x=2"}}
  differs: Ansible breaks when it is to show such bytes in a diff
- name: an empty expression
  files: {a: "x\ny\n"}
  task: {lineinfile: {path: DIR/a, regexp: "", line: z}}
- name: a mode as well
  files: {a: {content: "x\n", mode: "0644"}}
  task: {lineinfile: {path: DIR/a, line: y, mode: "0600", owner: "12", group: "13"}}
- name: only the mode differs
  files: {a: {content: "x\n", mode: "0644"}}
  task: {lineinfile: {path: DIR/a, line: x, mode: "u=rw,go="}}
- name: mode and owner stay
  files: {a: {content: "x\n", mode: "0640", owner: 12}}
  task: {lineinfile: {path: DIR/a, line: y}}
- name: a new file
  task: {lineinfile: {path: DIR/a, line: x, create: true}}
- name: a new file with a mode
  task: {lineinfile: {path: DIR/a, line: x, create: true, mode: "0600"}}
- name: a new file in new directories
  task: {lineinfile: {path: DIR/b/c/a, line: x, create: true}}
- name: a file that isn't there
  task: {lineinfile: {path: DIR/a, line: x}}
- name: a directory
  task: {lineinfile: {path: DIR, line: x}}
- name: a link
  files: {a: "x\n", l: {link: a}}
  task: {lineinfile: {path: DIR/l, line: y}}
- name: a backup
  files: {a: {content: "x\n", mode: "0600"}}
  task: {lineinfile: {path: DIR/a, line: y, backup: true}}
- name: a check that passes
  files: {a: "x\n"}
  task: {lineinfile: {path: DIR/a, line: y, validate: grep -q y %s}}
- name: a check that doesn't pass
  files: {a: "x\n"}
  task: {lineinfile: {path: DIR/a, line: z, validate: grep -q y %s}}
- name: a check without a file
  files: {a: "x\n"}
  task: {lineinfile: {path: DIR/a, line: z, validate: "true"}}
  differs: Ansible's check mode doesn't see the mistake, kopsrun's does
- name: lines go
  files: {a: "x\ny\nx\n"}
  task: {lineinfile: {path: DIR/a, line: x, state: absent}}
- name: lines that fit go
  files: {a: "x1\ny\nx2\n"}
  task: {lineinfile: {path: DIR/a, regexp: "^x", state: absent, backup: true}}
- name: lines with a text go
  files: {a: "x1\ny\nx2\n"}
  task: {lineinfile: {path: DIR/a, search_string: "2", state: absent}}
- name: absent of a file that isn't there
  task: {lineinfile: {path: DIR/a, line: x, state: absent}}
- name: absent without anything
  files: {a: "x\n"}
  task: {lineinfile: {path: DIR/a, state: absent}}
- name: present without a line
  files: {a: "x\n"}
  task: {lineinfile: {path: DIR/a, regexp: x}}
