//! Kubernetes on six hosts of the lab, a service on it that has to go on, and who notices when it doesn't.

use super::{TestLab, finish, wait_for};
use serde_json::json;
use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader, Lines, Write};
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// The version that clusters of the lab have, and the one before it.
pub const NEW: &str = "v1.34.3";
pub const OLD: &str = "v1.33.4";
/// Built with Go. Only `make test-long` needs them.
pub const V1_35: &str = "v1.35.11";
pub const V1_36: &str = "v1.36.7";
pub const V1_37: &str = "v1.37.2";
pub const PLANES: [&str; 3] = ["node1", "node2", "node3"];
pub const NODES: [&str; 6] = ["node1", "node2", "node3", "node4", "node5", "node6"];
/// For scenarios about workers: it starts and rests for half the price.
pub const ONE_PLANE: [&str; 4] = ["node1", "node4", "node5", "node6"];
const SERVERS: [&str; 4] = ["10.99.0.11", "10.99.0.12", "10.99.0.13", "10.99.0.17"];

/// Three replicas, of which two must be there.
pub const WEB: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 3
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: web, image: lab/idle:1}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web-budget}
spec: {minAvailable: 2, selector: {matchLabels: {app: web}}}
"#;

/// Machines, and who asks their API servers.
pub struct KubeCluster(pub TestLab, KubectlClient);

/// The lab's administrator, with kubectl.
#[derive(Clone)]
struct KubectlClient {
    /// What enters the lab's network.
    network: String,
    kubectl: String,
    /// Where the credentials are.
    dir: PathBuf,
    /// How many of `SERVERS` there are.
    control_planes: usize,
    /// The API server that answered last.
    server: Arc<AtomicUsize>,
}

impl KubectlClient {
    fn new(lab: &TestLab) -> Self {
        let dir = lab.home().join("administrator");
        fs::create_dir_all(&dir).expect("a directory");
        let conf = lab.sh("node1", "cat /etc/kubernetes/admin.conf");
        fs::write(dir.join("admin.conf"), conf).expect("written");
        for (field, name) in [
            ("certificate-authority-data", "ca.crt"),
            ("client-certificate-data", "crt"),
            ("client-key-data", "key"),
        ] {
            let part = format!("sed -n 's/ *{field}: //p' /etc/kubernetes/admin.conf | base64 -d");
            fs::write(dir.join(name), lab.sh("node1", &part)).expect("written");
        }
        let hosts = lab.names().iter();
        let control_planes = hosts.filter(|name| PLANES.contains(&name.as_str())).count();
        // With the share of an etcd alone, a cluster on a slow machine misses its leases.
        lab.run(&["weight", if control_planes > 1 { "3" } else { "2" }]);
        Self {
            network: format!("--net=/run/netns/lab.{}", lab.lab_name()),
            kubectl: format!("{}/kubectl", lab.run(&["fetch-kubernetes"]).trim_end()),
            dir,
            control_planes,
            server: Arc::default(),
        }
    }

    /// kubectl, by one API server of several.
    fn kubectl(&self, server: usize, words: &[&str]) -> Command {
        let mut command = Command::new("nsenter");
        command
            .args([&self.network, &self.kubectl, "--kubeconfig=admin.conf"])
            .arg(format!(
                "--server=https://{}:6443",
                SERVERS[server % self.control_planes]
            ))
            .args(words)
            .env("HOME", &self.dir)
            // It ends before its garbage matters.
            .envs([("GOGC", "off"), ("GOMAXPROCS", "1")])
            .current_dir(&self.dir);
        command
    }
}

/// One program for all writes: to start one for each would cost more than the cluster's work.
struct ObjectCreator {
    program: Child,
    answers: Lines<BufReader<ChildStdout>>,
}

impl ObjectCreator {
    fn start(client: &KubectlClient) -> Self {
        let mut program = Command::new("nsenter")
            .args([&client.network, "python3", "-c"])
            .arg(include_str!("write_objects.py"))
            .current_dir(&client.dir)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("python3");
        let answers = BufReader::new(program.stdout.take().expect("its output")).lines();
        Self { program, answers }
    }

    /// Whether the API server at this address has taken an object of that name.
    fn create(&mut self, address: &str, name: &str) -> bool {
        let requests = self.program.stdin.as_mut().expect("its input");
        writeln!(requests, "{address} {name}").expect("it reads");
        let status = self.answers.next().expect("an answer").expect("text");
        // The second: an answer was lost, and the write had been taken.
        ["201", "409"].contains(&status.as_str())
    }
}

/// It ends with its input.
impl Drop for ObjectCreator {
    fn drop(&mut self) {
        self.program.wait().ok();
    }
}

impl KubeCluster {
    /// `name` is unique among the tests.
    pub fn new(name: &str) -> Self {
        Self::of(name, NEW)
    }

    /// One of this version: the lab has `OLD` and `NEW`.
    pub fn of(name: &str, version: &str) -> Self {
        Self::on(name, version, &NODES)
    }

