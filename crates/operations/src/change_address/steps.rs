//! The steps of an address change. Each can be repeated, and the last removes the host's mark.

use super::{AddressChange, MARK, files};
use kopsrun_backup::certificate::CertificateInfo;
use kopsrun_cluster::EtcdMember;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_facts::address_mentions::{find_mentions, read_mentioning_files};
use kopsrun_facts::api_route::endpoint_change::EndpointChange;
use kopsrun_facts::api_route::{NodeRoute, read_all};
use kopsrun_facts::configuration::update::FileUpdate;
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::etcd::etcd_service::read_instances;
use kopsrun_facts::etcd::status;
use kopsrun_facts::host::resolve_paths;
use kopsrun_facts::ports;
use kopsrun_facts::restart_mark::RestartMark;
use kopsrun_journal::EventSink;
use kopsrun_step_engine::fan_out::join_hosts;
use kopsrun_step_engine::host_addresses::is_ip;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::wording::{count_of, list_some};
use kopsrun_step_engine::{OperationError, PlanPart, host_files};
use kopsrun_steps::reconfigure::replace_files::{FileReplacement, RestartCourse};
use kopsrun_steps::route::balancers::UpdateBalancers;
use kopsrun_steps::route::move_endpoint::{self, EndpointMove};
use kopsrun_steps::{daemon_sets, supervise};
use kopsrun_tools::sign_certs::sign_with_names;
use std::collections::BTreeSet;
use std::slice;
use std::sync::Arc;
use std::time::Duration;

const HOSTS: &str = "/etc/hosts";
const PAUSE: Duration = Duration::from_secs(1);
/// A kubelet may wait five minutes before it starts a pod again that has crashed for long.
const ETCD_LIMIT: Duration = Duration::from_secs(360);
const API_SERVICE: &str = "/api/v1/namespaces/default/services/kubernetes";
/// kube-proxy writes its rules at least every 30 seconds.
const SERVICE_LIMIT: Duration = Duration::from_secs(45);

pub(super) fn plan_steps(change: &Arc<AddressChange>) -> PlanPart {
    let host = &change.host;
    let of_etcd = [
        StepDefinition::once("address-files", AddressChange::replace_files)
            .title(format!("Give {host} its new address"))
            .sentence("add it to the certificates, write it into the settings and kubeconfigs, and restart their readers"),
        StepDefinition::once("address-member", AddressChange::update_member)
            .title("Update the etcd member")
            .sentence("wait until etcd serves, and give the member its new peer URL"),
    ];
    let finish = StepDefinition::once("address-done", AddressChange::finish)
        .title("Finish the change")
        .sentence("name the objects that still have the old address, and wait until the Service kubernetes answers");

    let mut part = PlanPart::from_steps(of_etcd.map(|step| step.bind_context(change)));
    if change.is_control_plane {
        part = part.followed_by(plan_clients(change));
    }
    part.ends_with(Some(finish.bind_context(change)))
}

fn plan_clients(change: &Arc<AddressChange>) -> PlanPart {
    let start = StepDefinition::once("control-plane", AddressChange::start_control_plane)
        .title("Start the control plane")
        .sentence("correct /etc/hosts on all nodes, and wait until the API server is ready");
    let balancers = UpdateBalancers {
        cx: change.cx.clone(),
        without: None,
        with: None,
        later: None,
        former: change.former.clone(),
    };
    let clients = EndpointMove {
        cx: change.cx.clone(),
        leaving: list_some(&change.former),
        successor: Some(change.new.clone()),
        change: EndpointChange {
            old: change.former.clone(),
            new: change.new.clone(),
        },
    };
    PlanPart::from_steps([
        start.bind_context(change),
        balancers.best_effort_step(),
        move_endpoint::step(&Arc::new(clients)),
    ])
}

impl AddressChange {
    fn rewrite(&self, text: &str) -> String {
        files::rewrite_settings(text, &self.former, &self.new)
    }

    async fn replace_files(&self) -> Result<String, OperationError> {
        let remote = &self.cx.site.host(&self.host).await?;
        let all = self.former.iter().chain([&self.new]);
        let mark: String = all.map(|address| format!("{address}\n")).collect();
        remote
            .write(MARK, mark.as_bytes(), ["0644", "0", "0"])
            .await?;

        let instances = read_instances(remote).await?;
        let machine = &instances.machine;
        let mut updates = Vec::new();
        if let Some(member) = &instances.member {
            for path in files::list_certificates(machine, &member.settings) {
                let files = host_files::files(remote, &[&path]).await?;
                let old = files.get(&path);
                let old = old.and_then(|old| CertificateInfo::read(old.bytes.expose()));
                if !old.is_some_and(|old| old.covers_host(&self.new)) {
                    updates.push(sign_with_names(remote, &path, slice::from_ref(&self.new)).await?);
                }
            }
        }

        let mut paths = files::list_settings(machine);
        paths.extend(move_endpoint::list_kubeconfig_paths(remote, machine).await?);
        let paths = resolve_paths(remote, paths).await?;
        for (path, file) in &read_mentioning_files(remote, paths.values(), &self.former).await? {
            if let Ok(text) = str::from_utf8(file.bytes.expose()) {
                let text = self.rewrite(text);
                updates.extend(FileUpdate::if_needed(
                    path,
                    Some(file),
                    Some(text.as_bytes()),
                ));
            }
        }

        let mut readers = BTreeSet::new();
        if !updates.is_empty() {
            readers.extend(ComponentKind::ALL);
        }
        let replacement = FileReplacement {
            course: RestartCourse::ClusterDown,
            ..FileReplacement::new(&self.cx, remote, RestartMark::NewAddress)
        };
        replacement.run(&updates, readers).await?;
        Ok(format!("{} changed", count_of(updates.len(), "file")))
    }

