//! Confines `kopsrun lint` to an allowlist of paths, because its input may be an untrusted merge
//! request.
//!
//! The kernel enforces the list, also for the Python processes that lint starts:
//! <https://docs.kernel.org/userspace-api/landlock.html>.

use super::config::SettingOrigin;
use super::context::CommandContext;
use super::failure::{CliFailure, ExitKind};
use super::{run_playbooks, warnings};
use std::path::{Path, PathBuf};

/// Returns whether lint keeps this environment variable. None of the kept variables is a secret.
pub(super) fn keeps_variable(name: &str) -> bool {
    const NAMES: [&str; 15] = [
        "ANSIBLE_CONFIG",
        "ANSIBLE_FORCE_COLOR",
        "ANSIBLE_HOME",
        "ANSIBLE_INVENTORY",
        "ANSIBLE_LIBRARY",
        "ANSIBLE_NOCOLOR",
        "COLUMNS",
        "HOME",
        "KOPSRUN_ANSIBLE_SEMANTICS",
        "LANG",
        "LC_ALL",
        "NO_COLOR",
        "PATH",
        "PYTHONPATH",
        "TERM",
    ];
    let is_search_path = ["_PATH", "_PATHS", "_PLUGINS"].map(|end| name.ends_with(end));
    NAMES.contains(&name) || name.starts_with("ANSIBLE_") && is_search_path.contains(&true)
}

