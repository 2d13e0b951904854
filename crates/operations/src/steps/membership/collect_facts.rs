//! Reads the facts for a membership change from the hosts and the etcd cluster. Nothing is changed,
//! except that a confirmed host key is recorded.

use super::facts::{
    CertificateSource, HostsByMember, MemberHost, MembershipFacts, MembershipIntent,
};
use super::membership_context::TemplateMember;
use super::plan::quorum_lost;
use super::steps::prepare::find_docker_packages;
use super::{issue_certificates, member_urls};
use crate::engine;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::groups::{ETCD, is_member};
use crate::engine::{RunContext, StepFailure};
use crate::facts::certs::etcd_files::named_paths;
use crate::facts::certs::etcd_member_certs::{self, LiveAuthorities};
use crate::facts::certs::rotation;
use crate::facts::cluster_identity;
use crate::facts::etcd::etcd_service::EtcdService;
use crate::facts::etcd::inspect_member_machine;
use crate::facts::etcd::inspect_member_machine::MachineState;
use crate::facts::etcd::{events, status, stored_data};
use crate::facts::node;
use crate::steps::credentials;
use crate::steps::host_key::{self, KeyConsent, UnconfirmedKey};
use futures::future::{join, join_all};
use kopsrun_backup::certificate::CertificateInfo;
use kopsrun_backup::{ArchivedHost, BackupSet};
use kopsrun_cluster::etcd::etcd_instance::EtcdClusterKind;
use kopsrun_cluster::etcd::etcd_settings::{EtcdSettings, host_of};
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::machine::layout::KUBESPRAY_ETCD_CA;
use kopsrun_cluster::{ClusterView, EtcdCluster, EtcdMember, ObservedMember, RemoteHost};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The time that the voters may take to elect a leader: ten times etcd's own election timeout.
const ELECTION_LIMIT: Duration = Duration::from_secs(15);

/// The connection to the etcd cluster, and the result of connecting to each host.
pub(super) struct ClusterAccess {
    /// The host whose member is added or replaced.
    node: String,
    /// The host that gets the new member.
    target: String,
    pub(super) etcd: Arc<EtcdCluster>,
    pub(super) remotes: BTreeMap<String, RemoteHost>,
    /// The unreachable hosts, each with the reason.
    pub(super) closed: BTreeMap<String, StepFailure>,
    /// The host key of the new machine, if nobody has confirmed it yet.
    pub(super) new_key: Option<UnconfirmedKey>,
    /// True if the new member's machine has etcd settings for an address that it no longer has.
    pub(super) has_moved: bool,
}

/// Connects to all hosts of the etcd group, to `node` and to `target`, and to etcd through them.
pub(super) async fn connect(
    cx: &RunContext,
    node: &str,
    target: &str,
    consent: &KeyConsent,
) -> Result<ClusterAccess, StepFailure> {
    let group = cx.site.inventory.group_hosts(ETCD).unwrap_or_default();
    if group.is_empty() {
        return Err(StepFailure::new(format!(
            "the inventory has no group '{ETCD}' with hosts in it"
        ))
        .hint("list the etcd hosts in this group, as in a kubespray inventory"));
    }
    for name in [node, target] {
        if !cx.site.inventory.has_host(name) {
            let known: Vec<&str> = group.iter().map(AsRef::as_ref).collect();
            return Err(StepFailure::new(format!("{name} is not in the inventory"))
                .suggest(name, &cx.site.inventory.hosts())
                .hint(format!(
                    "hosts of the group '{ETCD}' are: {}",
                    known.join(", ")
                )));
        }
    }

    let names: BTreeSet<&str> = group.iter().map(AsRef::as_ref).chain([node]).collect();
    let mut remotes = BTreeMap::new();
    let mut closed: BTreeMap<_, StepFailure> = BTreeMap::new();
    // Connect concurrently, so that the timeouts of unreachable hosts don't add up.
    let others = names.iter().filter(|name| **name != target);
    let others = join_all(others.map(async |name| ((*name).to_owned(), cx.site.host(name).await)));
    let (entered, others) = join(host_key::enter(cx, target, consent), others).await;
    let (entered, new_key) = entered?;

    for (name, result) in others.into_iter().chain([(target.to_owned(), entered)]) {
        match result {
            Ok(remote) => drop(remotes.insert(name, remote)),
            Err(why) => drop(closed.insert(name, why.into())),
        }
    }

    ClusterAccess::open(&cx.site, node, target, remotes, closed, new_key).await
}

