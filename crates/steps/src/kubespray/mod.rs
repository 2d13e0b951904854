//! Runs the operator's unmodified checkout of kubespray (`kubespray_dir`) with kopsrun's engine.

mod api_restart;
mod facts;
mod plays;
mod settings;

pub use plays::NodeUpgrade;
pub use settings::KubespraySettings;

use kopsrun_cluster::ReleaseVersion;
use kopsrun_facts::settings::parse_document;
use kopsrun_runner::{GatheringPolicy, PlayError, PlaybookRequest};
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::{OperatorHint, suggest_command};
use kopsrun_step_engine::tagged_playbook::{self, vars};
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, variables};
use serde_json::json;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The paths of a playbook in different versions of kubespray, the newer first.
pub type KubesprayPlaybook = &'static [&'static str];

const FACTS: KubesprayPlaybook = &["playbooks/facts.yml", "facts.yml"];
pub const WORKERS: KubesprayPlaybook = &["playbooks/scale.yml", "scale.yml"];
pub const CONTROL_PLANE: KubesprayPlaybook = &["playbooks/cluster.yml", "cluster.yml"];
pub const UPGRADE: KubesprayPlaybook = &["playbooks/upgrade_cluster.yml", "upgrade-cluster.yml"];

/// The paths of the file with the checksums of kubespray's downloads, the newer first. Since the
/// file has moved, in 2.28, versions are written without a `v`.
const CHECKSUMS: &[&str] = &[
    "roles/kubespray_defaults/vars/main/checksums.yml",
    "roles/kubespray-defaults/defaults/main/checksums.yml",
];

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct KubesprayCheckout(PathBuf);

impl KubesprayCheckout {
    /// Returns the checkout that the inventory names for this host.
    pub fn for_host(site: &ClusterSite, host: &str, state: &ClusterState) -> PlanResult<Self> {
        let dir = PathBuf::from(
            site.variable(host, variables::KUBESPRAY_DIR)?
                .unwrap_or_default(),
        );
        let path = dir.clone();
        let is_checkout = state
            .read_input(&["is_kubespray", &dir.to_string_lossy()], move |_| {
                Ok(path.is_absolute() && find_file(&path, WORKERS).is_some())
            })?;

        if *is_checkout {
            Ok(Self(dir))
        } else {
            Err(OperationError::new(format!(
                "{host}: kubespray_dir '{}' is not a kubespray checkout",
                dir.display()
            ))
            .hint("set it to the absolute path of a checkout on the controller")
            .into())
        }
    }

    /// Returns the checkout if `provisioner` is `kubespray`, or if only `kubespray_dir` is set.
    pub fn find(site: &ClusterSite, host: &str, state: &ClusterState) -> PlanResult<Option<Self>> {
        let is_used = match site.variable(host, variables::PROVISIONER)? {
            Some(name) => name == "kubespray",
            None => site.variable(host, variables::KUBESPRAY_DIR)?.is_some(),
        };
        is_used
            .then(|| Self::for_host(site, host, state))
            .transpose()
    }

