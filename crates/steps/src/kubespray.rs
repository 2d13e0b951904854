//! Runs the operator's unmodified checkout of kubespray (`kubespray_dir`) with kopsrun's engine.

use indexmap::IndexMap;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_facts::settings::parse_document;
use kopsrun_language::semantics::release_for_kubespray;
use kopsrun_language::value::Value;
use kopsrun_runner::PlaybookRequest;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::variables;
use kopsrun_step_engine::{OperationError, RunContext, tagged_playbook};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The paths of a playbook in different versions of kubespray, the newer first.
pub const FACTS: &[&str] = &["playbooks/facts.yml", "facts.yml"];
pub const WORKERS: &[&str] = &["playbooks/scale.yml", "scale.yml"];
pub const CONTROL_PLANE: &[&str] = &["playbooks/cluster.yml", "cluster.yml"];
pub const UPGRADE: &[&str] = &["playbooks/upgrade_cluster.yml", "upgrade-cluster.yml"];

/// The paths of the file with the checksums of kubespray's downloads, the newer first.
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

    /// Runs the playbook as kubespray's documentation says, on `hosts` or, with `None`, on all
    /// hosts. A playbook that this version doesn't have is skipped.
    pub async fn run(
        &self,
        names: &[&str],
        hosts: Option<&str>,
        vars: IndexMap<String, Value>,
        cx: &RunContext,
    ) -> Result<(), OperationError> {
        let Some(request) = self.prepare_request(&cx.site, names, hosts, vars) else {
            return Ok(());
        };
        let unreached = tagged_playbook::UnreachedDelegate::AsThePlaySays;
        let selection = hosts.unwrap_or("all");
        tagged_playbook::play(
            &cx.site,
            &cx.run,
            &request,
            selection,
            "kubespray",
            unreached,
        )
        .await
    }

    /// Finds the faults that would stop the playbook before its first task, such as a missing
    /// module. No host is contacted.
    pub fn check(&self, names: &'static [&'static str], state: &ClusterState) -> PlanResult<()> {
        let checkout = self.clone();
        let key = ["kubespray_faults", &self.0.to_string_lossy(), names[0]];
        state
            .read_input(&key, move |reader| {
                checkout.check_files(&reader.site, names)
            })
            .copied()
    }

    fn check_files(&self, site: &ClusterSite, names: &[&str]) -> Result<(), OperationError> {
        let Some(request) = self.prepare_request(site, names, None, IndexMap::new()) else {
            return Ok(());
        };
        kopsrun_runner::check(&request).map_err(|error| {
            let mut failure = tagged_playbook::describe_faults(&error);
            failure.message = format!(
                "the kubespray in {} can't run: {}",
                self.0.display(),
                failure.message
            );
            failure.hint(
                "if it needs Ansible's plugins, install its requirements.txt on the controller",
            )
        })
    }

    fn prepare_request(
        &self,
        site: &ClusterSite,
        names: &[&str],
        hosts: Option<&str>,
        vars: IndexMap<String, Value>,
    ) -> Option<PlaybookRequest> {
        let file = find_file(&self.0, names)?;
        let mut request = tagged_playbook::request(site, file, hosts.unwrap_or("all"), vars);
        request.limit = hosts.map(str::to_owned);
        // These are the settings of kubespray's ansible.cfg.
        request.roles_path.insert(0, self.0.join("roles"));
        request.library.insert(0, self.0.join("library"));
        request.escalate.enabled = true;
        request.older_release = release_for_kubespray(&self.0);
        Some(request)
    }
}

/// Returns the site with `host` at the end of the control-plane and etcd groups. kubespray expects
/// the cluster's keys on the first host of a group. On an empty machine it would create new CAs and
/// destroy the cluster. Its docs/operations/nodes.md tells operators to make this change manually.
pub(crate) fn with_host_last(
    site: &ClusterSite,
    host: &str,
) -> Result<ClusterSite, OperationError> {
    let mut inventory = (*site.request.inventory).clone();
    // Without this variable, kubespray names a member after its position in the group.
    for (place, member) in (1..).zip(inventory.group_hosts("etcd").unwrap_or_default()) {
        if site.addresses(&member).etcd_member_name.is_none() {
            let name = tagged_playbook::vars([("etcd_member_name", format!("etcd{place}").into())]);
            inventory
                .add_host(&member, name)
                .map_err(|why| OperationError::new(why.to_string()))?;
        }
    }

    for group in kopsrun_step_engine::groups::CONTROL_PLANE
        .into_iter()
        .chain(["etcd"])
    {
        inventory.move_to_end(group, host);
    }
    let mut site = site.clone();
    site.request.inventory = Arc::new(inventory);
    Ok(site)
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
            checkout.check_files(&cluster.cx.site, WORKERS)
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
