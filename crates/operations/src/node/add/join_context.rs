//! What is done to a machine until it is a node that takes pods.

use super::kubeconfig::{self, KubeconfigCluster};
use super::labels_taints::NodeMarks;
use super::node_files::{NodeFile, shares};
use super::template_node::{NodeProgram, TemplateNode};
use super::{credentials, inspect_machine};
use crate::engine::cluster_site::ClusterSite;
use crate::engine::poll::poll_until;
use crate::engine::tagged_playbook::{StepFileRun, vars};
use crate::engine::{StepCheck, StepFailure};
use crate::node::copy_binary;
use crate::node::kubespray;
use crate::node::provisioner::NodeProvisioner;
use crate::node::replace;
use crate::node::rewrite_settings::{HostSubstitution, NodeNames};
use crate::node::{api, maintenance_cordon, readiness};
use indexmap::IndexMap;
use jiff::SignedDuration;
use kopsrun_backup::archive::digest;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::kube::{KubeClient, Node, is_on, is_ready};
use kopsrun_cluster::quote;
use kopsrun_journal::{EventSink, RecordedRun, RunEvent};
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

pub(super) const STEP_FILE: &str = "add-node.yml";
/// How long kubeadm's token is good. A join takes a minute.
const INVITED: SignedDuration = SignedDuration::from_mins(15);
/// How long a kubelet may take at most to name itself to the cluster.
const APPEAR: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(300);
/// What kubeadm is given, on the machine: only root can read it, and it is taken away at once.
const JOIN: &str = "/run/kopsrun-join.yaml";
const JOIN_ACCESS: &str = "/run/kopsrun-join.conf";
/// The last mistake that a kubelet has told of, without the time and the line of its source.
const COMPLAINT: &str = r"journalctl -u kubelet -n 100 -o cat --no-pager | sed -n 's/^[EF][0-9][^]]*] //p' | tail -n 1 | cut -c -400";
const PRIVATE: [&str; 3] = ["0600", "root", "root"];
const SOCKET: &str = "kubeadm.alpha.kubernetes.io/cri-socket";

/// A machine on its way to be a node.
pub(super) struct NewNode {
    pub(super) host: String,
    /// Name and address in Kubernetes.
    pub(super) who: NodeNames,
    pub(super) remote: RemoteHost,
    /// `/etc/machine-id`
    pub(super) id: String,
    pub(super) marks: NodeMarks,
}

pub(super) struct JoinContext {
    pub(super) site: ClusterSite,
    pub(super) run: Arc<RecordedRun>,
    pub(super) kube: KubeClient,
    pub(super) peer: TemplateNode,
    /// The version of the peer's kubelet, and the socket of its container runtime as kubeadm noted it.
    pub(super) version: String,
    pub(super) socket: Option<String>,
    pub(super) provisioner: NodeProvisioner,
    /// They are of the control plane.
    pub(super) plane: bool,
    pub(super) new_nodes: Vec<NewNode>,
    /// Programs are brought here once, whoever needs them.
    pub(super) bringing: tokio::sync::Mutex<()>,
    /// How long a node may take until it is fit for work.
    pub(super) patience: Duration,
    pub(super) stop: CancellationToken,
}

