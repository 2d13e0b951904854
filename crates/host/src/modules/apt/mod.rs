//! `apt`: packages of Debian and its kin.

mod command;
mod deb;
mod lists;
mod names;
mod status;
#[cfg(test)]
mod tests;
mod version;

pub(super) use command::AptGet;
pub(super) use lists::{FetchRetries, update};

use crate::{
    ArgKind, ArgRule, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec,
    ProcessOutput, ReturnSpec, globs,
};
use command::{ServicePolicy, announced_diff, announces_changes};
use names::{PackageName, PackageRequest};
use serde::Deserialize;
use status::DpkgStatus;
use std::time::Duration;

#[derive(Deserialize)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "the arguments are those of Ansible's module"
)]
pub struct AptArgs {
    name: Option<Vec<String>>,
    state: String,
    update_cache: Option<bool>,
    update_cache_retries: u64,
    update_cache_retry_max_delay: u64,
    cache_valid_time: u64,
    upgrade: String,
    install_recommends: Option<bool>,
    purge: bool,
    autoremove: bool,
    autoclean: bool,
    clean: bool,
    deb: Option<String>,
    default_release: Option<String>,
    allow_change_held_packages: bool,
    allow_downgrade: bool,
    allow_unauthenticated: bool,
    fail_on_autoremove: bool,
    force: bool,
    only_upgrade: bool,
    dpkg_options: String,
    policy_rc_d: Option<i64>,
    lock_timeout: u64,
}

const ARGS: &[ArgSpec] = &[
    ArgSpec::new(
        "name",
        ArgKind::List,
        "Package names. Also name=version, name>=version, name/release, and wildcards in names and versions.",
    )
    .aliases(&["package", "pkg"]),
    ArgSpec::new(
        "state",
        ArgKind::Str,
        "present: install. latest: upgrade. absent: remove. build-dep: install build dependencies. fixed: install and repair broken dependencies.",
    )
    .choices(&["absent", "build-dep", "fixed", "latest", "present"])
    .default("present"),
    ArgSpec::new(
        "update_cache",
        ArgKind::Bool,
        "Update the package lists first. The task fails if a repository is unreachable.",
    )
    .aliases(&["update-cache"]),
    ArgSpec::new(
        "update_cache_retries",
        ArgKind::Int,
        "Number of retries for updating the package lists.",
    )
    .default("5"),
    ArgSpec::new(
        "update_cache_retry_max_delay",
        ArgKind::Int,
        "Maximum delay between retries, in seconds. The delay starts at 1 second and doubles each time.",
    )
    .default("12"),
    ArgSpec::new(
        "cache_valid_time",
        ArgKind::Int,
        "Seconds for which the package lists stay valid. A value other than 0 implies update_cache, unless that is no.",
    )
    .default("0"),
    ArgSpec::new(
        "upgrade",
        ArgKind::Str,
        "Upgrade all packages. yes, safe: never remove a package. full, dist: remove packages if needed. Always uses apt-get, not aptitude.",
    )
    .choices(&["dist", "full", "no", "safe", "yes"])
    .default("no"),
    ArgSpec::new(
        "install_recommends",
        ArgKind::Bool,
        "Also install recommended packages. Default: as configured in apt.",
    )
    .aliases(&["install-recommends"]),
    ArgSpec::new(
        "purge",
        ArgKind::Bool,
        "Also delete the configuration files of removed packages.",
    )
    .default("no"),
    ArgSpec::new(
        "autoremove",
        ArgKind::Bool,
        "Also remove unused dependencies. Works without name too.",
    )
    .default("no"),
    ArgSpec::new(
        "autoclean",
        ArgKind::Bool,
        "Without name: remove cached package files that can no longer be downloaded.",
    )
    .default("no"),
    ArgSpec::new(
        "clean",
        ArgKind::Bool,
        "Remove all cached package files first. Always reports a change.",
    )
    .default("no"),
    ArgSpec::new(
        "deb",
        ArgKind::Path,
        "Path of a .deb file on the host, or a URL for the host's curl to download. Dependencies are installed too.",
    ),
    ArgSpec::new("default_release", ArgKind::Str, "The release to prefer.")
        .aliases(&["default-release"]),
    ArgSpec::new(
        "allow_change_held_packages",
        ArgKind::Bool,
        "Allow changes to packages that are on hold.",
    )
    .default("no"),
    ArgSpec::new(
        "allow_downgrade",
        ArgKind::Bool,
        "Allow a downgrade to the requested version.",
    )
    .aliases(&["allow-downgrade", "allow_downgrades", "allow-downgrades"])
    .default("no"),
    ArgSpec::new(
        "allow_unauthenticated",
        ArgKind::Bool,
        "Allow unsigned packages.",
    )
    .aliases(&["allow-unauthenticated"])
    .default("no"),
    ArgSpec::new(
        "fail_on_autoremove",
        ArgKind::Bool,
        "Fail rather than remove a package to install others.",
    )
    .default("no"),
    ArgSpec::new(
        "force",
        ArgKind::Bool,
        "Ignore signatures, server certificates, holds and the protection of essential packages. This can destroy the system.",
    )
    .default("no"),
    ArgSpec::new(
        "force_apt_get",
        ArgKind::Bool,
        "Has no effect: apt-get is always used.",
    )
    .default("no"),
    ArgSpec::new(
        "only_upgrade",
        ArgKind::Bool,
        "Only upgrade packages that are already installed.",
    )
    .default("no"),
    ArgSpec::new(
        "dpkg_options",
        ArgKind::Str,
        "Comma-separated dpkg options, without leading dashes.",
    )
    .default("force-confdef,force-confold"),
    ArgSpec::new(
        "policy_rc_d",
        ArgKind::Int,
        "Exit code of /usr/sbin/policy-rc.d during the task. With 101, packages do not start their services.",
    ),
    ArgSpec::new(
        "lock_timeout",
        ArgKind::Int,
        "Seconds to wait for the apt or dpkg lock.",
    )
    .default("60"),
];

