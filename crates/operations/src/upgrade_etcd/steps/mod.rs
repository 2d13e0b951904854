//! The steps of `etcd upgrade`, one in each file.

mod drill;
mod go_back;
mod kubeadm_config;
mod stage;
mod upgrade_member;
mod verify;

use super::{EtcdUpgrade, UpgradedMember, running_version};
use kopsrun_cluster::etcd::etcd_instance::EtcdClusterKind;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_cluster::{ReleaseVersion, RemoteHost};
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::etcd::member_host::RestoreHost;
use kopsrun_step_engine::tagged_playbook::vars;
use kopsrun_step_engine::{OperationError, SharedStep};
use kopsrun_steps::reconfigure::{GateRule, Reconfigure};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

const PROGRAMS: [&str; 3] = ["etcdctl", "etcdutl", "etcd"];
const PAUSE: Duration = Duration::from_millis(500);

/// The context of a step: the upgrade, and the release that the step is about.
struct ReleaseStep {
    etcd_upgrade: Arc<EtcdUpgrade>,
    version: ReleaseVersion,
    /// An index into the members, for steps that are about one member.
    member: usize,
    /// The reason why the upgrade of that member failed in this run.
    failure: std::sync::OnceLock<String>,
}

impl ReleaseStep {
    fn new(etcd_upgrade: &Arc<EtcdUpgrade>, version: ReleaseVersion, member: usize) -> Arc<Self> {
        Arc::new(Self {
            etcd_upgrade: Arc::clone(etcd_upgrade),
            version,
            member,
            failure: Default::default(),
        })
    }

    /// Returns the directory on the hosts in which `VERSION/` has the new programs, and
    /// `before-VERSION/` the programs and settings that this version replaced.
    fn releases_directory(&self) -> &'static str {
        match self.etcd_upgrade.cx.site.etcd_cluster {
            EtcdClusterKind::Main => "/var/lib/kopsrun/etcd",
            EtcdClusterKind::Events => "/var/lib/kopsrun/etcd-events",
        }
    }

    fn member(&self) -> &UpgradedMember {
        &self.etcd_upgrade.members[self.member]
    }

    async fn connect_host(&self, host: &RestoreHost) -> Result<RemoteHost, OperationError> {
        Ok(self.etcd_upgrade.cx.site.host(&host.name).await?)
    }

    /// Returns the version that the member runs now, or `None` unless the member is healthy.
    async fn running_version(&self) -> Option<ReleaseVersion> {
        let etcd = self.etcd_upgrade.cx.etcd().await.ok()?;
        let view = etcd.cluster_view().await.ok()?;
        running_version(view.by_id(self.member().id)?)
    }

    /// Returns the procedure for changing and restarting the member.
    fn reconfigure(&self) -> Reconfigure<'_> {
        let cx = &self.etcd_upgrade.cx;
        let member = self.member();
        Reconfigure {
            restarts: vec![ComponentKind::Etcd],
            gate: GateRule::AllMembersHealthy(member.id),
            limit: self.etcd_upgrade.limit,
            ..Reconfigure::new(cx, &member.host.name)
        }
    }

    /// Runs one tag of `upgrade-etcd.yml`. `directory` is relative to [`Self::releases_directory`].
    async fn run_tag(
        &self,
        host: &RestoreHost,
        tag: &str,
        directory: &str,
    ) -> Result<(), OperationError> {
        let release = self.etcd_upgrade.releases.get(&self.version);
        let variables = vars([
            (
                "etcd_release_image",
                json!(release.and_then(|one| one.image.as_ref())),
            ),
            (
                "etcd_release_directory",
                json!(format!("{}/{directory}", self.releases_directory())),
            ),
            ("etcd_release_settings", json!(host.settings.file)),
            ("etcd_release_program", json!(host.program)),
            ("etcd_release_tools", json!(host.tools_dir)),
            ("etcd_release_unit", json!(host.service.unit())),
        ]);
        self.etcd_upgrade
            .cx
            .step_file("upgrade-etcd.yml")
            .run(&host.name, tag, variables)
            .await
    }

    /// Installs the programs from `from`, below [`Self::releases_directory`], and restarts etcd. Does
    /// nothing for a static pod, which restarts when its manifest changes.
    async fn install(&self, from: &str) -> Result<(), OperationError> {
        let host = &self.member().host;
        if host.service.pod {
            return Ok(());
        }
        self.run_tag(host, "install", from).await
    }

    /// Waits until the member is healthy with a version that `is_wanted` accepts. Keeps waiting if
    /// the operator stops the run, because the outcome of the restart is not known yet.
    async fn wait_for(
        &self,
        is_wanted: impl Fn(ReleaseVersion) -> bool,
    ) -> Result<(), OperationError> {
        let host = &self.member().host;
        let limit = self.etcd_upgrade.limit;
        let probe = || async {
            Ok(self
                .running_version()
                .await
                .filter(|running| is_wanted(*running))
                .map(drop)
                .ok_or_else(String::new))
        };
        let on_timeout = |_| {
            OperationError::new(format!(
                "the etcd member on {} isn't healthy {} s after the version change",
                host.name,
                limit.as_secs()
            ))
        };

        let Err(why) = self
            .etcd_upgrade
            .cx
            .wait()
            .uninterruptible()
            .until(
                &format!("the etcd member on {}", host.name),
                PAUSE,
                limit,
                probe,
                on_timeout,
            )
            .await
        else {
            return Ok(());
        };
        Err(match self.connect_host(host).await {
            Ok(remote) => host.service.add_log(&remote, why).await,
            Err(_) => why.hint(host.service.advice()),
        })
    }
}

