//! The steps that apply one phase of a rotation to a control-plane or etcd host, or to all workers.

use super::context::{RotateContext, RotationState};
use super::leaves::PENDING_KEYS;
use super::phase::TrustPhase;
use super::{RotationGoal, signer};
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_facts::certs::credential_file::{PemBlock, format_sections};
use kopsrun_facts::certs::credential_paths::SIGNER_SUFFIX;
use kopsrun_facts::certs::host_credentials::{CredentialFiles, HostCredentials};
use kopsrun_facts::certs::rotation::DIRECTORY;
use kopsrun_facts::configuration::update::FileUpdate;
use kopsrun_facts::etcd::status;
use kopsrun_facts::restart_mark::RestartMark;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::fan_out::try_join_hosts;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, PlanPart, StepCheck};
use kopsrun_steps::reconfigure::replace_files::{FileReplacement, RestartCourse, change_in_waves};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The context of one step: a phase, and the hosts to which the step applies it.
struct PhaseOnHosts {
    rotation: Arc<RotateContext>,
    phase: TrustPhase,
    hosts: Vec<String>,
}

pub(super) fn plan_phase(rotation: &Arc<RotateContext>, phase: TrustPhase) -> PlanPart {
    let (stays, leaves) = rotation.options.goal.name_keys();
    let (title, what) = match phase {
        TrustPhase::Trust => (
            "Trust both keys".to_owned(),
            format!("add the {stays} keys where the {leaves} ones are trusted"),
        ),
        TrustPhase::Sign => (
            format!("Use the {stays} keys"),
            "replace all certificates and private keys".to_owned(),
        ),
        TrustPhase::Drop => (
            format!("Drop the {leaves} keys"),
            format!("remove the {leaves} keys from all files"),
        ),
        TrustPhase::Extend => (
            "Renew the CAs".to_owned(),
            "replace each copy of the CAs and each expired certificate".to_owned(),
        ),
    };

    let servers = rotation
        .servers
        .iter()
        .map(|host| (host.as_str(), host.as_str(), vec![host.clone()]));
    let workers = (!rotation.workers.is_empty())
        .then(|| ("workers", "the workers", rotation.workers.clone()));

    let is_final = phase == TrustPhase::Drop && rotation.options.goal == RotationGoal::Commit;
    PlanPart::from_steps(
        servers
            .chain(workers)
            .enumerate()
            .map(|(index, (id, name, hosts))| {
                let mut step = StepDefinition::new(
                    &format!("{}-{id}", rotation.name_phase(phase)),
                    check,
                    run,
                )
                .title(format!("{title} on {name}"))
                .sentence(format!("{what}, and restart the components that read them"));
                step.planned.point_of_no_return = is_final && index == 0;
                step.bind_context(&Arc::new(PhaseOnHosts {
                    rotation: Arc::clone(rotation),
                    phase,
                    hosts,
                }))
            }),
    )
}

async fn check(context: &PhaseOnHosts) -> Result<StepCheck, OperationError> {
    let PhaseOnHosts {
        rotation,
        phase,
        hosts,
    } = context;
    let checks = hosts.iter().map(async |host| {
        rotation
            .is_pending_now(&rotation.read_host(host).await?, *phase)
            .await
    });
    Ok(StepCheck::done_if(
        !try_join_hosts(checks.collect()).await?.contains(&true),
        "",
    ))
}

async fn run(context: &PhaseOnHosts) -> Result<(), OperationError> {
    let PhaseOnHosts {
        rotation,
        phase,
        hosts,
    } = context;
    let before_wave = async || {
        rotation.cx.check_cancelled()?;
        rotation.renew_lock().await
    };
    change_in_waves(hosts, before_wave, async |host| {
        rotation.change_host(host, *phase).await
    })
    .await
}