    /// Its control-plane nodes have static pods.
    pub fn of_kubeadm(name: &str, version: &str, hosts: &[&str]) -> Self {
        let lab = TestLab::with(name, &format!("kubeadm-{version}"), hosts);
        lab.write(
            "group_vars/all.yml",
            "kubeadm_ignore_preflight_errors: [all]\n",
        );
        let client = KubectlClient::new(&lab);
        Self(lab, client)
    }

    /// The cluster that was made in this lab.
    pub fn of_lab(lab: TestLab) -> Self {
        let client = KubectlClient::new(&lab);
        Self(lab, client)
    }

    /// After a rotation. A writer that runs keeps those that it has.
    pub fn reload_credentials(&self) {
        KubectlClient::new(&self.0);
    }

    pub fn with_one_plane(name: &str) -> Self {
        Self::on(name, NEW, &ONE_PLANE)
    }

    /// node7 is asked too: it will be a control-plane node.
    pub fn with_successors(mut self) -> Self {
        self.1.control_planes = SERVERS.len();
        self
    }

    /// The control-plane nodes that it began with.
    pub fn control_planes(&self) -> &'static [&'static str] {
        &PLANES[..self.1.control_planes.min(PLANES.len())]
    }

    /// Its control-plane nodes, those of `hosts` up to node3, have systemd units.
    pub fn on(name: &str, version: &str, hosts: &[&str]) -> Self {
        let lab = TestLab::with(name, &format!("kubernetes-{version}"), hosts);
        let client = KubectlClient::new(&lab);
        Self(lab, client)
    }

    /// What kubectl prints. Asked again for a minute: an API server may be about to start.
    #[track_caller]
    pub fn kubectl(&self, words: &[&str]) -> String {
        let begin = Instant::now();
        loop {
            let server = self.1.server.load(Ordering::Relaxed);
            let ran = finish(&mut self.1.kubectl(server, words));
            if ran.code == 0 {
                return ran.stdout;
            }
            self.1.server.store(server + 1, Ordering::Relaxed);
            assert!(
                begin.elapsed() < Duration::from_secs(60),
                "{words:?}: {ran}"
            );
            std::thread::sleep(Duration::from_millis(300));
        }
    }

    pub fn apply(&self, text: &str) {
        let file = self.0.write("objects.yml", text);
        self.kubectl(&["apply", "-f", file.to_str().expect("a path")]);
    }

    #[track_caller]
    pub fn until(&self, what: &str, is_so: impl Fn() -> bool) {
        wait_for(what, Duration::from_secs(120), is_so);
    }

    /// The kubelets' configuration in kubeadm's ConfigMap, as YAML.
    pub fn read_kubelet_settings(&self) -> String {
        self.kubectl(&["get", "-n", "kube-system", "cm/kubelet-config", "-o=yaml"])
    }

    /// From 1.35 on, a kubelet doesn't start with cgroup v1 unless its configuration allows that.
    pub fn allow_cgroup_v1(&self) {
        let kind = "\n    kind: KubeletConfiguration\n";
        let allowing = format!("{kind}    failCgroupV1: false\n");
        self.apply(&self.read_kubelet_settings().replace(kind, &allowing));
    }

    /// The application runs, on workers only.
    pub fn serve_web(&self) {
        self.serve(WEB);
    }

    /// The same, for a cluster whose new machines get no other image.
    pub fn serve_web_from_sandbox_image(&self) {
        self.serve(&WEB.replace("lab/idle:1", "registry.k8s.io/pause:3.10.1"));
    }

    fn serve(&self, application: &str) {
        for plane in self.control_planes() {
            let taint = "node-role.kubernetes.io/control-plane:NoSchedule";
            self.0.succeed(&["node", "taint", plane, taint]);
        }
        self.apply(application);
        self.all_available();
    }

    pub fn all_available(&self) {
        let path = "jsonpath={.status.availableReplicas}";
        self.until("three replicas are available", || {
            self.kubectl(&["get", "deployment", "web", "-o", path]) == "3"
        });
    }

    /// How many of the three replicas must be there, once the budget knows. Three also means that no
    /// extra pod allows an eviction.
    pub fn must_be_there(&self, count: usize) {
        let least = if count == 3 {
            json!("100%")
        } else {
            json!(count)
        };
        let patch = json!({ "spec": { "minAvailable": least } }).to_string();
        self.kubectl(&["patch", "pdb", "web-budget", "-p", &patch]);
        let path = "jsonpath={.status.desiredHealthy}";
        self.until("the budget has changed", || {
            self.kubectl(&["get", "pdb", "web-budget", "-o", path]) == count.to_string()
        });
    }

    /// Pods of the application on a node.
    pub fn pods_on(&self, node: &str) -> usize {
        let here = format!("--field-selector=spec.nodeName={node}");
        let pods = self.kubectl(&["get", "pods", "-l", "app=web", &here, "-o", "name"]);
        pods.lines().count()
    }

    pub fn cordoned(&self, node: &str) -> bool {
        self.kubectl(&["get", "node", node, "-o", "jsonpath={.spec.unschedulable}"]) == "true"
    }
}

