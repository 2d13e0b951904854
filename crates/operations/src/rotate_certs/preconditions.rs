//! The checks before the first change of a rotation, and the notes for the operator.

use super::context::RotateContext;
use super::key_store::KeyStore;
use super::new_keys::can_cross_sign;
use super::phase::{KeySuccession, TrustPhase};
use super::{RotationGoal, signer};
use kopsrun_cluster::ClusterView;
use kopsrun_cluster::kube::is_ready;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_facts::certs::credential_file::PemBlock;
use kopsrun_facts::certs::host_credentials::{HostCredentials, find_private_key};
use kopsrun_facts::certs::host_keys::{SIGNING_KEY_FLAG, list_etcd_instances};
use kopsrun_facts::certs::rotation::{KeyPurpose, RotatedKey, advise_finishing};
use kopsrun_facts::etcd::{events, host_members};
use kopsrun_facts::machine::refuse_obstacles;
use kopsrun_facts::node;
use kopsrun_state::{ClusterState, PlanChecks, PlanResult, collect_all};
use kopsrun_step_engine::fan_out::try_join_hosts;
use kopsrun_step_engine::hint::{OperatorHint, suggest_command, suggest_options};
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, groups};
use kopsrun_steps::reconfigure::replace_files::check_restarts;
use std::collections::BTreeMap;

fn advise_continuing() -> OperatorHint {
    suggest_command("finish it first", "kopsrun certs rotate")
}

impl RotateContext {
    /// Returns true if this run begins a new rotation.
    pub(super) fn is_first_run(&self) -> bool {
        self.options.goal == RotationGoal::Rotate
            && self
                .state()
                .record
                .keys
                .iter()
                .all(|key| key.old == key.new)
    }

    /// Returns true if a control-plane or etcd host no longer trusts an old key.
    pub(super) fn is_commit_begun(&self, servers: &[&HostCredentials]) -> bool {
        self.list_changes(&self.state()).iter().any(|change| {
            let files = servers
                .iter()
                .flat_map(|host| &host.files)
                .filter(|(path, _)| change.key.trust_paths.contains(*path));
            let mut sections = files
                .flat_map(|(path, file)| file.sections.iter().map(move |section| (path, section)));
            sections.any(|(path, section)| {
                section.trusts(&change.key.new) && !change.trusts_old(path, section)
            })
        })
    }

    /// Returns true if the hosts can sign with the key that stays.
    fn has_successor_key(&self, change: KeySuccession<'_>) -> bool {
        if self.is_first_run() {
            return self
                .supplied
                .as_ref()
                .is_none_or(|supplied| supplied.key.is_some());
        }
        self.state().store.find_key(change.successor()).is_some()
    }

    /// Refuses a CA from `--ca-cert` that can't replace the selected keys.
    fn check_supplied(&self, keys: &[RotatedKey]) -> Result<(), OperationError> {
        let Some(supplied) = &self.supplied else {
            return Ok(());
        };
        let [key] = keys else {
            return Err(OperationError::new(
                "--ca-cert replaces one CA, but several keys are selected",
            )
            .hint("name one CA with --only"));
        };

        let name = key.describe();
        if key.old.certificate.is_none() {
            let why = format!("--ca-cert can't replace {name}, which is no CA");
            return Err(OperationError::new(why));
        }
        if supplied.certificate.has_same_key(&key.old) {
            let why = format!("--ca-cert must be another CA than {name}");
            return Err(OperationError::new(why));
        }
        if !self.is_first_run() && !supplied.certificate.has_same_key(&key.new) {
            return Err(OperationError::new(
                "a rotation to another CA than --ca-cert is under way",
            )
            .hint(advise_finishing()));
        }
        Ok(())
    }

