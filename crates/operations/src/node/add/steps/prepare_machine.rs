//! Programs and settings come to all new machines at once. The cluster notices nothing.

use crate::engine::step::StepDefinition;
use crate::engine::{OperationStep, StepCheck, StepFailure};
use crate::node::add::choose_template::has_packages;
use crate::node::add::join_context::{JoinContext, NewNode};
use crate::node::add::node_files::{NodeFile, files_to_copy};
use crate::node::add::template_node::ContainerRuntime;
use crate::node::add::template_node::NodeProgram;
use crate::node::add::{credentials, kubeconfig};
use crate::node::copy_binary;
use crate::node::provisioner::NodeProvisioner;
use constcat::concat;
use kopsrun_backup::archive::digest;
use kopsrun_cluster::machine::layout::KUBE_DIR;
use kopsrun_cluster::quote;
use kopsrun_journal::{EventSink, RunEvent};
use kopsrun_safe_types::secret::Secret;
use serde_json::json;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

pub(super) fn step(work: &Arc<JoinContext>, hosts: &[String]) -> Box<dyn OperationStep> {
    let peer = &work.peer.remote.name;
    let sentence = match &work.provisioner {
        NodeProvisioner::Own(path) => format!("run the tag 'prepare' of {path}"),
        NodeProvisioner::Kubespray(_) => "nothing to do: kubespray prepares the machine".to_owned(),
        _ => format!(
            "install the container runtime, binaries and settings as on {peer}; start nothing"
        ),
    };
    StepDefinition::new(
        "prepare-machine",
        JoinContext::check_prepared,
        JoinContext::prepare,
    )
    .title(format!("Prepare {} for Kubernetes", hosts.join(", ")))
    .sentence(sentence)
    .bind_context(work)
}

impl JoinContext {
    /// The files that the machine gets from the peer. kubeadm writes its own.
    fn files_to_copy(&self, new_node: &NewNode) -> Result<Vec<NodeFile>, StepFailure> {
        let hosts = self.site.inventory.hosts();
        let others = hosts.iter().map(ToString::to_string);
        let others: Vec<String> = others
            .filter(|host| *host != new_node.host && *host != self.peer.remote.name)
            .collect();
        let all = files_to_copy(
            &self.peer.files,
            &self.adoption(new_node),
            &others,
            &std::collections::BTreeMap::new(),
        );
        let mut all =
            all.map_err(|why| StepFailure::new(format!("{}: {why}", self.peer.remote.name)))?;
        if self.provisioner == NodeProvisioner::Kubeadm {
            all.retain(|share| !share.path().starts_with("/var/lib/kubelet/"));
        }
        // A first worker: kube-proxy of a control-plane node asks the API server beside it, and a worker has none.
        if !self.plane && crate::node::planes(&self.site).contains(&self.peer.remote.name) {
            let server = self.cluster(new_node)?.server;
            for file in &mut all {
                if let NodeFile::File { path, content, .. } = file
                    && path.starts_with(concat!(KUBE_DIR, "/"))
                    && let Ok(text) = str::from_utf8(content.expose())
                    && let Some(own) = kubeconfig::value(text, "server")
                {
                    *content = Secret::new(text.replace(&own, &server).into_bytes());
                }
            }
        }
        Ok(all)
    }

    async fn check_prepared(&self) -> Result<StepCheck, StepFailure> {
        if self.is_kubesprays() {
            return Ok(StepCheck::Done("left to kubespray".to_owned()));
        }
        for new_node in &self.new_nodes {
            if self.is_node(new_node).await? {
                continue;
            }
            let adoption = self.adoption(new_node);
            let shares = self.files_to_copy(new_node)?;
            if !credentials::missing_files(&shares, &new_node.remote, &adoption)
                .await?
                .is_empty()
                || !self.lacks_programs(new_node).await?.is_empty()
            {
                return Ok(StepCheck::Needed);
            }
        }
        let peer = &self.peer.remote.name;
        Ok(StepCheck::Done(format!(
            "binaries and settings match {peer}"
        )))
    }

    /// All machines at once.
    async fn prepare(&self) -> Result<(), StepFailure> {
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
        let shares = self.files_to_copy(new_node)?;
        self.install_from_bundle(new_node).await?;
        let mut programs = Vec::new();
        for program in self.lacks_programs(new_node).await? {
            let local = self.fetch_binary(program).await?;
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
            (
                "node_has_bundle",
                json!(self.bundles.for_host(&new_node.host).is_some()),
            ),
            ("node_users", owners(1)),
            ("node_groups", owners(2)),
            (
                "container_runtime",
                json!(self.peer.runtime.map_or("", ContainerRuntime::name)),
            ),
        ];
        self.run_part(new_node, "prepare", vars).await?;
        let adoption = self.adoption(new_node);
        credentials::place(&shares, &new_node.remote, &self.peer.remote, &adoption).await
    }

    /// Programs of the peer that the machine hasn't, or has otherwise. With packages they come with those.
    async fn lacks_programs(&self, new_node: &NewNode) -> Result<Vec<&NodeProgram>, StepFailure> {
        let host = &new_node.host;
        if has_packages(&self.site, host) && self.bundles.for_host(host).is_none() {
            return Ok(Vec::new());
        }
        let paths: Vec<String> = self.peer.programs.iter().map(|p| quote(&p.path)).collect();
        let script = format!(
            r#"{}; for p in {}; do echo "$(sha256 "$p")  $p"; done"#,
            copy_binary::SHA256,
            paths.join(" ")
        );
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
    async fn fetch_binary(&self, program: &NodeProgram) -> Result<PathBuf, StepFailure> {
        let path = &program.path;
        let to = path.in_directory(&copy_binary::binary_cache_dir(&self.run));
        let _one = self.bringing.lock().await;
        if !to.exists() {
            self.run.emit(RunEvent::Progress {
                step: Some("prepare".to_owned()),
                text: format!("downloading {path} from {}", self.peer.remote.name),
                done: None,
                total: None,
            });
            copy_binary::download_binary(&self.peer.remote, path, &to).await?;
            let (sha256, _) = digest(&to)
                .map_err(|error| StepFailure::new(format!("{}: {error}", to.display())))?;
            if sha256 != program.sha256 {
                std::fs::remove_file(&to).ok();
                let peer = &self.peer.remote.name;
                return Err(StepFailure::new(format!(
                    "{path} from {peer} doesn't match the checksum that the host reported earlier"
                ))
                .hint(format!(
                    "if the binary was just being updated, run the command again; otherwise find out who is changing {peer}"
                )));
            }
        }
        Ok(to)
    }
}
