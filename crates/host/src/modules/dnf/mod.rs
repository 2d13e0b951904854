//! `dnf`, also as `yum` and `dnf5`: packages of Red Hat's systems and their kin, by their own programs. What changed is
//! the difference of what rpm lists before and after; what check mode tells is the table that dnf shows before it asks.

mod list;
mod plan;

use crate::{
    ArgKind, ArgRule, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec,
    ProcessOutput, ReturnSpec,
};
use plan::{TransactionPlan, unmatched_names};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Exit code of dnf 4 when another one runs.
const LOCKED: i32 = 200;

#[derive(Deserialize)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "the arguments are those of Ansible's module"
)]
pub struct DnfArgs {
    name: Vec<String>,
    state: Option<String>,
    allow_downgrade: bool,
    allowerasing: bool,
    autoremove: bool,
    best: Option<bool>,
    nobest: Option<bool>,
    bugfix: bool,
    cacheonly: bool,
    conf_file: Option<String>,
    disable_excludes: Option<String>,
    disable_gpg_check: bool,
    disable_plugin: Vec<String>,
    disablerepo: Vec<String>,
    download_dir: Option<String>,
    download_only: bool,
    enable_plugin: Vec<String>,
    enablerepo: Vec<String>,
    exclude: Vec<String>,
    install_weak_deps: bool,
    installroot: String,
    list: Option<String>,
    lock_timeout: u64,
    releasever: Option<String>,
    security: bool,
    skip_broken: bool,
    sslverify: bool,
    update_cache: bool,
    update_only: bool,
    use_backend: String,
}

const fn flag(name: &'static str, doc: &'static str) -> ArgSpec {
    ArgSpec::new(name, ArgKind::Bool, doc).default("no")
}

const fn words(name: &'static str, doc: &'static str) -> ArgSpec {
    ArgSpec::new(name, ArgKind::List, doc).default("")
}

const ARGS: &[ArgSpec] = &[
    words("name", "Packages: names, name-version, @group, files on the host, or URLs. With state latest, * means all.").aliases(&["pkg"]),
    ArgSpec::new("state", ArgKind::Str, "present: install. latest: upgrade. absent: remove. Default: present, or absent with autoremove.")
        .choices(&["absent", "present", "installed", "removed", "latest"]),
    flag("allow_downgrade", "Allow a downgrade to the requested version."),
    flag("allowerasing", "Allow removing other packages to resolve dependencies."),
    flag("autoremove", "Remove unused dependencies. Use it alone or with state absent."),
    ArgSpec::new("best", ArgKind::Bool, "Install the newest version or fail. Default: as configured on the host."),
    ArgSpec::new("nobest", ArgKind::Bool, "The opposite of best."),
    flag("bugfix", "With state latest: install only bug fix updates."),
    flag("cacheonly", "Use only cached metadata."),
    ArgSpec::new("conf_file", ArgKind::Path, "Path of another dnf configuration file."),
    ArgSpec::new("disable_excludes", ArgKind::Str, "Ignore the excludes of: all, main, or a repository."),
    flag("disable_gpg_check", "Do not check package signatures."),
    words("disable_plugin", "Plugins to disable."),
    words("disablerepo", "Repositories to disable."),
    ArgSpec::new("download_dir", ArgKind::Path, "Where download_only puts the packages."),
    flag("download_only", "Download the packages without installing them."),
    words("enable_plugin", "Additional plugins to enable."),
    words("enablerepo", "Additional repositories to enable."),
    words("exclude", "Packages to exclude."),
    ArgSpec::new("install_repoquery", ArgKind::Bool, "Has no effect.").default("yes"),
    ArgSpec::new("install_weak_deps", ArgKind::Bool, "Also install weak dependencies.").default("yes"),
    ArgSpec::new("installroot", ArgKind::Path, "Root directory to install into.").default("/"),
    ArgSpec::new("list", ArgKind::Str, "Only list: installed, available, updates, repos, or a package."),
    ArgSpec::new("lock_timeout", ArgKind::Int, "Seconds to wait for the dnf lock.").default("30"),
    ArgSpec::new("releasever", ArgKind::Str, "The release to take packages from."),
    flag("security", "With state latest: install only security updates."),
    flag("skip_broken", "Skip packages that are unavailable or cannot be installed."),
    ArgSpec::new("sslverify", ArgKind::Bool, "Verify the TLS certificates of repository servers.").default("yes"),
    flag("update_cache", "Update the metadata first, even if it is recent.").aliases(&["expire-cache"]),
    flag("update_only", "With state latest: only upgrade installed packages."),
    ArgSpec::new("use_backend", ArgKind::Str, "The program to use. auto: the first of dnf, dnf5 and yum that is installed.")
        .choices(&["auto", "dnf", "dnf4", "dnf5", "yum", "yum4"])
        .default("auto"),
    ArgSpec::new("validate_certs", ArgKind::Bool, "Has no effect: use sslverify.").default("yes"),
];

