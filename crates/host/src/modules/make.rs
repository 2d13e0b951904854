//! `make`: targets of a Makefile.

use crate::process::missing_program_words;
use crate::{
    ArgKind, ArgRule, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec,
    ReturnSpec,
};
use serde::Deserialize;
use serde_json::{Map, Value};

#[derive(Deserialize)]
pub struct MakeArgs {
    chdir: String,
    target: Option<String>,
    targets: Option<Vec<String>>,
    params: Option<Map<String, Value>>,
    file: Option<String>,
    make: Option<String>,
    jobs: Option<i64>,
}

impl Module for MakeArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "make",
        "Runs Makefile targets that are not up to date.",
        &[
            ArgSpec::new("chdir", ArgKind::Path, "Directory to run make in.").required(),
            ArgSpec::new(
                "target",
                ArgKind::Str,
                "The target. Default: the first target of the Makefile.",
            ),
            ArgSpec::new("targets", ArgKind::List, "A list of targets."),
            ArgSpec::new(
                "params",
                ArgKind::Dict,
                "Variables for make. One without a value is passed by name only.",
            ),
            ArgSpec::new("file", ArgKind::Path, "Path of the Makefile."),
            ArgSpec::new(
                "make",
                ArgKind::Path,
                "The make program. Default: gmake or make.",
            ),
            ArgSpec::new("jobs", ArgKind::Int, "Number of parallel jobs."),
        ],
    )
    .rules(&[ArgRule::Exclusive(&["target", "targets"])])
    .with_return_values(&[
        ReturnSpec::new("command", "The command line."),
        ReturnSpec::new("stdout", "Output of make. stderr is returned too."),
        ReturnSpec::new(
            "chdir, target, targets, params, file, jobs",
            "The values of these arguments.",
        ),
    ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let make = match &self.make {
            Some(path) => cx.expand(path),
            None => ["gmake", "make"]
                .iter()
                .find_map(|name| cx.find_program(name))
                .ok_or_else(|| {
                    ModuleFailure::new("make is not installed on this host: install it first")
                        .words(missing_program_words(cx, "make"))
                })?,
        };
        let mut command = vec![make.to_string_lossy().into_owned()];
        if let Some(jobs) = self.jobs {
            command.extend(["-j".to_owned(), jobs.to_string()]);
        }
        if let Some(file) = &self.file {
            command.extend([
                "-f".to_owned(),
                cx.expand(file).to_string_lossy().into_owned(),
            ]);
        }
        command.extend(self.target.clone());
        command.extend(self.targets.iter().flatten().cloned());
        for (name, value) in self.params.iter().flatten() {
            let value = match value {
                Value::Null => None,
                Value::String(text) => Some(text.clone()),
                Value::Bool(true) => Some("True".to_owned()),
                Value::Bool(false) => Some("False".to_owned()),
                other => Some(other.to_string()),
            };
            command.push(match value {
                Some(value) if !value.is_empty() => format!("{name}={value}"),
                _ => name.clone(),
            });
        }
        let dir = cx.expand(&self.chdir);
        let start = |question: bool| {
            let process = cx.process(&command[0]).current_dir(&dir).system();
            let process = if question { process.arg("-q") } else { process };
            process.args(&command[1..]).run()
        };
        // -q: 0 is up to date, 1 isn't, more is a mistake.
        let asked = start(true)?;
        let changed = match asked.rc {
            0 => false,
            _ if cx.check() => asked.rc != 0,
            _ => true,
        };
        let done = if changed && !cx.check() {
            start(false)?
                .check("make failed")
                .map_err(|failure| failure.stderr_words(|said| said.trim_end().to_owned()))?
        } else {
            asked
        };
        Ok(ModuleOutcome::changed(changed)
            .with("stdout", done.stdout_text().trim_end_matches(['\r', '\n']))
            .with("stderr", done.stderr_text().trim_end_matches(['\r', '\n']))
            .with("command", command.join(" "))
            .with("chdir", self.chdir)
            .with("target", self.target)
            .with("targets", self.targets)
            .with("params", self.params)
            .with("file", self.file)
            .with("jobs", self.jobs))
    }
}