impl RotateContext {
    fn name_phase(&self, phase: TrustPhase) -> &'static str {
        match (phase, self.options.goal == RotationGoal::Back) {
            (TrustPhase::Trust, false) => "trust",
            (TrustPhase::Sign, false) => "sign",
            (TrustPhase::Drop, false) => "drop",
            (TrustPhase::Trust, true) => "back-trust",
            (TrustPhase::Sign, true) => "back-sign",
            (TrustPhase::Drop, true) => "back-drop",
            (TrustPhase::Extend, _) => "extend",
        }
    }

    pub(super) fn prepare_replacement<'a>(
        &'a self,
        remote: &'a RemoteHost,
        phase: TrustPhase,
    ) -> FileReplacement<'a> {
        let course = if self.is_cluster_down {
            RestartCourse::ClusterDown
        } else {
            RestartCourse::Planned
        };
        FileReplacement {
            phase: self.name_phase(phase),
            node: self.nodes.get(&remote.name).map(String::as_str),
            course,
            ..FileReplacement::new(&self.cx, remote, RestartMark::Rotation)
        }
    }

    /// Moves the cluster lock to a connection with the certificates that the hosts have now.
    pub(super) async fn renew_lock(&self) -> Result<(), OperationError> {
        if self.is_cluster_down {
            return Ok(());
        }
        let (etcd, _) = status::open(&self.cx.site).await?;
        self.cx.lock_etcd_in_step(etcd).await
    }

    /// Returns the host's files as they are after the phase, apart from new leaf certificates, and
    /// the components that read the changed files.
    fn edit_files(
        &self,
        host: &HostCredentials,
        phase: TrustPhase,
        state: &RotationState,
    ) -> (CredentialFiles, BTreeSet<ComponentKind>) {
        let mut files = host.files.clone();
        let mut readers = BTreeSet::new();
        files.retain(|path, _| !path.ends_with(SIGNER_SUFFIX));
        let roles = self.identify_host(&host.name).roles;

        for change in self.list_changes(state) {
            let before = files.clone();
            let key = if change.may_hold_key(roles) {
                state.store.find_key(change.successor())
            } else {
                None
            };
            change.edit_files(phase, &mut files, key.map(|key| key.private));
            if files
                .iter()
                .any(|(path, file)| file.sections != before[path].sections)
            {
                readers.extend(change.list_readers(phase));
            }
        }
        (files, readers)
    }

    /// Returns true if the phase still has to change a file or restart a component on this host.
    pub(super) fn is_pending(
        &self,
        host: &HostCredentials,
        phase: TrustPhase,
        state: &ClusterState,
    ) -> PlanResult<bool> {
        let rotation = self.state();
        let (files, readers) = self.edit_files(host, phase, &rotation);
        let changes = self.list_changes(&rotation);
        if !readers.is_empty() || !self.list_pending(host, phase, &changes).is_empty() {
            return Ok(true);
        }

        let due = state.host(&host.name).due_restarts();
        let is_own = |change: &String| change == self.name_phase(phase);
        Ok(!signer::list_updates(host, &files, state)?.is_empty()
            || due?.first().is_some_and(is_own))
    }

    async fn is_pending_now(
        &self,
        host: &HostCredentials,
        phase: TrustPhase,
    ) -> Result<bool, OperationError> {
        self.decide_now(|state| self.is_pending(host, phase, state))
            .await
    }

    async fn change_host(&self, name: &str, phase: TrustPhase) -> Result<(), OperationError> {
        let remote = self.cx.site.host(name).await?;
        let host = self.read_host(name).await?;
        let state = self.state();
        if !self.is_pending_now(&host, phase).await? {
            return Ok(());
        }

        let (mut files, mut readers) = self.edit_files(&host, phase, &state);
        let pending = self.list_pending(&host, phase, &self.list_changes(&state));
        for (leaf, new) in pending
            .iter()
            .zip(self.issue_leaves(&remote, &pending).await?)
        {
            leaf.change.replace_leaf(
                &mut files,
                &leaf.old,
                &new.ok_or_else(|| self.ask_for_certificates(1))?,
            );
            readers.extend(leaf.change.list_readers(phase));
        }

        let mut changed: Vec<_> = files
            .iter()
            .filter(|(path, file)| file.sections != host.files[*path].sections)
            .collect();
        // Write private keys first: after a power loss, an old certificate shows that work is left.
        changed.sort_by_key(|(_, file)| !file.blocks().any(PemBlock::is_private));
        let updates = changed.into_iter().map(|(path, file)| {
            let content = format_sections(file.found.bytes.expose(), &file.sections);
            FileUpdate::new(
                path,
                Some(&file.found),
                Some(content.expose().as_slice()).filter(|bytes| !bytes.is_empty()),
            )
        });
        let mut updates: Vec<_> = updates.collect();
        let of_signer = self.decide_now(|state| signer::list_updates(&host, &files, state));
        for update in of_signer.await? {
            updates.push(update);
            readers.insert(ComponentKind::ControllerManager);
        }

        self.prepare_replacement(&remote, phase)
            .run(&updates, readers)
            .await?;
        if self
            .is_pending_now(&self.read_host(name).await?, phase)
            .await?
        {
            let paths = list_some(updates.iter().map(|update| &update.path));
            return Err(OperationError::new(format!(
                "{name} was changed, and needs the change again"
            ))
            .hint(format!("find out what else writes {paths}")));
        }

        if matches!(phase, TrustPhase::Sign | TrustPhase::Extend) {
            let has_record =
                phase == TrustPhase::Sign && self.servers.iter().any(|server| server == name);
            remote
                .remove(if has_record { PENDING_KEYS } else { DIRECTORY })
                .await?;
        }
        Ok(())
    }
}