impl Module for DnfArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "dnf",
        "Installs, upgrades and removes packages on Red Hat-based systems. Tested with dnf 4.14, 4.23 and 5.4.",
        ARGS,
    )
    .aliases(&["yum", "dnf4", "dnf5"])
    .rules(&[
        ArgRule::Exclusive(&["best", "nobest"]),
        ArgRule::Together(&["download_dir", "download_only"]),
    ])
    .with_return_values(&[
        ReturnSpec::new("results", "`Installed: NEVRA`, `Removed: NEVRA`, `Downloaded: NEVRA`."),
        ReturnSpec::new("rc", "0 on success, 1 on failure."),
        ReturnSpec::new("failures", "On failure: the packages that are not available."),
    ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let program = self.program(cx)?;
        let host = DnfCommand {
            cx,
            program,
            is_dnf5: cx
                .find_program(program)
                .and_then(|path| path.canonicalize().ok())
                .is_some_and(|path| path.ends_with("dnf5")),
            module: &self,
        };
        if let Some(what) = &self.list {
            return host.list(what);
        }
        let names: Vec<&str> = self.name.iter().map(|name| name.trim()).collect();
        let names: Vec<&str> = names.into_iter().filter(|name| !name.is_empty()).collect();
        // Not every dnf knows `--`, and no package's name begins with a dash.
        if let Some(option) = names.iter().find(|name| name.starts_with('-')) {
            return Err(ModuleFailure::new(format!(
                "`{option}` is an option, not a package name"
            )));
        }
        let state = match self.state.as_deref() {
            None if self.autoremove => "absent",
            None | Some("installed") => "present",
            Some("removed") => "absent",
            Some(state) => state,
        };
        if names.is_empty() {
            return host.without_names(state);
        }
        match state {
            "absent" => host.remove(&names),
            "latest" => host.upgrade(&names),
            _ => host.install(&names),
        }
    }
}