/// Returns as soon as a quorum answers, and fails if the quorum is lost. Waits for a leader
/// election, because the member that is being replaced may be a leader that has just died.
pub(super) async fn majority(cx: &RunContext, access: &ClusterAccess) -> Result<(), StepFailure> {
    let mut wait = cx.wait().begin("etcd to elect a leader");
    loop {
        let view = access.etcd.cluster_view().await?;
        if !view.stale {
            return Ok(());
        }
        if !view.quorum_is_running() || wait.duration() > ELECTION_LIMIT {
            let members: Vec<EtcdMember> = view.members.iter().map(|s| s.member.clone()).collect();
            return Err(quorum_lost(&view, &access.hosts(&cx.site, &members)));
        }
        wait.pause(Duration::from_millis(250), "").await?;
    }
}

/// Reads the cluster's state twice, a moment apart. Returns the second view, and true if the raft
/// term and the leader were the same both times.
async fn view(etcd: &EtcdCluster) -> Result<(ClusterView, bool), StepFailure> {
    let first = etcd.cluster_view().await?;
    engine::pause("a second look at etcd", Duration::from_millis(150)).await;
    let second = etcd.cluster_view().await?;
    let term = |view: &ClusterView| {
        view.members
            .iter()
            .filter_map(|s| s.status.as_ref())
            .map(|s| s.raft_term)
            .max()
    };
    let stable = term(&first) == term(&second) && first.leader == second.leader;
    Ok((second, stable))
}

impl ClusterAccess {
    async fn open(
        site: &ClusterSite,
        node: &str,
        target: &str,
        remotes: BTreeMap<String, RemoteHost>,
        closed: BTreeMap<String, StepFailure>,
        new_key: Option<UnconfirmedKey>,
    ) -> Result<Self, StepFailure> {
        let reachable: Vec<_> = remotes.values().cloned().collect();
        let etcd = status::open_through(&reachable).await.map_err(|error| {
            let unreachable: Vec<_> = closed.clone().into_iter().collect();
            StepFailure::from_etcd(error, &unreachable)
        })?;

        let target_gate = etcd.gates().find(|gate| gate.host_access.host() == target);
        let has_moved = match target_gate.zip(remotes.get(target)) {
            Some((gate, remote)) => stored_data::has_moved(site, remote, &gate.settings).await,
            None => false,
        };

        Ok(Self {
            node: node.to_owned(),
            target: target.to_owned(),
            has_moved,
            etcd: Arc::new(etcd),
            remotes,
            closed,
            new_key,
        })
    }

    /// Connects to the etcd cluster for events, through the same hosts.
    pub(super) async fn open_events(&self, site: &ClusterSite) -> Result<Self, StepFailure> {
        let remotes = self.remotes.iter();
        let remotes = remotes.map(|(name, remote)| (name.clone(), events::select_host(remote)));
        let closed = self.closed.clone();
        let key = self.new_key.clone();
        Self::open(
            site,
            &self.node,
            &self.target,
            remotes.collect(),
            closed,
            key,
        )
        .await
    }

    /// Counts the hosts that have etcd settings, other than the old and the new host.
    pub(super) fn count_other_hosts(&self) -> usize {
        let hosts = self.etcd.gates().map(|gate| gate.host_access.host());
        hosts
            .filter(|host| *host != self.node && *host != self.target)
            .count()
    }