    /// Refuses options that don't fit the keys. Returns notes for the plan.
    pub(super) fn check_keys(
        &self,
        servers: &[&HostCredentials],
    ) -> Result<Vec<String>, OperationError> {
        let state = self.state();
        let live = KeyStore::from_live_files(servers.iter().copied());
        let options = &self.options;

        if options.goal != RotationGoal::Commit && self.is_commit_begun(servers) {
            return Err(OperationError::new(
                "the commit has begun, so the old keys can't come back",
            )
            .hint(suggest_command(
                "finish it",
                "kopsrun certs rotate --commit",
            )));
        }
        self.check_supplied(&state.record.keys)?;
        if options.restart_pods && state.record.find_key(KeyPurpose::Kubernetes).is_none() {
            return Err(OperationError::new(
                "--restart-pods is only for a rotation of the Kubernetes CA",
            ));
        }

        let mut notes = Vec::new();
        for change in self.list_changes(&state) {
            let key = change.key;
            let name = key.describe();
            let can_sign = self.has_successor_key(change);
            if self.is_first_run() && can_sign && live.find_key(&key.old).is_none() {
                return Err(OperationError::new(format!("no control-plane or etcd host has the private key of {name}"))
                    .hint("if CA keys stay outside the cluster, name this CA with --only, and use --ca-cert with --requests"));
            }
            if options.goal != RotationGoal::Commit && can_sign == options.requests.is_some() {
                let need = if can_sign {
                    "on the hosts, so --requests has no use"
                } else {
                    "outside the cluster, so --requests is needed"
                };
                return Err(OperationError::new(format!(
                    "for {name}, the key that has to sign is {need}"
                )));
            }

            let has_cross = if self.is_first_run() {
                can_cross_sign(key, &live)
            } else {
                key.cross.is_some()
            };
            if options.goal == RotationGoal::Rotate && key.old.certificate.is_some() && !has_cross {
                if key.purposes.contains(&KeyPurpose::Kubernetes) && !options.restart_pods {
                    return Err(OperationError::new(format!("{name} can't sign the new CA, so running pods would not trust the API servers"))
                        .hint(suggest_options("to drain each node once, add", "--restart-pods")));
                }
                notes.push(format!("{name} can't sign the new CA, so clients outside the cluster need the new one at once"));
            }

            notes.push(match (options.goal, &key.new.certificate) {
                (RotationGoal::Extend, Some(new)) => format!(
                    "{name} will be valid until {}",
                    new.not_after.strftime("%F")
                ),
                (RotationGoal::Back, _) => format!("{name} comes back"),
                _ => format!("{name} is replaced"),
            });
            if !change.is_back {
                let above = key
                    .ancestors
                    .iter()
                    .filter_map(|block| block.certificate.as_ref());
                notes.extend(above.map(|ancestor| {
                    format!(
                        "'{}', the CA above it, is no longer trusted after the commit",
                        ancestor.subject
                    )
                }));
            }
        }
        Ok(notes)
    }

    /// Refuses an unhealthy cluster, but only before a rotation or its commit has begun: a later run
    /// may be what repairs the cluster.
    pub(super) fn check_health(&self, is_commit_due: bool, state: &ClusterState) -> PlanResult<()> {
        let is_beginning = self.is_first_run() || is_commit_due && !self.is_cluster_down;
        if !is_beginning {
            return Ok(());
        }

        let of_hosts = collect_all(self.servers.iter().map(|host| {
            let fault = state.host(host).control_plane_fault()?;
            Ok(fault.map(|why| format!("{host}: {why}")))
        }));
        let mut faults = self.list_etcd_faults(state.etcd()?);
        faults.extend(of_hosts?.into_iter().flatten());
        if self.has_kubernetes {
            let unready = state.nodes()?.iter().filter(|object| !is_ready(object));
            faults.extend(
                unready.map(|object| format!("the node {} is not Ready", node::name(object))),
            );
        }

        if !faults.is_empty() {
            return Err(OperationError::new(format!(
                "a rotation needs a healthy cluster: {}",
                list_some(&faults)
            ))
            .hint(suggest_command("see what to do", "kopsrun doctor"))
            .into());
        }
        Ok(())
    }

    /// Refuses to begin a rotation without a recent backup.
    pub(super) fn check_backup(&self, state: &ClusterState) -> PlanResult<()> {
        if let Some(limit) = self.options.rolling.backup_age
            && self.is_first_run()
        {
            state.require_recent_backup(limit)?;
        }
        Ok(())
    }

