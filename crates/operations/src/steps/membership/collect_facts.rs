//! Facts, read now from hosts and cluster. Nothing is changed here, except that a confirmed host key is written down.

use super::facts::{
    CertificateSource, HostsByMember, MemberHost, MembershipFacts, MembershipIntent,
};
use super::membership_context::TemplateMember;
use super::plan::quorum_lost;
use super::steps::prepare::find_docker_packages;
use super::{issue_certificates, member_urls};
use crate::engine;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::groups::{GROUP, is_member};
use crate::engine::{RunContext, StepFailure};
use crate::facts::certs::etcd_files::named_paths;
use crate::facts::certs::etcd_member_certs::{self, LiveAuthorities};
use crate::facts::certs::rotation;
use crate::facts::cluster_identity;
use crate::facts::etcd::etcd_service::EtcdService;
use crate::facts::etcd::inspect_machine;
use crate::facts::etcd::inspect_machine::MachineState;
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

/// How long the voters may take to elect a leader; etcd's own time limit for an election is a tenth of it.
const ELECTION: Duration = Duration::from_secs(15);

/// The way into the cluster, and what came of connecting to each host.
pub(super) struct ClusterAccess {
    /// The host whose member is added or replaced, and the host that gets the new member.
    node: String,
    target: String,
    pub(super) etcd: Arc<EtcdCluster>,
    pub(super) remotes: BTreeMap<String, RemoteHost>,
    /// Hosts that couldn't be reached.
    pub(super) closed: BTreeMap<String, StepFailure>,
    /// The new machine shows a key that nobody has confirmed.
    pub(super) new_key: Option<UnconfirmedKey>,
    /// The machine of the new member has settings of etcd for an address that it has no more.
    pub(super) has_moved: bool,
}

/// Connect to all hosts of the group and to the new machine.
pub(super) async fn connect(
    cx: &RunContext,
    (node, target): (&str, &str),
    consent: &KeyConsent,
) -> Result<ClusterAccess, StepFailure> {
    let group = cx.site.inventory.group_hosts(GROUP).unwrap_or_default();
    if group.is_empty() {
        return Err(StepFailure::new(format!(
            "the inventory has no group '{GROUP}' with hosts in it"
        ))
        .hint("list the etcd hosts in this group, as in a kubespray inventory"));
    }
    for name in [node, target] {
        if !cx.site.inventory.has_host(name) {
            let known: Vec<&str> = group.iter().map(AsRef::as_ref).collect();
            return Err(StepFailure::new(format!("{name} is not in the inventory"))
                .suggest(name, &cx.site.inventory.hosts())
                .hint(format!(
                    "hosts of the group '{GROUP}' are: {}",
                    known.join(", ")
                )));
        }
    }
    let names: BTreeSet<&str> = group.iter().map(AsRef::as_ref).chain([node]).collect();
    let (mut remotes, mut closed) = (BTreeMap::new(), BTreeMap::<_, StepFailure>::new());
    // Side by side: a host that is down costs its timeout once.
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
    ClusterAccess::open(&cx.site, (node, target), remotes, closed, new_key).await
}

/// Returns when a majority answers. An election is waited for: the death of the leader, which may be why we were called,
/// is followed by one.
pub(super) async fn majority(cx: &RunContext, access: &ClusterAccess) -> Result<(), StepFailure> {
    let mut wait = cx.wait().begin("etcd to elect a leader");
    loop {
        let view = access.etcd.cluster_view().await?;
        if !view.stale {
            return Ok(());
        }
        if !view.quorum_is_running() || wait.duration() > ELECTION {
            let members: Vec<EtcdMember> = view.members.iter().map(|s| s.member.clone()).collect();
            return Err(quorum_lost(&view, &access.hosts(&cx.site, &members)));
        }
        wait.pause(Duration::from_millis(250), "").await?;
    }
}

