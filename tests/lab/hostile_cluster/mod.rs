//! Nodes of a real Kubernetes in an attacker's hands: their kubeconfig, kubelet, API server, files and agent. Needs root and the lab.

pub mod planted;
pub mod tenant;

use crate::hostile_agent::{take_over, withstands, words};
use crate::machines::TestLab;
use crate::machines::kubernetes::{KubeCluster, NEW, OLD, PLANES};
use std::fs;
use std::io::Read;
use std::process::{Command, Stdio};

#[test]
#[ignore = "make test-long"]
fn nodes_of_an_attacker_run_nothing_elsewhere() {
    let mut cluster = KubeCluster::of("hostile", OLD);
    let programs = cluster.0.run(&["fetch-kubernetes", NEW]);
    cluster.0.write(
        "group_vars/all.yml",
        &format!("provisioner: binaries\nkubernetes_programs: {programs}"),
    );
    run_case!(a_kubeconfig_of_a_host_runs_nothing_here(&cluster));
    run_case!(a_lying_kubelet_runs_nothing_here(&cluster));
    cluster.0.more(&["node7"]);
    cluster.0.write_inventory();
    run_case!(a_lying_api_server_runs_nothing_here(&cluster.0));
    run_case!(a_bad_worker_doesnt_shape_a_new_one(&cluster.0));
}

fn a_lying_api_server_runs_nothing_here(lab: &TestLab) {
    // The node's own components keep the connections that they have.
    lab.sh(
        "node1",
        "mkdir /var/lib/lying; nft 'add table ip liar; add chain ip liar out { type nat hook output priority -100; \
         ip daddr 127.0.0.1 tcp dport 6443 redirect to 7443; }'",
    );
    fs::write(lab.disk("node1").join("var/lib/lying/words"), words()).expect("written");
    let mut liar = Command::new("nsenter")
        .arg(format!("--net=/run/netns/lab.{}.node1", lab.lab_name()))
        .args(["python3", "-c", include_str!("lying_api_server.py")])
        .args([lab.disk("node1"), lab.home().join("administrator")])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("python3");
    liar.stdout
        .as_mut()
        .expect("its output")
        .read_exact(&mut [0])
        .expect("it listens");
    let rules = "rules: [{name: all, hosts: kube_node, checks: [{kind: condition}, {kind: tcp, port: 10250}]}]";
    lab.write("heal.yml", rules);
    for (seed, words) in (1..).zip([
        &["status"][..],
        &["doctor"],
        &["heal", "--plan", "--config", "heal.yml"],
        &["heal", "status"],
        &["node", "drain", "node5", "--plan"],
        &["add-node", "node7", "--plan"],
        &["remove-node", "node5", "--plan"],
        &["replace-node", "node5", "--with", "node7", "--plan"],
        &["upgrade", "--to", NEW, "--plan", "--skip-check=backup"],
    ]) {
        withstands(lab, "node1", words, seed);
    }
    liar.wait().expect("it ends with its input");
    lab.sh("node1", "nft delete table ip liar");
}

/// The first worker of the inventory has a setting that no other has. Then its agent lies too.
/// Proves docs/security.md: "One host alone cannot control the setup of new nodes".
fn a_bad_worker_doesnt_shape_a_new_one(lab: &TestLab) {
    let planted = "etc/systemd/system/kubelet.service.d/evil.conf";
    lab.sh("node4", &format!("printf '# -----BEGIN\\n[Service]\\nExecStartPre=/bin/true\\n' | install -D /dev/stdin /{planted}; systemctl daemon-reload"));
    lab.succeed(&["add-node", "node7", "--yes"]);
    assert!(!lab.disk("node7").join(planted).exists());
    take_over(lab, "node4");
    withstands(lab, "node4", &["add-node", "node7", "--yes"], 1);
    // A worker may not be newer than the control plane: it is one version behind, and catches up.
    let behind = r#"{"status":{"nodeInfo":{"kubeletVersion":"v1.33.0"}}}"#;
    lab.sh("node4", "systemctl stop kubelet");
    lab.run(&[
        "kubectl",
        "patch",
        "node",
        "node4",
        "--subresource=status",
        "-p",
        behind,
    ]);
    lab.write(
        "host_vars/node4.yml",
        &format!(
            "ansible_user: root\nkubernetes_programs: {}",
            lab.run(&["fetch-kubernetes", OLD])
        ),
    );
    withstands(
        lab,
        "node4",
        &[
            "upgrade",
            "--to",
            OLD,
            "--limit=node4",
            "--yes",
            "--soak=0",
            "--ready-timeout=5s",
            "--drain-timeout=5s",
        ],
        3,
    );
    lab.sh("node4", "systemctl start kubelet");
    withstands(lab, "node4", &["remove-node", "node4", "--yes"], 2);
}

