//! `helm`, `helm_info` and `helm_repository`: charts on Kubernetes, by the helm of the host.

pub(super) mod info;
pub(super) mod release;
pub(super) mod repository;
#[cfg(test)]
mod tests;

use super::http::RequestDirectory;
use crate::process::missing_program_words;
use crate::{ArgKind, ArgSpec, ModuleContext, ModuleFailure, ProcessOutput};
use serde::Deserialize;
use serde_json::Value;
use std::fs;
use std::path::PathBuf;

/// Which helm, and which cluster, as a part of the arguments of all three (`#[serde(flatten)]`).
#[derive(Deserialize)]
struct HelmConnection {
    binary_path: Option<String>,
    kubeconfig: Option<Value>,
    context: Option<String>,
    host: Option<String>,
    api_key: Option<String>,
    ca_cert: Option<String>,
    validate_certs: bool,
}

/// The arguments, for specifications.
const CONNECTION: [ArgSpec; 7] = [
    ArgSpec::new(
        "binary_path",
        ArgKind::Path,
        "Path of helm, if it isn't in PATH.",
    ),
    ArgSpec::new(
        "kubeconfig",
        ArgKind::Raw,
        "Path of a kubeconfig on the host, or its content as a mapping.",
    )
    .aliases(&["kubeconfig_path"]),
    ArgSpec::new("context", ArgKind::Str, "The kubeconfig context to use.")
        .aliases(&["kube_context"]),
    ArgSpec::new("host", ArgKind::Str, "URL of the API server."),
    ArgSpec::new("api_key", ArgKind::Str, "Token for the API server."),
    ArgSpec::new("ca_cert", ArgKind::Path, "CA certificates, in PEM format.")
        .aliases(&["ssl_ca_cert"]),
    ArgSpec::new(
        "validate_certs",
        ArgKind::Bool,
        "Verify the server's TLS certificate.",
    )
    .aliases(&["verify_ssl"])
    .default("yes"),
];

/// helm of one task.
struct HelmCommand<'c> {
    cx: &'c ModuleContext,
    program: PathBuf,
    environment: Vec<(&'static str, String)>,
    insecure: bool,
    scratch: RequestDirectory,
}

impl<'c> HelmCommand<'c> {
    /// Credentials go into the environment and files, never into arguments.
    fn new(cx: &'c ModuleContext, connection: &HelmConnection) -> Result<Self, ModuleFailure> {
        let program = match &connection.binary_path {
            Some(path) => cx.expand(path),
            None => cx.find_program("helm").ok_or_else(|| {
                ModuleFailure::new(
                    "helm is not installed on this host: install it, or set binary_path",
                )
                .words(missing_program_words(cx, "helm"))
            })?,
        };
        let scratch = RequestDirectory::new()?;
        let path = |path: &String| cx.expand(path).to_string_lossy().into_owned();
        let config = match &connection.kubeconfig {
            None => None,
            Some(Value::String(file)) => Some(path(file)),
            Some(config @ Value::Object(_)) => {
                let file = scratch.file("kubeconfig");
                fs::write(&file, config.to_string())
                    .map_err(|error| ModuleFailure::io("cannot write", &file, &error))?;
                Some(file.to_string_lossy().into_owned())
            }
            Some(_) => {
                return Err(ModuleFailure::new(
                    "kubeconfig must be a file path or a mapping",
                ));
            }
        };
        let environment = [
            ("KUBECONFIG", config),
            ("HELM_KUBECONTEXT", connection.context.clone()),
            ("HELM_KUBEAPISERVER", connection.host.clone()),
            ("HELM_KUBETOKEN", connection.api_key.clone()),
            ("HELM_KUBECAFILE", connection.ca_cert.as_ref().map(path)),
        ];
        Ok(Self {
            cx,
            program,
            environment: environment
                .into_iter()
                .filter_map(|(name, value)| Some((name, value?)))
                .collect(),
            insecure: !connection.validate_certs,
            scratch,
        })
    }

    fn run(&self, args: &[String], stdin: Option<&str>) -> Result<ProcessOutput, ModuleFailure> {
        let mut process = self.cx.process(&self.program).args(args).system();
        for (name, value) in &self.environment {
            process = process.env(name, value);
        }
        if self.insecure {
            process = process.env("HELM_KUBEINSECURE_SKIP_TLS_VERIFY", "true");
        }
        if let Some(text) = stdin {
            process = process.stdin(text.as_bytes().to_vec());
        }
        process.run()
    }

    /// The same; an end with another code than 0 is a failure, in the collection's words.
    fn run_checked(
        &self,
        args: &[String],
        stdin: Option<&str>,
    ) -> Result<ProcessOutput, ModuleFailure> {
        let output = self.run(args, stdin)?;
        if output.ok() {
            return Ok(output);
        }
        let said = output.stderr_text();
        let message = format!(
            "Failure when executing Helm command. Exited {}.\nstdout: {}\nstderr: {}",
            output.rc,
            output.stdout_text(),
            said
        );
        Err(ModuleFailure::new(message)
            .with("rc", output.rc)
            .with("stdout", output.stdout_text())
            .with("stderr", said)
            .with("command", self.line(args)))
    }

    fn line(&self, args: &[String]) -> String {
        let program = self.program.to_string_lossy();
        std::iter::once(&*program)
            .chain(args.iter().map(String::as_str))
            .collect::<Vec<_>>()
            .join(" ")
    }

    /// The answer to a command that writes JSON.
    fn json(&self, args: &[String]) -> Result<Value, ModuleFailure> {
        let text = self.run_checked(args, None)?.stdout_text();
        if text.trim().is_empty() {
            return Ok(Value::Null);
        }
        serde_json::from_str(&text).map_err(|error| {
            ModuleFailure::new(format!("the output of helm is not valid JSON: {error}"))
        })
    }

    /// A release as `helm list` has it, with the values that it was given; `None` when there is none.
    fn status(
        &self,
        name: &str,
        namespace: &str,
        states: &[String],
        all: bool,
    ) -> Result<Option<Value>, ModuleFailure> {
        let mut args = strings(&[
            "list",
            "--output=json",
            "--namespace",
            namespace,
            "--filter",
        ]);
        args.push(format!("^{}$", escape_dots(name)));
        if states.is_empty() {
            args.extend(strings(&[
                "--deployed",
                "--failed",
                "--pending",
                "--superseded",
                "--uninstalled",
            ]));
        }
        args.extend(states.iter().map(|state| format!("--{state}")));
        let list = self.json(&args)?;
        let found = list
            .as_array()
            .into_iter()
            .flatten()
            .find(|release| release["name"] == name);
        let Some(mut release) = found.cloned() else {
            return Ok(None);
        };
        let mut args = strings(&[
            "get",
            "values",
            "--output=json",
            "--namespace",
            namespace,
            name,
        ]);
        if all {
            args.push("--all".to_owned());
        }
        release["values"] = match self.json(&args)? {
            Value::Null => serde_json::json!({}),
            values => values,
        };
        Ok(Some(release))
    }
}

fn strings(words: &[&str]) -> Vec<String> {
    words.iter().map(|&word| word.to_owned()).collect()
}

/// Names of releases hold nothing that a regular expression would take for more but dots.
fn escape_dots(name: &str) -> String {
    name.replace('.', "\\.")
}