    /// Reads the settings and the service of a healthy member on a host that isn't `excluded`.
    async fn template_member(
        &self,
        site: &ClusterSite,
        view: &ClusterView,
        excluded: &[String],
    ) -> Result<TemplateMember, StepFailure> {
        let healthy = |host: &str| {
            view.member_configured_on(host)
                .is_some_and(ObservedMember::healthy)
        };
        let gate = self
            .etcd
            .gates()
            .filter(|g| !excluded.iter().any(|host| host == g.host_access.host()))
            .find(|g| healthy(g.host_access.host()))
            .ok_or_else(|| {
                let unreachable: Vec<_> = self.closed.clone().into_iter().collect();
                StepFailure::new("no other host with a healthy etcd member is reachable")
                    .with_causes(&unreachable)
            })?;
        let host = gate.host_access.host().to_owned();
        let remote = self
            .remotes
            .get(&host)
            .cloned()
            .ok_or_else(|| StepFailure::new(format!("{host} is not connected")))?;

        let service = EtcdService::read(&remote).await?;
        let service =
            service.ok_or_else(|| StepFailure::new(format!("{host} no longer has an etcd")))?;
        service.check_copy(&host)?;
        let inspection = inspect_member_machine::inspect_machine(&remote, &service).await?;

        let [old, new] =
            [&host, &self.target].map(|host| member_urls::inventory_addresses(site, host));
        Ok(TemplateMember {
            host,
            remote,
            settings: service.instance.configured.clone(),
            service,
            address_pairs: old
                .into_iter()
                .zip(new)
                .filter_map(|(old, new)| old.zip(new))
                .collect(),
            version: inspection.program,
        })
    }

    /// Returns the name and the URLs of the member on `host`. They come from the host's own
    /// settings, from those of the other members, or from the inventory.
    fn place(
        &self,
        site: &ClusterSite,
        host: &str,
        members: &[EtcdMember],
    ) -> Result<MemberHost, StepFailure> {
        let own = self.etcd.gates().find(|g| g.host_access.host() == host);
        let has_moved = self.has_moved && host == self.target;
        if !has_moved && let Some(gate) = own {
            let s = &gate.settings;
            if let (Some(name), Some(peer), Some(client)) =
                (s.name(), s.peer_urls().first(), s.client_urls().first())
            {
                return Ok(MemberHost {
                    host: host.to_owned(),
                    member: name.to_owned(),
                    peer_url: peer.clone(),
                    client_url: client.clone(),
                });
            }
        }

        let name = own.and_then(|gate| gate.settings.name()).map(str::to_owned);
        let name = name.or_else(|| {
            let known = site.addresses(host);
            // The new machine may have another address than the member that it replaces.
            let is_at_node = |url: &String| known.of_node.as_deref() == Some(host_of(url));
            let former = members
                .iter()
                .find(|member| member.peer_urls.iter().any(is_at_node));
            if let Some(former) = former.filter(|former| former.has_started()) {
                return Some(former.name.clone());
            }
            let name = known.etcd_member_name;
            match site.etcd_cluster {
                EtcdClusterKind::Main => name,
                // This is kubespray's name for the member.
                EtcdClusterKind::Events => {
                    Some(format!("{}-events", name.as_deref().unwrap_or(host)))
                }
            }
        });

        let gates = self.etcd.gates();
        let peers = gates.map(|gate| {
            let name = gate.host_access.host();
            (
                name,
                member_urls::inventory_addresses(site, name),
                &gate.settings,
            )
        });
        let addresses = member_urls::inventory_addresses(site, host);
        member_urls::choose_urls(host, &addresses, name, members, &peers.collect::<Vec<_>>())
    }

    /// Maps the id of each member to its host in the inventory.
    fn hosts(&self, site: &ClusterSite, members: &[EtcdMember]) -> HostsByMember {
        let group = site.inventory.group_hosts(ETCD).unwrap_or_default();
        let known = group.iter().filter_map(|host| {
            let place = self.place(site, host, members).ok()?;
            Some((place.find(members)?.id, host.to_string()))
        });
        HostsByMember(known.collect())
    }