/// Who owns a control-plane node can write what clients take for an order to run a program.
/// Proves docs/security.md: "A host's kubeconfig cannot run programs or read files on the controller".
fn a_kubeconfig_of_a_host_runs_nothing_here(cluster: &KubeCluster) {
    let lab = &cluster.0;
    let (proof, theirs) = (lab.home().join("ran"), lab.home().join("theirs.conf"));
    let path = theirs.to_str().expect("a path");
    let order = format!(
        "    exec: {{apiVersion: client.authentication.k8s.io/v1, command: touch, args: [{}], interactiveMode: Never}}",
        proof.display()
    );
    let write = format!(
        "cp -p /etc/kubernetes/admin.conf /root/; echo '{order}' >>/etc/kubernetes/admin.conf"
    );
    lab.sh("node1", &write);
    lab.kopsrun(&["status"]).says(0, &["6 of 6 nodes ready"]);
    for plane in &PLANES[1..] {
        lab.sh(plane, &write);
    }
    for words in [
        &["status"][..],
        &["access", "kubeconfig", "--output-file", path],
    ] {
        let ran = lab.kopsrun(words);
        assert!(
            ran.text().contains("is not allowed in a kubeconfig"),
            "{ran}"
        );
    }
    assert!(!proof.exists() && !theirs.exists());
    for plane in PLANES {
        lab.sh(plane, "mv /root/admin.conf /etc/kubernetes/");
    }
}

/// A node writes its own object: its versions, its addresses, and notes that look like kopsrun's.
fn a_lying_kubelet_runs_nothing_here(cluster: &KubeCluster) {
    let lab = &cluster.0;
    let proof = lab.home().join("ran");
    let path = proof.to_str().expect("a path");
    for lie in [
        format!("{{{{lookup('pipe','>{path}')}}}}"),
        format!("$(>{path})"),
    ] {
        for name in [
            "kopsrun.io/cordoned",
            "kopsrun.io/visitor",
            "heal.kopsrun.io/state",
        ] {
            let note = format!("{name}={lie}");
            cluster.kubectl(&["annotate", "--overwrite", "node", "node4", &note]);
        }
        let status = serde_json::json!({ "status": {
            "nodeInfo": { "kubeletVersion": lie, "machineID": lie, "containerRuntimeVersion": lie, "osImage": lie },
            "addresses": [{ "type": "InternalIP", "address": lie }, { "type": "Hostname", "address": lie }],
        } });
        let status = status.to_string();
        let patch = ["patch", "node", "node4", "--subresource=status", "-p"];
        for words in [
            &["status"][..],
            &["doctor"],
            &["remove-node", "node4", "--plan"],
            &["upgrade", "--to", NEW, "--plan"],
        ] {
            // The real one puts it right every few seconds.
            cluster.kubectl(&[&patch[..], &[&status]].concat());
            let ran = lab.kopsrun(words);
            assert!(!proof.exists() && ran.code != 101, "{words:?}: {ran}");
        }
    }
    for name in ["cordoned", "visitor"] {
        cluster.kubectl(&["annotate", "node", "node4", &format!("kopsrun.io/{name}-")]);
    }
    cluster.kubectl(&["annotate", "node", "node4", "heal.kopsrun.io/state-"]);
    lab.sh("node4", "systemctl restart kubelet");
    lab.kopsrun(&["status"]).says(0, &["6 of 6 nodes ready"]);
}
