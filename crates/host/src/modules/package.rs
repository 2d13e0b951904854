//! `package`: packages, for whoever doesn't name the package manager.

use super::TABLE;
use crate::{ArgKind, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec};
use serde::Deserialize;
use serde_json::{Map, Value};

/// Package managers: their module, and the program by which they are known.
const MANAGERS: &[(&str, &str)] = &[
    ("apt", "apt-get"),
    ("dnf5", "dnf5"),
    ("dnf", "dnf"),
    ("yum", "yum"),
];

#[derive(Deserialize)]
pub struct PackageArgs {
    #[serde(rename = "use")]
    manager: String,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

impl Module for PackageArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "package",
        "Installs, upgrades and removes packages with the host's package manager: apt, dnf5, dnf or yum. An argument that this manager does not support fails on the host.",
        &[
            ArgSpec::new(
                "name",
                ArgKind::List,
                "Package names, as the package manager knows them.",
            )
            .aliases(&["pkg"]),
            ArgSpec::new(
                "state",
                ArgKind::Str,
                "present (default): install. absent: remove. latest: upgrade. Other states of the package manager's module work too.",
            ),
            ArgSpec::new("use", ArgKind::Str, "The package manager module to use.")
                .choices(&["auto", "apt", "dnf", "dnf4", "dnf5", "yum"])
                .default("auto"),
            ArgSpec::new(
                "update_cache",
                ArgKind::Bool,
                "Update the package lists first.",
            ),
            ArgSpec::new(
                "cache_valid_time",
                ArgKind::Int,
                "Seconds for which the package lists stay valid (apt).",
            ),
            ArgSpec::new(
                "install_recommends",
                ArgKind::Bool,
                "Also install recommended packages (apt).",
            ),
            ArgSpec::new(
                "purge",
                ArgKind::Bool,
                "Also delete the configuration files of removed packages (apt).",
            ),
            ArgSpec::new(
                "only_upgrade",
                ArgKind::Bool,
                "Only upgrade packages that are already installed (apt).",
            ),
            ArgSpec::new("force", ArgKind::Bool, "As in the apt module."),
            ArgSpec::new("dpkg_options", ArgKind::Str, "Options for dpkg (apt)."),
            ArgSpec::new("policy_rc_d", ArgKind::Int, "As in the apt module."),
            ArgSpec::new(
                "default_release",
                ArgKind::Str,
                "The release to prefer (apt).",
            ),
            ArgSpec::new(
                "allow_unauthenticated",
                ArgKind::Bool,
                "Allow unsigned packages (apt).",
            ),
            ArgSpec::new(
                "allow_change_held_packages",
                ArgKind::Bool,
                "Allow changes to packages that are on hold (apt).",
            ),
            ArgSpec::new(
                "autoremove",
                ArgKind::Bool,
                "Also remove unused dependencies.",
            ),
            ArgSpec::new(
                "allow_downgrade",
                ArgKind::Bool,
                "Allow a downgrade to the requested version.",
            ),
            ArgSpec::new(
                "lock_timeout",
                ArgKind::Int,
                "Seconds to wait for the package manager's lock.",
            ),
            ArgSpec::new(
                "enablerepo",
                ArgKind::List,
                "Additional repositories to enable (dnf, yum).",
            ),
            ArgSpec::new(
                "disablerepo",
                ArgKind::List,
                "Repositories to disable (dnf, yum).",
            ),
            ArgSpec::new("exclude", ArgKind::List, "Packages to exclude (dnf, yum)."),
            ArgSpec::new(
                "disable_gpg_check",
                ArgKind::Bool,
                "Do not check package signatures (dnf, yum).",
            ),
        ],
    );

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let module = match self.manager.as_str() {
            "auto" => MANAGERS
                .iter()
                .find(|(_, program)| cx.find_program(program).is_some())
                .map(|(module, _)| *module)
                .ok_or_else(|| {
                    let known: Vec<&str> = MANAGERS.iter().map(|(module, _)| *module).collect();
                    ModuleFailure::new(format!(
                        "Could not find a matching package manager module for this host: it has none of {}",
                        known.join(", ")
                    )).words("Could not detect a package manager. Try using the \"use\" option.")
                })?,
            "dnf4" => "dnf",
            named => named,
        };
        let entry = TABLE
            .iter()
            .find(|entry| entry.spec.name == module || entry.spec.aliases.contains(&module))
            .ok_or_else(|| {
                ModuleFailure::new(format!("there is no module {module}")).words(format!(
                    "Could not find a matching action for the \"{module}\" package manager."
                ))
            })?;
        (entry.run)(crate::normalise(entry.spec, &self.rest)?, cx)
    }
}

#[cfg(test)]
mod tests {
    use crate::modules::test::run;
    use serde_json::json;

    #[test]
    fn the_manager_of_the_host_gets_the_arguments() {
        let outcome = run("package", json!({"name": "dpkg", "state": "present"}));
        assert!(!outcome.failed && !outcome.changed, "{outcome:?}");
        assert_eq!(outcome.data["cache_updated"], false);
        let outcome = run(
            "package",
            json!({"name": "dpkg", "state": "present", "enablerepo": "x"}),
        );
        assert!(outcome.failed, "{outcome:?}");
        let said = outcome.data["msg"].as_str().expect("text");
        assert!(said.starts_with("apt has no argument enablerepo"), "{said}");
        let outcome = run("package", json!({"pkg": "dpkg"}));
        assert!(!outcome.failed && !outcome.changed, "{outcome:?}");
    }
}