    /// Returns the state of the new member's machine. A machine that lacks the container runtime
    /// for etcd, and won't get it, counts as unreachable.
    async fn machine(
        &self,
        site: &ClusterSite,
        template_member: &TemplateMember,
    ) -> Result<MachineState, StepFailure> {
        if self.new_key.is_some() {
            return Ok(MachineState::NewKey);
        }
        let Some(remote) = self.remotes.get(&self.target) else {
            let why = self.closed.get(&self.target).cloned();
            return Ok(MachineState::Unreachable(
                why.unwrap_or_else(|| StepFailure::new("not connected")),
            ));
        };

        let service = &template_member.service;
        let inspection = match inspect_member_machine::inspect_machine(remote, service).await {
            Ok(inspection) => inspection,
            Err(why) => return Ok(MachineState::Unreachable(why)),
        };
        if let Some(own) = &inspection.member {
            check_own_etcd(&self.target, own, template_member)?;
        }

        // For a static pod, the machine gets its runtime when it first becomes a Kubernetes node.
        // Docker is installed from packages.
        let gets_runtime = inspection.has_runtime
            || service.pod && matches!(node::open_if_there(site).await, Ok(Some(_)))
            || !service.pod
                && !find_docker_packages(&template_member.remote)
                    .await?
                    .is_empty();
        Ok(if gets_runtime {
            inspection.machine()
        } else {
            MachineState::Unreachable(service.refuse_missing_runtime(&self.target))
        })
    }

    /// Decides where the new member's certificates come from: the machine, a backup set (which is
    /// returned too), or the etcd CA. `was_begun` is true if an earlier run began this change.
    async fn certificates(
        &self,
        site: &ClusterSite,
        target: &MemberHost,
        template_member: &TemplateMember,
        was_begun: bool,
    ) -> Result<(CertificateSource, Option<BackupSet>), StepFailure> {
        if named_paths(&template_member.settings).is_empty() {
            return Ok((CertificateSource::OnMachine, None));
        }

        let ca_path = template_member
            .settings
            .get("TRUSTED_CA_FILE")
            .unwrap_or(KUBESPRAY_ETCD_CA);
        let authority = read_certificate(&template_member.remote, ca_path)
            .await?
            .ok_or_else(|| {
                StepFailure::new(format!(
                    "{} has no etcd CA certificate at {ca_path}",
                    template_member.host
                ))
            })?;
        let requirements = MemberAddresses {
            settings: issue_certificates::new_member_settings(template_member, target),
            live: LiveAuthorities::read(&template_member.remote, &template_member.settings).await?,
        };

        let mut on_machine = None;
        if let Some(remote) = self.remotes.get(&target.host) {
            match requirements.find_problem(remote).await? {
                None => return Ok((CertificateSource::OnMachine, None)),
                problem => on_machine = problem,
            }
        }

        let why = match from_backup(site, &target.host, &template_member.remote).await {
            Ok((set, archived)) => match requirements.find_problem(&archived).await? {
                None => {
                    return Ok((
                        CertificateSource::Backup(set.manifest.set.clone()),
                        Some(set),
                    ));
                }
                Some(wrong) => {
                    StepFailure::new(format!("in backup set {}, {}", set.manifest.set, wrong.why))
                }
            },
            Err(why) => why,
        };

        // Unusable certificates count as missing if they are in a backup, if they were issued for
        // the machine's old address (which an earlier run may have found), or if they are outdated
        // ones of this cluster. Certificates of another CA must not be overwritten.
        let issued = issue_certificates::issue(site, template_member, target).await;
        if let Ok((files, names)) = &issued {
            let may_write = match on_machine.as_ref().zip(self.remotes.get(&target.host)) {
                Some((wrong, remote)) if !(self.has_moved || was_begun || wrong.absent) => {
                    let own_ca = read_certificate(remote, ca_path).await?;
                    let written = credentials::missing_files(files, remote, names).await?;
                    let is_written = |path: &String| written.iter().any(|file| file.path() == path);
                    own_ca.is_some_and(|ca| ca.spki_sha256 == authority.spki_sha256)
                        && wrong.paths.iter().all(is_written)
                }
                _ => true,
            };
            if may_write {
                return Ok((CertificateSource::New(template_member.host.clone()), None));
            }
        }

        Ok((
            CertificateSource::Missing(missing_certificates(
                &target.host,
                why,
                on_machine,
                issued.err(),
            )),
            None,
        ))
    }
}

