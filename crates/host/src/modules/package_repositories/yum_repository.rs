//! `yum_repository`: a section of a file in /etc/yum.repos.d.

use crate::files::{self, FileAttributes};
use crate::modules::ownership::{self, OwnershipArgs, OwnershipDiff};
use crate::spec::join;
use crate::{
    ArgKind, ArgRule, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec,
};
use serde::Deserialize;
use serde_json::{Map, Value};
use std::fs;

#[derive(Deserialize)]
pub struct YumRepository {
    name: String,
    file: Option<String>,
    state: String,
    reposdir: String,
    description: Option<String>,
    #[serde(flatten)]
    ownership: OwnershipArgs,
    #[serde(flatten)]
    options: Map<String, Value>,
}

const fn text(name: &'static str, doc: &'static str) -> ArgSpec {
    ArgSpec::new(name, ArgKind::Str, doc)
}

const fn flag(name: &'static str, doc: &'static str) -> ArgSpec {
    ArgSpec::new(name, ArgKind::Bool, doc)
}

const fn list(name: &'static str, doc: &'static str) -> ArgSpec {
    ArgSpec::new(name, ArgKind::List, doc)
}

/// Arguments that aren't options of the section.
const OWN: [ArgSpec; 6] = [
    text("name", "Repository id, used as the section name.").required(),
    text(
        "file",
        "File name without .repo. Default: the section name.",
    ),
    text("state", "Whether the repository should exist.")
        .choices(&["absent", "present"])
        .default("present"),
    ArgSpec::new("reposdir", ArgKind::Path, "Directory of the file.").default("/etc/yum.repos.d"),
    text(
        "description",
        "Readable name, written as the option name. Required with state present.",
    ),
    flag(
        "unsafe_writes",
        "Has no effect: the file is replaced as a whole.",
    )
    .default("no"),
];

const OPTIONS: [ArgSpec; 45] = [
    flag(
        "async",
        "Download packages in parallel. Newer systems do not support this.",
    ),
    text("bandwidth", "Available bandwidth, in bytes per second."),
    list("baseurl", "URLs of the repository."),
    text("cost", "Relative cost of using this repository."),
    flag("countme", "Let the repository's operator count this host."),
    text(
        "deltarpm_metadata_percentage",
        "Size, in percent, above which delta metadata is not downloaded.",
    ),
    text(
        "deltarpm_percentage",
        "Size, in percent, above which a delta RPM is not used.",
    ),
    flag("enabled", "Whether the repository is enabled."),
    flag("enablegroups", "Allow the repository's package groups."),
    list("exclude", "Packages to exclude.").aliases(&["excludepkgs"]),
    text(
        "failovermethod",
        "How the next URL is chosen after a failure.",
    )
    .choices(&["roundrobin", "priority"]),
    text("gpgcakey", "URL of the GPG CA key."),
    flag("gpgcheck", "Check package signatures."),
    list("gpgkey", "URLs of the GPG keys."),
    text("http_caching", "Which downloads HTTP caches may store.")
        .choices(&["all", "packages", "none"]),
    text("include", "Another configuration file to include."),
    list(
        "includepkgs",
        "Use only these packages from the repository.",
    ),
    text("ip_resolve", "The IP version to use.").choices(&["4", "6", "IPv4", "IPv6", "whatever"]),
    flag("keepalive", "Reuse HTTP connections."),
    text("keepcache", "Keep downloaded packages.").choices(&["0", "1"]),
    text("metadata_expire", "Seconds until the metadata expires."),
    text(
        "metadata_expire_filter",
        "Commands that may use expired metadata.",
    )
    .choices(&[
        "never",
        "read-only:past",
        "read-only:present",
        "read-only:future",
    ]),
    text("metalink", "URL of a metalink."),
    text("mirrorlist", "URL of a mirror list."),
    text(
        "mirrorlist_expire",
        "Seconds until the mirror list expires.",
    ),
    flag(
        "module_hotfixes",
        "Do not let module filtering hide the repository's packages.",
    ),
    text("password", "Password."),
    text("priority", "1 to 99; the lowest wins."),
    flag(
        "protect",
        "Protect its packages from updates by other repositories.",
    ),
    text("proxy", "URL of a proxy, or _none_."),
    text("proxy_password", "Proxy password."),
    text("proxy_username", "Proxy user name."),
    flag("repo_gpgcheck", "Check the signature of the metadata."),
    text("retries", "Number of download attempts."),
    flag("s3_enabled", "Whether the repository is hosted on S3."),
    flag(
        "skip_if_unavailable",
        "Skip the repository if it is unreachable.",
    ),
    flag(
        "ssl_check_cert_permissions",
        "Check that the certificate files are readable.",
    ),
    text("sslcacert", "Directory of CA certificates.").aliases(&["ca_cert"]),
    text("sslclientcert", "Client certificate.").aliases(&["client_cert"]),
    text("sslclientkey", "Client key.").aliases(&["client_key"]),
    flag("sslverify", "Verify the server's TLS certificate.").aliases(&["validate_certs"]),
    text("throttle", "Bandwidth limit, in bytes per second."),
    text("timeout", "Connection timeout in seconds."),
    text(
        "ui_repoid_vars",
        "Variables to show with the repository id.",
    ),
    text("username", "User name."),
];

