//! Decides which etcd members get the checkout's version, by the rules of `etcd upgrade`. No I/O.

use super::{KubesprayInput, ObservedNode};
use crate::upgrade_etcd::{check_installer_upgrade, running_version};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_facts::etcd::host_members::find_member;
use kopsrun_state::{PlanOutcome, PlanResult};
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, PlanImpact, groups, variables};
use kopsrun_steps::kubespray::{KubesprayCheckout, KubespraySettings};
use std::collections::BTreeMap;

/// What kubespray does to etcd.
#[derive(Clone, Default)]
pub(in crate::upgrade) struct MemberUpgrades {
    /// The checkout's version of etcd.
    pub(super) version: ReleaseVersion,
    /// The hosts whose member is upgraded by a step of its own, the leader's last.
    pub(super) hosts: Vec<(String, KubesprayCheckout)>,
    /// The oldest version among all members afterwards, or `None` if kubespray changes none.
    pub(in crate::upgrade) oldest: Option<ReleaseVersion>,
    pub(super) notes: Vec<String>,
}

impl MemberUpgrades {
    pub(in crate::upgrade) fn is_empty(&self) -> bool {
        self.hosts.is_empty()
    }

    pub(in crate::upgrade) fn list_hosts(&self) -> Vec<&str> {
        self.hosts.iter().map(|(host, _)| host.as_str()).collect()
    }

    /// Returns the title of a plan that upgrades only these members.
    pub(in crate::upgrade) fn title(&self) -> String {
        format!(
            "Upgrade etcd on {} to {}",
            list_some(self.list_hosts()),
            self.version
        )
    }

    /// Returns the last line of a run that has upgraded only these members.
    pub(in crate::upgrade) fn describe_result(&self) -> String {
        format!(
            "etcd {} runs on {}",
            self.version,
            list_some(self.list_hosts())
        )
    }
}

/// Returns true if kubeadm runs etcd, and so upgrades it together with its node.
pub(super) fn is_static_pod(
    settings: &KubespraySettings,
    host: &str,
) -> Result<bool, OperationError> {
    let kind = settings.get(host, variables::ETCD_DEPLOYMENT_TYPE)?;
    Ok(kind.as_deref() == Some("kubeadm")
        || settings.is_on(host, variables::ETCD_KUBEADM_ENABLED)?)
}