/// Sees every state that the API servers give to the application, each of them by a watch of its own: one may be stopped.
pub struct ReplicaWatch {
    stopped: Arc<AtomicBool>,
    watches: Vec<KubectlWatch>,
    seen: Arc<Mutex<Vec<usize>>>,
}

/// kubectl, and who reads what it prints.
struct KubectlWatch {
    child: Arc<Mutex<Child>>,
    seeing: JoinHandle<()>,
}

impl ReplicaWatch {
    pub fn start(cluster: &KubeCluster) -> Self {
        let stopped = Arc::new(AtomicBool::new(false));
        let seen = Arc::new(Mutex::new(Vec::new()));
        let template = "jsonpath={.status.availableReplicas}{\"\\n\"}";
        let watch = |plane| {
            let words = ["get", "deployment", "web", "--watch", "-o", template];
            let mut command = cluster.1.kubectl(plane, &words);
            command.stdout(Stdio::piped()).stderr(Stdio::null());
            let child = Arc::new(Mutex::new(command.spawn().expect("kubectl")));
            let (of, stopped) = (Arc::clone(&child), Arc::clone(&stopped));
            let seen = Arc::clone(&seen);
            let seeing = std::thread::spawn(move || {
                loop {
                    let output = of.lock().expect("a child").stdout.take();
                    let lines = BufReader::new(output.expect("its output")).lines();
                    for line in lines.map_while(Result::ok) {
                        let count = line.parse().unwrap_or(0);
                        if count < 2 {
                            eprintln!("{}: only {count} replicas", jiff::Timestamp::now());
                        }
                        seen.lock().expect("what was seen").push(count);
                    }
                    let mut child = of.lock().expect("a child");
                    child.wait().expect("it ends");
                    if stopped.load(Ordering::Relaxed) {
                        return;
                    }
                    std::thread::sleep(Duration::from_secs(1));
                    *child = command.spawn().expect("kubectl");
                }
            });
            KubectlWatch { child, seeing }
        };
        Self {
            watches: (0..cluster.1.control_planes).map(watch).collect(),
            stopped,
            seen,
        }
    }

    /// The fewest replicas that were available at any moment, and how many states were seen.
    pub fn fewest(self) -> (usize, usize) {
        self.stopped.store(true, Ordering::Relaxed);
        for KubectlWatch { child, seeing } in self.watches {
            let _ended_already = child.lock().expect("a child").kill();
            seeing.join().expect("it ends");
        }
        let seen = self.seen.lock().expect("what was seen");
        (seen.iter().copied().min().expect("a state"), seen.len())
    }
}

/// Numbers the objects of all writers, because a name that exists would count as written.
static WRITES: AtomicUsize = AtomicUsize::new(0);

/// Writes an object twice a second, by whichever API server takes it.
pub struct ObjectWriter {
    stopped: Arc<AtomicBool>,
    writing: JoinHandle<(BTreeSet<String>, usize, Duration)>,
}

impl ObjectWriter {
    pub fn start(cluster: &KubeCluster) -> Self {
        let stopped = Arc::new(AtomicBool::new(false));
        let ended = Arc::clone(&stopped);
        let client = cluster.1.clone();
        let writing = std::thread::spawn(move || {
            let mut creator = ObjectCreator::start(&client);
            let (mut written, mut refused) = (BTreeSet::new(), 0);
            let (mut last, mut gap) = (Instant::now(), Duration::ZERO);
            for number in 0.. {
                if ended.load(Ordering::Relaxed) {
                    break;
                }
                let begin = Instant::now();
                let name = format!("write-{}", WRITES.fetch_add(1, Ordering::Relaxed));
                let mut servers = number..number + client.control_planes;
                let taken = servers
                    .any(|server| creator.create(SERVERS[server % client.control_planes], &name));
                gap = gap.max(last.elapsed());
                if taken {
                    written.insert(name);
                    last = Instant::now();
                } else {
                    refused += 1;
                }
                std::thread::sleep(Duration::from_millis(500).saturating_sub(begin.elapsed()));
            }
            (written, refused, gap)
        });
        Self { stopped, writing }
    }

    /// For a cluster that may no longer answer.
    pub fn abandon(self) {
        self.stopped.store(true, Ordering::Relaxed);
        self.writing.join().ok();
    }

    /// How many writes were acknowledged, those of them that are lost, and how many no API server took.
    #[allow(clippy::print_stdout, reason = "a figure for people, never a limit")]
    pub fn result(self, cluster: &KubeCluster) -> (usize, Vec<String>, usize) {
        self.stopped.store(true, Ordering::Relaxed);
        let (written, refused, gap) = self.writing.join().expect("what it wrote");
        println!("the longest gap between two writes: {gap:.1?}");
        let there = cluster.kubectl(&["get", "configmaps", "-o", "name"]);
        let there: BTreeSet<&str> = there
            .lines()
            .filter_map(|line| line.strip_prefix("configmap/"))
            .collect();
        let lost = written.iter().filter(|name| !there.contains(name.as_str()));
        (written.len(), lost.cloned().collect(), refused)
    }
}
