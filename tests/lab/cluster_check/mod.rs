//! Whether a whole cluster works, asked of the cluster itself with kubectl, etcdctl, openssl and systemctl. Nothing of kopsrun's is used or
//! believed: an operation may have done all that it meant to, and the cluster is down.
#![allow(clippy::print_stderr, reason = "a failed test shows what came before")]

mod etcd;
mod objects;
mod pods;
mod self_test;

use crate::machines::TestLab;
use crate::machines::kubernetes::KubeCluster;
use serde_json::Value;
use std::time::{Duration, Instant};

const HOST: &str = include_str!("host.sh");

/// Known fault (operations 8): etcd before 3.5.20 doesn't store a promotion (etcd#19557), and the lab has 3.5.16.
pub const STORED_LEARNER: &str = "the stored member list has it as a learner";

/// What a cluster should be.
pub struct ClusterCheck<'a> {
    lab: &'a TestLab,
    control_planes: Vec<String>,
    /// The hosts of the etcd members.
    members: Vec<String>,
    nodes: Vec<String>,
    /// Nodes that the scenario has killed or cut off. They must exist, and nothing else is asked of them.
    unreachable: Vec<String>,
    /// Findings that this scenario is known to have.
    known: Vec<&'static str>,
    /// How long a new pod may take to run, and then to go.
    pod_seconds: u32,
    /// How the addresses of the nodes begin.
    network: &'static str,
}

impl<'a> ClusterCheck<'a> {
    /// `planes` have the control plane and etcd, `nodes` are all that should be there.
    pub fn new(cluster: &'a KubeCluster, control_planes: &[&str], nodes: &[&str]) -> Self {
        Self::of(&cluster.0, control_planes, nodes)
    }

    pub fn of(lab: &'a TestLab, control_planes: &[&str], nodes: &[&str]) -> Self {
        let owned = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect();
        Self {
            lab,
            control_planes: owned(control_planes),
            members: owned(control_planes),
            nodes: owned(nodes),
            unreachable: Vec::new(),
            known: Vec::new(),
            pod_seconds: 30,
            network: "10.99.0",
        }
    }

    /// For an etcd without Kubernetes.
    pub fn of_etcd(lab: &'a TestLab, members: &[&str]) -> Self {
        Self::of(lab, members, &[])
    }

    /// For an etcd that is not on the control-plane nodes.
    pub fn with_members(mut self, members: &[&str]) -> Self {
        self.members = members.iter().map(|&name| name.to_owned()).collect();
        self
    }

    /// For a cluster that must work without these nodes.
    pub fn with_unreachable(mut self, nodes: &[&str]) -> Self {
        self.unreachable = nodes.iter().map(|&name| name.to_owned()).collect();
        self
    }

    /// For nodes that use a second interface.
    pub fn in_network(mut self, network: &'static str) -> Self {
        self.network = network;
        self
    }

    /// For a node whose processor is emulated.
    pub fn with_slow_pods(mut self) -> Self {
        self.pod_seconds = 180;
        self
    }

    /// Marks a fault that isn't mended yet. Everything else is still checked.
    pub fn with_known_fault(mut self, finding: &'static str) -> Self {
        self.known.push(finding);
        self
    }

    /// # Panics
    /// With all that is wrong.
    #[track_caller]
    pub fn assert_healthy(&self, after: &str) {
        let mut findings = self.findings();
        // After an outage, kube-proxy and other clients of Go wait up to a minute before they ask again. A kubelet learns only then that its
        // node is NotReady, and corrects that with its next report. A look that began earlier may last long, so the one that counts begins after that.
        let begin = Instant::now();
        let mut is_last = false;
        while !findings.is_empty() && !is_last {
            is_last = begin.elapsed() > Duration::from_secs(90);
            eprintln!("after {after}, not yet: {findings:?}");
            std::thread::sleep(Duration::from_secs(1));
            findings = self.findings();
        }
        assert!(findings.is_empty(), "after {after}: {findings:#?}");
    }

