//! Decides from the state of the cluster whether all nodes can move to the new endpoint. No I/O.

use super::{EndpointContext, EndpointFindings, format_address};
use kopsrun_cluster::machine::layout::KUBE_DIR;
use kopsrun_facts::address_mentions::mentions_any;
use kopsrun_facts::api_route::declared_endpoint::{
    ServerAddress, compare_endpoint, parse_endpoint,
};
use kopsrun_facts::certs::host_credentials::HostCredentials;
use kopsrun_facts::spec::ClusterSpec;
use kopsrun_facts::urls::{host_and_port, is_loopback};
use kopsrun_facts::{control_plane, node};
use kopsrun_state::{ClusterHost, ClusterState, PlanChecks, PlanResult, collect_all};
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::report::OperationReport;
use kopsrun_step_engine::wording::list_some;
use kopsrun_step_engine::{OperationError, RunContext};
use kopsrun_steps::create::local_balancer;
use kopsrun_steps::reconfigure::replace_files::check_restarts;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

/// The ConfigMaps that this operation updates itself.
const REWRITTEN: [&str; 3] = [
    "kube-system/kubeadm-config",
    "kube-system/kube-proxy",
    "kube-public/cluster-info",
];

/// Returns everything that the steps need, or all reasons to refuse the new endpoint.
pub(super) fn decide(cx: &RunContext, state: &ClusterState) -> PlanResult<EndpointFindings> {
    let site = &cx.site;
    let spec = ClusterSpec::read(site)?;
    let Some(drift) = compare_endpoint(site, state.configured_endpoint()?, &spec)? else {
        return Err(OperationReport::done("the cluster has the inventory's API endpoint").into());
    };
    let new = require_endpoint(&spec.endpoint.host_and_port())?;

    let published = state.api_endpoint();
    let nodes = state.nodes();
    let mut former = drift.former;
    former.extend(published?.and_then(host_and_port));
    former.remove(&new);
    let all = nodes?;
    let nodes = state.compute_once(&["nodes_by_host"], || node::map_all_hosts(site, all))?;

    let control_plane = nodes.keys().filter(|host| spec.is_control_plane(host));
    let servers = collect_all(control_plane.map(|host| require_api_server(state.host(host))))?;
    let served: Vec<_> = servers.iter().filter_map(|one| one.certificate).collect();
    let ports = servers.iter().map(|one| (one.host.to_owned(), one.port));

    let context = EndpointContext {
        cx: cx.clone(),
        spec,
        new,
        former,
        nodes: nodes.clone(),
        control_plane_ports: ports.collect(),
        proof: OnceLock::new(),
    };
    collect_all(
        nodes
            .keys()
            .map(|host| context.check_node(state.host(host), &served)),
    )?;

    Ok(EndpointFindings {
        notes: context.list_notes(state)?,
        context: Arc::new(context),
    })
}

fn require_endpoint(wanted: &str) -> Result<ServerAddress, OperationError> {
    let new = parse_endpoint(wanted).filter(|new| format_address(new) == wanted);
    new.ok_or_else(|| {
        OperationError::new(format!(
            "the inventory's API endpoint {wanted} must be a name or an address, with a port"
        ))
    })
}

/// The running API server of one host.
struct ServingApiServer<'a> {
    host: &'a str,
    port: u16,
    /// Its certificate in DER, or `None` if that can't be fetched.
    certificate: Option<&'a [u8]>,
}

fn require_api_server(host: ClusterHost<'_>) -> PlanResult<ServingApiServer<'_>> {
    let Some((address, port)) = control_plane::api_address(host.machine()?) else {
        let why = OperationError::new(format!("the API server on {} is not running", host.name));
        return Err(why
            .hint(suggest_command("see what to do", "kopsrun doctor"))
            .into());
    };
    Ok(ServingApiServer {
        host: host.name,
        port,
        certificate: host.certificate_of_server(&address, port)?,
    })
}

/// Refuses a kubelet's kubeconfig in which the server can't be replaced.
fn require_server_line(name: &str, credentials: &HostCredentials) -> Result<(), OperationError> {
    let kubeconfig = credentials.machine.kubelet_kubeconfig();
    let has_line = credentials
        .find_named(&kubeconfig)
        .is_some_and(|(_, file)| {
            let text = String::from_utf8_lossy(file.found.bytes.expose());
            node::kubeconfig::value(&text, "server").is_some()
        });
    if has_line {
        return Ok(());
    }
    Err(OperationError::new(format!(
        "{name}: {kubeconfig} has no line that begins with `server:`"
    )))
}

/// Returns the paths of the files of other software that have one of the addresses.
fn list_mentioning_files<'a>(
    credentials: &'a HostCredentials,
    addresses: &[String],
) -> Vec<&'a str> {
    let mentions = credentials.foreign.iter().filter(|(path, file)| {
        let text = String::from_utf8_lossy(file.found.bytes.expose());
        // Static pod manifests contain their node's address for other reasons.
        mentions_any(&text, addresses)
            && (!path.starts_with(KUBE_DIR) || node::kubeconfig::value(&text, "server").is_some())
    });
    mentions.map(|(path, _)| path.as_str()).collect()
}