impl Module for YumRepository {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "yum_repository",
        "Manages a yum or dnf repository in a .repo file. Returns repo and state.",
        &join::<6, 53, 59>(OWN, join::<45, 8, 53>(OPTIONS, ownership::ARGS)),
    )
    .rules(&[ArgRule::If("state", "present", &["description"])]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let dir = cx.expand(&self.reposdir);
        if !dir.is_dir() {
            return Err(ModuleFailure::new(format!(
                "Repo directory '{}' does not exist.",
                dir.display()
            )));
        }
        let name = self.file.as_deref().unwrap_or(&self.name);
        let path = dir.join(format!("{name}.repo"));
        let before = match fs::read(&path) {
            Ok(bytes) => RepositorySections::parse(&String::from_utf8_lossy(&bytes)),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                RepositorySections::default()
            }
            Err(error) => return Err(ModuleFailure::io("cannot read", &path, &error)),
        };
        let mut after = before.clone();
        after.remove(&self.name);
        if self.state == "present" {
            after.0.push((self.name.clone(), self.section()?));
        }
        let (old, new) = (before.sorted_text(), after.sorted_text());
        let mut changed = old != new;
        let wanted = self.ownership.resolve(cx)?;
        if changed && !cx.check() {
            let attributes: FileAttributes = wanted.attributes(fs::metadata(&path).ok().as_ref());
            let written = if after.0.is_empty() {
                fs::remove_file(&path)
            } else {
                files::write(&path, after.text().as_bytes(), attributes)
            };
            written.map_err(|error| ModuleFailure::io("cannot write", &path, &error))?;
        }
        if path.exists() {
            changed |= wanted.apply(cx, &path, &mut OwnershipDiff::default())?;
        }
        let outcome = ModuleOutcome::changed(changed)
            .with("repo", self.name.as_str())
            .with("state", self.state.as_str());
        if cx.diff() && old != new {
            return Ok(outcome.diff(&path.to_string_lossy(), &old, &new));
        }
        Ok(outcome)
    }
}

impl YumRepository {
    /// The options of the section, in the order of their names.
    fn section(&self) -> Result<Vec<(String, String)>, ModuleFailure> {
        let from = ["baseurl", "mirrorlist", "metalink"];
        if !from.iter().any(|name| self.options.contains_key(*name)) {
            return Err(ModuleFailure::new(
                "state is present but any of the following are missing: baseurl, mirrorlist, metalink",
            ));
        }
        let mut options: Vec<(String, String)> = self
            .options
            .iter()
            .filter(|(name, _)| OPTIONS.iter().any(|option| option.name == *name))
            .map(|(name, value)| (name.clone(), format_value(name, value)))
            .chain(
                self.description
                    .clone()
                    .map(|text| ("name".to_owned(), text)),
            )
            .collect();
        options.sort();
        Ok(options)
    }
}

fn format_value(name: &str, value: &Value) -> String {
    match value {
        Value::Bool(yes) => u8::from(*yes).to_string(),
        Value::Array(items) => {
            let words: Vec<&str> = items.iter().filter_map(Value::as_str).collect();
            words.join(if name == "baseurl" || name == "gpgkey" {
                "\n"
            } else {
                " "
            })
        }
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// A file of sections, as Python's configparser reads and writes it: without its comments.
#[derive(Clone, Default)]
struct RepositorySections(Vec<(String, Vec<(String, String)>)>);

impl RepositorySections {
    fn parse(text: &str) -> Self {
        let mut sections: Vec<(String, Vec<(String, String)>)> = Vec::new();
        for line in text.lines() {
            let bare = line.trim();
            if bare.is_empty() || bare.starts_with(['#', ';']) {
                continue;
            }
            if let Some(name) = bare
                .strip_prefix('[')
                .and_then(|rest| rest.strip_suffix(']'))
            {
                sections.push((name.to_owned(), Vec::new()));
                continue;
            }
            let Some((_, options)) = sections.last_mut() else {
                continue;
            };
            if line.starts_with([' ', '\t'])
                && let Some((_, value)) = options.last_mut()
            {
                value.push('\n');
                value.push_str(bare);
                continue;
            }
            let at = bare.find(['=', ':']).unwrap_or(bare.len());
            let value = bare.get(at + 1..).unwrap_or_default().trim();
            options.push((bare[..at].trim().to_lowercase(), value.to_owned()));
        }
        Self(sections)
    }

    fn remove(&mut self, name: &str) {
        self.0.retain(|(known, _)| known != name);
    }

    fn text(&self) -> String {
        let mut text = String::new();
        for (name, options) in &self.0 {
            text += &format!("[{name}]\n");
            for (name, value) in options {
                text += &format!("{name} = {}\n", value.replace('\n', "\n\t"));
            }
            text.push('\n');
        }
        text
    }

    /// For comparing: sections and options in the order of their names.
    fn sorted_text(&self) -> String {
        let mut sections = self.0.clone();
        sections.sort();
        let mut text = String::new();
        for (name, mut options) in sections {
            options.sort();
            text += &format!("[{name}]\n");
            for (name, value) in options {
                text += &format!("{name} = {value}\n");
            }
            text.push('\n');
        }
        text
    }
}
