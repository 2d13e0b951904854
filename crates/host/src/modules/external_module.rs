//! Modules that kopsrun doesn't bring: programs of the controller that are run on the host by Ansible's conventions.
//!
//! Source of the conventions: <https://docs.ansible.com/ansible/latest/dev_guide/developing_program_flow_modules.html>.

use crate::files::{ScratchDirectory, write_new};
use crate::{
    ArgKind, ArgSpec, BIG_INTEGER, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec,
    words,
};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::collections::VecDeque;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

/// Pythons that a host may have, the best first.
const PYTHONS: &[&str] = &[
    "/usr/bin/python3",
    "/usr/libexec/platform-python",
    "python3",
    "python3.13",
    "python3.12",
    "python3.11",
    "python3.10",
    "python3.9",
    "python3.8",
];

/// How many programs are kept for the next task that runs one of them.
const KEPT: usize = 16;

/// Programs that came lately, by the checksum of their content.
static PROGRAMS: Mutex<VecDeque<(String, Arc<[u8]>)>> = Mutex::new(VecDeque::new());

/// Runs a module that is a program of its own.
#[derive(Deserialize)]
pub struct ExternalModuleArgs {
    style: String,
    args: Map<String, Value>,
    name: String,
    #[serde(default)]
    at: usize,
    interpreter: Option<String>,
    source: Option<String>,
}

impl Module for ExternalModuleArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "_program",
        "Runs a module that is not built into kopsrun.",
        &[
            ArgSpec::new(
                "style",
                ArgKind::Str,
                "How the arguments are passed: in its source, in a JSON file, or in a key=value file.",
            )
            .choices(&["packed", "json", "pairs"])
            .required(),
            ArgSpec::new("args", ArgKind::Raw, "Its arguments.").required(),
            ArgSpec::new("name", ArgKind::Str, "Name of its file.").required(),
            ArgSpec::new("at", ArgKind::Int, "Offset in the source at which the arguments are inserted."),
            ArgSpec::new("interpreter", ArgKind::Str, "The Python interpreter that runs it."),
            ArgSpec::new(
                "source",
                ArgKind::Str,
                "Its source, if that is not sent as content.",
            ),
        ],
    );

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let program: Arc<[u8]> = match &self.source {
            Some(text) => Arc::from(text.as_bytes()),
            None => fetch_program(cx)?,
        };
        let output = if self.style == "packed" {
            let text = self.with_arguments(&program)?;
            // By standard input: arguments, which may hold secrets, are in no file and no list of processes.
            cx.process(self.python(cx)?).stdin(text).run()?
        } else {
            let place = ScratchDirectory::new(true).map_err(|error| {
                ModuleFailure::new(format!(
                    "cannot create a temporary directory for the module: {error}"
                ))
            })?;
            let path = place.join(self.file_name());
            write(&path, 0o700, &program)?;
            let args = place.join("args");
            write(&args, 0o600, self.argument_file().as_bytes())?;
            // Ansible too starts scripts of Python by the Python that it found.
            let process = if reads_python(&program) {
                cx.process(self.python(cx)?).arg(path)
            } else {
                cx.process(path)
            };
            process.arg(args).run()?
        };
        Ok(parse_result(output))
    }
}

fn write(path: &Path, mode: u32, mut content: &[u8]) -> Result<(), ModuleFailure> {
    write_new(path, mode, &mut content)
        .map_err(|error| ModuleFailure::io("cannot write", path, &error))
}

impl ExternalModuleArgs {
    fn file_name(&self) -> &str {
        match self.name.rsplit('/').next() {
            Some(name) if !name.is_empty() && name != "args" => name,
            _ => "module",
        }
    }

    /// The text with the arguments in their place: JSON as a literal of Python.
    fn with_arguments(&self, program: &[u8]) -> Result<Vec<u8>, ModuleFailure> {
        let (before, after) = program
            .split_at_checked(self.at)
            .ok_or_else(|| ModuleFailure::new("the module's source is shorter than expected"))?;
        let json = ascii(&json!({ "ANSIBLE_MODULE_ARGS": self.args }).to_string());
        let literal = format!("'{}'", json.replace('\\', "\\\\").replace('\'', "\\'"));
        Ok([before, literal.as_bytes(), after].concat())
    }

    fn argument_file(&self) -> String {
        if self.style == "json" {
            return Value::Object(self.args.clone()).to_string();
        }
        let text = |value: &Value| match value {
            Value::String(text) => text.clone(),
            Value::Bool(true) => "True".to_owned(),
            Value::Bool(false) => "False".to_owned(),
            Value::Null => "None".to_owned(),
            other => other.to_string(),
        };
        let pairs = self.args.iter();
        pairs
            .map(|(name, value)| format!("{name}={} ", words::quote(&text(value))))
            .collect()
    }

