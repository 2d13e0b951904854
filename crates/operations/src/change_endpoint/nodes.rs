//! The changes on the nodes: API server certificates, local load balancers and kubeconfigs.

use super::{EndpointContext, format_address};
use kopsrun_backup::certificate::CertificateInfo;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::kube::PORT;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_cluster::machine::layout::ADMIN_KUBECONFIG;
use kopsrun_facts::api_route::declared_endpoint::ServerAddress;
use kopsrun_facts::api_route::is_ready;
use kopsrun_facts::certs::host_credentials::HostCredentials;
use kopsrun_facts::configuration::update::FileUpdate;
use kopsrun_facts::machine::read_machine;
use kopsrun_facts::restart_mark::RestartMark;
use kopsrun_facts::spec::ApiEndpoint;
use kopsrun_facts::urls::{host_and_port, is_loopback};
use kopsrun_facts::{control_plane, node};
use kopsrun_step_engine::fan_out::try_join_hosts;
use kopsrun_step_engine::hint::suggest_command;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, PlanPart, StepCheck};
use kopsrun_steps::create::local_balancer;
use kopsrun_steps::reconfigure::replace_files::{FileReplacement, change_in_waves};
use kopsrun_steps::route::move_endpoint::reads_kubeconfig;
use kopsrun_steps::supervise::START_LIMIT;
use kopsrun_tools::sign_certs::sign_with_names;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The context of a step that moves the clients on these hosts to the new endpoint.
struct HostsToMove {
    context: Arc<EndpointContext>,
    hosts: Vec<String>,
}

/// Returns the kubeconfig `text` with each server replaced by the result of `choose`. If that is
/// `None`, the server is kept.
pub(crate) fn replace_servers(
    text: &str,
    choose: impl Fn(&ServerAddress) -> Option<ServerAddress>,
) -> String {
    let replace = |line: &str| {
        let value = line
            .trim_start()
            .strip_prefix("server:")?
            .split_whitespace()
            .next()?;
        let url = value.trim_matches(['"', '\'']);
        let new = choose(&host_and_port(url)?)?;
        Some(line.replacen(url, &format!("https://{}", format_address(&new)), 1))
    };
    text.split_inclusive('\n')
        .map(|line| replace(line).unwrap_or_else(|| line.to_owned()))
        .collect()
}

pub(super) fn plan_nodes(context: &Arc<EndpointContext>) -> PlanPart {
    let control_plane = context
        .control_plane_ports
        .keys()
        .map(|host| (host.as_str(), host.as_str(), vec![host.clone()]));
    let workers =
        Some(("workers", "the workers", context.list_workers())).filter(|all| !all.2.is_empty());
    PlanPart::from_steps(control_plane.chain(workers).map(|(id, name, hosts)| {
        StepDefinition::new(&format!("endpoint-{id}"), check, run)
            .title(format!("Move the clients on {name}"))
            .sentence("wait until the new endpoint answers there, write the kubeconfigs, and restart their readers")
            .bind_context(&Arc::new(HostsToMove { context: Arc::clone(context), hosts }))
    }))
}

async fn check(step: &HostsToMove) -> Result<StepCheck, OperationError> {
    let HostsToMove { context, hosts } = step;
    let checks = hosts.iter().map(async |name| {
        let host = Box::pin(HostCredentials::read(&context.cx.site, name)).await?;
        let remote = context.cx.site.host(name).await?;
        Ok::<_, OperationError>(
            !context.list_updates(&host).0.is_empty()
                || RestartMark::NewEndpoint.is_set(&remote).await?,
        )
    });
    Ok(StepCheck::done_if(
        !try_join_hosts(checks.collect()).await?.contains(&true),
        "",
    ))
}

async fn run(step: &HostsToMove) -> Result<(), OperationError> {
    let HostsToMove { context, hosts } = step;
    change_in_waves(
        hosts,
        async || context.cx.check_cancelled(),
        async |host| context.move_node(host).await,
    )
    .await
}

impl EndpointContext {
    fn prepare_replacement<'a>(&'a self, remote: &'a RemoteHost) -> FileReplacement<'a> {
        let node = self.nodes.get(&remote.name).map(String::as_str);
        FileReplacement {
            node,
            ..FileReplacement::new(&self.cx, remote, RestartMark::NewEndpoint)
        }
    }

    /// Returns the updates of the host's kubeconfigs, and the components that read those files.
    pub(super) fn list_updates(
        &self,
        host: &HostCredentials,
    ) -> (Vec<FileUpdate>, BTreeSet<ComponentKind>) {
        let name = &host.name;
        let own_port = self.control_plane_ports.get(name).copied();
        let of_kubelet = host.find_named(&host.machine.kubelet_kubeconfig());

        let mut updates = Vec::new();
        let mut all_readers = BTreeSet::new();
        for (path, file) in &host.files {
            let is_of_kubelet = of_kubelet.is_some_and(|(own, _)| own == path);
            let mut readers: BTreeSet<_> = host
                .machine
                .components
                .iter()
                .filter(|component| reads_kubeconfig(component, path))
                .map(|component| component.kind)
                .collect();
            if is_of_kubelet {
                readers.insert(ComponentKind::Kubelet);
            }

            let choose = |server: &ServerAddress| {
                let is_on_this_node = self.is_control_plane_address(name, server)
                    || is_loopback(&server.0) && own_port == Some(server.1);
                let is_in_this_cluster = self.former.contains(server)
                    || self
                        .control_plane_ports
                        .keys()
                        .any(|other| self.is_control_plane_address(other, server));
                match own_port {
                    // Components keep using their own node's API server, as with kubeadm: during an
                    // upgrade, the other API servers may be too old for them.
                    _ if is_on_this_node && !readers.is_empty() => None,
                    // No component reads this file, and it points to some other server.
                    _ if !is_in_this_cluster && readers.is_empty() => None,
                    // kopsrun takes the port of the API servers from this file.
                    Some(port) if path == ADMIN_KUBECONFIG && port != self.new.1 => {
                        Some(("127.0.0.1".to_owned(), port))
                    }
                    _ => Some(self.new.clone()),
                }
            };

            if let Ok(text) = str::from_utf8(file.found.bytes.expose())
                && let Some(update) = FileUpdate::if_needed(
                    path,
                    Some(&file.found),
                    Some(replace_servers(text, choose).as_bytes()),
                )
            {
                updates.push(update);
                all_readers.extend(readers);
            }
        }
        (updates, all_readers)
    }