/// Two looks at the cluster, a moment apart.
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
        (node, target): (&str, &str),
        remotes: BTreeMap<String, RemoteHost>,
        closed: BTreeMap<String, StepFailure>,
        new_key: Option<UnconfirmedKey>,
    ) -> Result<Self, StepFailure> {
        let etcd = status::open_through(&Vec::from_iter(remotes.values().cloned()))
            .await
            .map_err(|error| StepFailure::from_etcd(error, &Vec::from_iter(closed.clone())))?;
        let own = etcd.gates().find(|gate| gate.host_access.host() == target);
        let has_moved = match own.zip(remotes.get(target)) {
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

    /// The way into the etcd for events, through the same hosts.
    pub(super) async fn open_events(&self, site: &ClusterSite) -> Result<Self, StepFailure> {
        let remotes = self.remotes.iter();
        let remotes = remotes.map(|(name, remote)| (name.clone(), events::select_host(remote)));
        let (closed, key) = (self.closed.clone(), self.new_key.clone());
        Self::open(
            site,
            (&self.node, &self.target),
            remotes.collect(),
            closed,
            key,
        )
        .await
    }

    /// How many hosts have a member's settings, without the old and the new one.
    pub(super) fn count_other_hosts(&self) -> usize {
        let hosts = self.etcd.gates().map(|gate| gate.host_access.host());
        hosts
            .filter(|host| *host != self.node && *host != self.target)
            .count()
    }

    /// A healthy member's settings, from a host that isn't `excluded`.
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
                StepFailure::new("no other host with a healthy etcd member is reachable")
                    .with_causes(&Vec::from_iter(self.closed.clone()))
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
        let look = inspect_machine::inspect_machine(&remote, &service).await?;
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
            version: look.program,
        })
    }

    /// Where a host's member lives, from its own settings, from those of the others, or from the inventory.
    fn place(
        &self,
        site: &ClusterSite,
        host: &str,
        members: &[EtcdMember],
    ) -> Result<MemberHost, StepFailure> {
        let own = self.etcd.gates().find(|g| g.host_access.host() == host);
        if let Some(gate) = own.filter(|_| !(self.has_moved && host == self.target)) {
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
                // As kubespray calls it.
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
        member_urls::choose_urls(
            (host, &addresses, name),
            members,
            &peers.collect::<Vec<_>>(),
        )
    }

    /// The inventory's hosts of these members, by the members' ids.
    fn hosts(&self, site: &ClusterSite, members: &[EtcdMember]) -> HostsByMember {
        let group = site.inventory.group_hosts(GROUP).unwrap_or_default();
        let known = group.iter().filter_map(|host| {
            let place = self.place(site, host, members).ok()?;
            Some((place.find(members)?.id, host.to_string()))
        });
        HostsByMember(known.collect())
    }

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
        let look = match inspect_machine::inspect_machine(remote, service).await {
            Ok(look) => look,
            Err(why) => return Ok(MachineState::Unreachable(why)),
        };
        if let Some(own) = &look.member {
            check_own_etcd(&self.target, own, template_member)?;
        }
        // Where Kubernetes is there, the machine becomes a node of it first. Docker comes as a package.
        let gets_runtime = look.has_runtime
            || service.pod && matches!(node::open_if_there(site).await, Ok(Some(_)))
            || !service.pod
                && !find_docker_packages(&template_member.remote)
                    .await?
                    .is_empty();
        Ok(if gets_runtime {
            look.machine()
        } else {
            MachineState::Unreachable(service.refuse_missing_runtime(&self.target))
        })
    }

    /// Where usable certificates of the new member are.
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
        let authority = information(&template_member.remote, ca_path)
            .await?
            .ok_or_else(|| {
                StepFailure::new(format!(
                    "{} has no etcd CA certificate at {ca_path}",
                    template_member.host
                ))
            })?;
        let gate = MemberAddresses {
            settings: issue_certificates::new_member_settings(template_member, target),
            live: LiveAuthorities::read(&template_member.remote, &template_member.settings).await?,
        };
        let mut there = None;
        if let Some(remote) = self.remotes.get(&target.host) {
            match gate.find_problem(remote).await? {
                None => return Ok((CertificateSource::OnMachine, None)),
                why => there = why,
            }
        }
        let why = match from_backup(site, &target.host, &template_member.remote).await {
            Ok((set, archived)) => match gate.find_problem(&archived).await? {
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
        // Certificates that don't fit count as none: those of a backup, of the machine's old address (which an earlier run may have
        // found), and outdated ones of this cluster. Those of another CA are not ours to overwrite.
        let issued = issue_certificates::issue(site, template_member, target).await;
        if let Ok((files, names)) = &issued {
            let may_write = match there.as_ref().zip(self.remotes.get(&target.host)) {
                Some((wrong, remote)) if !(self.has_moved || was_begun || wrong.absent) => {
                    let own_ca = information(remote, ca_path).await?;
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
                there,
                issued.err(),
            )),
            None,
        ))
    }
}