impl DnfArgs {
    fn program(&self, cx: &ModuleContext) -> Result<&'static str, ModuleFailure> {
        let candidates: &[&str] = match self.use_backend.as_str() {
            "dnf5" => &["dnf5"],
            "dnf" | "dnf4" | "yum4" => &["dnf-3", "dnf"],
            _ => &["dnf", "dnf5", "yum"],
        };
        candidates
            .iter()
            .find(|name| cx.find_program(name).is_some())
            .copied()
            .ok_or_else(|| {
                ModuleFailure::new(format!(
                    "{} is not installed on this host: dnf works only on Red Hat-based systems",
                    candidates.join(" or ")
                ))
            })
    }

    /// dnf 5 has other names for some, and each of its commands refuses those of the others.
    fn options(&self, cx: &ModuleContext, command: &str, is_dnf5: bool) -> Vec<String> {
        let installs = !is_dnf5 || ["install", "upgrade"].contains(&command);
        let mut options = vec!["--setopt=exit_on_lock=True".to_owned()];
        for (wanted, option) in [
            (self.allowerasing && installs, "--allowerasing"),
            (
                self.best == Some(true) || self.nobest == Some(false),
                "--best",
            ),
            (
                self.best == Some(false) || self.nobest == Some(true),
                "--nobest",
            ),
            (self.bugfix && installs, "--bugfix"),
            (self.security && installs, "--security"),
            (self.cacheonly, "--cacheonly"),
            (self.disable_gpg_check, "--nogpgcheck"),
            // As in Ansible: packages are signed unless the task or their repository says otherwise.
            (!self.disable_gpg_check, "--setopt=gpgcheck=True"),
            (!self.disable_gpg_check, "--setopt=localpkg_gpgcheck=True"),
            (!self.install_weak_deps, "--setopt=install_weak_deps=False"),
            (self.skip_broken && !is_dnf5, "--skip-broken"),
            (self.skip_broken && is_dnf5, "--setopt=skip_broken=True"),
            (
                self.skip_broken && is_dnf5,
                "--setopt=skip_unavailable=True",
            ),
            (!self.sslverify, "--setopt=sslverify=False"),
            (self.update_cache, "--refresh"),
            (self.download_only && installs, "--downloadonly"),
            (
                self.autoremove,
                "--setopt=clean_requirements_on_remove=True",
            ),
        ] {
            if wanted {
                options.push(option.to_owned());
            }
        }
        for (name, values) in [
            ("disableplugin", &self.disable_plugin),
            ("enableplugin", &self.enable_plugin),
            ("disablerepo", &self.disablerepo),
            ("enablerepo", &self.enablerepo),
            ("exclude", &self.exclude),
        ] {
            let values = values.iter().filter(|value| !value.is_empty());
            options.extend(values.map(|value| format!("--{name}={value}")));
        }
        let path = |path: &String| cx.expand(path).to_string_lossy().into_owned();
        let (directory, excludes, all) = if is_dnf5 {
            ("setopt=destdir", "setopt=disable_excludes", "*")
        } else {
            ("downloaddir", "disableexcludes", "all")
        };
        let unexcluded = self.disable_excludes.as_deref();
        for (name, value) in [
            ("config", self.conf_file.as_ref().map(path)),
            (directory, self.download_dir.as_ref().map(path)),
            (
                excludes,
                unexcluded.map(|name| if name == "all" { all } else { name }.to_owned()),
            ),
            ("releasever", self.releasever.clone()),
            (
                "installroot",
                Some(self.installroot.clone()).filter(|root| root != "/"),
            ),
        ] {
            options.extend(value.map(|value| format!("--{name}={value}")));
        }
        options
    }
}

/// The programs of the host, as this task uses them.
struct DnfCommand<'a> {
    cx: &'a ModuleContext,
    program: &'static str,
    is_dnf5: bool,
    module: &'a DnfArgs,
}

