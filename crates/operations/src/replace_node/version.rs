//! Chooses the Kubernetes version of the new node, within the skew rules. No I/O.

use super::ReplaceOptions;
use crate::upgrade::is_supported_skew;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_facts::node;
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult, collect_all};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::{OperationError, groups};
use kopsrun_steps::join::{ReplacedNode, WantedVersion};

impl ReplaceOptions {
    /// Returns the version of `--to`, or else that of the old node. Returns `None` if that is
    /// unknown, or doesn't suit the control plane.
    pub(super) fn choose_version(
        &self,
        site: &ClusterSite,
        before: &ReplacedNode,
        state: &ClusterState,
    ) -> PlanResult<Option<WantedVersion>> {
        let servers = self.list_server_versions(site, state)?;
        let Some(to) = &self.to else {
            let kept = ReleaseVersion::parse(&before.version);
            let kept = kept.filter(|version| check_skew(*version, &servers).is_ok());
            return Ok(kept.map(WantedVersion::Preferred));
        };

        let version = complete_version(to, &servers)?;
        check_skew(version, &servers)?;
        Ok(Some(WantedVersion::Required(version)))
    }

    /// Adds `--to` to each hint that suggests this replacement in another way.
    pub(super) fn keep_version_in_hints(&self, mut refusal: OperationError) -> OperationError {
        if let Some(to) = &self.to {
            for hint in &mut refusal.hints {
                *hint = hint.add_option(&["replace-node", &self.node], "--to", to);
            }
        }
        refusal
    }

    /// Returns the other control-plane hosts with the versions of their API servers. A kubelet
    /// stands in for an API server that is not asked or doesn't answer: it is never newer.
    fn list_server_versions(
        &self,
        site: &ClusterSite,
        state: &ClusterState,
    ) -> PlanResult<Vec<(String, ReleaseVersion)>> {
        let nodes = state.nodes()?;
        let mut hosts = groups::control_plane_hosts(site);
        hosts.retain(|host| *host != self.node && host != self.target_host());

        let versions = collect_all(hosts.into_iter().map(|host| {
            let node = state.find_node(site, nodes, &host);
            let mut version = node.and_then(|node| node::parse_kubelet_version(node).ok());
            if self.to.is_some() {
                let answer = state.host(&host).api_server_version().attempt()?;
                version = answer.unwrap_or_default().or(version);
            }
            Ok(version.map(|version| (host, version)))
        }))?;
        Ok(versions.into_iter().flatten().collect())
    }
}

/// Parses `1.34.3`, or completes `1.34` to the release that the API servers run.
fn complete_version(
    to: &str,
    servers: &[(String, ReleaseVersion)],
) -> Result<ReleaseVersion, OperationError> {
    if let Some(version) = ReleaseVersion::parse(to) {
        return Ok(version);
    }
    let wanted = ReleaseVersion::parse_wanted(to).unwrap_or_default();
    let versions = servers.iter().map(|(_, version)| *version);
    let newest = versions
        .filter(|one| wanted == [one.major, one.minor])
        .max();
    newest.ok_or_else(|| {
        OperationError::new(format!(
            "no API server runs {to}, so its patch release is unknown"
        ))
        .hint("for a newer version, upgrade the control plane first")
        .hint("for an older one, give --to all three of its numbers")
    })
}

fn check_skew(
    version: ReleaseVersion,
    servers: &[(String, ReleaseVersion)],
) -> Result<(), OperationError> {
    let is_unsuitable = |(_, server): &&(String, ReleaseVersion)| {
        version.major != server.major || !is_supported_skew(version, *server)
    };
    let Some((host, server)) = servers.iter().find(is_unsuitable) else {
        return Ok(());
    };

    let finding = format!("the API server on {host} runs v{server}");
    if version < *server {
        return Err(OperationError::new(format!(
            "{finding}, for which a v{version} kubelet is too old"
        )));
    }
    Err(
        OperationError::new(format!("{finding}, and a kubelet must not be newer")).hint(
            suggest_command("upgrade the control plane first", "kopsrun upgrade --to")
                .value(&format!("v{version}"))
                .words("--limit")
                .value(groups::CONTROL_PLANE[0]),
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn choose(to: &str, servers: &[&str]) -> Result<String, String> {
        let servers = (1..).zip(servers).map(|(number, text)| {
            (
                format!("node{number}"),
                ReleaseVersion::parse(text).expect("a version"),
            )
        });
        let servers: Vec<_> = servers.collect();
        let version = complete_version(to, &servers).map_err(|why| why.message)?;
        check_skew(version, &servers).map_err(|why| why.message)?;
        Ok(version.to_string())
    }

    #[test]
    fn a_hint_for_the_same_node_keeps_the_version() {
        let options = ReplaceOptions {
            node: "node5".to_owned(),
            to: Some("1.34".to_owned()),
            ..ReplaceOptions::default()
        };
        let suggest = |node| suggest_command("run", "kopsrun replace-node").value(node);
        let refusal = OperationError::new("no")
            .hint(suggest("node5").words("--in-place"))
            .hint(suggest("node1"));

        let hints = options.keep_version_in_hints(refusal).hints;

        assert_eq!(
            hints[0],
            "run: kopsrun replace-node node5 --in-place --to 1.34"
        );
        assert_eq!(hints[1], "run: kopsrun replace-node node1");
    }

    #[test]
    fn a_new_node_is_neither_newer_than_an_api_server_nor_too_old() {
        assert_eq!(
            choose("v1.34", &["1.34.3", "1.34.3"]).as_deref(),
            Ok("1.34.3")
        );
        assert_eq!(choose("1.31.2", &["1.34.3"]).as_deref(), Ok("1.31.2"));

        for (to, servers, expected) in [
            (
                "1.34",
                ["1.34.3", "1.33.4"],
                "node2 runs v1.33.4, and a kubelet must not be newer",
            ),
            (
                "1.30.2",
                ["1.34.3", "1.34.3"],
                "a v1.30.2 kubelet is too old",
            ),
            ("1.35", ["1.34.3", "1.34.3"], "no API server runs 1.35"),
            ("2.34.3", ["1.34.3", "1.34.3"], "must not be newer"),
        ] {
            let refusal = choose(to, &servers).expect_err(to);
            assert!(refusal.contains(expected), "{refusal}");
        }
    }
}