    fn python(&self, cx: &ModuleContext) -> Result<PathBuf, ModuleFailure> {
        if let Some(given) = &self.interpreter {
            return Ok(cx.expand(given));
        }
        let mut known = PYTHONS.iter();
        known
            .find_map(|name| match name.strip_prefix('/') {
                Some(_) => Some(PathBuf::from(name)).filter(|path| path.exists()),
                None => cx.find_program(name),
            })
            .ok_or_else(|| {
                ModuleFailure::new(format!(
                    "the module {} needs Python, but none was found on this host; if it is installed, set ansible_python_interpreter",
                    self.name
                ))
            })
    }
}

/// True for a script whose first line names Python.
fn reads_python(program: &[u8]) -> bool {
    let first = program.split(|byte| *byte == b'\n').next();
    let first = String::from_utf8_lossy(first.unwrap_or_default());
    let mut words = first
        .strip_prefix("#!")
        .unwrap_or_default()
        .split_whitespace();
    words.any(|word| {
        let name = word.rsplit('/').next().unwrap_or_default();
        name.starts_with("python")
    })
}

/// The program's content, from the last task that ran it or from the controller.
fn fetch_program(cx: &ModuleContext) -> Result<Arc<[u8]>, ModuleFailure> {
    let wanted = cx.blob_ref("content").map(|blob| blob.sha1.clone());
    let wanted = wanted.ok_or_else(|| ModuleFailure::new("the task contains no module program"))?;
    let lock = || PROGRAMS.lock().unwrap_or_else(PoisonError::into_inner);
    let kept = lock().iter().find(|(sha1, _)| *sha1 == wanted).cloned();
    if let Some((_, content)) = kept {
        return Ok(content);
    }
    let mut content = Vec::new();
    cx.blob("content")?
        .read_to_end(&mut content)
        .map_err(|error| ModuleFailure::new(format!("cannot receive the module: {error}")))?;
    let content: Arc<[u8]> = content.into();
    let mut kept = lock();
    kept.push_back((wanted, Arc::clone(&content)));
    if kept.len() > KEPT {
        kept.pop_front();
    }
    Ok(content)
}

/// JSON with nothing outside of ASCII: what Python reads is the same in every locale.
pub(super) fn ascii(json: &str) -> String {
    let mut out = String::with_capacity(json.len());
    for letter in json.chars() {
        if letter.is_ascii() {
            out.push(letter);
        } else {
            for unit in letter.encode_utf16(&mut [0; 2]) {
                out.push_str(&format!("\\u{unit:04x}"));
            }
        }
    }
    out
}

/// What a program printed as the result of its task.
fn parse_result(output: crate::process::ProcessOutput) -> ModuleOutcome {
    let stdout = output.stdout_text();
    let Some(mut data) = result_in(&stdout) else {
        return failure(&output, &stdout);
    };
    data.retain(|name, _| !name.starts_with("_ansible_"));
    let mut flag = |name: &str| data.shift_remove(name).is_some_and(|value| truth(&value));
    let (changed, skipped) = (flag("changed"), flag("skipped"));
    let failed = match data.shift_remove("failed") {
        Some(value) => truth(&value),
        None => data
            .get("rc")
            .is_some_and(|rc| *rc != json!(0) && *rc != json!("0")),
    };
    ModuleOutcome {
        changed,
        failed,
        skipped,
        data,
        ..ModuleOutcome::default()
    }
}

/// The JSON object in what was printed: from the first line that begins with a brace, to where it ends.
fn result_in(stdout: &str) -> Option<Map<String, Value>> {
    let mut at = 0;
    let begin = stdout.split_inclusive('\n').find_map(|line| {
        let here = at;
        at += line.len();
        line.trim_start().starts_with('{').then_some(here)
    })?;
    let json = mark_big_integers(&stdout[begin..]);
    serde_json::Deserializer::from_str(&json)
        .into_iter::<Map<String, Value>>()
        .next()?
        .ok()
}

/// Replaces each integer beyond 64 bits in a JSON text, such as an RSA modulus, with its [`BIG_INTEGER`] object.
fn mark_big_integers(json: &str) -> String {
    let mut marked = String::with_capacity(json.len());
    let mut rest = json;
    while let Some(start) = rest.find(|letter: char| matches!(letter, '"' | '-' | '0'..='9')) {
        let (before, from_token) = rest.split_at(start);
        let (token, after) = from_token.split_at(measure_token(from_token));
        marked.push_str(before);
        if is_big_integer(token) {
            marked.push_str(&json!({ BIG_INTEGER: token }).to_string());
        } else {
            marked.push_str(token);
        }
        rest = after;
    }
    marked + rest
}

/// Returns the length in bytes of the JSON string or number with which `text` begins.
fn measure_token(text: &str) -> usize {
    if !text.starts_with('"') {
        let end =
            text.find(|letter: char| !matches!(letter, '0'..='9' | '-' | '+' | '.' | 'e' | 'E'));
        return end.unwrap_or(text.len());
    }

    let mut is_escaped = false;
    for (at, byte) in text.bytes().enumerate().skip(1) {
        if byte == b'"' && !is_escaped {
            return at + 1;
        }
        is_escaped = byte == b'\\' && !is_escaped;
    }
    text.len()
}

