n: 3
s: abc
sn: '3'
sl: '[1, 2]'
l: [1, 2]
d: {a: 1, z: null}
nothing: null
nested_n: '{{ n + 1 }}'
built: '[{{ n }}, 2]'
empty: '{% if false %}x{% endif %}'
partly: {ok: 1, bad: '{{ missing }}'}
partly_list: [1, '{{ missing }}']
own: {a: 1, b: '{{ own.a }}'}
with_omit: [1, '{{ omit }}']
name_of: n
not_found: "{{ 'x' | regex_search('y') }}"
under: {_a: 1}
expression: n == 3
yes_text: 'yes'