impl EndpointContext {
    /// Refuses a host that can't move to the new endpoint. `served` are the certificates of the API
    /// servers, in DER.
    fn check_node(&self, host: ClusterHost<'_>, served: &[&[u8]]) -> PlanResult<()> {
        let route = self.check_route(host, served);
        let credentials = host.credentials()?;
        let (_, readers) = self.list_updates(credentials);

        PlanChecks::default()
            .and(&check_restarts(host.name, &credentials.machine, &readers))
            .and(&self.check_signing(host, credentials))
            .and(&require_server_line(host.name, credentials))
            .and(&route)
            .finish()
    }

    /// Refuses if the API server's certificate lacks the endpoint's names, and can't get them.
    fn check_signing(
        &self,
        host: ClusterHost<'_>,
        credentials: &HostCredentials,
    ) -> PlanResult<()> {
        if let Some(path) = self.find_outdated_certificate(credentials) {
            // This is a dry run: the step signs again.
            host.certificate_with_names(path, &self.list_names())?;
        }
        Ok(())
    }

    /// Refuses unless the host reaches this cluster at the new endpoint, or can get a local load
    /// balancer there.
    fn check_route(&self, host: ClusterHost<'_>, served: &[&[u8]]) -> PlanResult<()> {
        let name = host.name;
        let new = format_address(&self.new);
        let refusal = match host.certificate_of_server(&self.new.0, self.new.1)? {
            Some(shown) if served.contains(&shown) => return Ok(()),
            Some(_) => OperationError::new(format!(
                "{name} finds another certificate at {new} than those of this cluster's API servers"
            ))
            .hint("the load balancer must pass TCP through, and not end TLS"),
            None if self.find_balancer_image(name).is_some() => {
                self.list_backends()?;
                return local_balancer::refuse_other_nginx(host);
            }
            None => OperationError::new(format!("{name} reaches no API server at {new}"))
                .hint("set up the load balancer, its name and the firewall first"),
        };
        Err(refusal.into())
    }

    /// Returns the notes about files and objects that keep the old address.
    fn list_notes(&self, state: &ClusterState) -> PlanResult<Vec<String>> {
        let addresses = self.former.iter().map(|(address, _)| address.clone());
        let addresses: Vec<_> = addresses.filter(|address| !is_loopback(address)).collect();
        let objects = state.objects_mentioning(&addresses)?;

        let mut hosts_by_path = BTreeMap::<_, Vec<_>>::new();
        for host in self.nodes.keys() {
            for path in list_mentioning_files(state.host(host).credentials()?, &addresses) {
                hosts_by_path.entry(path).or_default().push(host);
            }
        }

        let files = hosts_by_path
            .into_iter()
            .map(|(path, hosts)| format!("{path} on {}", list_some(hosts)));
        let objects = objects
            .iter()
            .filter(|object| object.kind != "ConfigMap" || !REWRITTEN.contains(&&*object.name))
            .map(|object| format!("the {} {}", object.kind, object.name));
        let mut notes: Vec<_> = files
            .chain(objects)
            .map(|what| format!("not changed, and has the old address: {what}"))
            .collect();
        notes.push(
            "kubeconfigs outside the cluster and the service account issuer stay as they are"
                .to_owned(),
        );
        Ok(notes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_cluster::machine::layout::KUBELET_KUBECONFIG;
    use kopsrun_facts::certs::test_pki::make_credentials;
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::TestCluster;

    #[test]
    fn endpoint_must_be_an_address_with_a_port() {
        assert!(require_endpoint("api.example.org:6443").is_ok());
        assert!(require_endpoint("https://api.example.org:6443").is_err());
    }

    #[test]
    fn a_kubeconfig_in_json_is_refused() {
        let check = |text: &str| {
            require_server_line("node1", &make_credentials(&[(KUBELET_KUBECONFIG, text)]))
        };
        assert!(check("clusters:\n- cluster:\n    server: https://lb:6443\n").is_ok());

        let json = r#"{"clusters": [{"cluster": {"server": "https://lb:6443"}}]}"#;
        let text = check(json).expect_err("a refusal").message;
        assert!(
            text.contains("has no line that begins with `server:`"),
            "{text}"
        );
    }

    #[test]
    fn a_load_balancer_that_ends_tls_is_refused() {
        let cluster = TestCluster::new();
        let context = EndpointContext {
            cx: cluster.cx.clone(),
            spec: ClusterSpec::read(&cluster.cx.site).expect("a spec"),
            new: ("lb".to_owned(), 6443),
            former: Default::default(),
            nodes: BTreeMap::new(),
            control_plane_ports: BTreeMap::new(),
            proof: OnceLock::new(),
        };
        let mut state = PlantedState::new(&cluster.cx);
        let key = ["hosts", "node4", "server_certificates", "lb", "6443"];
        state.plant(&key, Some(b"shown".to_vec()));

        state.result(|state| context.check_route(state.host("node4"), &[b"shown"]));
        let text = state.refusal(|state| context.check_route(state.host("node4"), &[b"other"]));
        assert!(
            text.contains("node4 finds another certificate at lb:6443"),
            "{text}"
        );
    }
}
