- name: every match
  files: {a: "a1\nb\na2\n"}
  task: {replace: {path: DIR/a, regexp: '^a(\d)$', replace: 'c\1'}}
- name: nothing instead
  files: {a: "one\ntwo\n"}
  task: {replace: {path: DIR/a, regexp: "^one\n"}}
- name: nothing fits
  files: {a: "one\n"}
  task: {replace: {path: DIR/a, regexp: x, replace: y}}
- name: what fits is what it becomes
  files: {a: "one\n"}
  task: {replace: {path: DIR/a, regexp: one, replace: one}}
- name: empty matches
  files: {a: "abxd\n"}
  task: {replace: {path: DIR/a, regexp: "x*", replace: "-"}}
- name: after
  files: {a: "x\n<b>\nx\n"}
  task: {replace: {path: DIR/a, regexp: x, replace: y, after: "<b>"}}
- name: before
  files: {a: "x\n<b>\nx\n"}
  task: {replace: {path: DIR/a, regexp: x, replace: y, before: "<b>"}}
- name: between
  files: {a: "x\n<b>\nx\n</b>\nx\n"}
  task: {replace: {path: DIR/a, regexp: "^(.*)$", replace: '# \1', after: "<b>\n", before: "\n</b>"}}
  ignore: [changed]
- name: no such section
  files: {a: "x\n"}
  task: {replace: {path: DIR/a, regexp: x, replace: y, after: "<b>"}}
- name: named groups and escapes
  files: {a: "ab\n"}
  task: {replace: {path: DIR/a, regexp: '(?P<x>a)(b)', replace: '\g<2>\n\g<x>\g<0>'}}
- name: a group that isn't there
  files: {a: "ab\n"}
  task: {replace: {path: DIR/a, regexp: 'a', replace: '\1'}}
  ignore: [msg]
- name: an escape that isn't there
  files: {a: "ab\n"}
  task: {replace: {path: DIR/a, regexp: 'a', replace: '\q'}}
  ignore: [msg]
- name: not an expression
  files: {a: "ab\n"}
  task: {replace: {path: DIR/a, regexp: '(a', replace: 'b'}}
  ignore: [msg]
- name: Unicode
  files: {a: "Ähre Öl\n"}
  task: {replace: {path: DIR/a, regexp: '(?i)ä\w+', replace: 'Korn'}}
- name: another encoding
  files: {a: {latin1: "\xe9t\xe9\n"}}
  task: {replace: {path: DIR/a, regexp: 'é', replace: 'è', encoding: latin-1}}
- name: not this encoding
  files: {a: {latin1: "\xe9t\xe9\n"}}
  task: {replace: {path: DIR/a, regexp: 'x', replace: 'y'}}
- name: mode, backup, check
  files: {a: {content: "x\n", mode: "0644"}}
  task: {replace: {path: DIR/a, regexp: x, replace: y, mode: "0600", backup: true, validate: grep y %s}}
- name: only the mode
  files: {a: {content: "x\n", mode: "0644"}}
  task: {replace: {path: DIR/a, regexp: z, replace: y, mode: "0600"}}
- name: a check that doesn't pass
  files: {a: "x\n"}
  task: {replace: {path: DIR/a, regexp: x, replace: y, validate: grep x %s}}
- name: a link
  files: {a: "x\n", l: {link: a}}
  task: {replace: {path: DIR/l, regexp: x, replace: y}}
- name: a file that isn't there
  task: {replace: {path: DIR/a, regexp: x, replace: y}}
- name: a directory
  task: {replace: {path: DIR, regexp: x, replace: y}}
- name: escapes in the short form
  files: {a: "one two\n"}
  task: {replace: "path=DIR/a regexp='\\\\b(.+)\\\\b' replace='<\\1>'"}
- name: a backspace in the short form
  files: {a: "one two\n"}
  task: {replace: "path=DIR/a regexp='\\b(.+)\\b' replace='<\\1>'"}
- name: an encoding that few files have
  files: {a: {latin1: "a\xc4\xe3\xba\xc3z\n"}}
  task: {replace: {path: DIR/a, regexp: '你', replace: '好', encoding: gbk}}
