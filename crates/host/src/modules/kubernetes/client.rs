//! kubectl, with the credentials of a task.

use crate::modules::http::RequestDirectory;
use crate::{ArgKind, ArgSpec, HostProcess, ModuleContext, ModuleFailure, ProcessOutput};
use serde::Deserialize;
use serde_json::{Value, json};
use std::fs;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// How the server is reached, as a part of the arguments of a module (`#[serde(flatten)]`).
#[derive(Deserialize, Default)]
pub(super) struct KubeConnection {
    kubectl: Option<String>,
    kubeconfig: Option<Value>,
    context: Option<String>,
    host: Option<String>,
    api_key: Option<String>,
    username: Option<String>,
    password: Option<String>,
    ca_cert: Option<String>,
    client_cert: Option<String>,
    client_key: Option<String>,
    validate_certs: Option<bool>,
    impersonate_user: Option<String>,
    impersonate_groups: Option<Vec<String>>,
    proxy: Option<String>,
    no_proxy: Option<String>,
    proxy_headers: Option<Value>,
}

/// The arguments, for specifications.
pub(super) const ARGS: [ArgSpec; 17] = [
    ArgSpec::new(
        "kubectl",
        ArgKind::Path,
        "Path of kubectl, if it isn't in PATH.",
    ),
    ArgSpec::new(
        "kubeconfig",
        ArgKind::Raw,
        "Path of a kubeconfig on the host, or its content as a mapping. Default: the one that kubectl finds.",
    ),
    ArgSpec::new("context", ArgKind::Str, "The kubeconfig context to use."),
    ArgSpec::new("host", ArgKind::Str, "URL of the API server."),
    ArgSpec::new(
        "api_key",
        ArgKind::Str,
        "Token for the API server. Requires host.",
    ),
    ArgSpec::new("username", ArgKind::Str, "User name. Requires host."),
    ArgSpec::new("password", ArgKind::Str, "Password. Requires host."),
    ArgSpec::new("ca_cert", ArgKind::Path, "CA certificates, in PEM format.")
        .aliases(&["ssl_ca_cert"]),
    ArgSpec::new(
        "client_cert",
        ArgKind::Path,
        "Client certificate, in PEM format.",
    )
    .aliases(&["cert_file"]),
    ArgSpec::new("client_key", ArgKind::Path, "Client key, in PEM format.").aliases(&["key_file"]),
    ArgSpec::new(
        "validate_certs",
        ArgKind::Bool,
        "Verify the server's TLS certificate.",
    )
    .aliases(&["verify_ssl"]),
    ArgSpec::new("impersonate_user", ArgKind::Str, "User to impersonate."),
    ArgSpec::new(
        "impersonate_groups",
        ArgKind::List,
        "Groups to impersonate.",
    ),
    ArgSpec::new("proxy", ArgKind::Str, "URL of a proxy."),
    ArgSpec::new(
        "no_proxy",
        ArgKind::Str,
        "Hosts to reach without the proxy.",
    ),
    ArgSpec::new(
        "proxy_headers",
        ArgKind::Dict,
        "Not supported: put the credentials into the proxy URL.",
    ),
    ArgSpec::new(
        "persist_config",
        ArgKind::Bool,
        "Has no effect: kubectl saves refreshed credentials itself.",
    ),
];

/// kubectl of one task.
pub(super) struct KubectlCommand<'c> {
    cx: &'c ModuleContext,
    program: PathBuf,
    options: Vec<String>,
    proxy: Vec<(&'static str, String)>,
    scratch: RequestDirectory,
}

impl<'c> KubectlCommand<'c> {
    /// Tokens, passwords and given configurations go into a file that only this user reads, never into arguments.
    pub(super) fn new(
        cx: &'c ModuleContext,
        connection: &KubeConnection,
    ) -> Result<Self, ModuleFailure> {
        let program = match &connection.kubectl {
            Some(path) => cx.expand(path),
            None => cx.find_program("kubectl").ok_or_else(|| {
                ModuleFailure::new(
                    "kubectl is not installed on this host: install it, set the argument kubectl to its path, or delegate the task to a control-plane node",
                )
            })?,
        };
        if connection.proxy_headers.is_some() {
            return Err(ModuleFailure::new(
                "proxy_headers isn't supported: put the credentials into the proxy URL",
            ));
        }
        let scratch = RequestDirectory::new()?;
        let mut options = Vec::new();
        if let Some(config) = connection.config(cx, &scratch)? {
            options.push(format!("--kubeconfig={config}"));
        }
        let path = |path: &String| cx.expand(path).to_string_lossy().into_owned();
        for (name, value) in [
            ("context", connection.context.clone()),
            ("server", connection.host.clone()),
            ("as", connection.impersonate_user.clone()),
            (
                "certificate-authority",
                connection.ca_cert.as_ref().map(path),
            ),
            (
                "client-certificate",
                connection.client_cert.as_ref().map(path),
            ),
            ("client-key", connection.client_key.as_ref().map(path)),
        ] {
            options.extend(value.map(|value| format!("--{name}={value}")));
        }
        if connection.validate_certs == Some(false) {
            options.push("--insecure-skip-tls-verify=true".to_owned());
        }
        let groups = connection.impersonate_groups.iter().flatten();
        options.extend(groups.map(|group| format!("--as-group={group}")));
        let proxy = [
            ("HTTPS_PROXY", &connection.proxy),
            ("HTTP_PROXY", &connection.proxy),
            ("NO_PROXY", &connection.no_proxy),
        ];
        let proxy = proxy
            .into_iter()
            .filter_map(|(name, value)| Some((name, value.clone()?)))
            .collect();
        Ok(Self {
            cx,
            program,
            options,
            proxy,
            scratch,
        })
    }