impl Module for AptArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "apt",
        "Installs, upgrades and removes Debian packages.",
        ARGS,
    )
    .rules(&[ArgRule::Exclusive(&["deb", "name", "upgrade"])])
    .with_return_values(&[
        ReturnSpec::new("cache_updated", "Whether the package lists were updated."),
        ReturnSpec::new(
            "cache_update_time",
            "Time of the last update, in seconds since 1970. 0 means never.",
        ),
        ReturnSpec::new(
            "stdout",
            "Output of apt-get, if it ran. stderr is returned too.",
        ),
        ReturnSpec::new("msg", "Output of apt-get for an upgrade."),
        ReturnSpec::new("diff", "The changes that apt-get lists, in diff mode."),
    ]);

    fn run(mut self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        if cx.find_program("apt-get").is_none() {
            return Err(ModuleFailure::new(
                "apt-get is not installed on this host: apt works only on Debian-based systems",
            ));
        }
        self.allow_downgrade |= self.force;
        self.allow_unauthenticated |= self.force;
        let apt = self.apt_get();
        let updated = self.update(cx, &apt)?;
        let add_output = |data: &mut serde_json::Map<String, serde_json::Value>| {
            data.insert("cache_updated".to_owned(), updated.into());
            data.insert("cache_update_time".to_owned(), lists::age().0.into());
        };
        match self.apply_state(cx, &apt, updated) {
            Ok(mut outcome) => {
                add_output(&mut outcome.data);
                Ok(outcome)
            }
            Err(mut failure) => {
                add_output(&mut failure.data);
                Err(failure)
            }
        }
    }
}

impl AptArgs {
    fn apt_get(&self) -> AptGet {
        let mut apt = AptGet::new(&self.dpkg_options, self.lock_timeout);
        if let Some(recommends) = self.install_recommends {
            let word = if recommends { "yes" } else { "no" };
            apt.add(&format!("--option=APT::Install-Recommends={word}"));
        }
        if let Some(release) = &self.default_release {
            apt.add(&format!("--target-release={release}"));
        }
        for (wanted, option) in [
            (self.allow_downgrade, "--allow-downgrades"),
            (self.allow_unauthenticated, "--allow-unauthenticated"),
            (
                self.allow_change_held_packages || self.force,
                "--allow-change-held-packages",
            ),
            (self.force, "--allow-remove-essential"),
            (self.force, "--option=Acquire::https::Verify-Peer=false"),
            (self.force, "--option=Acquire::https::Verify-Host=false"),
            (
                self.fail_on_autoremove && self.state != "absent",
                "--no-remove",
            ),
        ] {
            if wanted {
                apt.add(option);
            }
        }
        apt
    }

