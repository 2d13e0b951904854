//! Finds a kube-apiserver of the backup set's version. A node's program is run only on that node.

use crate::backup::drill::DrillPrograms;
use futures::future::join_all;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::layout::PROGRAM_DIRECTORIES;
use kopsrun_cluster::machine::{ComponentKind, ComponentState, MachineModel};
use std::process::Stdio;
use tokio::process::Command;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ApiServerProgram {
    pub(super) path: String,
    pub(super) version: ReleaseVersion,
}

impl ApiServerProgram {
    pub(super) async fn find_on_controller(
        programs: &DrillPrograms,
        set_version: Option<ReleaseVersion>,
    ) -> Option<Self> {
        let mut found = Vec::new();
        for directory in programs.configured.iter().chain(&programs.path) {
            let path = std::path::absolute(directory.join("kube-apiserver")).ok()?;
            let mut command = Command::new(&path);
            command.arg("--version").env_clear().stdin(Stdio::null());
            if let Ok(output) = command.output().await
                && let Some(version) =
                    ReleaseVersion::parse(&String::from_utf8_lossy(&output.stdout))
            {
                let path = path.to_string_lossy().into_owned();
                found.push(Self { path, version });
            }
        }
        choose_program(found, set_version)
    }

    pub(super) async fn find_on_node(
        remote: &RemoteHost,
        set_version: Option<ReleaseVersion>,
    ) -> Option<Self> {
        // Prefer the program that the node's static pod or systemd unit starts to the installed ones.
        let machine = MachineModel::read(remote).await.ok()?;
        let in_use = machine
            .instances(ComponentKind::ApiServer)
            .filter_map(ComponentState::program_on_host);
        let installed = PROGRAM_DIRECTORIES.map(|directory| format!("{directory}/kube-apiserver"));
        let queries = in_use.chain(installed).map(async |path| {
            let version = remote.query(&[&path, "--version"]).await.ok()?.output;
            let version = ReleaseVersion::parse(&version)?;
            Some(Self { path, version })
        });
        let found = join_all(queries.collect::<Vec<_>>())
            .await
            .into_iter()
            .flatten();
        choose_program(found.collect(), set_version)
    }
}

/// Chooses the set's version, or else another patch release of the same minor version. If the set
/// names no version, chooses the first program, which is the one in use.
fn choose_program(
    found: Vec<ApiServerProgram>,
    set_version: Option<ReleaseVersion>,
) -> Option<ApiServerProgram> {
    let minor = |version: ReleaseVersion| (version.major, version.minor);
    let exact = found
        .iter()
        .find(|program| Some(program.version) == set_version);
    let compatible = found
        .iter()
        .find(|program| set_version.is_none_or(|version| minor(version) == minor(program.version)));
    exact.or(compatible).cloned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_minor_version_of_the_set_will_do() {
        let choose = |set_version: &str| {
            let found = ["1.35.2", "1.34.9", "1.34.3"].map(|version| ApiServerProgram {
                path: version.to_owned(),
                version: ReleaseVersion::parse(version).expect("a version"),
            });
            choose_program(found.into(), ReleaseVersion::parse(set_version)).map(|one| one.path)
        };
        assert_eq!(choose("v1.34.3").as_deref(), Some("1.34.3"));
        assert_eq!(choose("v1.34.1").as_deref(), Some("1.34.9"));
        assert_eq!(choose("v1.33.4"), None);
        assert_eq!(choose("").as_deref(), Some("1.35.2"));
    }
}
