//! `helm_repository`: where charts come from.

use super::{CONNECTION, HelmCommand, HelmConnection, strings};
use crate::spec::join;
use crate::{
    ArgKind, ArgRule, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec,
};
use serde::Deserialize;

#[derive(Deserialize)]
pub struct HelmRepository {
    repo_name: String,
    repo_url: Option<String>,
    repo_state: String,
    repo_username: Option<String>,
    repo_password: Option<String>,
    pass_credentials: bool,
    force_update: bool,
    insecure_skip_tls_verify: bool,
    #[serde(flatten)]
    connection: HelmConnection,
}

impl Module for HelmRepository {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "helm_repository",
        "Adds and removes Helm chart repositories.",
        &join::<8, 7, 15>(
            [
                ArgSpec::new("repo_name", ArgKind::Str, "Name of the repository.")
                    .aliases(&["name"])
                    .required(),
                ArgSpec::new("repo_url", ArgKind::Str, "URL of the repository.").aliases(&["url"]),
                ArgSpec::new(
                    "repo_state",
                    ArgKind::Str,
                    "Whether the repository should exist.",
                )
                .aliases(&["state"])
                .choices(&["absent", "present"])
                .default("present"),
                ArgSpec::new("repo_username", ArgKind::Str, "User name.").aliases(&["username"]),
                ArgSpec::new(
                    "repo_password",
                    ArgKind::Str,
                    "Password. It is passed to helm on standard input.",
                )
                .aliases(&["password"]),
                ArgSpec::new(
                    "pass_credentials",
                    ArgKind::Bool,
                    "Also send the credentials to other domains.",
                )
                .default("no"),
                ArgSpec::new(
                    "force_update",
                    ArgKind::Bool,
                    "Replace a repository that has this name but a different URL.",
                )
                .aliases(&["force"])
                .default("no"),
                ArgSpec::new(
                    "insecure_skip_tls_verify",
                    ArgKind::Bool,
                    "Do not verify the server's TLS certificate.",
                )
                .aliases(&["skip_tls_certs_check"])
                .default("no"),
            ],
            CONNECTION,
        ),
    )
    .rules(&[
        ArgRule::Together(&["repo_username", "repo_password"]),
        ArgRule::If("repo_state", "present", &["repo_url"]),
    ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let helm = HelmCommand::new(cx, &self.connection)?;
        // Without any repository this is an error of helm, which means an empty list.
        let output = helm.run(&strings(&["repo", "list", "--output=json"]), None)?;
        let list: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let known = list
            .as_array()
            .into_iter()
            .flatten()
            .find(|entry| entry["name"] == self.repo_name.as_str());
        let url = known.map(|entry| {
            entry["url"]
                .as_str()
                .unwrap_or_default()
                .trim_end_matches('/')
        });
        let (args, stdin) = match (self.repo_state.as_str(), url) {
            ("absent", None) => return Ok(ModuleOutcome::ok()),
            ("absent", Some(_)) => (strings(&["repo", "remove", &self.repo_name]), None),
            (_, Some(url))
                if Some(url)
                    == self
                        .repo_url
                        .as_deref()
                        .map(|url| url.trim_end_matches('/'))
                    && !self.force_update =>
            {
                return Ok(ModuleOutcome::ok());
            }
            (_, Some(url)) if !self.force_update => {
                return Err(ModuleFailure::new(format!(
                    "Repository already have a repository named {} with the URL {url} (force_update: true replaces it)",
                    self.repo_name
                )));
            }
            _ => self.addition(),
        };
        if cx.check() {
            return Ok(ModuleOutcome::changed(true));
        }
        let output = helm.run_checked(&args, stdin.as_deref())?;
        Ok(ModuleOutcome::changed(true)
            .with("stdout", output.stdout_text())
            .with("stderr", output.stderr_text())
            .with("command", helm.line(&args)))
    }
}

impl HelmRepository {
    fn addition(&self) -> (Vec<String>, Option<String>) {
        let url = self.repo_url.as_deref().unwrap_or_default();
        let mut args = strings(&["repo", "add", &self.repo_name, url]);
        for (wanted, option) in [
            (self.force_update, "--force-update"),
            (self.insecure_skip_tls_verify, "--insecure-skip-tls-verify"),
            (self.pass_credentials, "--pass-credentials"),
        ] {
            if wanted {
                args.push(option.to_owned());
            }
        }
        if let Some(user) = &self.repo_username {
            args.push(format!("--username={user}"));
            args.push("--password-stdin".to_owned());
        }
        (args, self.repo_password.clone())
    }
}