/// The machine's own etcd is replaced by files of the template member. What those don't overwrite would live on.
fn check_own_etcd(
    host: &str,
    own: &EtcdService,
    template_member: &TemplateMember,
) -> Result<(), StepFailure> {
    let (wanted, peer) = (&template_member.service, &template_member.host);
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

/// What the certificates of the new member have to be good for.
struct MemberAddresses {
    settings: EtcdSettings,
    live: LiveAuthorities,
}

/// Why certificates can't be used.
struct CertificateProblem {
    why: String,
    paths: Vec<String>,
    /// Some aren't there: an earlier run may have been stopped while it brought them.
    absent: bool,
}

impl MemberAddresses {
    /// What is wrong with them, as they are behind `host_access`; none: they can be used.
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
        let each: Vec<String> = wrong()
            .map(|verdict| format!("{}: {}", verdict.path, verdict.wrong.join(", ")))
            .collect();
        Ok((!each.is_empty()).then(|| CertificateProblem {
            why: each.join("; "),
            paths: wrong().map(|verdict| verdict.path.clone()).collect(),
            absent: wrong().any(|verdict| verdict.absent),
        }))
    }
}

async fn information(
    remote: &RemoteHost,
    path: &str,
) -> Result<Option<CertificateInfo>, StepFailure> {
    let content = remote
        .read(path)
        .await
        .map_err(|e| StepFailure::new(e.to_string()))?;
    Ok(content.and_then(|c| CertificateInfo::read(c.expose())))
}

/// The newest set that has this node, and what it has of it.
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
    there: Option<CertificateProblem>,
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
    let there = there.iter().filter(|wrong| !wrong.absent);
    there
        .fold(failure, |failure, wrong| failure.hint(format!("on the machine: {}", wrong.why)))
        .hint(format!(
            "without a backup: issue certificates for {host} with the etcd CA, copy them to the machine, then run this command again"
        ))
}

/// All facts, with what the steps need besides.
pub(super) async fn facts(
    cx: &RunContext,
    access: &ClusterAccess,
) -> Result<(MembershipFacts, TemplateMember, Option<BackupSet>), StepFailure> {
    let (view, term_stable) = view(&access.etcd).await?;
    let members: Vec<EtcdMember> = view.members.iter().map(|s| s.member.clone()).collect();
    let node = access.place(&cx.site, &access.node, &members)?;
    let name = (super::intent_file(&cx.site), access.node.as_str());
    let earlier = cx
        .find_node_intent(name, |intent: &MembershipIntent| &intent.node)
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
    let (mut tried, was_begun) = (
        vec![node.host.clone(), target.host.clone()],
        earlier.is_some(),
    );
    let mut template_member = access.template_member(&cx.site, &view, &tried).await?;
    let (mut certificates, mut set) = access
        .certificates(&cx.site, &target, &template_member, was_begun)
        .await?;
    // Any one of the members may be the only one with the CA's key.
    tried.push(template_member.host.clone());
    while matches!(certificates, CertificateSource::Missing(_))
        && let Ok(other) = access.template_member(&cx.site, &view, &tried).await
    {
        tried.push(other.host.clone());
        let found = access
            .certificates(&cx.site, &target, &other, was_begun)
            .await;
        if let Ok(found @ (CertificateSource::New(_), _)) = found {
            ((certificates, set), template_member) = (found, other);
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