    /// Of the first part that has some: without what they need, the later ones fail anyway.
    fn findings(&self) -> Vec<String> {
        let parts: &[fn(&Self) -> Vec<String>] = if self.nodes.is_empty() {
            &[Self::etcd]
        } else if self.members.iter().any(|host| self.is_unreachable(host)) {
            // The members can't be compared, and `doctor` rightly finds much.
            &[Self::hosts, Self::objects, Self::pods]
        } else {
            &[
                Self::hosts,
                Self::objects,
                Self::etcd,
                Self::pods,
                Self::doctor,
            ]
        };
        let mut findings = parts.iter().map(|part| {
            let mut found = part(self);
            found.retain(|one| !self.known.iter().any(|known| one.contains(known)));
            found
        });
        findings.find(|found| !found.is_empty()).unwrap_or_default()
    }

    /// Asked last, and only whether it agrees.
    fn doctor(&self) -> Vec<String> {
        let ran = self.lab.kopsrun(&["doctor", "--output", "json"]);
        let all: Vec<Value> =
            serde_json::from_str(&ran.stdout).unwrap_or_else(|error| panic!("{error}: {ran}"));
        let counts = |one: &&Value| {
            // Hosts that have left stay in a scenario's inventory.
            let is_ours =
                one["about"] == "cluster" || self.nodes.iter().any(|node| one["about"] == **node);
            // Clock and disk are those of the machine that runs the lab; backups, runs left open, nodes that differ and
            // the number of voters are the scenario's choice. Losses and upgrades depend on those, and on its versions.
            let is_given = [
                "clock", "disk", "backup", "runs", "drift", "loss", "upgrade",
            ]
            .iter()
            .any(|what| one["what"] == *what)
                || one["message"].to_string().contains(" tolerate");
            let text = one.to_string();
            let is_expected = self.unreachable.iter().any(|node| text.contains(node));
            is_ours && !is_given && !is_expected && one["state"] != "fine"
        };
        all.iter()
            .filter(counts)
            .map(|one| format!("doctor: {}: {}", one["about"], one["message"]))
            .collect()
    }

    fn kubectl(&self, words: &[&str]) -> String {
        self.lab.patiently(&[&["kubectl"], words].concat())
    }

    fn read(&self, words: &[&str]) -> Value {
        let text = self.kubectl(&[words, &["-o", "json"]].concat());
        serde_json::from_str(&text).expect("JSON")
    }

    /// `node4` is at 10.99.0.14.
    fn address(&self, host: &str) -> String {
        let number = host.trim_start_matches("node").parse::<u32>();
        format!(
            "{}.{}",
            self.network,
            10 + number.expect("a host of the lab")
        )
    }

    fn is_unreachable(&self, host: &str) -> bool {
        self.unreachable.iter().any(|node| node == host)
    }

    fn reachable_nodes(&self) -> impl Iterator<Item = &String> {
        self.nodes.iter().filter(|node| !self.is_unreachable(node))
    }

    fn hosts(&self) -> Vec<String> {
        let nodes = self.reachable_nodes();
        nodes.flat_map(|host| self.host(host)).collect()
    }

    fn host(&self, host: &str) -> Vec<String> {
        let control_planes: Vec<String> = self
            .control_planes
            .iter()
            .map(|host| self.address(host))
            .collect();
        let is_control_plane = self.control_planes.iter().any(|plane| plane == host);
        let plane = if is_control_plane { "yes" } else { "" };
        let is_member = self.members.iter().any(|member| member == host);
        let etcd = if is_member { "etcd" } else { "" };
        let script = format!(
            "etcd={etcd}; plane={plane}; planes='{}'\n{HOST}",
            control_planes.join(" ")
        );
        let said = self.lab.sh(host, &script);
        said.lines().map(|line| format!("{host}: {line}")).collect()
    }
}

/// A condition of a node or of a pod.
fn is(object: &Value, condition: &str) -> bool {
    let conditions = object["status"]["conditions"].as_array();
    let mut conditions = conditions.into_iter().flatten();
    conditions.any(|one| one["type"] == condition && one["status"] == "True")
}