impl JoinContext {
    fn parts(&self) -> StepFileRun<'_> {
        StepFileRun {
            site: &self.site,
            run: &self.run,
            file: match &self.provisioner {
                NodeProvisioner::Own(path) => path,
                _ => STEP_FILE,
            },
        }
    }

    fn is_kubesprays(&self) -> bool {
        matches!(self.provisioner, NodeProvisioner::Kubespray(_))
    }

    /// Find what is wrong with the step file while nothing has been changed yet.
    pub(super) fn check_step_file(&self) -> Result<(), StepFailure> {
        if self.is_kubesprays() {
            return Ok(());
        }
        let last = match self.provisioner {
            NodeProvisioner::Kubeadm => "join",
            _ => "start",
        };
        for new_node in &self.new_nodes {
            for part in ["prepare", last] {
                self.parts().check(&new_node.host, part, IndexMap::new())?;
            }
        }
        Ok(())
    }

    pub(super) fn adoption(&self, new_node: &NewNode) -> HostSubstitution {
        HostSubstitution {
            from: self.peer.who.clone(),
            to: new_node.who.clone(),
        }
    }

    /// The files that the machine gets from the peer. kubeadm writes its own.
    fn shares(&self, new_node: &NewNode) -> Result<Vec<NodeFile>, StepFailure> {
        let hosts = self.site.inventory.hosts();
        let others = hosts.iter().map(ToString::to_string);
        let others: Vec<String> = others
            .filter(|host| *host != new_node.host && *host != self.peer.remote.name)
            .collect();
        let all = shares(&self.peer.files, &self.adoption(new_node), &others);
        let mut all =
            all.map_err(|why| StepFailure::new(format!("{}: {why}", self.peer.remote.name)))?;
        if self.provisioner == NodeProvisioner::Kubeadm {
            all.retain(|share| !is_kubeadms(share.path()));
        }
        Ok(all)
    }

    // --- the machine

    pub(super) async fn check_prepared(&self) -> Result<StepCheck, StepFailure> {
        if self.is_kubesprays() {
            return Ok(StepCheck::Done("kubespray does that".to_owned()));
        }
        for new_node in &self.new_nodes {
            if self.is_node(new_node).await? {
                continue;
            }
            let adoption = self.adoption(new_node);
            let shares = self.shares(new_node)?;
            if !credentials::missing(&shares, &new_node.remote, &adoption)
                .await?
                .is_empty()
                || !self.lacks_programs(new_node).await?.is_empty()
            {
                return Ok(StepCheck::Needed);
            }
        }
        let peer = &self.peer.remote.name;
        Ok(StepCheck::Done(format!(
            "programs and settings are as on {peer}"
        )))
    }

    /// All machines at once.
    pub(super) async fn prepare(&self) -> Result<(), StepFailure> {
        let each = self
            .new_nodes
            .iter()
            .map(|new_node| self.prepare_one(new_node));
        futures::future::try_join_all(each).await.map(drop)
    }

    async fn prepare_one(&self, new_node: &NewNode) -> Result<(), StepFailure> {
        if self.is_node(new_node).await? {
            return Ok(());
        }
        let shares = self.shares(new_node)?;
        let mut programs = Vec::new();
        for program in self.lacks_programs(new_node).await? {
            let local = self.bring(program).await?;
            programs.push(json!({ "src": local, "dest": program.path }));
        }
        let owners = |index: usize| {
            let rights = shares.iter().flat_map(|share| match share {
                NodeFile::File { rights, .. } => vec![rights],
                NodeFile::Sibling(s) => vec![&s.rights, &s.key_rights],
            });
            let owners: BTreeSet<&String> = rights.map(|rights| &rights[index]).collect();
            let named = |owner: &&&String| **owner != "root" && owner.parse::<u32>().is_err();
            json!(owners.iter().filter(named).collect::<Vec<_>>())
        };
        let links = self.peer.links.iter();
        let links = links.map(|(path, to)| json!({ "path": path, "to": to }));
        let vars = [
            ("node_programs", json!(programs)),
            ("node_links", json!(links.collect::<Vec<_>>())),
            ("node_users", owners(1)),
            ("node_groups", owners(2)),
            (
                "container_runtime",
                json!(self.peer.runtime.as_deref().unwrap_or_default()),
            ),
        ];
        self.run_part(new_node, "prepare", vars).await?;
        let adoption = self.adoption(new_node);
        credentials::place(&shares, &new_node.remote, &self.peer.remote, &adoption).await
    }

    async fn run_part<const N: usize>(
        &self,
        new_node: &NewNode,
        part: &str,
        told: [(&str, Json); N],
    ) -> Result<(), StepFailure> {
        self.parts().run(&new_node.host, part, vars(told)).await
    }

    /// Programs of the peer that the machine hasn't, or has otherwise. With packages they come with those.
    async fn lacks_programs(&self, new_node: &NewNode) -> Result<Vec<&NodeProgram>, StepFailure> {
        let packages = (self.site.variable)(&new_node.host, "kubernetes_packages");
        if packages.is_some_and(|packages| !matches!(packages.as_str(), "" | "[]")) {
            return Ok(Vec::new());
        }
        let paths: Vec<String> = self.peer.programs.iter().map(|p| quote(&p.path)).collect();
        let script = format!("sha256sum {} 2>/dev/null; exit 0", paths.join(" "));
        let there = new_node.remote.script(&script).await?;
        let there: BTreeSet<(&str, &str)> = there
            .lines()
            .filter_map(|line| line.split_once("  "))
            .collect();
        let lacks = self
            .peer
            .programs
            .iter()
            .filter(|p| !there.contains(&(p.sha256.as_str(), &*p.path)));
        Ok(lacks.collect())
    }

    /// A program of the peer on this controller, with the content that was compared with other nodes'.
    async fn bring(&self, program: &NodeProgram) -> Result<PathBuf, StepFailure> {
        let path = &program.path;
        let to = path.in_directory(&copy_binary::binary_cache_dir(&self.run));
        let _one = self.bringing.lock().await;
        if !to.exists() {
            let text = format!("bringing {path} from {}", self.peer.remote.name);
            self.progress("prepare", text);
            copy_binary::download_binary(&self.peer.remote, path, &to).await?;
            let (sha256, _) = digest(&to)
                .map_err(|error| StepFailure::new(format!("{}: {error}", to.display())))?;
            if sha256 != program.sha256 {
                std::fs::remove_file(&to).ok();
                let peer = &self.peer.remote.name;
                return Err(StepFailure::new(format!(
                    "{peer} sent another {path} than it had said it has"
                ))
                .hint(format!("run it again if the program was just being replaced; otherwise find out who changes {peer}")));
            }
        }
        Ok(to)
    }

    fn progress(&self, step: &str, text: String) {
        self.run.emit(RunEvent::Progress {
            step: Some(step.to_owned()),
            text,
            done: None,
            total: None,
        });
    }

    // --- the node

    /// This very machine is a node that is ready.
    async fn is_node(&self, new_node: &NewNode) -> Result<bool, StepFailure> {
        let node = self.kube.node(&new_node.who.name).await?;
        Ok(node.is_some_and(|node| is_ready(&node) && is_on(&node, &new_node.id)))
    }

    /// What is left to do until it takes pods; none: nothing.
    async fn unmet_condition(&self, new_node: &NewNode) -> Result<Option<String>, StepFailure> {
        let name = &new_node.who.name;
        let node = self.kube.node(name).await?;
        let Some(node) = node.filter(|node| is_on(node, &new_node.id)) else {
            return Ok(Some(format!("the machine isn't the node {name} yet")));
        };
        if !new_node.marks.are_on(&node) {
            return Ok(Some(format!("{name} lacks labels or taints")));
        }
        if maintenance_cordon::is_held(&node) {
            return Ok(Some(format!("{name} is out of service")));
        }
        readiness::unmet_condition(&self.kube, name, &readiness::ReadinessConditions::default())
            .await
    }

    pub(super) async fn check_joined(
        &self,
        new_nodes: &[NewNode],
    ) -> Result<StepCheck, StepFailure> {
        for new_node in new_nodes {
            if self.unmet_condition(new_node).await?.is_some() {
                return Ok(StepCheck::Needed);
            }
        }
        let names: Vec<&str> = new_nodes.iter().map(|n| n.who.name.as_str()).collect();
        Ok(StepCheck::Done(match names.as_slice() {
            [one] => format!("{one} is ready"),
            all => format!("{} are ready", all.join(", ")),
        }))
    }

    pub(super) async fn join_nodes(&self, new_nodes: &[NewNode]) -> Result<(), StepFailure> {
        let each = new_nodes.iter().map(|new_node| self.join_one(new_node));
        // One that fails doesn't stop the others in the middle: kubeadm's token would stay.
        let results = futures::future::join_all(each).await;
        results.into_iter().collect()
    }

    /// A run that makes nodes keeps pods off it, since it appeared: it has never been in service.
    pub(super) fn is_being_made(&self, node: &Node) -> bool {
        let run = maintenance_cordon::holder(node)
            .and_then(|run| kopsrun_journal::summary(&self.site.runs, &run));
        run.is_some_and(|run| {
            [super::COMMAND, replace::COMMAND].contains(&run.meta.command.as_str())
        })
    }

    pub(super) async fn check_enlisted(&self) -> Result<StepCheck, StepFailure> {
        for new_node in &self.new_nodes {
            let node = self.kube.node(&new_node.who.name).await?;
            // Its marks come last: without them it may get pods that aren't meant for it.
            let is_done = |node| is_on(node, &new_node.id) && new_node.marks.are_on(node);
            if !node.as_ref().is_some_and(is_done) {
                return Ok(StepCheck::Needed);
            }
        }
        Ok(StepCheck::Done(
            "it runs, and the cluster knows it".to_owned(),
        ))
    }

    pub(super) async fn enlist_all(&self) -> Result<(), StepFailure> {
        let each = self.new_nodes.iter().map(|new_node| self.enlist(new_node));
        futures::future::try_join_all(each).await.map(drop)
    }

    /// The machine is a node that takes no pods yet.
    async fn enlist(&self, new_node: &NewNode) -> Result<(), StepFailure> {
        let registered = self.register(new_node).await;
        registered.and(self.remove_token(new_node).await)
    }

    async fn register(&self, new_node: &NewNode) -> Result<(), StepFailure> {
        let name = &new_node.who.name;
        let node = self.kube.node(name).await?;
        let node = node.filter(|node| is_on(node, &new_node.id));
        let is_new = node.as_ref().is_none_or(|node| self.is_being_made(node));
        if !node.is_some_and(|node| is_ready(&node)) {
            self.start_kubelet(new_node).await?;
        }
        self.appears(new_node).await?;
        // Before it is ready and gets pods that aren't meant for it. What is in service stays there.
        if is_new {
            maintenance_cordon::cordon_for_run(
                &self.kube,
                name,
                &maintenance_cordon::mark(&self.run),
            )
            .await?;
        }
        new_node.marks.put_on(&self.kube, name).await?;
        // Without it kubeadm doesn't upgrade the node, whoever has made it.
        if let Some(socket) = &self.socket {
            self.kube.set_annotation(name, SOCKET, socket).await?;
        }
        Ok(())
    }

    async fn join_one(&self, new_node: &NewNode) -> Result<(), StepFailure> {
        self.enlist(new_node).await?;
        if self.plane {
            api::serves(&self.site, &new_node.host, self.patience, &self.stop).await?;
            let settings = self.adoption(new_node).settings(&self.peer.kubeconfig);
            if let Some(own) = kubeconfig::value(&settings, "server") {
                self.turn_to(new_node, &own).await?;
            }
        } else if self.provisioner == NodeProvisioner::Kubeadm {
            // The balancer of the node's own runs only when its kubelet does.
            let server = self.cluster(new_node)?.server;
            self.turn_to(new_node, &server).await?;
        }
        let name = &new_node.who.name;
        let node = self.kube.node(name).await?;
        let is_new = node.is_some_and(|node| self.is_being_made(&node));
        self.approve_serving_certificate(new_node).await;
        let (wanted, begin) = (readiness::ReadinessConditions::default(), Instant::now());
        let step = format!("join-{}", new_node.host);
        let told = (step.as_str(), self.run.as_ref() as &dyn EventSink);
        loop {
            readiness::wait(&self.kube, name, &wanted, self.patience, told, &self.stop).await?;
            maintenance_cordon::release(&self.kube, name).await?;
            // A pod that every node needs may have come late.
            let Some(why) = self.unmet_condition(new_node).await? else {
                return Ok(());
            };
            if is_new {
                maintenance_cordon::cordon_for_run(
                    &self.kube,
                    name,
                    &maintenance_cordon::mark(&self.run),
                )
                .await?;
            }
            if begin.elapsed() > self.patience {
                return Err(StepFailure::new(why));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Its kubelet gets into the cluster.
    async fn start_kubelet(&self, new_node: &NewNode) -> Result<(), StepFailure> {
        // It may have started before its settings were there.
        if let (Some(runtime), false) = (&self.peer.runtime, self.is_kubesprays()) {
            let args = json!({ "name": format!("{runtime}.service"), "state": "restarted" });
            let task = new_node.remote.task("systemd", args);
            new_node.remote.run(task, IndexMap::new()).await?;
        }
        match &self.provisioner {
            NodeProvisioner::Kubeadm => {
                self.join_by_kubeadm(new_node).await?;
                // kubeadm starts the kubelet alone.
                let others = self.peer.services.iter().filter(|name| *name != "kubelet");
                self.start_services(new_node, others.collect()).await?;
            }
            // A step file of the operator's finds everything as ours does.
            NodeProvisioner::Binaries | NodeProvisioner::Own(_) => {
                self.certify(new_node).await?;
                self.start_services(new_node, self.peer.services.iter().collect())
                    .await?;
            }
            NodeProvisioner::Kubespray(kubespray) => {
                let (site, run) = (&self.site, &self.run);
                let playbook = match self.plane {
                    true => kubespray::PLANES,
                    false => kubespray::WORKERS,
                };
                let all = IndexMap::new;
                kubespray
                    .run(kubespray::FACTS, None, all(), (site, run))
                    .await?;
                let host = Some(new_node.host.as_str());
                kubespray.run(playbook, host, all(), (site, run)).await?;
            }
        }
        Ok(())
    }

    async fn start_services(
        &self,
        new_node: &NewNode,
        services: Vec<&String>,
    ) -> Result<(), StepFailure> {
        if services.is_empty() {
            return Ok(());
        }
        let services = [("node_services", json!(services))];
        self.run_part(new_node, "start", services).await
    }

    async fn appears(&self, new_node: &NewNode) -> Result<(), StepFailure> {
        let (name, limit) = (&new_node.who.name, APPEAR.min(self.patience));
        let look = async || {
            let node = self.kube.node(name).await?;
            let here = node.is_some_and(|node| is_on(&node, &new_node.id));
            Ok(here.then_some(()).ok_or(String::new()))
        };
        let late = |_| {
            StepFailure::new(format!(
                "the kubelet of {name} runs, but the cluster hasn't heard of it after {} s",
                limit.as_secs()
            ))
            .hint(format!(
                "see what it says: kopsrun exec {} -b -m command -a 'journalctl -u kubelet -n 50'",
                new_node.host
            ))
        };
        let waited = poll_until(look, (PAUSE, limit), &self.stop, late).await;
        if waited.is_err()
            && !self.stop.is_cancelled()
            && let Ok(complaint) = new_node.remote.script(COMPLAINT).await
            && !complaint.is_empty()
        {
            return waited.map_err(|late| late.hint(format!("it complained last: {complaint}")));
        }
        waited
    }

    /// The way into the cluster that the peer's kubelet has.
    fn cluster(&self, new_node: &NewNode) -> Result<KubeconfigCluster, StepFailure> {
        let text = self.adoption(new_node).settings(&self.peer.kubeconfig);
        // An API server whose etcd this kubelet will run isn't there yet.
        let has_own = self.plane && !self.peer.etcd_pod;
        let text = match has_own {
            true => text.as_str(),
            false => kubeconfig::of_worker(&self.peer.kubeconfig, &text, &new_node.who.address),
        };
        let read = |path: &str| {
            let file = self.peer.files.get(path)?;
            Some(file.bytes.expose().clone())
        };
        let mut cluster = KubeconfigCluster::read(text, read).ok_or_else(|| {
            StepFailure::new(format!(
                "{}: {} names no server or no authority",
                self.peer.remote.name, self.peer.kubeconfig_path
            ))
        })?;
        // On a worker that is its balancer, on a control plane its own API server.
        let of_plane = crate::node::planes(&self.site).contains(&self.peer.remote.name);
        if of_plane && !has_own && is_local(&cluster.server) {
            cluster.server = self.any_server()?;
        }
        Ok(cluster)
    }

    /// A certificate for the kubelet, whose key is made on the machine and stays there.
    async fn certify(&self, new_node: &NewNode) -> Result<(), StepFailure> {
        let (remote, name) = (&new_node.remote, &new_node.who.name);
        let dir = "/var/lib/kubelet/pki";
        let script = format!(
            "set -e; umask 077; mkdir -p -m 755 {dir}; cd {dir}\n\
             [ -s kopsrun.key ] || {{ openssl genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:2048 -out kopsrun.key.new 2>/dev/null; mv kopsrun.key.new kopsrun.key; }}\n\
             openssl req -new -key kopsrun.key -subj {}",
            quote(&format!("/O=system:nodes/CN=system:node:{name}"))
        );
        let request = remote.script(&script).await?;
        let signed = self.kube.sign_kubelet(name, &request).await?;
        remote
            .write(
                &format!("{dir}/kopsrun.crt"),
                signed.as_bytes(),
                PRIVATE,
                false,
            )
            .await?;
        // One file under a name with its time, and a link: so the kubelet finds and renews it.
        let script = format!(
            "set -e; umask 077; cd {dir}; f=kubelet-client-$(date -u +%Y-%m-%d-%H-%M-%S).pem\n\
             cat kopsrun.crt kopsrun.key >\"$f\"; ln -sfn \"$f\" {}; rm kopsrun.crt kopsrun.key",
            kubeconfig::CERTIFICATE
                .rsplit('/')
                .next()
                .unwrap_or_default()
        );
        remote.script(&script).await?;
        let credentials = ["client-certificate", "client-key"]
            .map(|key| format!("{key}: {}", kubeconfig::CERTIFICATE));
        let text = self.cluster(new_node)?.kubeconfig("kubelet", &credentials);
        remote
            .write(&self.peer.kubeconfig_path, text.as_bytes(), PRIVATE, false)
            .await?;
        Ok(())
    }

    async fn join_by_kubeadm(&self, new_node: &NewNode) -> Result<(), StepFailure> {
        let mut cluster = self.cluster(new_node)?;
        if is_local(&cluster.server) {
            cluster.server = self.any_server()?;
        }
        let token = self
            .kube
            .create_bootstrap_token(&new_node.who.name, INVITED)
            .await?;
        self.with_token(new_node, &cluster, token.expose()).await
    }

    /// What lets machines in doesn't outlive its use, whatever came of it, and whichever run made it.
    async fn remove_token(&self, new_node: &NewNode) -> Result<(), StepFailure> {
        if self.provisioner != NodeProvisioner::Kubeadm {
            return Ok(());
        }
        let revoked = self.kube.revoke_bootstrap_token(&new_node.who.name).await;
        new_node
            .remote
            .script(&format!("rm -f {JOIN} {JOIN_ACCESS}"))
            .await?;
        Ok(revoked?)
    }

    /// Its kubelet speaks to this API server.
    async fn turn_to(&self, new_node: &NewNode, server: &str) -> Result<(), StepFailure> {
        let script = format!(
            "grep -qF {} {path} || {{ sed -i {} {path} && systemctl restart kubelet; }}",
            quote(&format!("server: {server}")),
            quote(&format!("s|server: .*|server: {server}|")),
            path = quote(&self.peer.kubeconfig_path)
        );
        new_node.remote.script(&script).await?;
        Ok(())
    }

    async fn with_token(
        &self,
        new_node: &NewNode,
        cluster: &KubeconfigCluster,
        token: &str,
    ) -> Result<(), StepFailure> {
        let access = cluster.kubeconfig("joining", &[format!("token: {token}")]);
        let told = kubeconfig::join_configuration(
            &self.version,
            &new_node.who.name,
            &new_node.who.address,
            self.socket.as_deref(),
            JOIN_ACCESS,
        );
        let remote = &new_node.remote;
        remote
            .write(JOIN_ACCESS, access.as_bytes(), PRIVATE, false)
            .await?;
        remote.write(JOIN, told.as_bytes(), PRIVATE, false).await?;
        self.run_part(new_node, "join", [("kubeadm_config", json!(JOIN))])
            .await
    }

    /// The address of a control plane.
    fn any_server(&self) -> Result<String, StepFailure> {
        let planes = crate::node::planes(&self.site);
        let live = self.kube.host();
        let plane = live.as_ref().or(planes.first());
        let address = plane.and_then(|host| crate::node::address(&self.site, host));
        address
            .map(|address| format!("https://{address}:{}", kopsrun_cluster::kube::PORT))
            .ok_or_else(|| {
                StepFailure::new("the address of no control plane is known")
                    .hint("set `ip` of its hosts in the inventory")
            })
    }
}

/// The address is one of the machine itself.
fn is_local(server: &str) -> bool {
    let uri: Option<http::Uri> = server.parse().ok();
    let host = uri.as_ref().and_then(http::Uri::host);
    host.is_some_and(inspect_machine::is_loopback)
}

/// kubeadm writes what is there by itself.
fn is_kubeadms(path: &str) -> bool {
    path.starts_with("/var/lib/kubelet/")
}

/// The socket of the container runtime, as kubeadm noted it on a node.
pub(super) fn socket(node: &Node) -> Option<String> {
    node.metadata
        .annotations
        .as_ref()?
        .get(SOCKET)
        .filter(|socket| kubeconfig::is_plain(socket))
        .cloned()
}
