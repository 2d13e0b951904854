//! `kopsrun backup drill --depth cluster`: runs `kopsrun rebuild` on two lab machines, and measures how long
//! that takes.
//!
//! The rebuild is a separate process, in the lab's network and with its own state: it can't reach
//! the cluster or the stores, and leaves no trace among the controller's clusters and runs.
//! `lab/drill.sh` creates the machines.

use crate::backup::{BackupSet, RecoveryTime};
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::commands::util::lab;
use crate::journal::{EventSink, MessageLevel, RunEvent};
use crate::step_engine::OperationError;
use crate::step_engine::cluster_site::ClusterSite;
use crate::step_engine::groups;
use crate::step_engine::hint::suggest_command;
use crate::step_engine::variables;
use jiff::Timestamp;
use std::io::Write as _;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Instant;
use std::{fs, io};
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::process::{ChildStdout, Command};

const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

pub(super) struct FullDrill<'a> {
    set: &'a BackupSet,
    operation: &'a OperationArgs,
    context: &'a CommandContext,
    script: PathBuf,
    bundle: PathBuf,
    /// The control-plane node and the worker.
    hosts: [String; 2],
    /// The entries of `kopsrun_signers`, without which the rebuild would trust no colleague's set.
    signers: Vec<String>,
}

impl<'a> FullDrill<'a> {
    /// Checks the requirements of a full drill, so that it is refused before anything is started.
    pub(super) fn prepare(
        site: &ClusterSite,
        set: &'a BackupSet,
        bundle: Option<&Path>,
        operation: &'a OperationArgs,
        context: &'a CommandContext,
    ) -> Result<Self, CliFailure> {
        let refusal = |why: String| CliFailure::new(ExitKind::Refused, why);
        if !rustix::process::geteuid().is_root() || !Path::new("/etc/debian_version").exists() {
            let why = "a full drill needs root on Debian 12 or newer: it creates machines on the controller";
            return Err(refusal(why.to_owned())
                .hint("run it in a virtual machine that reaches a backup store"));
        }

        let name = &set.manifest.set;
        let version = match &set.manifest.kubernetes_version {
            Some(version) if set.manifest.has_kubernetes() => version,
            _ => {
                return Err(refusal(format!(
                    "a full drill needs a complete set of a kubeadm cluster, and {name} is not one"
                ))
                .hint(
                    suggest_command("verify it without --depth cluster", "kopsrun backup drill")
                        .value(&name),
                ));
            }
        };

        let make =
            suggest_command("create one on the controller", "kopsrun bundle --to").value(&version);
        let bundle = match bundle {
            Some(path) => Some(context.path(path)),
            None => declared_bundle(site)?,
        };
        let bundle = bundle.ok_or_else(|| {
            let why = "a full drill needs --bundle: its machines reach no package repository and no registry";
            refusal(why.to_owned()).hint(make.clone())
        })?;
        let bundle = fs::canonicalize(&bundle).map_err(|error| {
            CliFailure::new(ExitKind::Input, format!("{}: {error}", bundle.display()))
                .hint(make.clone())
        })?;

        let in_set = |host: &str| set.manifest.node(host).is_some();
        let signers = site.backups.signer.listed.iter();
        Ok(Self {
            signers: signers.map(ToString::to_string).collect(),
            hosts: choose_hosts(
                &groups::control_plane_hosts(site),
                &groups::workers(site),
                in_set,
            ),
            script: lab::unpack_script(context)?,
            set,
            operation,
            context,
            bundle,
        })
    }

    /// Creates the lab, rebuilds the cluster in it, and removes the lab, also after a failure.
    pub(super) async fn run(&self, sink: &dyn EventSink) -> Result<RecoveryTime, OperationError> {
        let mut machines = self.lab_command();
        machines.arg("_drill").args(&self.hosts);
        let mut machines = machines.spawn().map_err(lab_failure)?;
        let input = machines.stdin.take();
        let output = machines.stdout.take();

        let future = async {
            let measured = self
                .context
                .cancel
                .run_until_cancelled(self.rebuild(output, sink));
            let measured = measured.await;
            emit_line(sink, "removing the lab".to_owned());
            drop(input);
            measured.unwrap_or_else(|| Err(OperationError::stopped_by_operator()))
        };
        let (measured, ()) = tokio::join!(future, relay_lines(machines.stderr.take(), sink));

        let ended = machines.wait().await.map_err(lab_failure)?;
        match measured {
            Ok(_) if !ended.success() => Err(OperationError::new(
                "the lab, which has the cluster's keys, was not removed",
            )
            .hint(format!(
                "remove it: LAB={} kopsrun util lab down",
                lab_name()
            ))),
            measured => measured,
        }
    }