pub(super) fn stage_releases(
    etcd_upgrade: &Arc<EtcdUpgrade>,
    route: &[ReleaseVersion],
) -> Vec<SharedStep> {
    let stage =
        |version: &ReleaseVersion| stage::step(&ReleaseStep::new(etcd_upgrade, *version, 0));
    route.iter().map(stage).collect()
}

pub(super) fn upgrade_members(
    etcd_upgrade: &Arc<EtcdUpgrade>,
    version: ReleaseVersion,
) -> Vec<SharedStep> {
    let step_for_member = |member| ReleaseStep::new(etcd_upgrade, version, member);
    let members = || etcd_upgrade.members.iter();

    // The drill is a test restore of a backup. A member that is down in the middle of its upgrade
    // can't wait for it. The cluster for events has no drill either, because it is in no backup.
    let has_drill = etcd_upgrade.cx.site.etcd_cluster == EtcdClusterKind::Main
        && !members().any(|member| member.is_restarting_with(version));
    let mut steps = Vec::new();
    if has_drill {
        // The drill concerns no single member, so any index will do.
        steps.push(drill::step(&step_for_member(0)));
    }

    let behind = members()
        .enumerate()
        .filter(|(_, member)| member.running < Some(version));
    steps.extend(behind.map(|(index, _)| upgrade_member::step(&step_for_member(index))));
    steps
}

pub(super) fn finish(etcd_upgrade: &Arc<EtcdUpgrade>, goal: ReleaseVersion) -> Vec<SharedStep> {
    // These steps concern no single member, so any index will do.
    let release_step = ReleaseStep::new(etcd_upgrade, goal, 0);
    let is_managed_by_kubeadm = etcd_upgrade.cx.site.etcd_cluster == EtcdClusterKind::Main
        && etcd_upgrade
            .releases
            .get(&goal)
            .is_some_and(|release| release.image.is_some())
        && !etcd_upgrade
            .members
            .iter()
            .any(|member| member.host.service.is_in_docker());

    let mut steps = Vec::new();
    if is_managed_by_kubeadm {
        steps.push(kubeadm_config::step(&release_step));
    }
    steps.push(verify::step(&release_step));
    steps
}

pub(super) fn rollback_steps(
    etcd_upgrade: &Arc<EtcdUpgrade>,
    oldest: ReleaseVersion,
) -> Vec<SharedStep> {
    let mut steps = Vec::new();
    for (index, member) in etcd_upgrade.members.iter().enumerate() {
        if let Some(version) = member.find_newer_version(oldest) {
            steps.push(go_back::step(&ReleaseStep::new(
                etcd_upgrade,
                version,
                index,
            )));
        }
    }
    steps.push(verify::step(&ReleaseStep::new(etcd_upgrade, oldest, 0)));
    steps
}
