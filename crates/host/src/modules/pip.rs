//! `pip`: packages of Python, by the pip of the host or of a virtual environment.

use crate::{
    ArgKind, ArgRule, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec,
    ProcessOutput, ReturnSpec, words,
};
use serde::Deserialize;
use serde_json::Value;
use std::cmp::Ordering;
use std::path::{Path, PathBuf};

#[derive(Deserialize)]
pub struct PipArgs {
    name: Option<Vec<String>>,
    version: Option<String>,
    requirements: Option<String>,
    state: String,
    virtualenv: Option<String>,
    virtualenv_command: String,
    virtualenv_python: Option<String>,
    virtualenv_site_packages: bool,
    executable: Option<String>,
    extra_args: Option<String>,
    editable: bool,
    chdir: Option<String>,
    umask: Option<String>,
    break_system_packages: bool,
}

impl Module for PipArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "pip",
        "Installs and removes Python packages.",
        &[
            ArgSpec::new(
                "name",
                ArgKind::List,
                "Packages, with versions (a==1, a>=1,<2), paths, or URLs.",
            ),
            ArgSpec::new("version", ArgKind::Str, "Version to install, for a single package."),
            ArgSpec::new(
                "requirements",
                ArgKind::Str,
                "Path of a requirements file on the host.",
            ),
            ArgSpec::new(
                "state",
                ArgKind::Str,
                "present: install. latest: upgrade. forcereinstall: reinstall. absent: remove.",
            )
            .choices(&["absent", "forcereinstall", "latest", "present"])
            .default("present"),
            ArgSpec::new(
                "virtualenv",
                ArgKind::Path,
                "Path of a virtual environment. It is created if it does not exist.",
            ),
            ArgSpec::new(
                "virtualenv_command",
                ArgKind::Path,
                "Command that creates the virtual environment. If virtualenv is missing, python3 -m venv is used.",
            )
            .default("virtualenv"),
            ArgSpec::new(
                "virtualenv_python",
                ArgKind::Str,
                "Python interpreter of the virtual environment. Only for the virtualenv command.",
            ),
            ArgSpec::new(
                "virtualenv_site_packages",
                ArgKind::Bool,
                "Give the virtual environment access to the system's packages.",
            )
            .default("no"),
            ArgSpec::new(
                "executable",
                ArgKind::Path,
                "The pip to use: a path, or a name such as pip3.11.",
            ),
            ArgSpec::new("extra_args", ArgKind::Str, "Extra arguments for pip."),
            ArgSpec::new(
                "editable",
                ArgKind::Bool,
                "Install in editable mode, for development.",
            )
            .default("no"),
            ArgSpec::new("chdir", ArgKind::Path, "Directory to run in."),
            ArgSpec::new("umask", ArgKind::Str, "The umask during the task, in octal."),
            ArgSpec::new(
                "break_system_packages",
                ArgKind::Bool,
                "Allow changes to a Python installation that the system's package manager controls.",
            )
            .default("no"),
        ],
    )
    .rules(&[
        ArgRule::OneOf(&["name", "requirements"]),
        ArgRule::Exclusive(&["name", "requirements"]),
        ArgRule::Exclusive(&["executable", "virtualenv"]),
    ])
    .with_return_values(&[
        ReturnSpec::new("cmd", "The pip command that ran."),
        ReturnSpec::new(
            "name",
            "The value of the argument. version, state, requirements and virtualenv are returned too.",
        ),
        ReturnSpec::new("stdout", "Output of pip. stderr is returned too."),
    ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let names = self.names()?;
        let mut said = String::new();
        if let Some(env) = self.virtualenv.as_ref().map(|path| cx.expand(path))
            && !env.join("bin/activate").exists()
        {
            if cx.check() {
                return Ok(ModuleOutcome::changed(true));
            }
            said += &self.make(cx, &env)?;
        }
        let pip = self.program(cx)?;
        if cx.check() {
            return self.predict_changes(cx, &pip, &names);
        }
        let command = self.command(&pip, &names)?;
        let from_repository = names.iter().any(|name| is_from_repository(name))
            || self
                .requirements
                .as_ref()
                .is_some_and(|path| has_repository(&self.place(cx).join(path)));
        let before = from_repository
            .then(|| self.pip_freeze(cx, &pip))
            .transpose()?;
        let output = self.start(cx, &command)?;
        said += &output.stdout_text();
        if !output.ok() {
            // Removing what a list of requirements names and isn't there is fine.
            let lead = if said.is_empty() { "" } else { "stdout: " };
            let message = format!("{lead}{said}\n:stderr: {}", output.stderr_text());
            return Err(ModuleFailure::new(message)
                .with("cmd", command)
                .with("rc", output.rc));
        }
        let changed = match before {
            _ if self.state == "absent" => said.contains("Successfully uninstalled"),
            Some(before) => before != self.pip_freeze(cx, &pip)?,
            None => said.contains("Successfully installed"),
        };
        Ok(ModuleOutcome::changed(changed)
            .with("cmd", command)
            .with("name", self.name.clone().map_or(Value::Null, Into::into))
            .with(
                "version",
                self.version.clone().map_or(Value::Null, Into::into),
            )
            .with("state", self.state.as_str())
            .with(
                "requirements",
                self.requirements.clone().map_or(Value::Null, Into::into),
            )
            .with(
                "virtualenv",
                self.virtualenv.clone().map_or(Value::Null, Into::into),
            )
            .with("stdout", said)
            .with("stderr", output.stderr_text()))
    }
}

