//! Gathers the input of the plan for one etcd cluster: the template member, the source of the
//! certificates, and the state of the new machine.

use super::certificate_source::choose_source;
use super::facts::{CertificateSource, MemberHost, MembershipFacts, MembershipIntent};
use super::issue_certificates::order_certificates;
use super::member_places::MemberPlaces;
use super::membership_context::TemplateMember;
use super::plan::{MembershipOverrides, quorum_lost};
use super::steps::prepare::DOCKER_PROGRAMS;
use super::{MembershipRequest, intent_file, member_urls};
use kopsrun_cluster::ObservedMember;
use kopsrun_cluster::etcd::etcd_instance::EtcdClusterKind;
use kopsrun_facts::etcd::etcd_service::EtcdService;
use kopsrun_facts::etcd::inspect_member_machine::{DataDirState, MachineState};
use kopsrun_facts::etcd::status;
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::groups::is_member;
use kopsrun_step_engine::hint::suggest_command;

/// The facts for the plan, and what the steps and the checks around the plan need.
pub(super) struct MemberSurvey {
    pub(super) facts: MembershipFacts,
    pub(super) template_member: TemplateMember,
    /// True if the new member's machine has etcd settings for an address that it no longer has.
    has_moved: bool,
    /// The number of hosts that have etcd settings, other than the old and the new host.
    pub(super) other_hosts: usize,
}

impl MemberSurvey {
    /// Surveys the etcd cluster that `site` addresses. `has_new_key` is true if nobody has confirmed
    /// the host key of the new machine.
    pub(super) fn from_state(
        site: &ClusterSite,
        request: &MembershipRequest,
        has_new_key: bool,
        state: &ClusterState,
    ) -> PlanResult<Self> {
        let earlier =
            state.node_intent::<MembershipIntent>(intent_file(site), &request.node, |intent| {
                &intent.node
            });
        let view = state.etcd_of(site.etcd_cluster)?;
        let places = MemberPlaces::from_state(site, request.target_host(), state);
        if view.stale {
            return Err(quorum_lost(view, &places?.match_hosts()).into());
        }
        let term_stable = state.has_stable_leader(site.etcd_cluster);
        let places = places?;
        let term_stable = term_stable?;

        let node = places.locate_member(&request.node)?;
        let earlier = earlier?.cloned();
        if !is_member(site, &node.host) && earlier.is_none() && node.find(&places.members).is_none()
        {
            return Err(refuse_worker(&node.host).into());
        }

        let target = places.locate_member(request.target_host())?;
        let has_moved = places.moved_host.is_some();
        let search = TemplateSearch {
            site,
            request,
            places: &places,
            target: &target,
            // The certificates may be for the machine's old address, which an earlier run may have
            // found.
            may_overwrite: has_moved || earlier.is_some(),
            state,
        };
        let (template_member, certificates) = search.choose_template()?;

        let machine = if has_new_key {
            MachineState::NewKey
        } else {
            describe_machine(&target.host, &template_member, state)?
        };
        let service = &template_member.service;
        let hosts = places.settings.keys();
        Ok(Self {
            other_hosts: hosts.filter(|host| !request.changes_host(host)).count(),
            facts: MembershipFacts {
                unit: (!service.pod).then(|| service.unit().to_owned()),
                earlier,
                node,
                target,
                view: view.clone(),
                hosts: places.match_hosts(),
                term_stable,
                machine,
                certificates,
            },
            template_member,
            has_moved,
        })
    }

    pub(super) fn choose_overrides(&self, request: &MembershipRequest) -> MembershipOverrides {
        // After the machine has changed its address, its data belongs to a member that is
        // unreachable for good. This doesn't apply to the data of another cluster.
        let has_useless_data = self.has_moved
            && request.with.is_none()
            && matches!(self.facts.machine, MachineState::Reachable { data: DataDirState::Of(identity), .. }
                if identity.cluster == self.facts.view.cluster_id);
        MembershipOverrides {
            in_place: request.in_place,
            discard_data: request.discard_data || has_useless_data,
            adds: request.adds,
        }
    }

    /// Returns true if the host that the command names has a healthy member.
    pub(super) fn has_healthy_member(&self) -> bool {
        let peer_url = &self.facts.node.peer_url;
        let mut members = self.facts.view.members.iter();
        members.any(|seen| seen.healthy() && seen.member.peer_urls.contains(peer_url))
    }
}

fn refuse_worker(host: &str) -> OperationError {
    OperationError::new(format!(
        "{host} is not an etcd member and is not in the group 'etcd'"
    ))
    .hint(suggest_command("to remove a worker node", "kopsrun remove-node").value(&host))
    .hint("then join the new machine in the same way as the old one (kubespray: scale.yml)")
}