fn is_big_integer(token: &str) -> bool {
    let digits = token.strip_prefix('-').unwrap_or(token);
    let is_integer = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    is_integer && token.parse::<i64>().is_err() && token.parse::<u64>().is_err()
}

fn truth(value: &Value) -> bool {
    match value {
        Value::Bool(value) => *value,
        Value::Null => false,
        Value::Number(number) => number.as_f64() != Some(0.0),
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(entries) => !entries.is_empty(),
    }
}

/// A program that printed no result.
fn failure(output: &crate::process::ProcessOutput, stdout: &str) -> ModuleOutcome {
    let stderr = output.stderr_text();
    let missing = output.rc == 127 || stderr.contains("No such file or directory");
    let message = if missing && stdout.is_empty() {
        "The module failed to execute correctly, you probably need to set the interpreter.\nSee stdout/stderr for the exact error"
    } else {
        crate::failure::NO_RESULT
    };
    let mut outcome = ModuleOutcome::ok()
        .msg(message)
        .with("module_stdout", stdout)
        .with("module_stderr", stderr.as_str())
        .with("rc", output.rc);
    if stderr.starts_with("Traceback") {
        outcome = outcome.with("exception", stderr);
    }
    outcome.failed = true;
    outcome
}

#[cfg(test)]
mod tests {
    use crate::BIG_INTEGER;
    use crate::modules::test::run_with;
    use serde_json::{Value, json};

    fn run(style: &str, text: &str, args: Value) -> crate::ModuleOutcome {
        let at = text.find("ARGS").unwrap_or_default();
        let text = text.replacen("ARGS", "", 1);
        let task = json!({ "style": style, "args": args, "name": "mine", "at": at });
        run_with("_program", task, text.as_bytes())
    }

    #[test]
    fn python_reads_its_arguments_as_they_were() {
        let text = "import json, sys\nargs = json.loads(ARGS)\nprint('noise')\nprint(json.dumps({'changed': True, 'got': args}))\nprint('more')\n";
        let args = json!({"a": "it's \\ \"quoted\"\n", "b": [1, null, true], "c": "\u{1f600}é"});
        let done = run("packed", text, args.clone());
        assert!(done.changed && !done.failed, "{done:?}");
        assert_eq!(done.data["got"]["ANSIBLE_MODULE_ARGS"], args);
    }

    #[test]
    fn big_integers_keep_their_digits() {
        let text = r#"import json
ARGS
print(json.dumps({
    'texts': ['\\', '": ' + '9' * 30 + ',', 'é'],
    'big': [10 ** 616, 2 ** 64, -2 ** 63 - 1],
    'others': [2 ** 64 - 1, -2 ** 63, 1e20, 0.5],
}, ensure_ascii=False))
print('noise - "')
"#;
        let done = run("packed", text, json!({}));
        assert!(!done.failed, "{done:?}");

        let modulus = format!("1{}", "0".repeat(616));
        let big = [&*modulus, "18446744073709551616", "-9223372036854775809"];
        let big = big.map(|digits| json!({ BIG_INTEGER: digits }));
        assert_eq!(done.data["big"], json!(big));
        assert_eq!(done.data["others"], json!([u64::MAX, i64::MIN, 1e20, 0.5]));
        let quoted = format!("\": {},", "9".repeat(30));
        assert_eq!(done.data["texts"], json!(["\\", quoted, "é"]));
    }

    #[test]
    fn other_programs_get_a_file() {
        let json = "#!/bin/sh\nprintf '{\"changed\": 1, \"args\": %s}' \"$(cat $1)\"\n";
        let done = run("json", json, json!({"a": [1]}));
        assert!(
            done.changed && done.data["args"]["a"] == json!([1]),
            "{done:?}"
        );
        let pairs = "#!/bin/sh\n. $1\necho \"{\\\"rc\\\": 3, \\\"said\\\": \\\"$a/$b\\\"}\"\n";
        let done = run("pairs", pairs, json!({"a": "two words", "b": true}));
        assert!(done.failed && !done.changed, "{done:?}");
        assert_eq!(done.data["said"], "two words/True");
    }

    #[test]
    fn scripts_of_python_are_started_by_the_python_there_is() {
        let text = "#!/no/such/python\nimport json, sys\nprint(json.dumps({'got': open(sys.argv[1]).read()}))\n";
        let done = run("pairs", text, json!({"a": 1}));
        assert_eq!(done.data["got"], "a=1 ", "{done:?}");
    }

    #[test]
    fn programs_that_print_no_result_fail_with_what_they_said() {
        let done = run(
            "json",
            "#!/bin/sh\necho no; echo why >&2; exit 4\n",
            json!({}),
        );
        assert!(done.failed);
        assert_eq!(done.data["rc"], 4);
        assert_eq!(
            (&done.data["module_stdout"], &done.data["module_stderr"]),
            (&json!("no\n"), &json!("why\n"))
        );
    }
}