impl PipArgs {
    /// What pip is given. A list of arguments was split at commas, so `a>=1` and `<2` belong together again.
    fn names(&self) -> Result<Vec<String>, ModuleFailure> {
        let mut names: Vec<String> = Vec::new();
        for part in self
            .name
            .iter()
            .flatten()
            .map(|part| part.trim())
            .filter(|part| !part.is_empty())
        {
            match names.last_mut() {
                Some(last) if part.starts_with(['<', '>', '=', '!', '~']) => {
                    last.push(',');
                    last.push_str(part);
                }
                _ => names.push(part.to_owned()),
            }
        }
        if let Some(version) = &self.version {
            let [name] = &mut names[..] else {
                return Err(ModuleFailure::new(
                    "'version' argument is ambiguous when installing multiple package distributions. Please specify version restrictions next to each package in 'name' argument.",
                ));
            };
            if name.contains(['<', '>', '=', '!', '~']) {
                return Err(ModuleFailure::new(
                    "The 'version' argument conflicts with any version specifier provided along with a package name. Please keep the version specifier, but remove the 'version' argument.",
                ));
            }
            *name = format!("{name}=={version}");
        }
        Ok(names)
    }

    fn place(&self, cx: &ModuleContext) -> PathBuf {
        self.chdir
            .as_ref()
            .map_or_else(std::env::temp_dir, |path| cx.expand(path))
    }

    fn start(
        &self,
        cx: &ModuleContext,
        command: &[String],
    ) -> Result<ProcessOutput, ModuleFailure> {
        let shell = ["-c", "umask \"$1\"; shift; exec \"$@\"", "sh"];
        let process = match &self.umask {
            Some(umask) => cx.process("/bin/sh").args(shell).arg(umask).args(command),
            None => cx.process(&command[0]).args(&command[1..]),
        };
        let process = if self.break_system_packages {
            process.env("PIP_BREAK_SYSTEM_PACKAGES", "1")
        } else {
            process
        };
        process.system().current_dir(self.place(cx)).run()
    }