    /// Returns the versions of Kubernetes that this checkout can install: it downloads none without
    /// a checksum. Returns `None` if the checksums are in an unknown place or form.
    pub fn list_versions<'a>(
        &self,
        state: &'a ClusterState,
    ) -> PlanResult<Option<&'a BTreeSet<ReleaseVersion>>> {
        let checkout = self.clone();
        let key = ["kubespray_versions", &self.0.to_string_lossy()];
        let versions = state.read_input(&key, move |_| Ok(checkout.read_versions()))?;
        Ok(versions.as_ref())
    }

    fn read_versions(&self) -> Option<BTreeSet<ReleaseVersion>> {
        let checksums = parse_document(&std::fs::read(find_file(&self.0, CHECKSUMS)?).ok()?)?;
        let versions = checksums["kubelet_checksums"]["amd64"].as_object()?.keys();
        Some(
            versions
                .filter_map(|text| ReleaseVersion::parse(text))
                .collect(),
        )
    }

    /// Refuses a version for which neither the checkout nor the inventory has checksums.
    pub fn require_version(
        &self,
        site: &ClusterSite,
        host: &str,
        version: ReleaseVersion,
        state: &ClusterState,
    ) -> PlanResult<()> {
        let Some(known) = self.list_versions(state)? else {
            return Ok(());
        };

        // A value that can't be rendered here counts as set: it may need kubespray's defaults.
        let has_own_checksum = [
            variables::KUBELET_BINARY_CHECKSUM,
            variables::KUBELET_CHECKSUMS,
        ]
        .into_iter()
        .any(|name| site.variable(host, name) != Ok(None));
        let is_too_old = known.first().is_some_and(|oldest| version < *oldest);
        if known.contains(&version) || has_own_checksum && !is_too_old {
            return Ok(());
        }

        let newest = known.iter().rev().map(|one| format!("v{one}"));
        Err(OperationError::new(format!(
            "{host}: the checkout in `kubespray_dir` has no checksums of Kubernetes v{version}"
        ))
        .hint(format!(
            "choose a version that it has: {}",
            list_some(newest)
        ))
        .hint("or set `kubespray_dir` to a release of kubespray that has this one")
        .into())
    }

    /// Finds the faults that would stop the playbook before its first task, such as a missing
    /// module. No host is contacted.
    pub fn check(
        &self,
        playbook: KubesprayPlaybook,
        version: ReleaseVersion,
        state: &ClusterState,
    ) -> PlanResult<()> {
        let checkout = self.clone();
        let key = ["kubespray_faults", &self.0.to_string_lossy(), playbook[0]];
        state
            .read_input(&key, move |reader| {
                checkout.check_files(&reader.site, playbook, version)
            })
            .copied()
    }

    fn check_files(
        &self,
        site: &ClusterSite,
        playbook: KubesprayPlaybook,
        version: ReleaseVersion,
    ) -> Result<(), OperationError> {
        let request = self.prepare_request(site, playbook, version)?;
        kopsrun_runner::check(&request).map_err(|error| self.describe_faults(&error))
    }

    fn describe_faults(&self, error: &PlayError) -> OperationError {
        let mut failure = tagged_playbook::describe_faults(error);
        failure.message = format!(
            "the kubespray in {} can't run: {}",
            self.0.display(),
            failure.message
        );
        failure
    }

    fn require_file(&self, playbook: KubesprayPlaybook) -> Result<PathBuf, OperationError> {
        find_file(&self.0, playbook).ok_or_else(|| {
            let dir = self.0.display();
            OperationError::new(format!("the kubespray in {dir} has no {}", playbook[0]))
                .hint("set `kubespray_dir` to a whole checkout of a release")
        })
    }

    /// Builds the request that runs the playbook on all hosts, for this version of Kubernetes.
    fn prepare_request(
        &self,
        site: &ClusterSite,
        playbook: KubesprayPlaybook,
        version: ReleaseVersion,
    ) -> Result<PlaybookRequest, OperationError> {
        let prefix = match find_file(&self.0, &CHECKSUMS[..1]) {
            Some(_) => "",
            None => "v",
        };
        let variables = vars([("kube_version", json!(format!("{prefix}{version}")))]);
        let file = self.require_file(playbook)?;
        let mut request = tagged_playbook::request(site, file, "all", variables);
        request.limit = None;
        // Each run gathers facts first. Those of a dead host are old, and still needed.
        request.facts.ttl = Duration::ZERO;

        // These are the settings of kubespray's ansible.cfg.
        request.roles_path.insert(0, self.0.join("roles"));
        request.library.insert(0, self.0.join("library"));
        request.facts.gathering = GatheringPolicy::Smart;
        request.escalate.enabled = true;
        Ok(request)
    }
}

