//! Finds a kube-apiserver of the set's version. A node's program is run only on that node.

use crate::tools::backup::drill::DrillPrograms;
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
        of_set: Option<ReleaseVersion>,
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
        choose_program(found, of_set)
    }

    pub(super) async fn find_on_node(
        remote: &RemoteHost,
        of_set: Option<ReleaseVersion>,
    ) -> Option<Self> {
        // Try the supervised program first, which may be in a container, then the installed ones.
        let machine = MachineModel::read(remote).await.ok()?;
        let supervised = machine
            .instances(ComponentKind::ApiServer)
            .filter_map(ComponentState::program_on_host);
        let installed = PROGRAM_DIRECTORIES.map(|directory| format!("{directory}/kube-apiserver"));
        let queries = supervised.chain(installed).map(async |path| {
            let version = remote.query(&[&path, "--version"]).await.ok()?.output;
            let version = ReleaseVersion::parse(&version)?;
            Some(Self { path, version })
        });
        let found = join_all(queries.collect::<Vec<_>>())
            .await
            .into_iter()
            .flatten();
        choose_program(found.collect(), of_set)
    }
}

/// Chooses the set's version, or else another patch release of the same minor version. If the set
/// names no version, chooses the first program, which is the one in use.
fn choose_program(
    found: Vec<ApiServerProgram>,
    of_set: Option<ReleaseVersion>,
) -> Option<ApiServerProgram> {
    let minor = |version: ReleaseVersion| (version.major, version.minor);
    found
        .into_iter()
        .filter(|program| of_set.is_none_or(|version| minor(version) == minor(program.version)))
        .min_by_key(|program| Some(program.version) != of_set)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_minor_version_of_the_set_will_do() {
        let choose = |of_set: &str| {
            let found = ["1.35.2", "1.34.9", "1.34.3"].map(|version| ApiServerProgram {
                path: version.to_owned(),
                version: ReleaseVersion::parse(version).expect("a version"),
            });
            choose_program(found.into(), ReleaseVersion::parse(of_set)).map(|one| one.path)
        };
        assert_eq!(choose("v1.34.3").as_deref(), Some("1.34.3"));
        assert_eq!(choose("v1.34.1").as_deref(), Some("1.34.9"));
        assert_eq!(choose("v1.33.4"), None);
        assert_eq!(choose("").as_deref(), Some("1.35.2"));
    }
}