/// The input of the search for the member whose setup is copied.
struct TemplateSearch<'a> {
    site: &'a ClusterSite,
    request: &'a MembershipRequest,
    places: &'a MemberPlaces<'a>,
    target: &'a MemberHost,
    /// See [`choose_source`].
    may_overwrite: bool,
    state: &'a ClusterState,
}

impl TemplateSearch<'_> {
    /// Returns the first healthy member, or another one if only that can issue certificates.
    fn choose_template(&self) -> PlanResult<(TemplateMember, CertificateSource)> {
        let view = self.state.etcd_of(self.site.etcd_cluster)?;
        let is_healthy = |host: &str| {
            view.member_configured_on(host)
                .is_some_and(ObservedMember::healthy)
        };
        let hosts = self.places.settings.keys();
        let mut hosts = hosts.filter(|host| !self.request.changes_host(host) && is_healthy(host));

        let Some(first) = hosts.next() else {
            // After a recovery, this host may be the only member, and the others the old cluster.
            if self.site.etcd_cluster == EtcdClusterKind::Main {
                status::refuse_split(self.state.describe_etcd_sides()?)?;
            }

            let all = self.request.list_hosts(self.site);
            let (_, unreachable) = self.state.split_reachable(all)?;
            let why = OperationError::new("no other host with a healthy etcd member is reachable");
            let hint = suggest_command("check the members", "kopsrun etcd status");
            return Err(why.with_causes(&unreachable).hint(hint).into());
        };
        let template = self.describe_template(first)?;
        let source = self.find_certificates(&template)?;
        if !matches!(source, CertificateSource::Missing(_)) {
            return Ok((template, source));
        }

        // Any member may be the only one that has the CA's key. If the others fail too, the reason
        // of the first is shown.
        for host in hosts {
            let Ok(other) = self.describe_template(host).attempt()? else {
                continue;
            };
            let found = self.find_certificates(&other).attempt()?;
            if let Ok(source @ CertificateSource::New(_)) = found {
                return Ok((other, source));
            }
        }
        Ok((template, source))
    }

    /// Returns the setup of the member on `host`. Refuses if it can't be copied.
    fn describe_template(&self, host: &str) -> PlanResult<TemplateMember> {
        let machine = self.state.host(host);
        let service = machine.etcd_service(self.site.etcd_cluster)?;
        let service =
            service.ok_or_else(|| OperationError::new(format!("{host} no longer has an etcd")))?;
        service.check_copy(host)?;
        let inspection = machine.inspect_member(&service)?;

        let old = member_urls::inventory_addresses(self.site, host);
        let new = member_urls::inventory_addresses(self.site, &self.target.host);
        let pairs = old.into_iter().zip(new);
        Ok(TemplateMember {
            host: host.to_owned(),
            settings: service.instance.configured.clone(),
            service,
            address_pairs: pairs.filter_map(|(old, new)| old.zip(new)).collect(),
            version: inspection.program,
        })
    }

    fn find_certificates(&self, template: &TemplateMember) -> PlanResult<CertificateSource> {
        let order = order_certificates(self.site, template, self.target);
        choose_source(&order, self.may_overwrite, self.state)
    }
}

/// Returns the state of the new member's machine. One that can't be read counts as unreachable, and
/// so does one that lacks the container runtime for etcd and won't get it. The plan refuses both.
fn describe_machine(
    host: &str,
    template_member: &TemplateMember,
    state: &ClusterState,
) -> PlanResult<MachineState> {
    let service = &template_member.service;
    let inspection = match state.host(host).inspect_member(service).attempt()? {
        Ok(inspection) => inspection,
        Err(why) => return Ok(MachineState::Unreachable(why)),
    };
    if let Some(own) = &inspection.member {
        check_own_etcd(host, own, template_member)?;
    }

    let gets_runtime = if inspection.has_runtime {
        true
    } else if service.pod {
        // The machine gets its runtime when it becomes a node, which needs a Kubernetes that answers.
        state.has_kubernetes().attempt()? == Ok(true)
    } else {
        let template = state.host(&template_member.host);
        !template.owning_packages(&DOCKER_PROGRAMS)?.is_empty()
    };
    Ok(if gets_runtime {
        inspection.machine()
    } else {
        MachineState::Unreachable(service.refuse_missing_runtime(host))
    })
}

/// Checks that the template member's files can replace the etcd that `host` already has. Whatever
/// these files don't overwrite would stay in effect.
fn check_own_etcd(
    host: &str,
    own: &EtcdService,
    template_member: &TemplateMember,
) -> Result<(), OperationError> {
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
        return Err(OperationError::new(format!(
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
        Some((what, (here, there))) => Err(OperationError::new(format!(
            "etcd's {what} is {here} on {host} but {there} on {peer}, whose settings the new member would get"
        ))
        .hint(format!("to get {there}: stop etcd on {host}, move its unit or manifest away, then run this command again"))),
        None => Ok(()),
    }
}