    fn list_etcd_faults(&self, view: &ClusterView) -> Vec<String> {
        let site = &self.cx.site;
        let hosts = groups::etcd_hosts(site);
        let known: Vec<_> = hosts
            .iter()
            .filter_map(|host| Some(host_members::find_member(site, view, host)?.member.id))
            .collect();

        let mut faults: Vec<_> = view
            .members
            .iter()
            .filter(|seen| !seen.healthy())
            .map(|seen| format!("etcd member {} is unhealthy", seen.member.label()))
            .collect();
        if view.members.len() > hosts.len()
            && let Some(seen) = view
                .members
                .iter()
                .find(|seen| !known.contains(&seen.member.id))
        {
            faults.push(format!(
                "etcd member {} is not in the inventory",
                seen.member.label()
            ));
        }
        if view.members.len() == 2 && self.state().record.find_key(KeyPurpose::Etcd).is_some() {
            faults
                .push("etcd has two members, and would lose its quorum at each restart".to_owned());
        }
        faults
    }

    /// Refuses a certificate in use that can't be replaced, and one whose key has a second purpose.
    fn check_leaves(
        &self,
        host: &HostCredentials,
        change: KeySuccession<'_>,
    ) -> Result<(), String> {
        let phase = if self.options.goal == RotationGoal::Extend {
            TrustPhase::Extend
        } else {
            TrustPhase::Sign
        };
        let token_key = host.find_by_flag(ComponentKind::ApiServer, SIGNING_KEY_FLAG);

        for leaf in change.list_outdated(phase, &host.files, self.identify_host(&host.name)) {
            let path = &leaf.path;
            if let Err(why) = &leaf.key
                && host.is_used(path)
            {
                return Err(format!("a component uses {path}, {why}"));
            }
            if token_key.is_some_and(|(_, file)| {
                file.blocks().any(|key| key.is_private_key_of(&leaf.block))
            }) {
                return Err(format!(
                    "the key of {path} also signs service account tokens"
                ));
            }

            let mut used = host.files.iter().filter(|(other, _)| host.is_used(other));
            let shares_key = |block: &PemBlock| {
                block.has_same_key(&leaf.block) && !block.is_signed_by(change.retiring())
            };
            if let Some((other, _)) = used.find(|(_, file)| file.blocks().any(shares_key)) {
                return Err(format!(
                    "{path} and {other} have one key, but different CAs"
                ));
            }
        }
        Ok(())
    }

    /// Refuses a host whose files or components the steps could not change.
    fn check_host(&self, host: &HostCredentials) -> Result<(), OperationError> {
        let name = &host.name;
        let state = self.state();
        let refusal = |why| OperationError::new(format!("{name}: {why}"));

        let mut used = host.files.iter().filter(|(path, _)| host.is_used(path));
        if let Some((path, _)) = used.find(|(_, file)| {
            file.sections
                .iter()
                .any(|section| section.blocks.is_empty())
        }) {
            return Err(refusal(format!(
                "{path} has a certificate or key that is not base64 on one line"
            )));
        }
        if !host.machine.has_openssl {
            return Err(
                refusal("openssl is missing, and makes the new keys".to_owned())
                    .hint("install openssl on that host"),
            );
        }

        for change in self.list_changes(&state) {
            let readers = change.list_readers(TrustPhase::Trust);
            check_restarts(name, &host.machine, &readers)?;
            let hint = "give that component a certificate and a key of its own, or leave this CA out with --only";
            self.check_leaves(host, change)
                .map_err(|why| refusal(why).hint(hint))?;
            if readers.contains(&ComponentKind::Etcd) && self.identify_host(name).roles.etcd {
                check_etcd(host)?;
            }

            let signs = |flag: &signer::SignerFlag| {
                host.files
                    .get(&flag.path)
                    .is_some_and(|file| file.trusts(&change.key.old))
            };
            if self.is_first_run() && signer::list_signer_flags(host).iter().any(signs) {
                signer::edit_flags(host, signs)?;
                if !self.has_successor_key(change)
                    || find_private_key(&host.files, &change.key.old).is_none()
                {
                    return Err(refusal("the controller manager signs certificates, so it needs the private keys of the old and the new CA".to_owned()));
                }
            }
        }
        Ok(())
    }