    /// Fetches the lists of packages, if asked to and unless they are young enough. Whether they were fetched.
    fn update(&self, cx: &ModuleContext, apt: &AptGet) -> Result<bool, ModuleFailure> {
        let wanted = self.update_cache.unwrap_or(self.cache_valid_time > 0);
        let valid = Duration::from_secs(self.cache_valid_time);
        if !wanted || (self.cache_valid_time > 0 && lists::age().1 < valid) {
            return Ok(false);
        }
        if !cx.check() {
            let retries = FetchRetries {
                count: self.update_cache_retries,
                max_delay: self.update_cache_retry_max_delay,
            };
            update(cx, apt, retries)?;
        }
        Ok(true)
    }

    fn apply_state(
        &self,
        cx: &ModuleContext,
        apt: &AptGet,
        updated: bool,
    ) -> Result<ModuleOutcome, ModuleFailure> {
        let names = self.names();
        let mut outcome = ModuleOutcome::ok();
        if self.clean {
            let output = self.run_without_packages(cx, apt, "clean")?;
            outcome = outcome.msg("").with("stdout", output.stdout_text());
            outcome = outcome.with("stderr", output.stderr_text());
            // As Ansible: a change only when nothing else was asked for.
            outcome.changed = names.is_empty() && self.deb.is_none() && self.upgrade == "no";
        }
        if self.upgrade != "no" {
            return self.upgrade(cx, apt, &self.upgrade);
        }
        if let Some(deb) = &self.deb {
            return self.install_file(cx, apt, deb);
        }
        if names.contains(&"*") && self.state == "latest" {
            if names.len() > 1 {
                return Err(ModuleFailure::new(
                    "unable to install additional packages while upgrading all installed packages",
                ));
            }
            return self.upgrade(cx, apt, "yes");
        }
        if names.is_empty() {
            // As Ansible: new lists are a change only when nothing else was asked for.
            outcome.changed |= updated;
            return self.run_maintenance(cx, apt, outcome);
        }
        let before = DpkgStatus::read()?;
        let arguments = match self.state.as_str() {
            "absent" => self.removal(&names, &before),
            _ => self.installation(cx, &names, &before)?,
        };
        match arguments {
            None => Ok(outcome),
            Some(arguments) => self.apply_change(cx, apt, &arguments, &before),
        }
    }

    fn names(&self) -> Vec<&str> {
        let names = self.name.iter().flatten().map(|name| name.trim());
        names.filter(|name| !name.is_empty()).collect()
    }

    fn installation(
        &self,
        cx: &ModuleContext,
        names: &[&str],
        before: &DpkgStatus,
    ) -> Result<Option<Vec<String>>, ModuleFailure> {
        let mut arguments = vec![if self.state == "build-dep" {
            "build-dep".to_owned()
        } else {
            "install".to_owned()
        }];
        if self.state == "fixed" {
            arguments.push("--fix-broken".to_owned());
        }
        if self.autoremove && self.state != "build-dep" {
            arguments.push("--auto-remove".to_owned());
        }
        if self.only_upgrade {
            arguments.push("--only-upgrade".to_owned());
        }
        arguments.push("--".to_owned());
        let packages = if self.state == "build-dep" {
            names::expand(cx, names)?
        } else {
            let wish = PackageRequest {
                latest: self.state == "latest",
                only_upgrade: self.only_upgrade,
                default_release: self.default_release.as_deref(),
            };
            names::to_install(cx, names, wish, before)?
        };
        if packages.is_empty() && self.state != "fixed" {
            return Ok(None);
        }
        arguments.extend(packages);
        Ok(Some(arguments))
    }

