//! A person's word counts until the last moment, and a cloud's word is no proof. The cloud is a stand-in: a script that answers from files.

use super::HealDaemon;
use super::messages::{MessageInbox, NOTIFY};
use crate::cluster_check::ClusterCheck;
use crate::machines::kubernetes::{KubeCluster, ONE_PLANE};

const CLOUD: &str = r#"case $(cat) in
*'"do":"closed"'*) touch asked; cat closed ;;
*'"do":"power"'*) echo '{"power": "running"}' ;;
*) touch ordered; echo '{"state": "done"}' ;;
esac"#;

const SETTINGS: &str = "
mode: act
every: 1s
brake: {sick: 3, at_once: 3, per_hour: 50}
clouds: {own: {kind: exec, command: [sh, cloud.sh]}}
rules:
- name: workers
  hosts: kube_node:!kube_control_plane
  grace: 0s
  healthy_for: 1s
  checks: [{kind: condition, for: 1s}, {kind: script, run: '[ ! -e /bad ]'}]
  isolate: {cordon: true, taint: 'unhealthy=true:NoSchedule'}
  steps: [{restart-service: kubelet, wait: 90s}, {replace: own, wait: 90s}]
";

#[test]
#[ignore = "make test-long"]
fn a_pause_a_veto_and_a_dry_run_do_what_they_say() {
    let cluster = KubeCluster::with_one_plane("lastword");
    let (lab, inbox) = (&cluster.0, MessageInbox::start(&cluster));
    let status = || lab.kopsrun(&["heal", "status"]).text();
    let is_tainted = |node| {
        cluster
            .kubectl(&["get", "node", node, "-o", "jsonpath={.spec.taints}"])
            .contains("unhealthy")
    };
    lab.write("cloud.sh", CLOUD);
    lab.write("closed", r#"{"closed": "updating"}"#);
    let dry_run = HealDaemon::start(
        &cluster,
        "dry",
        &SETTINGS.replace("mode: act", "mode: plan"),
    );
    dry_run.until_said("this daemon is now the leader");
    assert!(status().contains("no daemon with `mode: act`"));
    let daemon = HealDaemon::start(&cluster, "acts", &format!("{SETTINGS}{NOTIFY}"));
    daemon.until_said("this daemon is now the leader");
    dry_run.kill();

    // Its balancer is a pod, so without the runtime it reaches no API server.
    lab.sh("node4", "systemctl stop containerd; pkill nginx");
    lab.run(&["kill", "node5"]);
    lab.sh("node6", "touch /bad");
    cluster.until("node6 is isolated", || {
        cluster.cordoned("node6") && status().contains("verifying")
    });
    cluster.until("node6 waits", || {
        status()
            .lines()
            .any(|line| line.starts_with("node6") && line.contains("verifying"))
    });
    cluster.kubectl(&["uncordon", "node6"]);
    daemon.until_said("somebody uncordoned the node");
    cluster.until("the taint is gone", || !is_tainted("node6"));
    lab.sh("node6", "rm /bad");
    cluster.until("the runtime runs", || {
        lab.sh("node4", "systemctl is-active containerd; true") == "active"
    });

    cluster.until("the step waits for the cloud", || {
        lab.home().join("asked").exists()
    });
    lab.kopsrun(&["heal", "pause", "--message", "stop"])
        .says(0, &["is under way on node5"]);
    lab.write("closed", r#"{"closed": null}"#);
    daemon.until_said("is blocked by G2");
    assert!(!lab.home().join("ordered").exists());
    lab.succeed(&["heal", "resume"]);
    daemon.until_said("the machine was replaced");
    assert!(status().contains("node5"));
    lab.run(&["on", "node5"]);
    inbox.wait_for("node5: return the node to service: done");
    cluster.until("all is over", || status().contains("incidents     none"));
    assert!(!is_tainted("node5"));
    daemon.kill();
    ClusterCheck::new(&cluster, &["node1"], &ONE_PLANE).assert_healthy("healing");
}
