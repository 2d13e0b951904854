//! What the operator does around a command: edits of the inventory, the loss of the quorum, and the wait after a restore.

use super::ChaosCluster;
use super::history::{ChaosLayout, DRILL, OLDER};
use crate::disasters::newest_set;
use fuzz_support::chaos::ChaosOutcome;
use std::time::{Duration, Instant};

/// Machines that start when a history adds them.
const NEW_WORKER: &str = "node6";
const NEW_CONTROL_PLANE: &str = "node7";

/// Pods of a node that is gone are replaced only after a minute or more.
const SETTLE_LIMIT: Duration = Duration::from_secs(240);

impl ChaosCluster {
    /// Plays one command of a history or of a hint. Returns `None` if it was killed.
    pub(super) fn play_command(
        &mut self,
        words: &[&str],
        kill_at_step: Option<usize>,
    ) -> Option<ChaosOutcome> {
        match words {
            _ if words.contains(&"--plan") => return self.run_kopsrun(words, kill_at_step),
            ["edit", what @ ..] => {
                self.edit_inventory(what);
                return Some(ChaosOutcome::default());
            }
            ["restore", "etcd", ..] => return self.restore_etcd(words, kill_at_step),
            ["add-node", host, ..] => self.start_new_machine(host),
            _ => {}
        }

        let is_commit = words.contains(&"--commit") && self.has_rotation();
        let outcome = self.run_kopsrun(words, kill_at_step)?;
        if outcome.code != 0 {
            // Without these changes, the older set at the end of a history would prove nothing.
            let is_needed = matches!(words, ["certs", "rotate"] | ["add-node", _]);
            let has_excuse = self.has_random_start || self.is_down || !self.faults.is_empty();
            assert!(has_excuse || !is_needed, "{words:?}: {outcome:?}");
            return Some(outcome);
        }

        let is_partial = |word: &&str| {
            ["--limit", "--rollback", "--to"]
                .iter()
                .any(|option| word.starts_with(option))
        };
        match words[0] {
            "recover" | "rebuild" | "resume" if self.is_down => self.follow_restore(),
            "apply" => self.is_setting_applied = !words.iter().any(is_partial),
            "upgrade" => self.is_upgraded = !words.iter().any(is_partial),
            "backup" if words.join(" ") == DRILL => {
                self.older_set = Some(newest_set(&self.cluster.0));
            }
            "certs" if is_commit => {
                self.has_revoked_credentials = true;
                self.assert_nothing_went_back();
            }
            _ => {}
        }
        Some(outcome)
    }

    fn edit_inventory(&mut self, what: &[&str]) {
        match what {
            ["setting"] => self.declare_next_setting(),
            ["encryption"] => {
                let file = "group_vars/k8s_cluster/encryption.yml";
                self.cluster.0.write(file, "kube_encrypt_secret_data: true");
            }
            ["drop", host] => self.drop_worker(host),
            _ => panic!("no such edit: {what:?}"),
        }
    }

    /// Declares what `apply` can change in this layout. `assert_declared_setting` looks for it.
    fn declare_next_setting(&mut self) {
        self.setting += 1;
        self.is_setting_applied = false;

        let lab = &self.cluster.0;
        let number = self.setting;
        let of_worker = match self.layout {
            ChaosLayout::Services => format!("node_taints: ['setting={number}:PreferNoSchedule']"),
            ChaosLayout::Kubeadm => {
                let flag = format!("{{name: event-ttl, value: {number}h}}");
                lab.write(
                    "group_vars/k8s_cluster/setting.yml",
                    &format!(
                        "kubeadm_cluster_configuration: {{apiServer: {{extraArgs: [{flag}]}}}}"
                    ),
                );
                format!("kubelet_configuration: {{maxPods: {}}}", 110 + number)
            }
        };
        lab.write("host_vars/node4/setting.yml", &of_worker);
    }

    /// Takes a worker out of the inventory, unless it is still a node.
    fn drop_worker(&mut self, host: &str) {
        let find = ["get", "node", host, "--ignore-not-found", "-o=name"];
        if self.is_down || !self.cluster.kubectl(&find).is_empty() {
            return;
        }

        self.workers.retain(|worker| *worker != host);
        self.faults.remove(host);
        self.new_machines.remove(host);
        self.cluster.0.declare(&self.control_planes, &self.workers);
    }