    /// What `apt-get` has to be given so that the packages go. Those that are broken half-way go too.
    fn removal(&self, names: &[&str], before: &DpkgStatus) -> Option<Vec<String>> {
        let mut packages = Vec::new();
        for text in names {
            let name = PackageName::parse(text);
            let matching: Vec<&str> = if name.is_pattern() {
                let all = before.names();
                all.filter(|known| globs::fnmatch(name.package, known))
                    .collect()
            } else {
                vec![name.package]
            };
            packages.extend(matching.into_iter().filter(|package| {
                before.entry(package).is_some_and(|entry| {
                    name.matches_version(&entry.version) && (self.purge || !entry.settings_only)
                })
            }));
        }
        if packages.is_empty() {
            return None;
        }
        let mut arguments = vec![if self.purge { "purge" } else { "remove" }.to_owned()];
        if self.autoremove {
            arguments.push("--auto-remove".to_owned());
        }
        arguments.push("--".to_owned());
        arguments.extend(packages.into_iter().map(ToOwned::to_owned));
        Some(arguments)
    }

    /// What can be asked for without any package.
    fn run_maintenance(
        &self,
        cx: &ModuleContext,
        apt: &AptGet,
        outcome: ModuleOutcome,
    ) -> Result<ModuleOutcome, ModuleFailure> {
        let mut outcome = outcome;
        let before = DpkgStatus::read()?;
        let mut jobs: Vec<Vec<String>> = Vec::new();
        if self.state == "fixed" {
            jobs.push(vec!["install".to_owned(), "--fix-broken".to_owned()]);
        }
        if self.autoclean {
            jobs.push(vec!["autoclean".to_owned()]);
        }
        if self.autoremove {
            let purge = self.purge.then(|| "--purge".to_owned());
            jobs.push(
                std::iter::once("autoremove".to_owned())
                    .chain(purge)
                    .collect(),
            );
        }
        for arguments in jobs {
            let mut done = self.apply_change(cx, apt, &arguments, &before)?;
            done.changed |= outcome.changed;
            outcome = done;
        }
        Ok(outcome)
    }

    /// A command of apt-get without packages.
    fn run_without_packages(
        &self,
        cx: &ModuleContext,
        apt: &AptGet,
        command: &str,
    ) -> Result<ProcessOutput, ModuleFailure> {
        let simulate = cx.check().then_some("--simulate");
        let arguments: Vec<&str> = simulate.into_iter().chain([command]).collect();
        let _policy = self.service_policy(cx)?;
        apt.run_checked(cx, &arguments)
    }

    fn service_policy(&self, cx: &ModuleContext) -> Result<Option<ServicePolicy>, ModuleFailure> {
        self.policy_rc_d
            .filter(|_| !cx.check())
            .map(ServicePolicy::set)
            .transpose()
    }

    fn upgrade(
        &self,
        cx: &ModuleContext,
        apt: &AptGet,
        how: &str,
    ) -> Result<ModuleOutcome, ModuleFailure> {
        let mut arguments = match how {
            "yes" | "safe" => vec!["upgrade".to_owned(), "--with-new-pkgs".to_owned()],
            _ => vec!["dist-upgrade".to_owned()],
        };
        if self.autoremove {
            arguments.push("--auto-remove".to_owned());
        }
        let outcome = self.apply_change(cx, apt, &arguments, &DpkgStatus::read()?)?;
        let said = outcome.data.get("stdout").cloned().unwrap_or_default();
        Ok(outcome.with("msg", said))
    }

    /// Lets apt-get do it, or in check mode say what it would do.
    fn apply_change(
        &self,
        cx: &ModuleContext,
        apt: &AptGet,
        arguments: &[String],
        before: &DpkgStatus,
    ) -> Result<ModuleOutcome, ModuleFailure> {
        let simulate = cx.check().then(|| "--simulate".to_owned());
        let arguments: Vec<String> = simulate
            .into_iter()
            .chain(arguments.iter().cloned())
            .collect();
        let policy = self.service_policy(cx)?;
        let output = apt.run_checked(cx, &arguments)?;
        drop(policy);
        let stdout = output.stdout_text();
        let changed = if cx.check() {
            announces_changes(&stdout)
        } else {
            DpkgStatus::read()? != *before || stdout.lines().any(|line| line.starts_with("Del "))
        };
        let mut outcome = ModuleOutcome::changed(changed);
        if let Some(diff) = announced_diff(&stdout).filter(|_| cx.diff() && changed) {
            outcome = outcome.with("diff", diff);
        }
        Ok(outcome
            .with("stdout", stdout)
            .with("stderr", output.stderr_text()))
    }
}
