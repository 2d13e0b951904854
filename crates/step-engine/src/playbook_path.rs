//! Selects the step files of a run. They are written beside the run record, so that the record
//! shows what ran.

use crate::OperationError;
use crate::cluster_site::ClusterSite;
use crate::hint::suggest_command;
use crate::step_directory::{self, OwnStepFiles};
use crate::variables::KOPSRUN_STEPS;
use kopsrun_journal::{RecordedRun, RunMeta};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

/// The source of the operator's step files. Clones share what was read, so a run and its child runs
/// use the same files as the plan.
#[derive(Clone)]
pub struct StepFiles {
    source: StepSource,
    own: Arc<OnceLock<Result<OwnStepFiles, OperationError>>>,
}

#[derive(Clone)]
enum StepSource {
    Inventory,
    Directory(PathBuf),
    BuiltIn,
}

impl StepFiles {
    /// `steps_directory` is the value of `--steps`, as an absolute path. With `None`, the inventory decides.
    pub fn new(steps_directory: Option<PathBuf>) -> Self {
        Self {
            source: steps_directory.map_or(StepSource::Inventory, StepSource::Directory),
            own: Arc::default(),
        }
    }

    /// Returns the step files that a run began with, whatever the inventory says now. Fails if
    /// `--steps` names others, or if the directory is gone.
    pub fn for_resume(&self, meta: &RunMeta) -> Result<Self, OperationError> {
        if let StepSource::Directory(steps_directory) = &self.source
            && meta.steps.as_ref().map(|dir| dir.canonicalize().ok())
                != Some(steps_directory.canonicalize().ok())
        {
            let used = meta.steps.as_ref().map_or_else(
                || "the built-in step files".to_owned(),
                |dir| format!("the step files in {}", dir.display()),
            );
            return Err(
                OperationError::new(format!("the run {} uses {used}", meta.id))
                    .hint(
                        "to change the step files, run the command again: it skips completed steps",
                    )
                    .hint(
                        suggest_command("resume it without --steps", "kopsrun resume")
                            .value(&meta.id),
                    ),
            );
        }

        let directory = meta
            .steps
            .as_deref()
            .map(step_directory::open)
            .transpose()?;
        Ok(Self {
            source: directory.map_or(StepSource::BuiltIn, StepSource::Directory),
            own: Arc::default(),
        })
    }
}

/// Returns the directory of the operator's step files, or `None` if only the built-in ones are
/// used. Fails if it is missing, or if hosts name different directories.
pub fn find_directory(site: &ClusterSite) -> Result<Option<PathBuf>, OperationError> {
    match &site.steps.source {
        StepSource::Inventory => read_variable(site),
        StepSource::Directory(dir) => step_directory::open(dir).map(Some),
        StepSource::BuiltIn => Ok(None),
    }
}

/// Reads the directory from the variables of all hosts, so that it may be set in any group.
fn read_variable(site: &ClusterSite) -> Result<Option<PathBuf>, OperationError> {
    let mut first: Option<(String, PathBuf)> = None;
    for host in site.inventory.hosts() {
        let Some(value) = site.variable(&host, KOPSRUN_STEPS)? else {
            continue;
        };

        let path = value.as_str().filter(|path| !path.is_empty());
        let path = path.ok_or_else(|| {
            OperationError::new(format!(
                "{host}: `{KOPSRUN_STEPS}` is {value}, but must be the path of a directory"
            ))
        })?;
        let dir = step_directory::open(&site.resolve_path(&host, path))
            .map_err(|why| why.hint(format!("the inventory variable {KOPSRUN_STEPS} names it")))?;

        let (other, used) = first.get_or_insert_with(|| (host.to_string(), dir.clone()));
        if *used != dir {
            return Err(OperationError::new(format!(
                "{other} and {host} have different values of `{KOPSRUN_STEPS}`"
            ))
            .hint("set it once, for the group `all`"));
        }
    }
    Ok(first.map(|(_, dir)| dir))
}

