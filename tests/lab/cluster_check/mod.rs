//! Whether a whole cluster works, asked of the cluster itself with kubectl, etcdctl, openssl and systemctl. Nothing of kopsrun's is used or
//! believed: an operation may have done all that it meant to, and the cluster is down.

use crate::machines::TestLab;
use crate::machines::kubernetes::KubeCluster;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// How long a new pod may take to run, and then to go.
const SOON: &str = "--timeout=30s";

/// What a cluster should be.
pub struct ClusterCheck<'a> {
    lab: &'a TestLab,
    planes: Vec<String>,
    nodes: Vec<String>,
}

/// On each host: what should run does, also after a restart of the machine; it finds an API server by each of its ways; what ports show is
/// what lies on the disk; nothing is left behind.
const HOST: &str = r#"
starts() { case $(systemctl is-enabled "$1" 2>/dev/null) in enabled) return;; esac
  [ -e "/etc/kubernetes/manifests/$1.yaml" ] || echo "$1 wouldn't start with the machine"; }
shows() { [ -e "$2" ] || return 0
  shown=$(openssl s_client -connect "127.0.0.1:$1" </dev/null 2>/dev/null | openssl x509 -noout -fingerprint 2>/dev/null)
  [ "$shown" = "$(openssl x509 -noout -fingerprint -in "$2")" ] || echo "port $1 doesn't show $2"
  openssl verify -CAfile "$3" "$2" >/dev/null 2>&1 || echo "$2 isn't good with $3"; }
for part in containerd kubelet; do starts $part; systemctl is-active -q $part || echo "$part doesn't run"; done
if [ "$plane" ]; then
  for part in etcd kube-apiserver kube-controller-manager kube-scheduler; do
    starts $part; pgrep -x "$(printf %.15s $part)" >/dev/null || echo "$part doesn't run"; done
  shows 6443 /etc/kubernetes/ssl/apiserver.crt /etc/kubernetes/ssl/ca.crt
  [ -L /etc/kubernetes/pki ] || shows 6443 /etc/kubernetes/pki/apiserver.crt /etc/kubernetes/pki/ca.crt
  shows 2379 "/etc/ssl/etcd/ssl/member-$(hostname).pem" /etc/ssl/etcd/ssl/ca.pem
  shows 2379 /etc/kubernetes/pki/etcd/server.crt /etc/kubernetes/pki/etcd/ca.crt