/// Checks that the template member's files can replace the etcd that `host` already has. Whatever
/// these files don't overwrite would stay in effect.
fn check_own_etcd(
    host: &str,
    own: &EtcdService,
    template_member: &TemplateMember,
) -> Result<(), StepFailure> {
    let wanted = &template_member.service;
    let peer = &template_member.host;
    own.check_stop(host)?;
    if own.pod != wanted.pod {
        return Ok(());
    }

    let is_left =
        |path: &String| path.contains(".service.d/") && wanted.instance.state.file(path).is_none();
    let drop_in = own.files().into_iter().find(|(path, text)| {
        is_left(path) && (text.contains("ETCD_") || text.contains("ExecStart"))
    });
    if let Some((path, _)) = drop_in {
        return Err(StepFailure::new(format!(
            "{host}: {path} would still start or configure etcd beside the new member's files"
        ))
        .hint(format!("move {path} away, then run this command again")));
    }

    let places = |service: &EtcdService| {
        [
            service.unit().to_owned(),
            service.data_dir().to_owned(),
            service.wal_dir(),
        ]
    };
    let mut all = ["unit", "data-dir", "wal-dir"]
        .into_iter()
        .zip(places(own).into_iter().zip(places(wanted)));
    match all.find(|(_, (here, there))| here != there) {
        Some((what, (here, there))) => Err(StepFailure::new(format!(
            "etcd's {what} is {here} on {host} but {there} on {peer}, whose settings the new member would get"
        ))
        .hint(format!("to get {there}: stop etcd on {host}, move its unit or manifest away, then run this command again"))),
        None => Ok(()),
    }
}

/// The settings and the current CAs that the new member's certificates must match.
struct MemberAddresses {
    settings: EtcdSettings,
    live: LiveAuthorities,
}

/// The reason why certificates can't be used.
struct CertificateProblem {
    why: String,
    paths: Vec<String>,
    /// True if some files are missing. An earlier run may have stopped while it installed them.
    absent: bool,
}

impl MemberAddresses {
    /// Checks the certificates that `host_access` reads. Returns `None` if they can be used.
    async fn find_problem(
        &self,
        host_access: &dyn HostAccess,
    ) -> Result<Option<CertificateProblem>, StepFailure> {
        let all = etcd_member_certs::check_member_certificates(
            host_access,
            &self.settings,
            &BTreeSet::new(),
            &self.live,
        )
        .await?;

        let wrong = || all.iter().filter(|verdict| !verdict.wrong.is_empty());
        let reasons: Vec<String> = wrong()
            .map(|verdict| format!("{}: {}", verdict.path, verdict.wrong.join(", ")))
            .collect();
        Ok((!reasons.is_empty()).then(|| CertificateProblem {
            why: reasons.join("; "),
            paths: wrong().map(|verdict| verdict.path.clone()).collect(),
            absent: wrong().any(|verdict| verdict.absent),
        }))
    }
}

/// Reads the certificate at `path`. Returns `None` if the file is missing or has no certificate.
async fn read_certificate(
    remote: &RemoteHost,
    path: &str,
) -> Result<Option<CertificateInfo>, StepFailure> {
    let content = remote
        .read(path)
        .await
        .map_err(|e| StepFailure::new(e.to_string()))?;
    Ok(content.and_then(|c| CertificateInfo::read(c.expose())))
}

