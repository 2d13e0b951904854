//! Whatever a template does to text of a host, the result is data. Thousands of expressions try to lose that mark.

use super::testing::scope;
use super::{Templar, TemplateSettings, VariableScope, filters};
use crate::value::{DynamicObject, Value, read};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// In all text that came from a host, and in nothing else.
const MARK: &str = "evil";

/// Expressions that hold some of it; `{}` is another expression.
const SOURCES: [&str; 40] = [
    "f",
    "json",
    "ini",
    "csv",
    "path",
    "url",
    "d",
    "d.evil",
    "d['evil']",
    "l",
    "l[0]",
    "l | last",
    "v",
    "v.f",
    "v['d']",
    "v.values() | list",
    "v.items() | list",
    "v | dict2items",
    "'' ~ v",
    "f ~ 'x'",
    "'%s' % f",
    "'%s-%s' | format('x', f)",
    "'{} {}'.format(1, f)",
    "f[1:] ~ f",
    "{'a': f, 'b': {f: 1}}",
    "'a,b' | replace('a', f)",
    "f if f else 'x'",
    "'' or f",
    "'x' and f",
    "f * 2",
    "['x'] + [f]",
    "('x', f)[1]",
    "','.join(l[:2])",
    "'%(a)s' % {'a': f}",
    "missing | default(f)",
    "dict(**t)",
    "namespace(**{'x': f}).x",
    "cycler(f).next()",
    "query('sequence', 'end=1 format=' ~ f ~ '%d', allow_unsafe=true)",
    "query('items', l, allow_unsafe=true)",
];

/// What may be around an expression.
const SHAPES: [&str; 16] = [
    "{{ {} }}",
    "x {{ {} }}",
    "{% set x = {} %}{{ x }}",
    "{% for x in [{}] %}{{ x }}{% endfor %}",
    "{% macro m(x) %}{{ x }}{% endmacro %}{{ m({}) }}",
    "{% set n = namespace(x=1) %}{% set n.x = {} %}{{ n.x }}",
    "{% filter upper %}{{ {} }}{% endfilter %}",
    "{{ [{}] | map('string') | list }}",
    "{{ {'a': {}}.a }}",
    "{% set x %}{{ {} }}{% endset %}{{ x }}",
    "{% with x = {} %}{{ x }}{% endwith %}",
    "{% if false %}{% else %}{{ {} }}{% endif %}",
    "{% for x in [] %}{% else %}{{ {} }}{% endfor %}",
    "{% macro m(x={}) %}{{ x }}{% endmacro %}{{ m() }}",
    "{% macro m() %}{{ kwargs }}{{ varargs }}{% endmacro %}{{ m({}, **t) }}",
    "{% macro m() %}{{ caller() }}{% endmacro %}{% call m() %}{{ {} }}{% endcall %}",
];

/// Variables of a host, as `hostvars` gives them.
#[derive(Debug)]
struct HostVarsObject(Value);

impl DynamicObject for HostVarsObject {
    fn type_name(&self) -> &'static str {
        "dict"
    }

    fn get(&self, key: &Value) -> Option<Value> {
        self.0.get_item(key)
    }

    fn keys(&self) -> Option<Vec<Value>> {
        self.0.iterate().ok()
    }

    fn holds_variables(&self) -> bool {
        true
    }
}

struct MergedVars(Box<dyn VariableScope>, Value);

impl VariableScope for MergedVars {
    fn get(&self, name: &str) -> Option<Value> {
        match name {
            "v" => Some(self.1.clone()),
            _ => self.0.get(name),
        }
    }

    fn names(&self) -> Vec<String> {
        self.0.names()
    }
}

fn templar() -> Templar {
    let foreign = json!({
        "f": "evil",
        "json": r#"{"evil": ["evil", 1], "a": "evil"}"#,
        "ini": "[evil]\nevil=evil\na=1\n",
        "csv": "evil,a\nevil,1\n",
        "path": "/evil/../tmp/evil.txt",
        "url": "https://evil.example:80/evil?a=evil",
        "d": {"evil": "evil", "a": {"evil": 1}},
        "t": {"{{ evil }}": 1},
        "l": ["evil", "evil", ["evil"]],
    });
    let marked = foreign.as_object().into_iter().flatten();
    let marked = marked.map(|(name, value)| (name.clone(), json!({ "__unsafe": value })));
    let vars = scope(&serde_json::Value::Object(marked.collect()));
    let host = Value::object(HostVarsObject(Value::from_json(&foreign)));
    let settings = Arc::new(TemplateSettings::default());
    Templar::new(Arc::new(MergedVars(Box::new(vars), host)), settings)
}

/// What looks like the operator's, and isn't.
fn lost_trust(value: &Value) -> bool {
    match value {
        Value::Str(text) => text.trusted && text.text.to_lowercase().contains(MARK),
        Value::List(items) => read(items).iter().any(lost_trust),
        Value::Tuple(items) => items.iter().any(lost_trust),
        Value::Dict(entries) => read(entries)
            .iter()
            .any(|(key, value)| lost_trust(&key.0) || lost_trust(value)),
        _ => false,
    }
}

fn pick<'a>(dice: &mut StdRng, from: &[&'a str]) -> &'a str {
    from[dice.random_range(0..from.len())]
}

/// A source behind some filters, whose arguments are those of their examples or text of the host.
fn expression(dice: &mut StdRng, tails: &[&str]) -> String {
    let mut made = format!("({})", pick(dice, &SOURCES));
    for _ in 0..dice.random_range(0..4) {
        let mut tail = pick(dice, tails).to_owned();
        if dice.random_bool(0.2)
            && let Some((before, rest)) = tail.split_once('\'')
            && let Some((_, after)) = rest.split_once('\'')
        {
            tail = format!("{before}f{after}");
        }
        made = format!("({made} | {tail})");
    }
    made
}

/// Proves docs/security.md: "A host's text is never evaluated as a template, condition or expression".
#[test]
#[allow(
    clippy::print_stderr,
    reason = "people want to know how many there were"
)]
fn hostile_text_stays_data() {
    let examples: Vec<&str> = filters::examples().collect();
    let tails = examples
        .iter()
        .filter_map(|example| Some(example.split_once(" | ")?.1));
    // Those that are slow on purpose.
    let slow = [
        "password_hash",
        "vault",
        "unvault",
        "permutations",
        "combinations",
    ];
    let tails: Vec<&str> = tails
        .filter(|tail| !slow.iter().any(|name| tail.starts_with(name)))
        .collect();
    let (tried, valued) = (AtomicU64::new(0), AtomicU64::new(0));
    fuzz_support::histories("marks", |seed| {
        let templar = templar();
        let mut dice = StdRng::seed_from_u64(seed);
        for _ in 0..50 {
            let expression = expression(&mut dice, &tails);
            let template = pick(&mut dice, &SHAPES).replacen("{}", &expression, 1);
            let values = [templar.expr(&expression), templar.render_text(&template)];
            tried.fetch_add(2, Ordering::Relaxed);
            for value in values.into_iter().flatten() {
                valued.fetch_add(1, Ordering::Relaxed);
                assert!(!lost_trust(&value), "{template} gives {value:?}");
            }
        }
    });
    let (tried, valued) = (tried.into_inner(), valued.into_inner());
    eprintln!("{tried} expressions, {valued} gave a value, none lost its mark");
    assert!(valued > tried / 5, "most expressions make no sense");
}
