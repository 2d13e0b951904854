//! What people hear, through a webhook.

use super::HealDaemon;
use crate::cluster_check::ClusterCheck;
use crate::machines::kubernetes::{KubeCluster, ONE_PLANE};
use std::process::Child;

/// For the settings of a daemon.
pub const NOTIFY: &str = "notify: [{to: slack, url: 'http://127.0.0.1:9400/', about: [needs-human, network, recovered]}]\n";

const RECEIVER: &str = "
from http.server import *
class Receiver(BaseHTTPRequestHandler):
    def do_POST(self):
        with open('messages', 'ab') as file:
            file.write(self.rfile.read(int(self.headers['content-length'])) + b'\\n')
        self.send_response(204)
        self.end_headers()
HTTPServer(('127.0.0.1', 9400), Receiver).serve_forever()
";

/// Writes down what it is sent.
pub struct MessageInbox<'a>(&'a KubeCluster, Child);

impl<'a> MessageInbox<'a> {
    pub fn start(cluster: &'a KubeCluster) -> Self {
        let mut command = cluster.0.inside("python3");
        Self(
            cluster,
            command.args(["-c", RECEIVER]).spawn().expect("python3"),
        )
    }

    #[track_caller]
    pub fn wait_for(&self, words: &str) {
        let file = self.0.0.home().join("messages");
        self.0.until(words, || {
            std::fs::read_to_string(&file).is_ok_and(|text| text.contains(words))
        });
    }
}

impl Drop for MessageInbox<'_> {
    fn drop(&mut self) {
        self.1.kill().ok();
        self.1.wait().ok();
    }
}

const SETTINGS: &str = "
mode: act
every: 1s
brake: {sick: 3, at_once: 3, per_hour: 50}
rules:
- name: workers
  hosts: kube_node:!kube_control_plane
  grace: 0s
  healthy_for: 1s
  checks: [{kind: condition, for: 1s}]
  steps: [{notify: {}}, {reprovision: {}}]
";

#[test]
#[ignore = "it waits out an outage: make test-long"]
fn an_outage_is_announced_and_a_broken_node_is_set_up_again() {
    let cluster = KubeCluster::with_one_plane("messages");
    let (lab, inbox) = (&cluster.0, MessageInbox::start(&cluster));
    lab.sh("node1", "systemctl stop kube-apiserver");
    let daemon = HealDaemon::start(&cluster, "messages", &format!("{SETTINGS}{NOTIFY}"));
    inbox.wait_for("reaches no API server, so it heals no node");
    lab.sh("node1", "systemctl start kube-apiserver");
    inbox.wait_for("cluster: resolved");
    daemon.until_said("this daemon is now the leader");

    // Cut off from the API server and from all hosts, it touches nothing.
    let kubelets = || ONE_PLANE.map(|host| lab.sh(host, "systemctl show -p InvocationID kubelet"));
    let before = kubelets();
    lab.run(&[&["cut"], &ONE_PLANE[..]].concat());
    daemon.until_said("this daemon is no longer the leader");
    daemon.until_said("cannot read the cluster state");
    lab.run(&[&["heal"], &ONE_PLANE[..]].concat());
    cluster.until("it leads again", || {
        daemon
            .said()
            .matches("this daemon is now the leader\n")
            .count()
            > 1
    });
    assert_eq!(kubelets(), before);

    lab.sh("node5", "systemctl stop kubelet; rm /usr/local/bin/kubelet");
    inbox.wait_for("node5: rule workers asks for manual action");
    inbox.wait_for("node5: the node is healthy again");
    daemon.kill();
    ClusterCheck::new(&cluster, cluster.control_planes(), &ONE_PLANE)
        .assert_healthy("reprovisioning");
}