impl DnfCommand<'_> {
    fn without_names(&self, state: &str) -> Result<ModuleOutcome, ModuleFailure> {
        if self.module.autoremove && state == "absent" {
            return self.transact(&[&["autoremove"]]);
        }
        if self.module.update_cache {
            if !self.cx.check() {
                self.dnf(&["makecache"], &[])?
                    .check("cannot update the package metadata")?;
            }
            return Ok(dnf_result(false, Vec::new()).msg("Cache updated"));
        }
        Ok(nothing())
    }

    fn install(&self, names: &[&str]) -> Result<ModuleOutcome, ModuleFailure> {
        let mut missing = Vec::new();
        for name in names {
            if !self.is_installed(name)? {
                missing.push(*name);
            }
        }
        let files = names.iter().filter(|name| name.ends_with(".rpm"));
        let files = files.map(|name| format!("Installed {name}")).collect();
        let command = [&["install"], missing.as_slice()].concat();
        let commands: &[&[&str]] = if missing.is_empty() { &[] } else { &[&command] };
        Ok(with_unavailable_names(self.transact(commands)?, files))
    }

    fn upgrade(&self, names: &[&str]) -> Result<ModuleOutcome, ModuleFailure> {
        if names.contains(&"*") {
            return self.transact(&[&["upgrade"]]);
        }
        let (mut there, mut missing) = (Vec::new(), Vec::new());
        for name in names {
            if self.is_installed(name)? {
                there.push(*name);
            } else {
                missing.push(*name);
            }
        }
        let mut left = Vec::new();
        if self.module.update_only {
            let text = |name| {
                format!("Packages providing {name} not installed due to update_only specified")
            };
            left = missing.drain(..).map(text).collect();
        }
        let install = [&["install"], missing.as_slice()].concat();
        let upgrade = [&["upgrade"], there.as_slice()].concat();
        let mut commands: Vec<&[&str]> = Vec::new();
        if !missing.is_empty() {
            commands.push(&install);
        }
        if !there.is_empty() {
            commands.push(&upgrade);
        }
        Ok(with_unavailable_names(self.transact(&commands)?, left))
    }

    fn remove(&self, names: &[&str]) -> Result<ModuleOutcome, ModuleFailure> {
        let (mut there, mut missing) = (Vec::new(), Vec::new());
        for name in names {
            if name.contains(['*', '?', '[', '@']) || self.is_installed(name)? {
                there.push(*name);
            } else {
                missing.push(format!("No match for argument: {name}"));
            }
        }
        let command = [&["remove"], there.as_slice()].concat();
        let commands: &[&[&str]] = if there.is_empty() { &[] } else { &[&command] };
        Ok(with_unavailable_names(self.transact(commands)?, missing))
    }

    /// Whether rpm knows it: a name, with version or not, a file that a package holds, or something that it provides.
    fn is_installed(&self, name: &str) -> Result<bool, ModuleFailure> {
        if name.starts_with('@') {
            return Ok(false);
        }
        let is_package = name.ends_with(".rpm");
        let name = if is_package && name.starts_with('/') {
            let output = self.rpm(&["-qp", "--qf", "%{NEVRA}", "--", name])?;
            output
                .check("Error occurred attempting remote rpm operation")?
                .stdout_text()
        } else {
            name.to_owned()
        };
        if is_package && name.contains("://") {
            return Ok(false);
        }
        let query = ["-q", "--quiet", "--", &name];
        Ok(self.rpm(&query)?.ok()
            || self
                .rpm(&["-q", "--quiet", "--whatprovides", "--", &name])?
                .ok())
    }

    /// Runs commands of dnf one after the other; in check mode asks what they would do.
    fn transact(&self, commands: &[&[&str]]) -> Result<ModuleOutcome, ModuleFailure> {
        let (mut planned, mut replaced) = (Vec::new(), Vec::new());
        let mut kept = Vec::new();
        for command in commands {
            let (command, plan) = self.plan(command)?;
            if !plan.is_empty() {
                planned.extend(plan.results());
                replaced.extend(plan.replaced_packages());
                kept.push(command);
            }
        }
        if kept.is_empty() {
            return Ok(nothing());
        }
        if self.cx.check() || self.module.download_only {
            for command in kept.iter().filter(|_| !self.cx.check()) {
                let words: Vec<&str> = command.iter().map(String::as_str).collect();
                self.run_checked(&words)?;
            }
            if !self.module.download_only && !replaced.is_empty() {
                let names = replaced.iter().map(String::as_str);
                let query = ["-q", "--qf", "Removed: %{NEVRA}\n", "--"];
                let output = self.rpm(&query.into_iter().chain(names).collect::<Vec<_>>())?;
                planned.extend(output.stdout_text().lines().map(ToOwned::to_owned));
            }
            let results = planned.into_iter().map(|result| {
                if self.module.download_only {
                    result.replacen("Installed", "Downloaded", 1)
                } else {
                    result
                }
            });
            let outcome = dnf_result(true, results.collect());
            return Ok(if self.cx.check() {
                outcome.msg("Check mode: No changes made, but would have if not in check mode")
            } else {
                outcome
            });
        }
        let before = self.packages()?;
        for command in kept {
            let words: Vec<&str> = command.iter().map(String::as_str).collect();
            self.run_checked(&words)?;
        }
        let after = self.packages()?;
        let new = after
            .difference(&before)
            .map(|name| format!("Installed: {name}"));
        let gone = before
            .difference(&after)
            .map(|name| format!("Removed: {name}"));
        let results: Vec<String> = new.chain(gone).collect();
        Ok(dnf_result(!results.is_empty(), results))
    }

    /// What a command would do, and the command without packages that would become older unasked.
    fn plan(&self, command: &[&str]) -> Result<(Vec<String>, TransactionPlan), ModuleFailure> {
        let mut command: Vec<&str> = command.to_vec();
        loop {
            let output = self.dnf(&command, &["--assumeno"])?;
            let text = output.stdout_text();
            let plan = TransactionPlan::parse(&text);
            let nothing = text.contains("Nothing to do") || text.contains("No packages marked");
            if plan.is_empty() && !output.ok() && !nothing {
                return Err(dnf_failure(output));
            }
            let names: Vec<&str> = plan.downgraded_packages().collect();
            if self.module.allow_downgrade || names.is_empty() || command[0] != "install" {
                return Ok((command.iter().map(|&word| word.to_owned()).collect(), plan));
            }
            let count = command.len();
            command.retain(|word| {
                !names
                    .iter()
                    .any(|name| word.starts_with(&format!("{name}-")))
            });
            if command.len() == 1 || command.len() == count {
                return Ok((Vec::new(), TransactionPlan::default()));
            }
        }
    }

    fn run_checked(&self, command: &[&str]) -> Result<ProcessOutput, ModuleFailure> {
        let output = self.dnf(command, &["--assumeyes"])?;
        if output.ok() {
            return Ok(output);
        }
        Err(dnf_failure(output))
    }

    /// Runs dnf, waiting for another one.
    fn dnf(&self, command: &[&str], more: &[&str]) -> Result<ProcessOutput, ModuleFailure> {
        let start = Instant::now();
        loop {
            let output = self
                .cx
                .process(self.program)
                .args(&command[..1])
                .args(self.module.options(self.cx, command[0], self.is_dnf5))
                .args(more)
                .args(&command[1..])
                .system()
                // The table is as wide as the terminal; names shouldn't be broken.
                .env("COLUMNS", "400")
                .run()?;
            if output.rc != LOCKED {
                return Ok(output);
            }
            if start.elapsed() >= Duration::from_secs(self.module.lock_timeout) {
                return Err(
                    dnf_failure(output).with_context("dnf lockfile is held by another process")
                );
            }
            self.cx.sleep(Duration::from_secs(1))?;
        }
    }

    fn rpm(&self, args: &[&str]) -> Result<ProcessOutput, ModuleFailure> {
        let root = format!("--root={}", self.module.installroot);
        let root = (self.module.installroot != "/").then_some(root);
        self.cx.process("rpm").args(root).args(args).system().run()
    }

    fn packages(&self) -> Result<BTreeSet<String>, ModuleFailure> {
        let output = self
            .rpm(&["-qa", "--qf", "%{NEVRA}\n"])?
            .check("cannot list the packages")?;
        Ok(output
            .stdout_text()
            .lines()
            .map(ToOwned::to_owned)
            .collect())
    }
}

