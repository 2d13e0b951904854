- name: a template
  files: {t.j2: "{{ 1 + 1 }}\n{% if true %}\n  yes\n{% endif %}\n"}
  task: {template: {src: DIR/t.j2, dest: DIR/out}}
- name: over something else
  files: {t.j2: "{{ 1 + 1 }}\n", out: {content: "old\n", mode: "0600", owner: 12}}
  task: {template: {src: DIR/t.j2, dest: DIR/out, backup: true}}
- name: to a directory
  files: {t.j2: "{{ 1 + 1 }}\n", d: {dir: true}}
  task: {template: {src: DIR/t.j2, dest: DIR/d}}
- name: to a directory that isn't there
  files: {t.j2: "{{ 1 + 1 }}\n"}
  task: {template: {src: DIR/t.j2, dest: DIR/d/}}
- name: to a file in a directory that isn't there
  files: {t.j2: "{{ 1 + 1 }}\n"}
  task: {template: {src: DIR/t.j2, dest: DIR/d/e}}
- name: with its mode
  files: {t.j2: {content: "x\n", mode: "0751"}}
  task: {template: {src: DIR/t.j2, dest: DIR/out, mode: preserve}}
- name: with mode and owner
  files: {t.j2: "x\n"}
  task: {template: {src: DIR/t.j2, dest: DIR/out, mode: "u=rw,go=", owner: 12, group: 13}}
- name: not over what is there
  files: {t.j2: "x\n", out: "old\n"}
  task: {template: {src: DIR/t.j2, dest: DIR/out, force: false}}
  ignore: [src]
- name: other ends of lines
  files: {t.j2: "a\nb\n"}
  task: {template: {src: DIR/t.j2, dest: DIR/out, newline_sequence: "\r\n"}}
- name: other signs
  files: {t.j2: "[[ 1 + 1 ]] {{ no }}\n[% if true %]\nx\n[% endif %]\n# c #\n"}
  task: {template: {src: DIR/t.j2, dest: DIR/out, variable_start_string: "[[", variable_end_string: "]]", block_start_string: "[%", block_end_string: "%]", comment_start_string: "# ", comment_end_string: " #"}}
- name: line ends after blocks stay
  files: {t.j2: "{% if true %}\nx\n  {% endif %}\ny\n"}
  task: {template: {src: DIR/t.j2, dest: DIR/out, trim_blocks: false, lstrip_blocks: true}}
- name: a check that it passes
  files: {t.j2: "x\n"}
  task: {template: {src: DIR/t.j2, dest: DIR/out, validate: "grep x %s"}}
- name: a check that it fails
  files: {t.j2: "x\n", out: "old\n"}
  task: {template: {src: DIR/t.j2, dest: DIR/out, validate: "grep y %s"}}
  check: false
- name: to a link
  files: {t.j2: "x\n", a: "old\n", out: {link: a}}
  task: {template: {src: DIR/t.j2, dest: DIR/out}}
- name: to what a link leads to
  files: {t.j2: "x\n", a: "old\n", out: {link: a}}
  task: {template: {src: DIR/t.j2, dest: DIR/out, follow: true}}
- name: another encoding
  files: {t.j2: "é\n"}
  task: {template: {src: DIR/t.j2, dest: DIR/out, output_encoding: latin-1}}
  ignore: [diff]
- name: an encoding that doesn't have a letter
  files: {t.j2: "中\n"}
  task: {template: {src: DIR/t.j2, dest: DIR/out, output_encoding: latin-1}}
  ignore: [msg, diff]
- name: what isn't defined
  files: {t.j2: "{{ no_such }}\n", out: "old\n"}
  task: {template: {src: DIR/t.j2, dest: DIR/out}}
- name: what can't be read
  files: {t.j2: "{% if %}\n"}
  task: {template: {src: DIR/t.j2, dest: DIR/out}}
  ignore: [msg]
- name: no template
  task: {template: {src: DIR/t.j2, dest: DIR/out}}