    /// Starts the machine and lists it in the inventory, if the lab doesn't have it yet.
    fn start_new_machine(&mut self, host: &str) {
        if self.cluster.0.names().iter().any(|name| name == host) {
            return;
        }

        match host {
            NEW_WORKER => self.workers.push(NEW_WORKER),
            NEW_CONTROL_PLANE => self.control_planes.push(NEW_CONTROL_PLANE),
            _ => return,
        }
        self.cluster.0.more(&[host]);
        self.cluster.0.declare(&self.control_planes, &self.workers);
    }

    /// Returns true if etcd has no quorum without these hosts, which have spaces between them.
    pub(super) fn is_quorum_lost_with(&self, hosts: &str) -> bool {
        let is_lost = |plane: &&&str| hosts.split(' ').any(|host| host == **plane);
        2 * self.control_planes.iter().filter(is_lost).count() >= self.control_planes.len()
    }

    /// Puts empty machines in the place of these hosts, unless another fault is there already.
    pub(super) fn lose_quorum(&mut self, hosts: &'static str) {
        if self.is_down || !self.faults.is_empty() {
            return;
        }
        eprintln!("fault: the quorum is lost with {hosts}");
        self.stop_writer();
        self.is_down = true;

        let lab = &self.cluster.0;
        for host in hosts.split(' ') {
            lab.run(&["replace", host]);
            self.new_machines.insert(host);
            if self.layout == ChaosLayout::Kubeadm {
                lab.run(&["empty", host]);
                // These say where an empty machine gets its packages and images.
                lab.write("group_vars/all/10-lab.yml", &lab.run(&["empty-vars"]));
                lab.set_variables("kubelet_cgroup_driver: systemd\n");
            }
        }
    }

    fn restore_etcd(
        &mut self,
        words: &[&str],
        kill_at_step: Option<usize>,
    ) -> Option<ChaosOutcome> {
        // A shrunk history may lack the set, or the loss of the quorum.
        let older_set = self.older_set.clone();
        let mut words = words.to_vec();
        if let Some(at) = words.iter().position(|word| *word == OLDER) {
            let Some(set) = &older_set else {
                return Some(ChaosOutcome::default());
            };
            words[at] = set.as_str();
        }
        if !self.is_down && !words.contains(&"--rollback") {
            words.push("--rollback");
        }

        self.stop_writer();
        let was_down = std::mem::replace(&mut self.is_down, true);
        let outcome = self.run_kopsrun(&words, kill_at_step)?;
        if [5, 6].contains(&outcome.code) {
            self.is_down = was_down;
            self.start_writer();
            return Some(outcome);
        }
        // A repair must not hide that a restore has failed after its plan was accepted.
        assert_eq!(outcome.code, 0, "{words:?}: {outcome:?}");

        if !words.contains(&"--rollback") {
            self.forget_newest_nodes();
        }
        self.follow_restore();
        Some(outcome)
    }

    /// Allows for what docs/recovery-reference.md says of a restore that could not read the nodes:
    /// they are as in the set, and the operator removes those that have left.
    fn forget_newest_nodes(&mut self) {
        if self.layout == ChaosLayout::Services {
            self.is_setting_applied = false;
        }

        let hosts = self.list_hosts();
        for name in self.cluster.0.names() {
            if !hosts.contains(&name.as_str()) {
                let delete = ["delete", "node", name.as_str(), "--ignore-not-found"];
                self.cluster.kubectl(&delete);
            }
        }
    }

    /// Checks the cluster at once, and gives the pods time. The rules of the player see if they don't come.
    fn follow_restore(&mut self) {
        self.is_down = false;
        self.assert_nothing_went_back();
        self.start_writer();

        let replicas = format!("--replicas={}", self.replicas);
        self.cluster
            .kubectl(&["scale", "deployment/web", &replicas]);
        let begin = Instant::now();
        while !self.is_settled() && begin.elapsed() < SETTLE_LIMIT {
            std::thread::sleep(Duration::from_secs(2));
        }
    }

    fn is_settled(&self) -> bool {
        let sample = self.read_sample();
        let is_ready = |host: &&str| sample.ready_nodes.contains(*host);
        // The database has one pod more.
        self.workers.iter().all(is_ready)
            && sample.ready_pods.values().sum::<usize>() > self.replicas
    }
}