/// With what Ansible tells first: names for which there was nothing to do.
fn with_unavailable_names(mut outcome: ModuleOutcome, names: Vec<String>) -> ModuleOutcome {
    if let Some(Value::Array(results)) = outcome.data.get_mut("results") {
        results.splice(0..0, names.into_iter().map(Value::from));
    }
    outcome
}

fn nothing() -> ModuleOutcome {
    dnf_result(false, Vec::new()).msg("Nothing to do")
}

fn dnf_result(changed: bool, results: Vec<String>) -> ModuleOutcome {
    ModuleOutcome::changed(changed)
        .msg("")
        .with("rc", 0)
        .with("results", results)
}

/// What dnf says went wrong, in Ansible's words where something isn't there.
fn dnf_failure(output: ProcessOutput) -> ModuleFailure {
    let said = output.stdout_text() + &output.stderr_text();
    let missing: Vec<Value> = unmatched_names(&said)
        .map(|name| format!("No package {name} available.").into())
        .collect();
    if !missing.is_empty() {
        return ModuleFailure::new("Failed to install some of the specified packages")
            .with("failures", missing)
            .with("rc", 1)
            .with("results", json!([]));
    }
    let what = if said.contains("Problem") {
        "Depsolve Error occurred"
    } else {
        "dnf failed"
    };
    match output.check(what) {
        Err(failure) => failure,
        Ok(_) => ModuleFailure::new("dnf failed"),
    }
}
