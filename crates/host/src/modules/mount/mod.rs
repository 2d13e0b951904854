//! `mount`: file systems, now and in fstab.

mod fstab;
mod now;

use crate::files::{self, FileAttributes};
use crate::modules::replace_file;
use crate::{
    ArgKind, ArgRule, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec,
    ReturnSpec,
};
use fstab::FstabEntry;
use serde::Deserialize;
use std::fs;
use std::path::{Path, PathBuf};

#[derive(Deserialize)]
pub struct MountArgs {
    path: String,
    src: Option<String>,
    fstype: Option<String>,
    opts: Option<String>,
    opts_no_log: bool,
    boot: bool,
    dump: String,
    passno: String,
    fstab: Option<String>,
    backup: bool,
    state: String,
}

const FSTAB: &str = "/etc/fstab";

impl Module for MountArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "mount",
        "Mounts and unmounts file systems, and manages their fstab entries.",
        &[
            ArgSpec::new("path", ArgKind::Path, "The mount point; none for swap.").aliases(&["name"]).required(),
            ArgSpec::new("src", ArgKind::Path, "The device, UUID=…, HOST:/DIR, or the directory of a bind mount."),
            ArgSpec::new("fstype", ArgKind::Str, "The file system type, such as ext4 or nfs; none for a bind mount."),
            ArgSpec::new("opts", ArgKind::Str, "Mount options. Default: defaults."),
            ArgSpec::new("opts_no_log", ArgKind::Bool, "Hide the options in the result and the diff.").default("no"),
            ArgSpec::new("boot", ArgKind::Bool, "Mount at boot. Otherwise noauto is added to the options.").default("yes"),
            ArgSpec::new("dump", ArgKind::Str, "The dump field of fstab(5).").default("0"),
            ArgSpec::new("passno", ArgKind::Str, "The fsck order at boot, as in fstab(5).").default("0"),
            ArgSpec::new("fstab", ArgKind::Path, "File to use instead of /etc/fstab."),
            ArgSpec::new("backup", ArgKind::Bool, "Keep a timestamped backup of the old fstab.").default("no"),
            ArgSpec::new(
                "state",
                ArgKind::Str,
                "present, absent_from_fstab: change only fstab. mounted: mount and add to fstab. unmounted: unmount and keep fstab. absent: unmount, remove from fstab and delete the mount point. remounted: remount with the options. ephemeral: mount without changing fstab.",
            )
            .choices(&[
                "absent", "absent_from_fstab", "mounted", "present", "unmounted", "remounted", "ephemeral",
            ])
            .required(),
        ],
    )
    .rules(&[
        ArgRule::If("state", "mounted", &["src", "fstype"]),
        ArgRule::If("state", "present", &["src", "fstype"]),
        ArgRule::If("state", "ephemeral", &["src", "fstype"]),
    ])
    .with_return_values(&[
        ReturnSpec::new("name", "The mount point."),
        ReturnSpec::new("src", "The value in fstab. fstype, opts, dump, passno, boot and fstab are returned too, if given."),
        ReturnSpec::new("backup_file", "Path of the fstab backup, with backup: true and a change. Otherwise empty."),
    ]);

    fn run(mut self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let src = self.src.map(|src| cx.expand(&src));
        self.src = src.map(|src| src.to_string_lossy().into_owned());
        let job = MountJob {
            point: self.point(cx),
            fstab: cx.expand(self.fstab.as_deref().unwrap_or(FSTAB)),
            mount: &self,
            cx,
        };
        let outcome = match self.state.as_str() {
            "present" => job.edit(true)?,
            "absent_from_fstab" => job.edit(false)?,
            "mounted" => job.ensure_mounted()?,
            "unmounted" => job.ensure_unmounted()?,
            "absent" => job.absent()?,
            "remounted" => job.ensure_remounted()?,
            _ => job.ephemeral()?,
        };
        Ok(self.describe(outcome, &job))
    }
}

impl MountArgs {
    /// Without a slash at its end, which neither the kernel nor fstab has.
    fn point(&self, cx: &ModuleContext) -> PathBuf {
        let path = cx.expand(&self.path);
        let text = path.to_string_lossy();
        match text.trim_end_matches('/') {
            "" => PathBuf::from("/"),
            plain => PathBuf::from(plain),
        }
    }

    /// The options as fstab has them.
    fn options(&self) -> String {
        let mut options = self.opts.clone().unwrap_or_else(|| "defaults".to_owned());
        if !self.boot && !options.split(',').any(|option| option == "noauto") {
            options.push_str(",noauto");
        }
        options
    }

    fn entry(&self, point: &Path) -> FstabEntry {
        FstabEntry {
            src: self.src.clone().unwrap_or_default(),
            point: point.to_string_lossy().into_owned(),
            fstype: self.fstype.clone().unwrap_or_default(),
            opts: self.options(),
            dump: self.dump.clone(),
            passno: self.passno.clone(),
        }
    }