    /// Makes the virtual environment; what that said.
    fn make(&self, cx: &ModuleContext, env: &Path) -> Result<String, ModuleFailure> {
        let mut command = words::split(&self.virtualenv_command)?;
        let program = command.first().cloned().unwrap_or_default();
        if program == "virtualenv" && cx.find_program("virtualenv").is_none() {
            command = ["python3", "-m", "venv"].map(ToOwned::to_owned).to_vec();
        }
        let is_venv = command
            .iter()
            .any(|word| word == "venv" || word.ends_with("pyvenv"));
        match &self.virtualenv_python {
            Some(_) if is_venv => {
                return Err(ModuleFailure::new(
                    "virtualenv_python should not be used when using the venv module or pyvenv as virtualenv_command",
                ));
            }
            Some(python) => command.push(format!("-p{python}")),
            None => {}
        }
        if self.virtualenv_site_packages {
            command.push("--system-site-packages".to_owned());
        }
        command.push(env.to_string_lossy().into_owned());
        let output = self.start(cx, &command)?;
        let output = output.check("cannot create the virtual environment (virtualenv_command)")?;
        Ok(output.stdout_text())
    }

    fn program(&self, cx: &ModuleContext) -> Result<PathBuf, ModuleFailure> {
        if let Some(env) = &self.virtualenv {
            let bin = cx.expand(env).join("bin");
            let found = ["pip3", "pip"]
                .map(|name| bin.join(name))
                .into_iter()
                .find(|path| path.exists());
            return found.ok_or_else(|| {
                ModuleFailure::new(format!("there is no pip in {}", bin.display())).words(format!("Unable to find pip in the virtualenv, {}, under any of these names: pip3, pip. Make sure pip is present in the virtualenv.", bin.parent().unwrap_or(&bin).display()))
            });
        }
        if let Some(executable) = &self.executable {
            if executable.contains('/') {
                return Ok(cx.expand(executable));
            }
            return cx.find_program(executable).ok_or_else(|| {
                ModuleFailure::new(format!(
                    "Unable to find any of {executable} to use.  pip needs to be installed."
                ))
            });
        }
        ["pip3", "pip"]
            .iter()
            .find_map(|name| cx.find_program(name))
            .ok_or_else(|| {
                ModuleFailure::new(
                    "Unable to find any of pip3, pip to use.  pip needs to be installed.",
                )
            })
    }

    fn command(&self, pip: &Path, names: &[String]) -> Result<Vec<String>, ModuleFailure> {
        let flags: &[&str] = match self.state.as_str() {
            "absent" => &["uninstall", "-y"],
            "latest" => &["install", "-U"],
            "forcereinstall" => &["install", "-U", "--force-reinstall"],
            _ => &["install"],
        };
        let mut command = vec![pip.to_string_lossy().into_owned()];
        command.extend(flags.iter().map(|&flag| flag.to_owned()));
        if let Some(extra) = &self.extra_args {
            command.extend(words::split(extra)?);
        }
        for name in names {
            if self.editable && self.state != "absent" {
                command.push("-e".to_owned());
            }
            command.push(name.clone());
        }
        if let Some(file) = &self.requirements {
            command.extend(["-r".to_owned(), file.clone()]);
        }
        Ok(command)
    }

    fn pip_freeze(&self, cx: &ModuleContext, pip: &Path) -> Result<String, ModuleFailure> {
        let command = [pip.to_string_lossy().into_owned(), "freeze".to_owned()];
        Ok(self
            .start(cx, &command)?
            .check("pip freeze failed")?
            .stdout_text())
    }

    /// What would change. Ansible's rule: whatever can't be told from a list of packages would.
    fn predict_changes(
        &self,
        cx: &ModuleContext,
        pip: &Path,
        names: &[String],
    ) -> Result<ModuleOutcome, ModuleFailure> {
        let open = self.extra_args.is_some()
            || self.requirements.is_some()
            || self.state == "latest"
            || self.state == "forcereinstall"
            || names
                .iter()
                .any(|name| is_from_repository(name) || name.contains(['/', '@']) || name == ".");
        if open {
            return Ok(ModuleOutcome::changed(true));
        }
        let command = [
            pip.to_string_lossy().into_owned(),
            "list".to_owned(),
            "--format=freeze".to_owned(),
        ];
        let output = self.start(cx, &command)?.check("pip list failed")?;
        let text = output.stdout_text();
        let there = names
            .iter()
            .filter(|name| is_satisfied(&text, name))
            .count();
        let changed = match self.state.as_str() {
            "absent" => there > 0,
            _ => there < names.len(),
        };
        Ok(ModuleOutcome::changed(changed)
            .with("cmd", command.join(" "))
            .with("stdout", text)
            .with("stderr", output.stderr_text()))
    }
}

