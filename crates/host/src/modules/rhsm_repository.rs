//! `rhsm_repository`: the repositories of a Red Hat subscription.

use crate::globs::fnmatch;
use crate::{
    ArgKind, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec, ReturnSpec,
};
use serde::Deserialize;
use serde_json::json;

#[derive(Deserialize)]
pub struct RhsmRepositoryArgs {
    name: Vec<String>,
    state: String,
    purge: bool,
}

#[derive(Default)]
struct RhsmRepository {
    id: String,
    name: String,
    url: String,
    enabled: bool,
}

impl Module for RhsmRepositoryArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "rhsm_repository",
        "Enables and disables the repositories of a registered Red Hat host, with subscription-manager.",
        &[
            ArgSpec::new("name", ArgKind::List, "Repository ids, which may have wildcards.")
                .with_elements(ArgKind::Str)
                .required(),
            ArgSpec::new("state", ArgKind::Str, "Whether these repositories should be enabled.")
                .choices(&["enabled", "disabled"])
                .default("enabled"),
            ArgSpec::new("purge", ArgKind::Bool, "Disable all other repositories.").default("no"),
        ],
    )
    .with_return_values(&[ReturnSpec::new("repositories", "All repositories after the change, each with id, name, url and enabled.")]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let repos = || cx.process("subscription-manager").arg("repos").system();
        let listing = repos()
            .arg("--list")
            .run()?
            .check("cannot list the repositories")?;
        let mut repositories = parse_listing(&listing.stdout_text());

        let changes = self.select_changes(&mut repositories)?;
        if !changes.is_empty() && !cx.check() {
            repos()
                .args(&changes)
                .run()?
                .check("cannot change the repositories")?;
        }

        let described = repositories.iter().map(|repository| {
            let RhsmRepository {
                id,
                name,
                url,
                enabled,
            } = repository;
            json!({"id": id, "name": name, "url": url, "enabled": enabled})
        });
        Ok(ModuleOutcome::changed(!changes.is_empty())
            .with("repositories", described.collect::<Vec<_>>()))
    }
}

impl RhsmRepositoryArgs {
    /// Gives each repository its wanted state. Returns the options that make these changes.
    fn select_changes(
        &self,
        repositories: &mut [RhsmRepository],
    ) -> Result<Vec<String>, ModuleFailure> {
        for pattern in &self.name {
            if !repositories
                .iter()
                .any(|repository| fnmatch(pattern, &repository.id))
            {
                return Err(ModuleFailure::new(format!(
                    "{pattern} is not a valid repository ID"
                )));
            }
        }

        let mut changes = Vec::new();
        for repository in repositories {
            let is_named = self
                .name
                .iter()
                .any(|pattern| fnmatch(pattern, &repository.id));
            let enabled = if is_named {
                self.state == "enabled"
            } else {
                repository.enabled && !self.purge
            };
            if enabled != repository.enabled {
                let option = if enabled { "--enable" } else { "--disable" };
                changes.push(format!("{option}={}", repository.id));
                repository.enabled = enabled;
            }
        }
        Ok(changes)
    }
}

fn parse_listing(text: &str) -> Vec<RhsmRepository> {
    let mut repositories: Vec<RhsmRepository> = Vec::new();
    for (label, value) in text.lines().filter_map(|line| line.split_once(':')) {
        let value = value.trim().to_owned();
        match (label, repositories.last_mut()) {
            ("Repo ID", _) => repositories.push(RhsmRepository {
                id: value,
                ..RhsmRepository::default()
            }),
            ("Repo Name", Some(last)) => last.name = value,
            ("Repo URL", Some(last)) => last.url = value,
            ("Enabled", Some(last)) => last.enabled = value == "1",
            _ => {}
        }
    }
    repositories
}

#[cfg(test)]
mod tests {
    use super::*;

    fn select_changes(pattern: &str, state: &str, purge: bool) -> Option<String> {
        let listing = "Repo ID:   os-base\nRepo URL:  https://cdn/base\nEnabled:   1\n\n\
                       Repo ID:   os-apps\nEnabled:   0\n\nRepo ID:   extras\nEnabled:   1\n";
        let args = RhsmRepositoryArgs {
            name: vec![pattern.to_owned()],
            state: state.to_owned(),
            purge,
        };
        let changes = args.select_changes(&mut parse_listing(listing));
        changes.ok().map(|options| options.join(" "))
    }

    #[test]
    fn only_repositories_in_another_state_are_changed() {
        for (pattern, state, purge, expected) in [
            ("os-*", "enabled", false, Some("--enable=os-apps")),
            ("os-base", "enabled", false, Some("")),
            ("os-*", "disabled", false, Some("--disable=os-base")),
            ("os-base", "enabled", true, Some("--disable=extras")),
            ("missing", "enabled", false, None),
        ] {
            assert_eq!(
                select_changes(pattern, state, purge).as_deref(),
                expected,
                "{pattern} {state}"
            );
        }
    }
}