    async fn update_member(&self) -> Result<String, OperationError> {
        let update = async || {
            let (etcd, _) = status::open(&self.cx.site).await?;
            for member in etcd.members().await? {
                let urls = member.peer_urls.iter();
                let peer_urls: Vec<String> = urls.map(|url| self.rewrite(url)).collect();
                if peer_urls != member.peer_urls {
                    let member = EtcdMember {
                        peer_urls,
                        ..member
                    };
                    etcd.update_member(&member).await?;
                }
            }
            Ok::<_, OperationError>(String::new())
        };
        let probe = async || Ok(update().await.map_err(|why| why.message));
        let on_timeout = |why| {
            OperationError::new(format!("etcd on {} doesn't serve: {why}", self.host))
                .hint(supervise::LOG_HINT)
        };
        let wait = self.cx.wait();
        wait.until("etcd", PAUSE, ETCD_LIMIT, probe, on_timeout)
            .await
    }

    async fn start_control_plane(&self) -> Result<String, OperationError> {
        let site = &self.cx.site;
        let (routes, _) = read_all(site, None).await;
        let corrections = routes
            .iter()
            .map(|route| Box::pin(self.correct_hosts(route)));
        let results = join_hosts(corrections.collect()).await;
        self.cx.check_cancelled()?;
        for (route, result) in routes.iter().zip(results) {
            match result {
                Ok(()) => {}
                Err(why) if route.host == self.host => return Err(why),
                // One broken worker must not keep the others at the old address.
                Err(why) => self.cx.warn(
                    Some(route.host.as_str()),
                    format!(
                        "{HOSTS} may still have the old address ({}): replace it there with {}",
                        why.message, self.new
                    ),
                ),
            }
        }

        supervise::start_control_planes(site, slice::from_ref(&self.host), self.cx.wait()).await?;
        Ok(String::new())
    }

    /// Gives the server's names the new address in the node's `/etc/hosts`.
    async fn correct_hosts(&self, route: &NodeRoute) -> Result<(), OperationError> {
        let remote = self.cx.site.host(&route.host).await?;
        let names = route.servers.iter().chain([&self.host]);
        let names: BTreeSet<String> = names.filter(|name| !is_ip(name)).cloned().collect();

        for file in host_files::files(&remote, &[HOSTS]).await?.values() {
            if let Ok(text) = str::from_utf8(file.bytes.expose()) {
                let text = files::rewrite_hosts(text, &names, &self.former, &self.new);
                let [mode, owner, group] = &file.rights();
                remote
                    .write(HOSTS, text.as_bytes(), [mode, owner, group])
                    .await?;
            }
        }
        Ok(())
    }

    async fn finish(&self) -> Result<String, OperationError> {
        if self.is_control_plane {
            self.warn_of_former_address().await?;
            // Until kube-proxy has restarted, the Service `kubernetes` leads to the old address.
            let kube = self.cx.kube().await?;
            daemon_sets::wait_for_rollouts(kube, supervise::START_LIMIT, self.cx.wait()).await?;
            self.check_api_service().await?;
        }
        self.cx.site.host(&self.host).await?.remove(MARK).await?;
        Ok(String::new())
    }

    /// Only warns, because some network add-ons serve a Service's address to pods alone.
    async fn check_api_service(&self) -> Result<(), OperationError> {
        let service = self.cx.kube().await?.object(API_SERVICE).await?;
        let service = service.unwrap_or_default();
        let Some(address) = service["spec"]["clusterIP"].as_str() else {
            return Ok(());
        };

        let remote = self.cx.site.host(&self.host).await?;
        let probe = async || {
            let connection = ports::connect_to_server(&remote, address, 443).await;
            Ok(connection.map_err(|why| why.message))
        };
        let on_timeout = |why| {
            OperationError::new(format!(
                "the Service kubernetes doesn't answer at {address} ({why}), so pods may not reach the API. Reboot each node where that stays so: kube-proxy then writes all its rules again"
            ))
        };
        let wait = self.cx.wait();
        let what = "the Service kubernetes";
        let answer = wait.until(what, PAUSE, SERVICE_LIMIT, probe, on_timeout);
        if let Err(why) = answer.await {
            self.cx.check_cancelled()?;
            self.cx.warn(Some(self.host.as_str()), why.message);
        }
        Ok(())
    }

    async fn warn_of_former_address(&self) -> Result<(), OperationError> {
        let (mut routes, _) = read_all(&self.cx.site, None).await;
        routes.retain(|route| !route.targets.is_disjoint(&self.former));
        if !routes.is_empty() {
            let text = format!(
                "the API endpoint still leads to the old address on {}: give its name the address {} in DNS",
                list_some(routes.iter().map(|route| &route.host)),
                self.new
            );
            self.cx.warn(None, text);
        }

        let former: Vec<String> = self.former.iter().cloned().collect();
        for object in find_mentions(self.cx.kube().await?, &former).await? {
            // Its list of the certificate's names does no harm.
            if object.name != "kube-system/kubeadm-config" {
                let text = format!(
                    "the {} {} has the old address: change it yourself",
                    object.kind, object.name
                );
                self.cx.warn(None, text);
            }
        }
        Ok(())
    }
}