fn is_from_repository(name: &str) -> bool {
    ["git+", "hg+", "svn+", "bzr+"]
        .iter()
        .any(|scheme| name.contains(scheme))
}

/// Whether a file of requirements names something from a repository of sources.
fn has_repository(path: &Path) -> bool {
    std::fs::read_to_string(path).is_ok_and(|text| text.lines().any(is_from_repository))
}

/// Whether a list of `name==version` holds a package in a version that fits.
fn is_satisfied(list: &str, requirement: &str) -> bool {
    let end = requirement
        .find(['<', '>', '=', '!', '~', '[', ' ', ';'])
        .unwrap_or(requirement.len());
    let wanted = canonical(&requirement[..end]);
    let version = list
        .lines()
        .filter_map(|line| line.trim().split_once("=="))
        .find(|(name, _)| canonical(name) == wanted)
        .map(|(_, version)| version);
    let bounds = requirement[end..]
        .split(']')
        .next_back()
        .unwrap_or_default();
    version.is_some_and(|version| {
        bounds
            .split(',')
            .map(str::trim)
            .filter(|bound| !bound.is_empty())
            .all(|bound| satisfies_bound(version, bound))
    })
}

/// Names of packages differ in letters and dashes only by habit.
fn canonical(name: &str) -> String {
    name.trim().to_lowercase().replace(['_', '.'], "-")
}

/// Whether a version keeps one bound (`>=1.2`, `==1.*`, `~=1.4`).
fn satisfies_bound(version: &str, bound: &str) -> bool {
    let digits = bound
        .find(|letter: char| letter.is_ascii_digit())
        .unwrap_or(bound.len());
    let (operator, other) = bound.split_at(digits);
    let other = other.trim();
    let order = compare(version, other);
    let begins = |prefix: &str| version == prefix || version.starts_with(&format!("{prefix}."));
    match operator.trim() {
        "==" => match other.strip_suffix(".*") {
            Some(prefix) => begins(prefix),
            None => order == Ordering::Equal,
        },
        "!=" => match other.strip_suffix(".*") {
            Some(prefix) => !begins(prefix),
            None => order != Ordering::Equal,
        },
        ">=" => order != Ordering::Less,
        "<=" => order != Ordering::Greater,
        ">" => order == Ordering::Greater,
        "<" => order == Ordering::Less,
        "~=" => {
            let prefix = other.rsplit_once('.').map_or(other, |(prefix, _)| prefix);
            order != Ordering::Less && begins(prefix)
        }
        _ => version == other,
    }
}