/// Returns the operator's step files. They are read and checked at the first call, so later edits
/// do not affect a run that has shown its plan.
fn load_own_files<'a>(
    site: &'a ClusterSite,
    run: &RecordedRun,
) -> Result<&'a OwnStepFiles, OperationError> {
    let own = site.steps.own.get_or_init(|| match find_directory(site)? {
        Some(dir) => OwnStepFiles::load(&dir, &site.request, &layout_root(run)),
        None => Ok(OwnStepFiles::default()),
    });
    own.as_ref().map_err(Clone::clone)
}

fn layout_root(run: &RecordedRun) -> PathBuf {
    run.dir().join("steps")
}

/// Returns the plan's notes about the operator's step files. Fails if one of them is broken.
pub fn plan_notes(site: &ClusterSite, run: &RecordedRun) -> Result<Vec<String>, OperationError> {
    Ok(load_own_files(site, run)?.notes.clone())
}

/// Returns true if the operator has edited `playbook`, such as `add-node.yml`. Fails if one of the
/// operator's step files is broken.
pub fn is_edited(
    site: &ClusterSite,
    run: &RecordedRun,
    playbook: &str,
) -> Result<bool, OperationError> {
    Ok(load_own_files(site, run)?.is_edited(&format!("playbooks/{playbook}")))
}

/// Returns true if `name` is the path of the operator's own playbook, and not a step file's name.
pub(crate) fn is_provisioner(name: &str) -> bool {
    Path::new(name).is_absolute()
}

/// A step file, and the directories of its roles.
pub struct StepFile {
    pub playbook: PathBuf,
    pub roles: Vec<PathBuf>,
    /// True for the operator's own playbook.
    pub is_provisioner: bool,
}

impl StepFile {
    /// Returns the step file `name` below `root`. An absolute `name` is the operator's own
    /// provisioner, which uses the roles beside it first, and then those in `root`.
    pub(crate) fn in_directory(root: &Path, name: &str) -> Self {
        let mut roles = vec![root.join("roles")];
        let is_provisioner = is_provisioner(name);
        if is_provisioner {
            roles.insert(0, Path::new(name).with_file_name("roles"));
        }
        Self {
            // Our own path or the operator's is trusted, so `join` needs no check for `..`.
            playbook: root.join("playbooks").join(name),
            roles,
            is_provisioner,
        }
    }
}

/// Writes the step files beside the run record, and returns the one called `name`.
pub fn locate(
    site: &ClusterSite,
    run: &RecordedRun,
    name: &str,
) -> Result<StepFile, OperationError> {
    let root = layout_root(run);
    load_own_files(site, run)?.lay_out(&root)?;
    Ok(StepFile::in_directory(&root, name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_provisioner_has_its_roles_first() {
        let file = StepFile::in_directory(Path::new("/run"), "/ops/mine.yml");
        assert_eq!(file.playbook, Path::new("/ops/mine.yml"));
        assert_eq!(file.roles, ["/ops/roles", "/run/roles"].map(PathBuf::from));
    }

    #[test]
    fn a_run_is_resumed_only_with_the_step_files_that_it_began_with() {
        let dir = tempfile::tempdir().expect("a directory");
        std::fs::create_dir(dir.path().join("roles")).expect("created");
        let files = StepFiles::new(Some(dir.path().to_owned()));
        let mut meta = RunMeta::new("add-node", &[], Vec::new());

        let why = files.for_resume(&meta).map(drop).expect_err("other files");
        assert_eq!(
            why.message,
            format!("the run {} uses the built-in step files", meta.id)
        );

        meta.steps = Some(dir.path().to_owned());
        assert_eq!(files.for_resume(&meta).map(drop), Ok(()));
    }

    #[test]
    fn a_run_is_not_resumed_without_its_step_directory() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut meta = RunMeta::new("add-node", &[], Vec::new());

        for (path, fault) in [
            (dir.path().join("gone"), "does not exist"),
            (dir.path().to_owned(), "has neither playbooks/ nor roles/"),
        ] {
            let expected = format!("the step directory {} {fault}", path.display());
            meta.steps = Some(path);
            let resumed = StepFiles::new(None).for_resume(&meta).map(drop);
            assert_eq!(resumed.expect_err(fault).message, expected);
        }
    }
}