    /// Returns a command for the lab script. It gets its own process group, because Ctrl-C must not
    /// interrupt the removal of the lab.
    fn lab_command(&self) -> Command {
        let mut command = Command::new(&self.script);
        command.env("LAB", lab_name()).env("PATH", PATH);
        command.process_group(0).stdin(Stdio::piped());
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// Waits until the lab script prints its directory on `machines`, then runs and times the
    /// rebuild.
    async fn rebuild(
        &self,
        machines: Option<ChildStdout>,
        sink: &dyn EventSink,
    ) -> Result<RecoveryTime, OperationError> {
        let mut directory = String::new();
        if let Some(output) = machines {
            let mut output = BufReader::new(output);
            output
                .read_line(&mut directory)
                .await
                .map_err(lab_failure)?;
        }
        let directory = Path::new(directory.trim_end());
        if !directory.is_absolute() {
            return Err(
                OperationError::new("the lab's machines could not be created").hint(
                    suggest_command("see what the lab needs", "kopsrun util lab help"),
                ),
            );
        }

        let mut command = self.rebuild_command(directory).map_err(lab_failure)?;
        let begin = Instant::now();
        let mut rebuild = command.kill_on_drop(true).spawn().map_err(lab_failure)?;
        tokio::join!(
            relay_lines(rebuild.stdout.take(), sink),
            relay_lines(rebuild.stderr.take(), sink)
        );

        if rebuild.wait().await.map_err(lab_failure)?.success() {
            Ok(RecoveryTime {
                at: Timestamp::now(),
                seconds: begin.elapsed().as_secs_f64(),
                nodes: self.hosts.len(),
            })
        } else {
            Err(OperationError::new("the rebuild in the lab failed")
        .hint("its messages are above; the machines and the run that they name are removed")
        .hint("the bundle must be for the set's version and the controller's Debian release, and have the network add-on's images"))
        }
    }

    /// Prepares `directory` as the home directory of the rebuild, and returns the command to run.
    /// The directory is removed with the lab.
    fn rebuild_command(&self, directory: &Path) -> io::Result<Command> {
        let name = &self.set.manifest.set;
        let state = directory.join("kopsrun");
        fs::create_dir_all(state.join("backups"))?;
        symlink(
            fs::canonicalize(&self.set.dir)?,
            state.join("backups").join(name),
        )?;
        symlink(
            self.context.state().join("backup-key"),
            state.join("backup-key"),
        )?;
        symlink(self.context.state().join("signing"), state.join("signing"))?;
        symlink(&self.bundle, directory.join("bundle"))?;
        let settings = directory.join("group_vars/all.yml");
        let mut settings = fs::File::options().append(true).open(settings)?;
        let signers = serde_json::json!(self.signers);
        writeln!(settings, "{}: {signers}", variables::KOPSRUN_SIGNERS.name())?;

        let mut command = self.lab_command();
        // Clear the environment: the variables of kopsrun and Ansible refer to the real cluster.
        command.args(["in", "env", "-i", &format!("PATH={PATH}")]);
        for variable in ["HOME", "XDG_STATE_HOME"] {
            command.arg(format!("{variable}={}", directory.display()));
        }
        command.arg(std::env::current_exe()?);
        command.args([
            "rebuild",
            name,
            "--inventory=inventory.yml",
            "--yes",
            "--isolated",
        ]);
        // Applications lack their images and volumes in the lab, so waiting for them would only
        // measure the timeout.
        command.arg("--ready-timeout=0");

        let identities = self
            .operation
            .identities
            .iter()
            .map(|file| ("--identity", file));
        let passphrase = self.operation.passphrase_file.iter();
        for (option, file) in identities.chain(passphrase.map(|file| ("--passphrase-file", file))) {
            command
                .arg(option)
                .arg(std::path::absolute(self.context.path(file))?);
        }

        command.current_dir(directory).stdin(Stdio::null());
        Ok(command)
    }
}

/// Returns the `kube_bundle` of the first control-plane host, or `None` if there is none.
fn declared_bundle(site: &ClusterSite) -> Result<Option<PathBuf>, OperationError> {
    let Some(host) = groups::control_plane_hosts(site).into_iter().next() else {
        return Ok(None);
    };
    let named = site.variable(&host, variables::KUBE_BUNDLE)?;
    Ok(named.map(|path| site.resolve_path(&host, &path)))
}

fn lab_name() -> String {
    format!("full-drill-{}", std::process::id())
}

fn lab_failure(error: impl std::fmt::Display) -> OperationError {
    OperationError::new(format!("the lab can't be used: {error}"))
}

/// Returns the names of the lab's control-plane node and worker node. Names from the set are
/// preferred, because such a node keeps its labels and pods.
fn choose_hosts(
    control_plane_hosts: &[String],
    workers: &[String],
    in_set: impl Fn(&str) -> bool,
) -> [String; 2] {
    let control_plane_host = control_plane_hosts.iter().find(|host| in_set(host));
    let worker = workers
        .iter()
        .find(|host| in_set(host) && !control_plane_hosts.contains(host));
    [
        (control_plane_host, "drill-control-plane"),
        (worker, "drill-worker"),
    ]
    .map(|(host, new)| host.map_or(new, String::as_str).to_owned())
}

fn emit_line(sink: &dyn EventSink, text: String) {
    sink.emit(RunEvent::Note {
        level: MessageLevel::Info,
        text,
        host: None,
    });
}

async fn relay_lines(stream: Option<impl AsyncRead + Unpin>, sink: &dyn EventSink) {
    let Some(stream) = stream else { return };
    let mut lines = BufReader::new(stream).split(b'\n');
    while let Ok(Some(line)) = lines.next_segment().await {
        let line = String::from_utf8_lossy(&line);
        if !line.trim().is_empty() {
            emit_line(sink, format!("| {line}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::choose_hosts;

    #[test]
    fn the_two_machines_get_names_of_the_set() {
        let names = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
        let choose = |control_plane_hosts, workers| {
            choose_hosts(&names(control_plane_hosts), &names(workers), |host| {
                host != "new"
            })
        };
        assert_eq!(choose("new cp2", "cp2 new w1"), ["cp2", "w1"]);
        assert_eq!(choose("cp1", "cp1"), ["cp1", "drill-worker"]);
        assert_eq!(choose("new", "w1"), ["drill-control-plane", "w1"]);
    }
}