/// Runs `action` in a thread that can write only to a temporary directory. The thread can read only
/// the repositories of the current directory and of the `playbooks`, the `named` files, installed
/// roles and collections, and Python. Warns if the system can't enforce that.
pub(crate) fn to_reading<T: Send>(
    playbooks: &[PathBuf],
    named: &[PathBuf],
    context: &CommandContext,
    action: impl FnOnce() -> Result<T, CliFailure> + Send,
) -> Result<T, CliFailure> {
    let failed = |error: String| {
        let message = format!("lint can't restrict its own rights: {error}");
        CliFailure::new(ExitKind::Broken, message)
    };

    // ansible-core doesn't start without a directory to write to.
    let scratch = tempfile::tempdir().map_err(|error| failed(error.to_string()))?;
    let mut environment = (*context.environment).clone();
    let temporary = scratch.path().to_string_lossy().into_owned();
    environment.insert("TMPDIR".to_owned(), temporary.clone());
    environment.insert("ANSIBLE_LOCAL_TEMP".to_owned(), temporary);
    environment.insert("ANSIBLE_LOG_PATH".to_owned(), "/dev/null".to_owned());
    environment.insert("PYTHONDONTWRITEBYTECODE".to_owned(), "1".to_owned());
    context.ansible().set_environment(environment);

    let rights = ReadingRights {
        repositories: repositories(playbooks, context),
        installed: [
            list_installed_paths(context),
            named.iter().map(|path| absolute(path, context)).collect(),
        ]
        .concat(),
        scratch: scratch.path().to_owned(),
    };
    let confined = || {
        if !rights.enforce().map_err(failed)? {
            let text = "This system has no Landlock, so a playbook can make lint show lines of any file that you can read.";
            warnings::show(text, context);
        }
        action()
    };

    std::thread::scope(|scope| {
        // Use the stack size of the main thread, because playbooks can be deeply nested.
        let thread = std::thread::Builder::new().stack_size(8 << 20);
        let thread = thread.spawn_scoped(scope, confined);
        let thread = thread.map_err(|error| failed(error.to_string()))?;
        thread
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Returns the root of the Git checkout that contains `directory`, or else `directory` itself.
fn repository(directory: &Path) -> PathBuf {
    let top = directory.ancestors().find(|dir| dir.join(".git").exists());
    top.unwrap_or(directory).to_owned()
}

/// Returns the repositories of the current directory and of the `playbooks`. A path inside a
/// repository that is already listed adds nothing, because it may be a link that leads out of it.
fn repositories(playbooks: &[PathBuf], context: &CommandContext) -> Vec<PathBuf> {
    let mut found = vec![repository(&context.directory)];
    for path in playbooks {
        let path = absolute(path, context);
        if found.iter().any(|known| path.starts_with(known)) {
            continue;
        }
        found.extend(path.parent().map(repository));
    }
    found
}

/// Makes `path` absolute and normalizes it as text, without following symbolic links.
fn absolute(path: &Path, context: &CommandContext) -> PathBuf {
    let path = context.directory.join(context.path(path));
    crate::language::path::normalize(&path.to_string_lossy()).into()
}

/// Returns the path to which lint may write its report. Refuses a path that goes through a symbolic
/// link in a repository, because the link could lead anywhere.
pub(crate) fn output_path(
    file: &Path,
    playbooks: &[PathBuf],
    context: &CommandContext,
) -> Result<PathBuf, CliFailure> {
    let path = absolute(file, context);
    let tops = repositories(playbooks, context);
    let is_inside = |part: &&Path| tops.iter().any(|top| part.starts_with(top) && part != top);

    match path
        .ancestors()
        .filter(is_inside)
        .find(|part| part.is_symlink())
    {
        None => Ok(path),
        Some(link) => {
            let why = format!(
                "{} is a link in the repository, so nothing is written there",
                link.display()
            );
            Err(CliFailure::new(ExitKind::Refused, why).hint("name a file outside the repository"))
        }
    }
}

/// Lists the paths in `directory` that may be read: everything except each `.git` down to `depth`,
/// because `.git` holds tokens in CI. Returns `None` if there is no `.git`, so that the whole
/// directory may be read. Symbolic links are left out: a rule for a link applies to its target.
#[cfg(target_os = "linux")]
fn list_without_git(directory: &Path, depth: u8) -> Option<Vec<PathBuf>> {
    let mut found = Vec::new();
    let mut has_git = false;
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        match entry.file_type() {
            _ if entry.file_name() == ".git" => has_git = true,
            Ok(kind) if kind.is_dir() && depth > 0 => {
                let parts = list_without_git(&entry.path(), depth - 1);
                has_git |= parts.is_some();
                found.extend(parts.unwrap_or_else(|| vec![entry.path()]));
            }
            Ok(kind) if !kind.is_symlink() => found.push(entry.path()),
            _ => {}
        }
    }
    has_git.then_some(found)
}

/// Lists the system's programs, and the roles and plugins that the user has installed. Paths from
/// the repository's own ansible.cfg are not included.
fn list_installed_paths(context: &CommandContext) -> Vec<PathBuf> {
    const SYSTEM: [&str; 18] = [
        "/bin",
        "/dev/urandom",
        "/etc/alternatives",
        "/etc/ansible/ansible.cfg",
        "/etc/ld.so.cache",
        "/etc/localtime",
        "/etc/nsswitch.conf",
        "/etc/passwd",
        "/etc/ssl/openssl.cnf",
        "/lib",
        "/lib64",
        "/sbin/ldconfig",
        "/usr/bin",
        "/usr/lib",
        "/usr/lib64",
        "/usr/local/bin",
        "/usr/local/lib",
        "/usr/share",
    ];

    let mut found: Vec<PathBuf> = SYSTEM.map(PathBuf::from).into();
    found.push(context.home.join(".local/lib"));
    found.push(context.home.join(".ansible.cfg"));

    // Allow a virtual environment, and the installation to which its Python is a link.
    let python = run_playbooks::ansible_python(context);
    for python in [python.canonicalize().ok(), Some(python)].iter().flatten() {
        if python.is_absolute()
            && let Some(prefix) = python.ancestors().nth(2)
        {
            let parts = ["bin", "lib", "lib64", "pyvenv.cfg"];
            found.extend(parts.map(|part| prefix.join(part)));
        }
    }
    let exported = context.variable("PYTHONPATH").into_iter();
    found.extend(exported.flat_map(std::env::split_paths));

    let settings = super::installed_ansible::PATH_SETTINGS.map(|(_, setting)| setting);
    let others = [
        "COLLECTIONS_PATHS",
        "DEFAULT_MODULE_PATH",
        "DEFAULT_ROLES_PATH",
    ];
    let is_users = |setting: &&&str| match context.config.origin(setting) {
        SettingOrigin::File(file) => {
            file == context.home.join(".ansible.cfg") || file.starts_with("/etc")
        }
        SettingOrigin::Default | SettingOrigin::Environment(_) => true,
    };
    let settings = settings.iter().chain(&others).filter(is_users);
    found.extend(settings.flat_map(|setting| context.config.paths(setting)));

    found.iter().map(|path| absolute(path, context)).collect()
}

#[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "only Linux"))]
struct ReadingRights {
    repositories: Vec<PathBuf>,
    installed: Vec<PathBuf>,
    /// The only directory that can be written.
    scratch: PathBuf,
}

impl ReadingRights {
    /// Restricts this thread and everything that it starts. Returns false if the kernel does not
    /// support Landlock.
    #[cfg(target_os = "linux")]
    fn enforce(&self) -> Result<bool, String> {
        use landlock::{
            ABI, Access, AccessFs, AccessNet, Ruleset, RulesetAttr, RulesetCreatedAttr,
            RulesetStatus, path_beneath_rules,
        };

        let entries = self.repositories.iter().flat_map(|top| {
            // Limit the depth outside of a Git checkout: the directory may be a whole disk.
            let depth = if top.join(".git").exists() {
                u8::MAX
            } else {
                2
            };
            list_without_git(top, depth).unwrap_or_else(|| vec![top.clone()])
        });
        let entries: Vec<PathBuf> = entries.collect();

        // A link in a repository may lead anywhere.
        let is_safe = |path: &&PathBuf| {
            let is_link = path.canonicalize().is_ok_and(|real| real != **path);
            !is_link || self.repositories.iter().all(|top| !path.starts_with(top))
        };
        let installed = self.installed.iter().filter(is_safe);

        let abi = ABI::V5;
        let null = Path::new("/dev/null");
        let restricted = Ruleset::default()
            .handle_access(AccessFs::from_all(abi))
            .and_then(|rules| rules.handle_access(AccessNet::from_all(abi)))
            .and_then(Ruleset::create)
            .and_then(|rules| {
                rules
                    .add_rules(path_beneath_rules(&self.repositories, AccessFs::ReadDir))?
                    .add_rules(path_beneath_rules(entries, AccessFs::ReadFile))?
                    .add_rules(path_beneath_rules(installed, AccessFs::from_read(abi)))?
                    .add_rules(path_beneath_rules(
                        [self.scratch.as_path(), null],
                        AccessFs::from_all(abi),
                    ))?
                    .restrict_self()
            });

        let status = restricted.map_err(|error| error.to_string())?;
        Ok(status.ruleset != RulesetStatus::NotEnforced)
    }

    #[cfg(not(target_os = "linux"))]
    fn enforce(&self) -> Result<bool, String> {
        Ok(false)
    }
}