/// Refuses if `host`, the first of `group`, is unreachable. kubespray runs tasks for every other
/// host there.
pub fn require_delegate(host: &str, group: &str, state: &ClusterState) -> PlanResult<()> {
    let Some(why) = state.host(host).why_unreachable()? else {
        return Ok(());
    };
    Err(OperationError::new(format!(
        "kubespray runs tasks on {host}, the first host of {group}, which is unreachable: {}",
        why.message
    ))
    .hint(advise_other_first(host, group))
    .hint(suggest_command("or replace it first", "kopsrun replace-node").value(host))
    .into())
}

/// Returns the hint that makes another host the first one of `group`.
pub fn advise_other_first(host: &str, group: &str) -> OperatorHint {
    format!("put {host} at the end of the group {group} in the inventory").into()
}

fn find_file(dir: &Path, names: &[&str]) -> Option<PathBuf> {
    // Our own path or the operator's is trusted, so `join` needs no check for `..`.
    let mut files = names.iter().map(|name| dir.join(name));
    files.find(|file| file.is_file())
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_state::PlantedState;

    #[test]
    fn a_playbook_that_cannot_run_is_found_without_a_host() {
        let cluster = kopsrun_step_engine::test_cluster::TestCluster::new();
        let dir = tempfile::tempdir().expect("a directory");
        let checkout = KubesprayCheckout(dir.path().to_owned());
        let check = |task: &str| {
            std::fs::write(
                dir.path().join("scale.yml"),
                format!("- hosts: all\n  tasks: [{task}]"),
            )
            .expect("written");
            checkout.check_files(&cluster.cx.site, WORKERS, ReleaseVersion::default())
        };

        assert_eq!(check("package: {pkg: git}"), Ok(()));
        let refusal = check("no.such.module: {}").expect_err("a refusal");
        assert!(refusal.to_line().contains("no.such.module"), "{refusal:?}");
    }

    #[test]
    fn old_and_new_checkouts_list_their_versions() {
        for (file, prefix) in CHECKSUMS.iter().zip(["", "v"]) {
            let dir = tempfile::tempdir().expect("a directory");
            let checkout = KubesprayCheckout(dir.path().to_owned());
            assert_eq!(checkout.read_versions(), None);

            let path = dir.path().join(file);
            std::fs::create_dir_all(path.parent().expect("a directory")).expect("made");
            let text = format!(
                "kubelet_checksums:\n  amd64:\n    {prefix}1.31.10: a\n    {prefix}1.31.9: b\n"
            );
            std::fs::write(path, text).expect("written");
            let newest = checkout.read_versions().and_then(|all| all.last().copied());
            assert_eq!(newest, ReleaseVersion::parse("1.31.10"));

            std::fs::write(dir.path().join("scale.yml"), "[]").expect("written");
            let site = &kopsrun_step_engine::test_cluster::TestCluster::new()
                .cx
                .site;
            let request = checkout.prepare_request(site, WORKERS, newest.expect("a version"));
            let passed = request.expect("a request").extra_vars["kube_version"].to_text();
            assert_eq!(passed, format!("{prefix}1.31.10"));
        }
    }

    #[test]
    fn a_directory_without_the_playbooks_is_no_checkout() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().display();
        let inventory = format!("[kube_node]\nnode4 kubespray_dir={path}\n");
        let cluster = kopsrun_step_engine::test_cluster::TestCluster::with_inventory(&inventory);
        let find =
            |state: &ClusterState| KubesprayCheckout::for_host(&cluster.cx.site, "node4", state);

        let text = PlantedState::new(&cluster.cx).refusal(find);
        assert!(
            text.contains(&format!("'{path}' is not a kubespray checkout")),
            "{text}"
        );

        std::fs::write(dir.path().join("scale.yml"), "[]").expect("written");
        assert_eq!(PlantedState::new(&cluster.cx).result(find).0, dir.path());
    }
}