    fn process(&self, args: &[&str]) -> HostProcess<'c> {
        let process = self
            .cx
            .process(&self.program)
            .args(&self.options)
            .args(args);
        let with =
            |process: HostProcess<'c>, (name, value): &(&str, String)| process.env(name, value);
        self.proxy.iter().fold(process.system(), with)
    }

    /// Runs kubectl to its end.
    pub(super) fn run(&self, args: &[&str]) -> Result<ProcessOutput, ModuleFailure> {
        self.process(args).run()
    }

    /// The same with an object on its standard input, which `-f -` among the arguments stands for.
    pub(super) fn run_with(
        &self,
        object: &Value,
        args: &[&str],
    ) -> Result<ProcessOutput, ModuleFailure> {
        self.process(args)
            .stdin(object.to_string().into_bytes())
            .run()
    }

    /// A file for kubectl with this value.
    pub(super) fn file(&self, name: &str, value: &Value) -> Result<String, ModuleFailure> {
        let path = self.scratch.file(name);
        write_private(&path, value)?;
        Ok(path.to_string_lossy().into_owned())
    }

    /// An object as it is now; `None` when there is none.
    pub(super) fn get(
        &self,
        object: &Value,
        namespace: &[&str],
    ) -> Result<Option<Value>, ModuleFailure> {
        let args = [
            &["get", "-f", "-", "-o", "json", "--ignore-not-found"],
            namespace,
        ]
        .concat();
        let output = self
            .run_with(object, &args)?
            .check("kubectl can't get the object")?;
        let text = output.stdout_text();
        if text.trim().is_empty() {
            return Ok(None);
        }
        let mut found = parse_output(&text)?;
        // What stands on standard input is a list for kubectl, also when it is one object.
        Ok(match found.get_mut("items").and_then(Value::as_array_mut) {
            Some(items) if items.is_empty() => None,
            Some(items) => Some(items.swap_remove(0)),
            None => Some(found),
        })
    }
}

/// What kubectl wrote with `-o json`.
pub(super) fn parse_output(text: &str) -> Result<Value, ModuleFailure> {
    serde_json::from_str(text).map_err(|error| {
        ModuleFailure::new(format!("the output of kubectl is not valid JSON: {error}"))
    })
}

impl KubeConnection {
    /// The same with this file, when the task names none.
    pub(super) fn or_kubeconfig(mut self, path: &str) -> Self {
        if self.kubeconfig.is_none() && self.host.is_none() && Path::new(path).exists() {
            self.kubeconfig = Some(path.into());
        }
        self
    }

    fn config(
        &self,
        cx: &ModuleContext,
        scratch: &RequestDirectory,
    ) -> Result<Option<String>, ModuleFailure> {
        let secret = self.api_key.is_some() || self.username.is_some() || self.password.is_some();
        let config = match &self.kubeconfig {
            Some(_) if secret => {
                return Err(ModuleFailure::new(
                    "api_key, username and password can't be combined with a kubeconfig: use them with host, or put them into the kubeconfig",
                ));
            }
            Some(Value::String(path)) => {
                return Ok(Some(cx.expand(path).to_string_lossy().into_owned()));
            }
            Some(config @ Value::Object(_)) => config.clone(),
            Some(_) => {
                return Err(ModuleFailure::new(
                    "kubeconfig must be a file path or a mapping",
                ));
            }
            None if secret => self.run_and_parse()?,
            None => return Ok(None),
        };
        let path = scratch.file("kubeconfig");
        write_private(&path, &config)?;
        Ok(Some(path.to_string_lossy().into_owned()))
    }

    fn run_and_parse(&self) -> Result<Value, ModuleFailure> {
        let host = self.host.as_ref().ok_or_else(|| {
            ModuleFailure::new(
                "api_key, username and password need host, the URL of the API server",
            )
        })?;
        let mut user = json!({});
        for (name, value) in [
            ("token", &self.api_key),
            ("username", &self.username),
            ("password", &self.password),
        ] {
            if let Some(value) = value {
                user[name] = value.as_str().into();
            }
        }
        Ok(json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "task",
            "clusters": [{"name": "task", "cluster": {"server": host}}],
            "users": [{"name": "task", "user": user}],
            "contexts": [{"name": "task", "context": {"cluster": "task", "user": "task"}}],
        }))
    }
}

fn write_private(path: &Path, value: &Value) -> Result<(), ModuleFailure> {
    fs::OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)
        .and_then(|mut file| file.write_all(value.to_string().as_bytes()))
        .map_err(|error| ModuleFailure::io("cannot write", path, &error))
}
