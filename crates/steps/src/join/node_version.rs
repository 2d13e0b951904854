//! Finds the source from which a new node gets its Kubernetes version: a template that runs it, or
//! kubespray. No I/O.

use super::JoinRequest;
use super::choose_template::{ChosenTemplate, TemplateFilter, choose_template};
use crate::kubespray::KubesprayCheckout;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_facts::node::kubeconfig;
use kopsrun_facts::urls::is_local;
use kopsrun_state::{ClusterState, PlanOutcome, PlanResult};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::{OperationError, PlanImpact, variables};

/// The version that a new node is to get.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WantedVersion {
    /// The old node's version. If nothing supplies it, the new node gets the template's.
    Preferred(ReleaseVersion),
    /// The operator has asked for it.
    Required(ReleaseVersion),
}

impl WantedVersion {
    fn release(self) -> ReleaseVersion {
        match self {
            Self::Preferred(version) | Self::Required(version) => version,
        }
    }
}

pub(super) struct VersionSource<'a> {
    pub(super) chosen: ChosenTemplate<'a>,
    /// The version of the new kubelets, such as `v1.34.3`.
    pub(super) version: String,
    /// The checkout that installs the version, if the template has another.
    pub(super) checkout: Option<KubesprayCheckout>,
}

/// Chooses the template and the version. Refuses a required version that nothing supplies.
pub(super) fn choose_source<'a>(
    site: &ClusterSite,
    request: JoinRequest<'a>,
    is_control_plane: bool,
    state: &'a ClusterState,
) -> PlanResult<VersionSource<'a>> {
    let host = &request.hosts[0];
    let replaced = request.replaces.map(|before| &before.node);
    let choose = |filter| {
        choose_template(
            site,
            request.hosts,
            is_control_plane,
            replaced,
            filter,
            state,
        )
    };
    let copy = |chosen: ChosenTemplate<'a>| VersionSource {
        version: chosen.template.version.clone(),
        checkout: None,
        chosen,
    };
    let Some(wanted) = request.version else {
        return choose(TemplateFilter::Any).map(copy);
    };

    let version = wanted.release();
    let has_version = |chosen: &ChosenTemplate<'_>| {
        ReleaseVersion::parse(&chosen.template.version) == Some(version)
    };
    let chosen = choose(TemplateFilter::Prefers(version))?;
    if has_version(&chosen) {
        return Ok(copy(chosen));
    }

    // A control-plane node gets its version from the cluster's configuration, whoever installs it.
    let is_required = matches!(wanted, WantedVersion::Required(_));
    if !is_control_plane
        && (is_required || site.variable(host, variables::PROVISIONER)?.is_some())
        && let Some(checkout) = KubesprayCheckout::find(site, host, state)?
    {
        match checkout
            .require_version(site, host, version, state)
            .attempt()?
        {
            Ok(()) => {
                return Ok(VersionSource {
                    chosen,
                    version: format!("v{version}"),
                    checkout: Some(checkout),
                });
            }
            Err(why) if is_required => return Err(why.into()),
            Err(_) => {}
        }
    }
    if !is_required {
        return Ok(copy(chosen));
    }

    // A copy of a control-plane node would lack the workers' local load balancer.
    let server = kubeconfig::value(&chosen.template.kubeconfig, "server");
    if !is_control_plane
        && !server.is_some_and(|url| is_local(&url))
        && let Ok(other) = choose(TemplateFilter::OtherRole(version)).attempt()?
        && has_version(&other)
    {
        return Ok(copy(other));
    }
    Err(refuse_version(host, version, is_control_plane).into())
}

fn refuse_version(host: &str, version: ReleaseVersion, is_control_plane: bool) -> OperationError {
    let mut failure = OperationError::new(format!(
        "{host} can't get v{version}: no healthy node with its role runs that version"
    ));
    if !is_control_plane {
        failure = failure.hint("if kubespray made the cluster, set `kubespray_dir` to a checkout that has this version");
    }
    failure.hint(
        suggest_command("replace it without --to, then", "kopsrun upgrade --to")
            .value(&format!("v{version}"))
            .words("--limit")
            .value(host),
    )
}

/// Returns the plan's note on the version. `before` is that of the replaced node, or empty.
pub(super) fn describe_version(before: &str, version: &str) -> String {
    let new = ReleaseVersion::parse(version);
    match ReleaseVersion::parse(before) {
        Some(old) if Some(old) > new => PlanImpact::Risk.describe(format!(
            "the node goes back from Kubernetes v{old} to {version}; --to chooses the version"
        )),
        Some(old) if Some(old) < new => {
            format!("the node goes from Kubernetes v{old} to {version}")
        }
        Some(_) => format!("the node keeps Kubernetes {version}"),
        None => format!("Kubernetes version: {version}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_never_changes_its_version_in_silence() {
        assert_eq!(
            describe_version("v1.34.3", "v1.33.4"),
            "RISK: the node goes back from Kubernetes v1.34.3 to v1.33.4; --to chooses the version"
        );
        assert!(
            describe_version("v1.33.4", "v1.34.3").ends_with("from Kubernetes v1.33.4 to v1.34.3")
        );
        assert!(describe_version("v1.34.3", "v1.34.3").contains("keeps"));
    }
}