impl KubesprayInput<'_> {
    /// Returns the checkouts of the selected etcd hosts. A host that is no node has that of the
    /// control plane, because `kubespray_dir` may be set only for the group `k8s_cluster`.
    pub(super) fn list_member_checkouts(self) -> PlanResult<BTreeMap<String, KubesprayCheckout>> {
        let site = self.site;
        let node_hosts = groups::control_planes_and_workers(site);
        let control_plane_hosts = groups::control_plane_hosts(site);

        let mut checkouts = BTreeMap::new();
        for host in groups::etcd_hosts(site) {
            if !self.options.rolling.hosts.contains(&host) {
                continue;
            }
            let mut checkout = KubesprayCheckout::find(site, &host, self.state)?;
            if checkout.is_none()
                && !node_hosts.contains(&host)
                && let Some(other) = control_plane_hosts.first()
            {
                checkout = KubesprayCheckout::find(site, other, self.state)?;
            }
            checkouts.extend(checkout.map(|checkout| (host, checkout)));
        }
        Ok(checkouts)
    }

    /// Refuses if kubespray would start a second etcd beside the host's own, in another way.
    fn check_deployment_type(self, host: &str, is_pod: bool) -> PlanResult<()> {
        // A member that is down is refused if it is to be upgraded.
        let machine = self.state.host(host).machine().attempt()?.ok();
        let etcd = machine.and_then(|machine| machine.component(ComponentKind::Etcd));
        let Some(etcd) = etcd.filter(|etcd| etcd.is_pod() != is_pod) else {
            return Ok(());
        };
        let (planned, right) = if is_pod {
            ("a static pod", "host")
        } else {
            ("a service", "kubeadm")
        };
        Err(OperationError::new(format!(
            "{host}: {} starts etcd, but kubespray would install it as {planned}",
            etcd.supervisor
        ))
        .hint(format!(
            "set `etcd_deployment_type: {right}` in the inventory"
        ))
        .into())
    }

    /// Plans the upgrade of those `selected` members that are older than the checkout's version.
    pub(super) fn plan_members(
        self,
        selected: &BTreeMap<String, KubesprayCheckout>,
        nodes: &[(&ObservedNode, KubesprayCheckout)],
    ) -> PlanResult<MemberUpgrades> {
        let Some((host, checkout)) = selected.first_key_value() else {
            return Ok(MemberUpgrades::default());
        };
        let settings = checkout.read_settings(self.to, self.state)?;
        let is_pod = is_static_pod(settings, host)?;
        self.check_deployment_type(host, is_pod)?;
        // With --etcd-programs or --etcd-image, kopsrun itself brings all members to this version.
        let own_etcd = if self.options.upgrades_etcd() {
            self.facts.etcd
        } else {
            None
        };
        let is_upgraded = |host: &String| nodes.iter().any(|(node, _)| node.host == *host);
        if own_etcd.is_some() && !is_pod || is_pod && !selected.keys().any(is_upgraded) {
            return Ok(MemberUpgrades::default());
        }

        let wanted = read_version(settings, host)?;
        let view = self.state.etcd()?;
        let mut running = Vec::new();
        for host in groups::etcd_hosts(self.site) {
            let member = find_member(self.site, view, &host);
            let leads = member.is_some_and(|member| view.leader == Some(member.member.id));
            running.push((leads, own_etcd.or(member.and_then(running_version)), host));
        }
        running.sort_by_key(|(leads, ..)| *leads);

        let newest = running.iter().filter_map(|(_, version, _)| *version).max();
        if let Some(newest) = newest.filter(|newest| *newest > wanted) {
            if is_pod {
                return Err(refuse_downgrade(newest, wanted).into());
            }
            let note =
                format!("etcd stays at {newest}, which is newer than the checkout's {wanted}");
            return Ok(MemberUpgrades {
                notes: vec![note],
                ..MemberUpgrades::default()
            });
        }

        // A member that is down may have any version, so it counts as old.
        running.retain(|(_, version, _)| *version != Some(wanted));
        let (changed, left): (Vec<_>, Vec<_>) = running
            .iter()
            .partition(|(_, _, host)| selected.contains_key(host));
        let mut upgrades = MemberUpgrades {
            version: wanted,
            ..MemberUpgrades::default()
        };
        if running.is_empty() {
            upgrades
                .notes
                .push(format!("etcd stays at {wanted}, the checkout's version"));
        }
        if !left.is_empty() {
            let hosts = list_some(left.iter().map(|(_, _, host)| host));
            upgrades
                .notes
                .push(format!("not upgraded to {wanted}: etcd on {hosts}"));
        }
        if changed.is_empty() {
            return Ok(upgrades);
        }

        if let Some((_, _, host)) = running.iter().find(|(_, version, _)| version.is_none()) {
            return Err(refuse_down_member(host).into());
        }
        if own_etcd.is_none() {
            check_installer_upgrade(self.site, wanted, self.state)?;
        }

        let hosts = changed.iter().map(|(_, _, host)| host);
        upgrades.notes.push(PlanImpact::Restart.describe(format!(
            "etcd on {} (one at a time), which gets {wanted}",
            list_some(hosts.clone())
        )));
        upgrades.oldest = left
            .iter()
            .filter_map(|(_, version, _)| *version)
            .min()
            .or(Some(wanted));
        if !is_pod {
            upgrades.hosts = hosts
                .map(|host| (host.clone(), selected[host].clone()))
                .collect();
        }
        Ok(upgrades)
    }
}

fn read_version(
    settings: &KubespraySettings,
    host: &str,
) -> Result<ReleaseVersion, OperationError> {
    let text = settings
        .get(host, variables::ETCD_VERSION)?
        .unwrap_or_default();
    ReleaseVersion::parse(&text).ok_or_else(|| {
        OperationError::new(format!(
            "{host}: kubespray's `etcd_version` is '{text}', and no version like 3.5.32"
        ))
        .hint("set it in the inventory")
    })
}

fn refuse_downgrade(running: ReleaseVersion, wanted: ReleaseVersion) -> OperationError {
    OperationError::new(format!(
        "kubeadm would downgrade etcd from {running} to the checkout's {wanted}"
    ))
    .hint(format!("set `etcd_version: {running}` in the inventory"))
}

fn refuse_down_member(host: &str) -> OperationError {
    OperationError::new(format!(
        "kubespray upgrades etcd only if all members are healthy, and the one on {host} is not"
    ))
    .hint(suggest_command("bring it back first", "kopsrun recover"))
}