/// Versions by their numbers; one with letters behind (`1.0rc1`) comes before the same without.
fn compare(a: &str, b: &str) -> Ordering {
    let parts = |text: &str| -> Vec<(u64, String)> {
        text.split(['.', '-', '+'])
            .map(|part| {
                let end = part
                    .find(|letter: char| !letter.is_ascii_digit())
                    .unwrap_or(part.len());
                (part[..end].parse().unwrap_or(0), part[end..].to_owned())
            })
            .collect()
    };
    let (a, b) = (parts(a), parts(b));
    for at in 0..a.len().max(b.len()) {
        let none = (0, String::new());
        let (left, right) = (a.get(at).unwrap_or(&none), b.get(at).unwrap_or(&none));
        let order =
            left.0
                .cmp(&right.0)
                .then_with(|| match (left.1.is_empty(), right.1.is_empty()) {
                    (true, false) => Ordering::Greater,
                    (false, true) => Ordering::Less,
                    _ => left.1.cmp(&right.1),
                });
        if order != Ordering::Equal {
            return order;
        }
    }
    Ordering::Equal
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::modules::test::{check, run};
    use serde_json::json;
    use std::os::unix::fs::PermissionsExt;

    /// As pip 23 writes it.
    const LIST: &str = "idna==3.4\npip==23.2.1\nruamel.yaml==0.17.0rc1\n";

    #[test]
    fn requirements_are_compared_with_what_is_there() {
        for (requirement, expected) in [
            ("idna", true),
            ("Idna==3.4", true),
            ("idna==3.4.0", true),
            ("idna==3.*", true),
            ("idna>3.4", false),
            ("idna>=3.4,<4", true),
            ("idna>=3.10", false),
            ("idna~=3.2", true),
            ("idna~=3.4.1", false),
            ("idna!=3.4", false),
            ("idna[extra]>=1", true),
            ("ruamel_yaml>=0.17.0", false),
            ("six", false),
        ] {
            assert_eq!(is_satisfied(LIST, requirement), expected, "{requirement}");
        }
    }

    #[test]
    fn pip_is_called_as_ansible_calls_it() {
        let dir = tempfile::tempdir().expect("a directory");
        let pip = dir.path().join("pip");
        // A stand-in for pip: it answers as pip 23 does when something is installed.
        let script = "#!/bin/sh\n# A stand-in for pip.\ncase $1 in list) echo idna==3.4;; uninstall) echo '  Successfully uninstalled idna-3.4';; *) echo Successfully installed idna-3.6; umask;; esac\n";
        std::fs::write(&pip, script).expect("written");
        std::fs::set_permissions(&pip, std::fs::Permissions::from_mode(0o755)).expect("set");
        let pip = pip.to_string_lossy().into_owned();
        let args = |more: Value| {
            let mut args = json!({"executable": pip});
            let entries = more.as_object().cloned().unwrap_or_default();
            args.as_object_mut().expect("a mapping").extend(entries);
            args
        };
        for (given, words, checked) in [
            (
                json!({"name": "idna>=3.4,<4"}),
                vec!["install", "idna>=3.4,<4"],
                false,
            ),
            (
                json!({"name": "idna", "version": "3.6"}),
                vec!["install", "idna==3.6"],
                true,
            ),
            (
                json!({"name": ["a", "idna"], "state": "latest"}),
                vec!["install", "-U", "a", "idna"],
                true,
            ),
            (
                json!({"name": "idna", "state": "forcereinstall", "extra_args": "-i 'a b'"}),
                vec!["install", "-U", "--force-reinstall", "-i", "a b", "idna"],
                true,
            ),
            (
                json!({"name": "idna", "state": "absent"}),
                vec!["uninstall", "-y", "idna"],
                true,
            ),
            (
                json!({"requirements": "r.txt", "chdir": "/tmp"}),
                vec!["install", "-r", "r.txt"],
                true,
            ),
            (
                json!({"name": "/x", "editable": true, "umask": "0077"}),
                vec!["install", "-e", "/x"],
                true,
            ),
        ] {
            let done = run("pip", args(given.clone()));
            assert!(done.changed, "{given}: {done:?}");
            let expected: Vec<&str> = std::iter::once(pip.as_str()).chain(words).collect();
            assert_eq!(done.data["cmd"], json!(expected));
            if given.get("umask").is_some() {
                assert!(
                    done.data["stdout"]
                        .as_str()
                        .is_some_and(|text| text.ends_with("0077\n"))
                );
            }
            assert_eq!(
                check("pip", args(given.clone())).changed,
                checked,
                "{given}"
            );
        }
        for (given, said) in [
            (json!({}), "name"),
            (json!({"name": "a", "requirements": "b"}), "requirements"),
            (json!({"name": ["a", "b"], "version": "1"}), "ambiguous"),
            (
                json!({"name": "a==1", "version": "1"}),
                "conflicts with any version specifier",
            ),
        ] {
            let outcome = run("pip", args(given));
            let msg = outcome.data["msg"].as_str().expect("text");
            assert!(outcome.failed && msg.contains(said), "{msg}");
        }
    }
}
