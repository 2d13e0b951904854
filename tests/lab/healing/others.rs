//! The documented lives of Digital Mobius and of magnum-auto-healer, from their own settings. Their clouds are stand-ins; the machines and
//! the cluster are real.

use super::HealDaemon;
use crate::machines::kubernetes::KubeCluster;
use crate::stand_in::{StandIn, StandInApi};
use crate::{digitalocean, openstack};
use serde_json::Value;
use std::process::{Child, Command};
use tokio::runtime::Runtime;

/// What listens on this machine's loopback listens on that of the lab's network too.
struct LoopbackBridge([Child; 2]);

impl LoopbackBridge {
    fn new<A: StandInApi>(cluster: &KubeCluster, cloud: &StandIn<A>) -> Self {
        let port = cloud.url.rsplit(':').next().expect("a port");
        let socket = cluster.0.home().join(format!("{port}.sock"));
        let socket = socket.display();
        let mut here = Command::new("socat");
        here.arg(format!("UNIX-LISTEN:{socket},fork"))
            .arg(format!("TCP:127.0.0.1:{port}"));
        let mut there = cluster.0.inside("socat");
        there
            .arg(format!("TCP-LISTEN:{port},bind=127.0.0.1,fork,reuseaddr"))
            .arg(format!("UNIX-CONNECT:{socket}"));
        Self([here, there].map(|mut socat| socat.spawn().expect("socat")))
    }
}

impl Drop for LoopbackBridge {
    fn drop(&mut self) {
        for socat in &mut self.0 {
            socat.kill().ok();
            socat.wait().ok();
        }
    }
}

/// The cloud's own controller would have written this when the node joined: an id, which can't be changed later, and labels.
fn belongs_to_a_cloud(cluster: &KubeCluster, node: &str, provider: &str, labels: &[(&str, &str)]) {
    let object = cluster.kubectl(&["get", "node", node, "-o", "json"]);
    let mut object: Value = serde_json::from_str(&object).expect("a node");
    object["spec"]["providerID"] = provider.into();
    let meta = object["metadata"].as_object_mut().expect("an object");
    for made_by_the_server in ["uid", "resourceVersion", "creationTimestamp"] {
        meta.remove(made_by_the_server);
    }
    for (name, value) in labels {
        meta["labels"][name] = (*value).into();
    }
    cluster.kubectl(&["delete", "node", node]);
    cluster.apply(&object.to_string());
}

/// Settings of theirs as ours, with a few words exchanged: to act, and to be quicker than anybody would want it.
fn imported(cluster: &KubeCluster, file: &str, exchange: &[(&str, &str)]) -> String {
    let ran = cluster.0.bare(&["heal", "import", file]);
    let mut text = ran.says(0, &["mode: plan"]).stdout.clone();
    let quick = "mode: act\nbrake: {sick: 2, cooldown: 1s, per_hour: 50}";
    let often = (
        "\n    grace: ",
        "\n    attempts: {max: 9, backoff: 1s}\n    grace: ",
    );
    for (from, to) in [("mode: plan", quick), often].iter().chain(exchange) {
        assert!(text.contains(from), "no {from} in {text}");
        text = text.replace(from, to);
    }
    text
}

fn has_gone(cluster: &KubeCluster, node: &str) {
    cluster.until("the node of the old machine has gone", || {
        let get = ["get", "node", node, "--ignore-not-found", "-o", "name"];
        cluster.kubectl(&get).is_empty()
    });
}