    fn describe(&self, outcome: ModuleOutcome, job: &MountJob<'_>) -> ModuleOutcome {
        let mut outcome = outcome
            .with("name", job.point.to_string_lossy())
            .with("dump", self.dump.as_str())
            .with("passno", self.passno.as_str())
            .with("boot", if self.boot { "yes" } else { "no" });
        if !outcome.data.contains_key("backup_file") {
            outcome = outcome.with("backup_file", "");
        }
        outcome = outcome.with("fstab", job.fstab.to_string_lossy());
        if !self.opts_no_log {
            outcome = outcome.with("opts", self.options());
        }
        for (name, value) in [("src", &self.src), ("fstype", &self.fstype)] {
            if let Some(value) = value {
                outcome = outcome.with(name, value.as_str());
            }
        }
        outcome
    }
}

/// One call.
struct MountJob<'a> {
    mount: &'a MountArgs,
    cx: &'a ModuleContext,
    point: PathBuf,
    fstab: PathBuf,
}

impl MountJob<'_> {
    /// Brings fstab to have the entry, or to have none of the mount point.
    fn edit(&self, present: bool) -> Result<ModuleOutcome, ModuleFailure> {
        let old = replace_file::read(&self.fstab)?;
        let before = String::from_utf8(old.clone().unwrap_or_default())
            .map_err(|_| ModuleFailure::new(format!("{} is not UTF-8", self.fstab.display())))?;
        let entry = self.mount.entry(&self.point);
        let after = if present {
            fstab::with_entry(&before, &entry)
        } else {
            fstab::without_entry(&before, &entry)
        };
        let changed = after != before;
        let mut outcome = ModuleOutcome::changed(changed);
        if changed && self.cx.diff() && !self.mount.opts_no_log {
            outcome = outcome.diff(&self.fstab.to_string_lossy(), &before, &after);
        }
        if changed && !self.cx.check() {
            if self.mount.backup && old.is_some() {
                let backup = replace_file::keep_copy(&self.fstab)?;
                outcome = outcome.with("backup_file", backup.to_string_lossy());
            }
            let attributes = FileAttributes {
                mode: old.is_none().then_some(0o644),
                ..FileAttributes::default()
            };
            files::write(&self.fstab, after.as_bytes(), attributes).map_err(|error| {
                replace_file::write_failure(&self.fstab, after.len() as u64, old.is_some(), &error)
            })?;
        }
        Ok(outcome)
    }

    fn is_mounted(&self) -> Result<bool, ModuleFailure> {
        Ok(now::mount_at(&self.point)?.is_some())
    }

    fn create_point(&self) -> Result<(), ModuleFailure> {
        let point = &self.point;
        fs::create_dir_all(point).map_err(|error| {
            ModuleFailure::io("cannot create the directory", point, &error).os_words(|cause| {
                let said = cause.at_text(point);
                format!("Error making dir {}: {said}", point.display())
            })
        })
    }

    fn ensure_mounted(&self) -> Result<ModuleOutcome, ModuleFailure> {
        let is_new = !self.point.exists();
        if is_new && !self.cx.check() {
            self.create_point()?;
        }
        let before = replace_file::read(&self.fstab)?;
        let mut outcome = match self.edit(true) {
            Ok(outcome) => outcome,
            Err(failure) => return Err(self.take_away(is_new, failure)),
        };
        let mounted = self.is_mounted()?;
        let edited = outcome.changed;
        let result = match (mounted, edited) {
            (true, false) => return Ok(outcome),
            _ if self.cx.check() => Ok(()),
            (true, true) => self.remount(),
            (false, _) => self.by_fstab(),
        };
        outcome.changed = true;
        match result {
            Ok(()) => Ok(outcome),
            Err(failure) => {
                if edited {
                    self.restore(before.as_deref())?;
                }
                Err(self.take_away(is_new && !mounted, failure))
            }
        }
    }

    /// A line that can't be mounted would stop the host at its next start: fstab is as it was.
    fn restore(&self, before: Option<&[u8]>) -> Result<(), ModuleFailure> {
        let done = match before {
            Some(text) => files::write(&self.fstab, text, FileAttributes::default()),
            None => fs::remove_file(&self.fstab),
        };
        done.map_err(|error| ModuleFailure::io("cannot restore", &self.fstab, &error))
    }

    /// A directory that was made for a mount that failed goes again.
    fn take_away(&self, is_new: bool, failure: ModuleFailure) -> ModuleFailure {
        if is_new {
            drop(fs::remove_dir(&self.point));
        }
        failure
    }

    fn ensure_unmounted(&self) -> Result<ModuleOutcome, ModuleFailure> {
        if !self.is_mounted()? {
            return Ok(ModuleOutcome::ok());
        }
        self.unmount()?;
        Ok(ModuleOutcome::changed(true))
    }

    fn absent(&self) -> Result<ModuleOutcome, ModuleFailure> {
        let outcome = self.edit(false)?;
        // As in Ansible: what isn't in fstab stays mounted (state: unmounted is for that).
        if !outcome.changed || self.cx.check() {
            return Ok(outcome);
        }
        if self.is_mounted()? {
            self.unmount()?;
        }
        if self.point.is_dir() {
            fs::remove_dir(&self.point).map_err(|error| {
                ModuleFailure::io(
                    "Error rmdir: cannot remove the mount point",
                    &self.point,
                    &error,
                )
                .os_words(|cause| {
                    format!(
                        "Error rmdir {}: {}",
                        self.point.display(),
                        cause.at_text(&self.point)
                    )
                })
            })?;
        }
        Ok(outcome)
    }

    fn ensure_remounted(&self) -> Result<ModuleOutcome, ModuleFailure> {
        if !self.cx.check() {
            self.remount()?;
        }
        Ok(ModuleOutcome::changed(true))
    }

    /// Mounts without fstab. Another source that is mounted there stays.
    fn ephemeral(&self) -> Result<ModuleOutcome, ModuleFailure> {
        let src = self.mount.src.as_deref().unwrap_or_default();
        let there = now::mount_at(&self.point)?;
        if let Some(there) = &there
            && !there.is_of(src)
        {
            return Err(ModuleFailure::new(format!(
                "Ephemeral mount point {} is already mounted with a different source than {src}: {}; unmount it first",
                self.point.display(),
                there.source
            )).words("Ephemeral mount point is already mounted with a different source than the specified one. Failing in order to prevent an unwanted unmount or override operation. Try replacing this command with a \"state: unmounted\" followed by a \"state: ephemeral\", or use a different destination path."));
        }
        if self.cx.check() {
            return Ok(ModuleOutcome::changed(true));
        }
        if there.is_some() {
            self.remount()?;
            return Ok(ModuleOutcome::changed(true));
        }
        let is_new = !self.point.exists();
        self.create_point()?;
        let mut process = self.cx.process("mount").system();
        if let Some(fstype) = &self.mount.fstype {
            process = process.args(["-t", fstype]);
        }
        if let Some(opts) = &self.mount.opts {
            process = process.args(["-o", opts]);
        }
        let done = process.arg("--").arg(src).arg(&self.point).run()?;
        done.check(&format!("Error mounting {}", self.point.display()))
            .map_err(|failure| self.take_away(is_new, failure))?;
        Ok(ModuleOutcome::changed(true))
    }

    /// Mounts as fstab says.
    fn by_fstab(&self) -> Result<(), ModuleFailure> {
        let mut process = self.cx.process("mount").system();
        if self.fstab != Path::new(FSTAB) {
            process = process.arg("--fstab").arg(&self.fstab);
        }
        process
            .arg("--")
            .arg(&self.point)
            .run()?
            .check(&format!("Error mounting {}", self.point.display()))?;
        Ok(())
    }

    /// With the options of the task; where the file system can't be remounted, it is unmounted and mounted.
    fn remount(&self) -> Result<(), ModuleFailure> {
        let mut options = "remount".to_owned();
        if let Some(opts) = &self.mount.opts {
            options.push(',');
            options.push_str(opts);
        }
        let mut process = self.cx.process("mount").system().args(["-o", &options]);
        if self.mount.state != "ephemeral" && self.fstab != Path::new(FSTAB) {
            process = process.arg("--fstab").arg(&self.fstab);
        }
        let output = process.arg("--").arg(&self.point).run()?;
        if output.ok() {
            return Ok(());
        }
        let why = format!("Error remounting {}", self.point.display());
        if self.mount.state == "ephemeral" {
            return output.check(&why).map(drop);
        }
        self.unmount()?;
        self.by_fstab().map_err(|failure| failure.with_context(why))
    }

    fn unmount(&self) -> Result<(), ModuleFailure> {
        if self.cx.check() {
            return Ok(());
        }
        self.cx
            .process("umount")
            .system()
            .arg("--")
            .arg(&self.point)
            .run()?
            .check(&format!("Error unmounting {}", self.point.display()))?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::modules::test::{check, run};
    use serde_json::json;

    #[test]
    fn lines_of_fstab_come_change_and_go() {
        let dir = tempfile::tempdir().expect("a directory");
        let fstab = dir.path().join("fstab");
        std::fs::write(&fstab, "# devices\n/dev/a / ext4 defaults 0 1\n").expect("written");
        let args = |state: &str, opts: &str| json!({"path": "/mnt/x y/", "src": "LABEL=d", "fstype": "xfs", "opts": opts, "fstab": fstab, "state": state});
        assert!(check("mount", args("present", "ro")).changed);
        assert!(run("mount", args("present", "ro")).changed);
        assert!(!run("mount", args("present", "ro")).changed);
        assert!(run("mount", args("present", "rw")).changed);
        assert_eq!(
            std::fs::read_to_string(&fstab).expect("there"),
            "# devices\n/dev/a / ext4 defaults 0 1\nLABEL=d /mnt/x\\040y xfs rw 0 0\n"
        );
        assert!(run("mount", args("absent_from_fstab", "rw")).changed);
        assert!(!run("mount", args("absent", "rw")).changed);
        assert!(!run("mount", args("unmounted", "rw")).changed);
        assert!(
            run(
                "mount",
                json!({"path": "/x", "state": "mounted", "fstab": fstab})
            )
            .failed
        );
    }
}