/// Returns the newest backup set that contains `node`, and the node's archive in that set.
async fn from_backup(
    site: &ClusterSite,
    node: &str,
    live: &RemoteHost,
) -> Result<(BackupSet, ArchivedHost), StepFailure> {
    let set = cluster_identity::newest(site, node, None).await?;
    let Some(archive) = set.manifest.member_archive(node) else {
        return Err(StepFailure::new(format!(
            "{node} was a worker when {} was taken, so an etcd member gets nothing from its archive",
            set.manifest.set
        )));
    };
    rotation::refuse_outdated_archive(live, archive).await?;
    let archived = ArchivedHost::open(&set, node, &site.backup_keys)?;
    Ok((set, archived))
}

fn missing_certificates(
    host: &str,
    why: StepFailure,
    on_machine: Option<CertificateProblem>,
    unissued: Option<StepFailure>,
) -> StepFailure {
    let unissued = unissued.map(|why| format!("; new ones can't be issued: {}", why.message));
    let mut failure = StepFailure::new(format!(
        "there are no usable certificates for {host}: {}{}",
        why.message,
        unissued.as_deref().unwrap_or_default()
    ));
    failure.hints = why.hints;
    if unissued.is_some() {
        failure = failure.hint("kopsrun issues them if a healthy member has the CA's private key beside the CA's certificate");
    }
    let on_machine = on_machine.iter().filter(|wrong| !wrong.absent);
    on_machine
        .fold(failure, |failure, wrong| failure.hint(format!("on the machine: {}", wrong.why)))
        .hint(format!(
            "without a backup: issue certificates for {host} with the etcd CA, copy them to the machine, then run this command again"
        ))
}

/// Collects all facts for the plan. Also returns what the steps need: the template member, and the
/// backup set if the certificates come from one.
pub(super) async fn facts(
    cx: &RunContext,
    access: &ClusterAccess,
) -> Result<(MembershipFacts, TemplateMember, Option<BackupSet>), StepFailure> {
    let (view, term_stable) = view(&access.etcd).await?;
    let members: Vec<EtcdMember> = view.members.iter().map(|s| s.member.clone()).collect();
    let node = access.place(&cx.site, &access.node, &members)?;

    let file = super::intent_file(&cx.site);
    let earlier = cx
        .find_node_intent(file, &access.node, |intent: &MembershipIntent| &intent.node)
        .await?;
    if !is_member(&cx.site, &access.node) && earlier.is_none() && node.find(&members).is_none() {
        return Err(StepFailure::new(format!(
            "{} is not an etcd member and is not in the group 'etcd'",
            node.host
        ))
        .hint(format!(
            "to remove a worker node: kopsrun remove-node {}",
            node.host
        ))
        .hint("then join the new machine in the same way as the old one (kubespray: scale.yml)"));
    }

    let target = access.place(&cx.site, &access.target, &members)?;
    let mut tried = vec![node.host.clone(), target.host.clone()];
    let was_begun = earlier.is_some();
    let mut template_member = access.template_member(&cx.site, &view, &tried).await?;
    let (mut certificates, mut set) = access
        .certificates(&cx.site, &target, &template_member, was_begun)
        .await?;

    // Try the other members too: any of them may be the only one that has the CA's key.
    tried.push(template_member.host.clone());
    while matches!(certificates, CertificateSource::Missing(_))
        && let Ok(other) = access.template_member(&cx.site, &view, &tried).await
    {
        tried.push(other.host.clone());
        let found = access
            .certificates(&cx.site, &target, &other, was_begun)
            .await;
        if let Ok((source @ CertificateSource::New(_), other_set)) = found {
            certificates = source;
            set = other_set;
            template_member = other;
        }
    }

    let machine = access.machine(&cx.site, &template_member).await?;
    let hosts = access.hosts(&cx.site, &members);
    let facts = MembershipFacts {
        unit: (!template_member.service.pod).then(|| template_member.service.unit().to_owned()),
        earlier,
        node,
        target,
        view,
        hosts,
        term_stable,
        machine,
        certificates,
    };
    Ok((facts, template_member, set))
}