fi
for server in $(sed -n 's/^ *server: //p' /etc/kubernetes/*.conf | sort -u); do
  [ "$(curl -sk --max-time 5 "$server/readyz")" = ok ] || echo "no API server answers at $server"; done
for file in /etc/kubernetes/*.conf /etc/nginx/nginx.conf; do [ ! -e "$file" ] || for at in $(grep -oE '10\.99\.0\.[0-9]+' "$file" | sort -u); do
  case " $planes " in *" $at "*) ;; *) echo "$file names $at, where no control plane is";; esac; done; done
[ ! -e /etc/nginx/nginx.conf ] || for at in $planes; do grep -qF "$at:" /etc/nginx/nginx.conf || echo "its balancer lacks $at"; done
for left in /run/kopsrun* /etc/kubernetes/kopsrun-restore/*.yaml /etc/kubernetes/kopsrun-restore/*.unit /var/lib/etcd/restoring* /var/lib/kopsrun-*; do
  [ ! -e "$left" ] || echo "$left is left behind"; done
[ "$(pgrep -xc etcd)" -le 1 ] || echo "more than one etcd runs"
exit 0"#;

/// In a pod: it answers at port 80, and at port 81 once it found what it looked for. Eight answers come from more than one node.
const SERVE: &str = "trap exit TERM; httpd -p 80 -h /etc\n";
const FIND: &str = r#"n=0
while [ $n -lt 8 ]; do
  [ "$at" ] || at=$(nslookup check.default.svc.cluster.local | sed -n 's/^Address: *\([0-9.]*\)$/\1/p')
  if [ "$at" ] && printf 'GET /passwd HTTP/1.0\r\n\r\n' | nc -w 2 "$at" 80 | grep -q root; then n=$((n + 1)); else n=0; sleep 0.3; fi
done
"#;

impl<'a> ClusterCheck<'a> {
    /// `planes` have the control plane and etcd, `nodes` are all that should be there.
    pub fn new(cluster: &'a KubeCluster, planes: &[&str], nodes: &[&str]) -> Self {
        Self::of(&cluster.0, planes, nodes)
    }

    pub fn of(lab: &'a TestLab, planes: &[&str], nodes: &[&str]) -> Self {
        let owned = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect();
        Self {
            lab,
            planes: owned(planes),
            nodes: owned(nodes),
        }
    }

    /// # Panics
    /// With all that is wrong.
    #[track_caller]
    pub fn is_content(&self, after: &str) {
        let begin = Instant::now();
        // After an operation leaders are elected and caches filled: a minute, and no more.
        let findings = loop {
            let findings = self.findings();
            if findings.is_empty() || begin.elapsed() > Duration::from_secs(60) {
                break findings;
            }
            std::thread::sleep(Duration::from_secs(1));
        };
        assert!(findings.is_empty(), "after {after}: {findings:#?}");
    }

    pub fn findings(&self) -> Vec<String> {
        let mut all = self.hosts();
        all.extend(self.objects());
        all.extend(self.etcd());
        // Without what they need pods are late anyway.
        if all.is_empty() {
            all.extend(self.pods());
        }
        all
    }

    fn kubectl(&self, words: &[&str]) -> String {
        self.lab.run(&[&["kubectl"], words].concat())
    }

    fn read(&self, words: &[&str]) -> Value {
        let text = self.kubectl(&[words, &["-o", "json"]].concat());
        serde_json::from_str(&text).expect("JSON")
    }

    /// `node4` is at 10.99.0.14.
    fn address(host: &str) -> String {
        let number = host.trim_start_matches("node").parse::<u32>();
        format!("10.99.0.{}", 10 + number.expect("a host of the lab"))
    }

    fn hosts(&self) -> Vec<String> {
        self.nodes.iter().flat_map(|host| self.host(host)).collect()
    }

    fn host(&self, host: &str) -> Vec<String> {
        let planes: Vec<String> = self.planes.iter().map(|host| Self::address(host)).collect();
        let is_plane = self.planes.iter().any(|plane| plane == host);
        let plane = if is_plane { "yes" } else { "" };
        let script = format!("plane={plane}; planes='{}'; {HOST}", planes.join(" "));
        let said = self.lab.sh(host, &script);
        said.lines().map(|line| format!("{host}: {line}")).collect()
    }

    /// What the API server has: the nodes and what is said of them, requests that nobody answers, where newcomers are sent.
    fn objects(&self) -> Vec<String> {
        let nodes = self.read(&["get", "nodes"]);
        let nodes = nodes["items"].as_array().expect("nodes");
        let name = |object: &Value| {
            object["metadata"]["name"]
                .as_str()
                .unwrap_or_default()
                .to_owned()
        };
        let there: BTreeSet<String> = nodes.iter().map(name).collect();
        let wanted: BTreeSet<String> = self.nodes.iter().cloned().collect();
        let mut found = Vec::new();
        if there != wanted {
            found.push(format!("the nodes are {there:?} instead of {wanted:?}"));
        }
        for node in nodes {
            let (host, text) = (name(node), node.to_string());
            if !is(node, "Ready") {
                found.push(format!("{host} isn't ready"));
            }
            if node["spec"]["unschedulable"] == true {
                found.push(format!("{host} is cordoned"));
            }
            // Healing remembers there for a day how often it has tried.
            let text = text.replace("heal.kopsrun.io/state", "");
            for left in ["kopsrun.io/", "out-of-service", "uninitialized"] {
                if let Some(at) = text.find(left) {
                    let rest: String = text[at..].chars().take(60).collect();
                    found.push(format!("{host} still has a mark: {rest}"));
                }
            }
            let labelled = text.contains("node-role.kubernetes.io/control-plane");
            if labelled && !self.planes.contains(&host) {
                found.push(format!("{host} has the role of a control plane"));
            }
        }
        for request in self.read(&["get", "csr"])["items"]
            .as_array()
            .expect("requests")
        {
            if request["status"]["conditions"].is_null() {
                found.push(format!("the certificate request {} waits", name(request)));
            }
        }
        for (namespace, map) in [
            ("kube-system", "kubeadm-config"),
            ("kube-public", "cluster-info"),
        ] {
            let words = [
                "get",
                "configmap",
                "-n",
                namespace,
                map,
                "--ignore-not-found",
                "-o",
                "yaml",
            ];
            let text = self.kubectl(&words);
            let parts = text.split(|c: char| !(c.is_ascii_digit() || c == '.'));
            for at in parts.filter(|part| part.starts_with("10.99.0.")) {
                if !self.planes.iter().any(|plane| Self::address(plane) == at) {
                    found.push(format!("{map} names {at}, where no control plane is"));
                }
            }
        }
        found
    }

    fn etcd(&self) -> Vec<String> {
        let first = &self.planes[0];
        let ask = |words: &[&str]| -> Value {
            let text = self.lab.etcdctl(first, &[words, &["-w", "json"]].concat());
            serde_json::from_str(&text).expect("JSON")
        };
        let members = ask(&["member", "list"]);
        let members = members["members"].as_array().expect("members");
        let mut found = Vec::new();
        let at: BTreeSet<String> = members
            .iter()
            .map(|member| {
                member["peerURLs"][0]
                    .as_str()
                    .unwrap_or_default()
                    .to_owned()
            })
            .collect();
        let wanted = self
            .planes
            .iter()
            .map(|host| format!("https://{}:2380", Self::address(host)));
        let wanted: BTreeSet<String> = wanted.collect();
        if at != wanted {
            found.push(format!(
                "the members of etcd are at {at:?} instead of {wanted:?}"
            ));
        }
        if members.iter().any(|member| member["isLearner"] == true) {
            found.push("a member of etcd is a learner".to_owned());
        }
        if !ask(&["alarm", "list"])["alarms"]
            .as_array()
            .is_none_or(Vec::is_empty)
        {
            found.push("etcd has an alarm".to_owned());
        }
        // At one revision, because the cluster goes on writing.
        let revision = ask(&["endpoint", "status", "--cluster"]);
        let revisions = revision.as_array().expect("members").iter();
        let revisions = revisions.filter_map(|one| one["Status"]["header"]["revision"].as_i64());
        let revision = revisions.min().unwrap_or_default().to_string();
        let hashes = ask(&["endpoint", "hashkv", "--cluster", "--rev", &revision]);
        let hashes = hashes.as_array().expect("members").iter();
        let hashes: BTreeSet<String> = hashes
            .map(|one| one["HashKV"]["hash"].to_string())
            .collect();
        if hashes.len() != 1 {
            found.push(format!("the members of etcd have other data: {hashes:?}"));
        }
        found
    }

    /// A fresh pod on every node, wherever others may not go. Where the cluster has Services, each finds one by its name, and behind
    /// it the pods on all nodes.
    fn pods(&self) -> Vec<String> {
        let dns = [
            "get",
            "service",
            "-n",
            "kube-system",
            "kube-dns",
            "--ignore-not-found",
            "-o",
            "name",
        ];
        let ask = match self.kubectl(&dns).trim() {
            "" => "",
            _ => FIND,
        };
        let shell = format!("{SERVE}{ask}httpd -p 81; while :; do sleep 9999 & wait; done");
        let service = json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": { "name": "check", "labels": { "app": "check" } },
            "spec": { "selector": { "app": "check" }, "ports": [{ "port": 80 }], "publishNotReadyAddresses": true },
        });
        let pods = self.nodes.iter().map(|node| {
            json!({
                "apiVersion": "v1", "kind": "Pod",
                "metadata": { "name": format!("check-{node}"), "labels": { "app": "check", "node": node } },
                "spec": {
                    "nodeSelector": { "kubernetes.io/hostname": node },
                    "tolerations": [{ "operator": "Exists" }],
                    "terminationGracePeriodSeconds": 0,
                    "containers": [{
                        "name": "check", "image": "lab/idle:1",
                        "command": ["/usr/local/bin/busybox", "sh", "-c", shell],
                        "readinessProbe": { "tcpSocket": { "port": 81 }, "periodSeconds": 1 },
                    }],
                },
            })
        });
        let list = json!({ "apiVersion": "v1", "kind": "List", "items": pods.chain([service]).collect::<Vec<_>>() });
        let file = self.lab.write("check.json", &list.to_string());
        self.kubectl(&["apply", "-f", file.to_str().expect("a path")]);
        let ready = [
            "kubectl",
            "wait",
            "pod",
            "-l",
            "app=check",
            "--for",
            "condition=Ready",
        ];
        let in_time = self.lab.attempt(&[&ready[..], &[SOON]].concat()).code == 0;
        let mut found = Vec::new();
        if !in_time {
            let pods = self.read(&["get", "pods", "-l", "app=check"]);
            let pods = pods["items"].as_array().expect("pods").iter();
            let late = pods.filter(|pod| !is(pod, "Ready"));
            found.extend(late.map(|pod| {
                let node = pod["metadata"]["labels"]["node"]
                    .as_str()
                    .unwrap_or_default();
                format!("{node} starts no new pod that works")
            }));
        }
        let delete = ["kubectl", "delete", "pod,service", "-l", "app=check"];
        if self.lab.attempt(&[&delete[..], &[SOON]].concat()).code != 0 {
            found.push("new pods don't end".to_owned());
            self.lab.attempt(&[&delete[..], &["--force"]].concat());
        }
        found
    }
}

/// A condition of a node or of a pod.
fn is(object: &Value, condition: &str) -> bool {
    let conditions = object["status"]["conditions"].as_array();
    let mut conditions = conditions.into_iter().flatten();
    conditions.any(|one| one["type"] == condition && one["status"] == "True")
}

/// Each invariant is broken once by hand and has to be reported.
#[test]
fn every_fault_is_reported() {
    const PLANES: [&str; 3] = ["node1", "node2", "node3"];
    const NODES: [&str; 6] = ["node1", "node2", "node3", "node4", "node5", "node6"];
    let cluster = KubeCluster::new("check");
    let (lab, check) = (&cluster.0, ClusterCheck::new(&cluster, &PLANES, &NODES));
    check.is_content("its making");
    let reports = |words: &str, broken: &str, mended: &str| {
        lab.sh("node3", broken);
        let findings = check.host("node3");
        assert!(
            findings.iter().any(|one| one.contains(words)),
            "{words}: {findings:?}"
        );
        lab.sh("node3", mended);
    };
    reports(
        "kube-scheduler wouldn't start with the machine",
        "systemctl disable -q kube-scheduler",
        "systemctl enable -q kube-scheduler",
    );
    reports(
        "kube-controller-manager doesn't run",
        "systemctl stop kube-controller-manager",
        "systemctl start kube-controller-manager",
    );
    reports(
        "port 6443 doesn't show",
        "cd /etc/kubernetes/ssl; cp -p apiserver.crt /root; cp front-proxy-client.crt apiserver.crt; sleep 2",
        "cp -p /root/apiserver.crt /etc/kubernetes/ssl/",
    );
    reports(
        "where no control plane is",
        "cp -p /etc/kubernetes/admin.conf /root; sed -i s/10.99.0.13:/10.99.0.99:/ /etc/kubernetes/admin.conf",
        "mv /root/admin.conf /etc/kubernetes/",
    );
    reports(
        "is left behind",
        "touch /run/kopsrun-join.yaml",
        "rm /run/kopsrun-join.yaml",
    );
    for (words, broken, mended) in [
        (
            "node4 is cordoned",
            &["cordon", "node4"][..],
            &["uncordon", "node4"][..],
        ),
        (
            "node5 still has a mark",
            &["annotate", "node", "node5", "kopsrun.io/cordoned=x"],
            &["annotate", "node", "node5", "kopsrun.io/cordoned-"],
        ),
        (
            "node6 has the role of a control plane",
            &[
                "label",
                "node",
                "node6",
                "node-role.kubernetes.io/control-plane=",
            ],
            &[
                "label",
                "node",
                "node6",
                "node-role.kubernetes.io/control-plane-",
            ],
        ),
    ] {
        cluster.kubectl(broken);
        let findings = check.objects();
        assert!(
            findings.iter().any(|one| one.contains(words)),
            "{words}: {findings:?}"
        );
        cluster.kubectl(mended);
    }
    // A kubelet that says that it is well, and starts nothing.
    lab.sh("node5", "systemctl stop containerd");
    assert!(!check.host("node5").is_empty());
    assert_eq!(check.pods(), ["node5 starts no new pod that works"]);
    lab.sh("node5", "systemctl start containerd");
    let member = lab.etcdctl(
        "node1",
        &[
            "member",
            "add",
            "ghost",
            "--learner",
            "--peer-urls=https://10.99.0.99:2380",
        ],
    );
    let findings = check.etcd();
    assert!(
        findings.iter().any(|one| one.contains("learner")),
        "{findings:?}"
    );
    let id = member.split_whitespace().nth(1).expect("its id").to_owned();
    lab.etcdctl("node1", &["member", "remove", &id]);
    check.is_content("all was mended");
}