    /// Returns the image of the local load balancer, or `None` if the host needs no such balancer.
    pub(super) fn find_balancer_image(&self, host: &str) -> Option<&str> {
        match &self.spec.endpoint {
            ApiEndpoint::LocalBalancer { image }
                if !self.control_plane_ports.contains_key(host) =>
            {
                Some(image)
            }
            _ => None,
        }
    }

    pub(super) fn list_backends(&self) -> Result<Vec<String>, OperationError> {
        let address = |(host, port): (&String, &u16)| {
            let why = format!(
                "the local load balancers need `ip` for {host} in the inventory, and its API server at port {PORT}"
            );
            match node::address(&self.cx.site, host) {
                Some(address) if *port == PORT => Ok(address),
                _ => Err(OperationError::new(why)),
            }
        };
        self.control_plane_ports.iter().map(address).collect()
    }

    fn has_names(&self, certificate: Option<CertificateInfo>) -> bool {
        certificate.is_some_and(|info| self.list_names().iter().all(|name| info.covers_host(name)))
    }

    /// Returns the path of the API server's certificate if it lacks the endpoint's names. Returns
    /// `None` if it has them, or if the host has no API server.
    pub(super) fn find_outdated_certificate<'a>(
        &self,
        host: &'a HostCredentials,
    ) -> Option<&'a str> {
        if !self.control_plane_ports.contains_key(&host.name) {
            return None;
        }

        let (path, file) = host.find_by_flag(ComponentKind::ApiServer, "tls-cert-file")?;
        let has_names = self.has_names(CertificateInfo::read(file.found.bytes.expose()));
        (!has_names).then_some(path.as_str())
    }

    pub(super) async fn check_names(&self) -> Result<StepCheck, OperationError> {
        for host in self.control_plane_ports.keys() {
            let remote = self.cx.site.host(host).await?;
            let served =
                control_plane::served_certificate(&remote, &read_machine(&remote).await?).await;
            if !self
                .has_names(served.and_then(|certificate| CertificateInfo::der(&certificate.der)))
            {
                return Ok(StepCheck::Needed);
            }
        }
        Ok(StepCheck::Done(format!(
            "all API servers show {}",
            self.new.0
        )))
    }

    pub(super) async fn add_names(&self) -> Result<(), OperationError> {
        for name in self.control_plane_ports.keys() {
            let host = Box::pin(HostCredentials::read(&self.cx.site, name)).await?;
            if let Some(path) = self.find_outdated_certificate(&host) {
                let remote = self.cx.site.host(name).await?;
                let update = sign_with_names(&remote, path, &self.list_names()).await?;
                self.prepare_replacement(&remote)
                    .run(&[update], BTreeSet::new())
                    .await?;
            }
        }

        let probe = async || {
            Ok(if self.check_names().await? != StepCheck::Needed {
                Ok(())
            } else {
                Err(String::new())
            })
        };
        let on_timeout = |_| {
            OperationError::new("an API server has not loaded its new certificate").hint(
                suggest_command("see which, and restart it", "kopsrun certs list"),
            )
        };
        self.cx
            .wait()
            .until(
                "the new certificates",
                Duration::from_secs(1),
                Duration::from_secs(120),
                probe,
                on_timeout,
            )
            .await
    }

    async fn move_node(&self, name: &str) -> Result<(), OperationError> {
        let host = HostCredentials::read(&self.cx.site, name).await?;
        let remote = &self.cx.site.host(name).await?;
        let new = format_address(&self.new);
        if let Some(image) = self.find_balancer_image(name)
            && !is_ready(remote, &self.new.0, self.new.1).await
        {
            local_balancer::write_files(remote, image, &self.list_backends()?).await?;
        }

        let probe = async || {
            let is_done = is_ready(remote, &self.new.0, self.new.1).await;
            Ok(if is_done { Ok(()) } else { Err(String::new()) })
        };
        let on_timeout = |_| {
            let hint = self
                .find_balancer_image(name)
                .map(|image| format!("check that the node can pull {image}"));
            OperationError::new(format!("{name} reaches no ready API server at {new}")).hints(hint)
        };
        self.cx
            .wait()
            .until(
                &format!("{new} to answer on {name}"),
                Duration::from_secs(1),
                START_LIMIT,
                probe,
                on_timeout,
            )
            .await?;

        let (updates, readers) = self.list_updates(&host);
        self.prepare_replacement(remote)
            .run(&updates, readers)
            .await
    }
}