    /// Refuses a host on which one of the first two phases is not done.
    fn require_new_keys(&self, host: &HostCredentials, state: &ClusterState) -> PlanResult<()> {
        let phases = [TrustPhase::Trust, TrustPhase::Sign];
        let is_pending = collect_all(phases.map(|phase| self.is_pending(host, phase, state)))?;
        if !is_pending.contains(&true) {
            return Ok(());
        }

        let name = &host.name;
        let mut failure = OperationError::new(format!(
            "{name} still needs the old keys: the rotation is not complete"
        ))
        .hint(advise_continuing());
        if self.identify_host(name).roles.is_worker() {
            failure = failure.hint(suggest_command("if the old files come back, somebody on that worker wants to keep the old keys", "kopsrun remove-node").value(&name));
        }
        Err(failure.into())
    }

    /// Checks all hosts, and returns notes on the files that depend on the retiring keys. If
    /// `is_commit_due` is set, the first two phases must be done.
    pub(super) fn check_hosts(
        &self,
        is_commit_due: bool,
        state: &ClusterState,
    ) -> PlanResult<Vec<String>> {
        let dependents = collect_all(self.list_hosts().map(|name| {
            let host = state.host(name).credentials()?;
            self.check_host(host)?;
            if is_commit_due {
                self.require_new_keys(host, state)?;
            }
            Ok(self.list_host_dependents(host))
        }))?;

        let mut hosts: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (name, dependents) in self.list_hosts().zip(dependents) {
            for dependent in dependents {
                hosts.entry(dependent).or_default().push(name);
            }
        }

        if is_commit_due {
            let of_network = hosts.iter().find(|((is_of_network, _), _)| *is_of_network);
            let network = of_network.map_or(Ok(()), |((_, text), hosts)| {
                Err(refuse_network_file(&list_some(hosts), text))
            });
            PlanChecks::default()
                .and(&network)
                .and(&self.require_new_tokens(state))
                .finish()?;
        }

        Ok(hosts
            .into_iter()
            .map(|((_, text), hosts)| format!("{}: {text}", list_some(hosts)))
            .collect())
    }

    fn require_new_tokens(&self, state: &ClusterState) -> PlanResult<()> {
        let late = self.list_old_tokens(&self.list_node_hosts(), state)?;
        if late.is_empty() {
            return Ok(());
        }
        Err(OperationError::new(format!(
            "the rotation is not complete, because these pods still have old tokens: {}",
            super::tokens::describe_pods(&late)
        ))
        .hint(advise_continuing())
        .into())
    }

    /// Refuses files of the network add-on that still need the retiring keys. This is a step when
    /// going back, because the result can't be known when the plan is made.
    pub(super) async fn check_network_files(&self) -> Result<String, OperationError> {
        let checks = self.list_hosts().map(async |name| {
            let mut dependents = self
                .list_host_dependents(&self.read_host(name).await?)
                .into_iter();
            dependents
                .find(|(is_of_network, _)| *is_of_network)
                .map_or(Ok(()), |(_, text)| Err(refuse_network_file(name, &text)))
        });
        try_join_hosts(checks.collect())
            .await
            .map(|_| String::new())
    }
}

fn refuse_network_file(hosts: &str, text: &str) -> OperationError {
    OperationError::new(format!("no new pod would start on {hosts}: {text}"))
        .hint("restart the DaemonSet of the network add-on, so that it writes the file again")
        .hint("replace a copy of an etcd certificate by hand, and remove a file that nothing uses")
}

fn check_etcd(host: &HostCredentials) -> Result<(), OperationError> {
    let name = &host.name;
    let instances = list_etcd_instances(host);
    let of_events = events::find_member(&instances).map(|instance| &instance.state);
    if let Some(other) = instances
        .others
        .iter()
        .find(|instance| Some(&instance.state) != of_events)
    {
        return Err(OperationError::new(format!(
            "{name}: {} is the etcd of another cluster, and may read the same CA",
            other.state.supervisor
        )));
    }
    let obstacles = instances
        .member
        .iter()
        .flat_map(|member| member.obstacles());
    refuse_obstacles(name, obstacles.collect())
}
