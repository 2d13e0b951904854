//! `state: touch`: the file is there, and its times are now (or what is asked for).

use super::{FileJob, failure_with_path, state_at};
use crate::files::{self, AtomicFile};
use crate::modules::ownership::OwnershipDiff;
use crate::modules::replace_file::write_failure;
use crate::os_error::OsError;
use crate::{ModuleFailure, ModuleOutcome};
use std::path::Path;

impl FileJob<'_> {
    pub(super) fn touch(&self, path: &Path) -> Result<ModuleOutcome, ModuleFailure> {
        let real = self.follow_link(path)?;
        let before = state_at(&real)?;
        let mut changes = OwnershipDiff::for_path(&real);
        changes.add("state", before, "touch");
        if before != "absent" {
            let changed = self.finish(&real, &mut changes)?;
            return Ok(self.outcome("dest", &real, changed, changes));
        }
        let dir = files::parent(&real);
        let words =
            |cause: OsError| format!("Error, could not touch target: {}", cause.at_bytes(&real));
        if !dir.is_dir() && !self.cx.check() {
            return Err(failure_with_path(
                format!(
                    "could not touch {}: its directory does not exist",
                    real.display()
                ),
                &real,
            )
            .words(words(OsError::NOT_FOUND)));
        }
        if !self.cx.check() {
            let failed =
                |error: &std::io::Error| write_failure(&real, 0, false, error).os_words(words);
            AtomicFile::replace(&real, self.wanted.attributes(None))
                .and_then(AtomicFile::commit)
                .map_err(|error| failed(&error))?;
            self.finish(&real, &mut changes)?;
        }
        Ok(self.outcome("dest", &real, true, changes))
    }
}