/// What stays silent for `DELAY_NODE_CREATION` is recycled: deleted in its pool, with another one in its place.
pub fn a_silent_node_of_digitalocean_is_recycled(cluster: &KubeCluster) {
    let runtime = Runtime::new().expect("a runtime");
    let cloud = runtime.block_on(digitalocean::start(3));
    let _bridge = LoopbackBridge::new(cluster, &cloud);
    let (id, droplet) = cloud.with(|cloud| {
        cloud.nodes[2].name = "node6".to_owned();
        (cloud.nodes[2].id.clone(), cloud.nodes[2].droplet)
    });
    let labels = [
        ("doks.digitalocean.com/node-pool-id", digitalocean::POOL),
        ("doks.digitalocean.com/node-id", &id),
    ];
    belongs_to_a_cloud(
        cluster,
        "node6",
        &format!("digitalocean://{droplet}"),
        &labels,
    );
    let environment = format!(
        "DIGITAL_OCEAN_CLUSTER_ID={}\nDELAY_NODE_CREATION=3s\n",
        digitalocean::CLUSTER
    );
    cluster.0.write("mobius.env", &environment);
    let url = format!("url: {}\n        kind: digitalocean", cloud.url);
    let settings = imported(
        cluster,
        "mobius.env",
        &[("every: 15s", "every: 1s"), ("kind: digitalocean", &url)],
    );
    cluster.0.run(&["kill", "node6"]);
    let token = [("DIGITAL_OCEAN_TOKEN", digitalocean::TOKEN)];
    let daemon = HealDaemon::with(cluster, "mobius", &settings, &token);
    daemon.until_said("the machine was replaced");
    has_gone(cluster, "node6");
    daemon.kill();
    let changes = cloud.changes();
    let [deleted] = &changes[..] else {
        panic!("once, and not again with each event: {changes:?}");
    };
    assert!(
        deleted.starts_with("DELETE ") && deleted.ends_with(&id),
        "{deleted}"
    );
}

const MAGNUM: &str = "\
cluster-name: c418
monitor-interval: 1s
check-delay-after-add: 1s
rebuild-delay-after-reboot: 4s
healthcheck:
  master:
  - {type: Endpoint, params: {unhealthy-duration: 5s, protocol: HTTPS, port: 6443, endpoints: [/healthz], ok-codes: [200]}}
  worker:
  - {type: NodeCondition, params: {unhealthy-duration: 1s, types: [Ready], ok-values: ['True']}}
openstack:
  auth-url: URL
  application-credential-id: ID
  region: RegionOne
";

/// First the server is restarted. When that doesn't help it is taken out of its group, which gets another one. Magnum is told what is unwell.
pub fn a_silent_worker_of_magnum_is_restarted_and_then_rebuilt(cluster: &KubeCluster) {
    let runtime = Runtime::new().expect("a runtime");
    let cloud = runtime.block_on(openstack::start());
    let _bridge = LoopbackBridge::new(cluster, &cloud);
    let server = cloud.with(|cloud| {
        cloud.servers[3].name = "node5".to_owned();
        cloud.servers[3].id.clone()
    });
    belongs_to_a_cloud(cluster, "node5", &format!("openstack:///{server}"), &[]);
    let label = "node-role.kubernetes.io/control-plane=";
    cluster.kubectl(&["label", "node", "node1", "node2", "node3", label]);
    let theirs = MAGNUM
        .replace("URL", &cloud.url)
        .replace("ID", openstack::CREDENTIAL);
    cluster.0.write("magnum.yml", &theirs);
    let settings = imported(cluster, "magnum.yml", &[]);
    cluster.0.run(&["kill", "node5"]);
    let secret = [("OS_APPLICATION_CREDENTIAL_SECRET", openstack::PASSWORD)];
    let daemon = HealDaemon::with(cluster, "magnum", &settings, &secret);
    daemon.until_said("the machine was replaced");
    has_gone(cluster, "node5");
    cluster.until("Magnum knows that all is well again", || {
        cloud.with(|cloud| cloud.health.0 == "HEALTHY")
    });
    daemon.kill();
    let ends = |end: &str| {
        cloud
            .changes()
            .iter()
            .position(|change| change.ends_with(end))
    };
    let (restarted, rebuilt) = (ends("/action"), ends("/actions/resize"));
    assert!(
        restarted.is_some() && restarted < rebuilt,
        "{:?}",
        cloud.changes()
    );
    assert!(cloud.with(|cloud| cloud.servers.iter().all(|one| one.id != server)));
}
