//! One chapter of a journey, and what is checked around each: a writer, an application, and the whole cluster.

use crate::cluster_check::{ClusterCheck, STORED_LEARNER};
use crate::machines::finish;
use crate::machines::kubernetes::{KubeCluster, ObjectWriter, ReplicaWatch};
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::process::Command;

/// The controller's files that a chapter may change. They are put back after it.
const INVENTORY_FILES: [&str; 4] = ["inventory.yml", "group_vars", "host_vars", ".ssh"];
const SAVED_INVENTORY: &str = "first-inventory";
/// Each host of the lab has an update of this package. The chapters of `patch` bring other sources.
const PENDING_VERSION: &str = "dpkg-query -Wf '${Version}' lab-pending";

/// Returns the chapter that calls this function, and takes so many seconds on two cores.
macro_rules! chapter {
    ($play:path, $seconds:literal) => {
        $crate::journeys::chapter::Chapter::new(stringify!($play), $seconds, |cluster| {
            $play(cluster)
        })
    };
}

type Hosts = &'static [&'static str];

pub struct Chapter {
    path: &'static str,
    pub seconds: u32,
    play: fn(&mut KubeCluster),
    has_outage: bool,
    loses_writes: bool,
    /// The control-plane nodes and all nodes at its end, or `None` if it leaves those that it found.
    end: Option<(Hosts, Hosts)>,
}

impl Chapter {
    pub const fn new(path: &'static str, seconds: u32, play: fn(&mut KubeCluster)) -> Self {
        Self {
            path,
            seconds,
            play,
            has_outage: false,
            loses_writes: false,
            end: None,
        }
    }

    /// Lets the application have fewer than two replicas for a while.
    pub const fn with_outage(mut self) -> Self {
        self.has_outage = true;
        self
    }

    /// Lets the chapter go back to older data.
    pub const fn with_lost_writes(mut self) -> Self {
        self.loses_writes = true;
        self.with_outage()
    }

    /// Lets the chapter end with other nodes. The next one gets a new cluster.
    pub const fn ending_with(mut self, control_planes: Hosts, nodes: Hosts) -> Self {
        self.end = Some((control_planes, nodes));
        self
    }

    pub fn name(&self) -> &'static str {
        self.path.rsplit(':').next().unwrap_or_default().trim()
    }

    pub fn is_final(&self) -> bool {
        self.end.is_some()
    }
}

/// The cluster of a journey. Its objects, its machines and the controller's state outlast a chapter.
pub struct SharedCluster {
    cluster: KubeCluster,
    nodes: Vec<String>,
}

impl SharedCluster {
    pub fn new(cluster: KubeCluster) -> Self {
        let lab = &cluster.0;
        fs::create_dir(lab.home().join(SAVED_INVENTORY)).expect("a directory");
        for directory in &INVENTORY_FILES[1..] {
            fs::create_dir_all(lab.home().join(directory)).expect("a directory");
        }
        let mut copy = Command::new("cp");
        copy.arg("-a").args(INVENTORY_FILES).arg(SAVED_INVENTORY);
        finish(copy.current_dir(lab.home())).says(0, &[]);

        let nodes = lab.names().to_vec();
        Self { cluster, nodes }
    }

    /// Plays the chapter. Panics if it fails, if a write is lost, if the application has lacked
    /// replicas, or if the cluster doesn't work afterwards.
    pub fn play(&mut self, chapter: &Chapter) {
        self.spread_application();
        let watch = ReplicaWatch::start(&self.cluster);
        let writer = ObjectWriter::start(&self.cluster);
        let played = catch_unwind(AssertUnwindSafe(|| (chapter.play)(&mut self.cluster)));

        let (fewest, _) = watch.fewest();
        if let Err(why) = played {
            writer.abandon();
            resume_unwind(why);
        }
        let (written, lost, _) = writer.result(&self.cluster);
        assert!(written > 0, "the writer has reached no API server");
        assert!(chapter.loses_writes || lost.is_empty(), "lost: {lost:?}");
        assert!(chapter.has_outage || fewest >= 2, "{fewest} replicas");

        let first: Vec<_> = self.nodes.iter().map(String::as_str).collect();
        let (control_planes, nodes) = match chapter.end {
            Some(end) => end,
            None => (self.cluster.control_planes(), &first[..]),
        };
        for node in nodes {
            let version = self.cluster.0.sh(node, PENDING_VERSION);
            assert_eq!(version, "1", "{node} got an update that nobody asked for");
        }
        self.cluster.0.provide_idle_image(nodes);
        ClusterCheck::new(&self.cluster, control_planes, nodes)
            .with_known_fault(STORED_LEARNER)
            .assert_healthy(chapter.name());
        self.cluster.all_available();
    }

    /// Returns the cluster with its first inventory, or `None` if the chapter has left other nodes.
    pub fn reset_after(mut self, chapter: &Chapter) -> Option<Self> {
        if chapter.is_final() {
            return None;
        }
        let lab = &mut self.cluster.0;
        lab.keep_only(&self.nodes);
        lab.trust_present_keys();

        let script = format!(r#"rm -r "$@"; cp -a {SAVED_INVENTORY}/. ."#);
        let mut restore = Command::new("sh");
        restore.args(["-ec", &script, "sh"]).args(INVENTORY_FILES);
        finish(restore.current_dir(lab.home())).says(0, &[]);
        Some(self)
    }

    /// Gives each worker a replica. Drains gather them, and a dead worker must take only its own along.
    fn spread_application(&self) {
        let cluster = &self.cluster;
        let workers = &self.nodes[cluster.control_planes().len()..];
        cluster.until("each worker has a replica", || {
            cluster.all_available();
            let counts = workers.iter().map(|node| (cluster.pods_on(node), node));
            let counts: Vec<_> = counts.collect();
            if counts.iter().all(|(count, _)| *count > 0) {
                return true;
            }

            let (_, fullest) = counts.iter().max().expect("a worker");
            let there = format!("--field-selector=spec.nodeName={fullest}");
            let pods = cluster.kubectl(&["get", "pods", "-l=app=web", &there, "-o=name"]);
            cluster.kubectl(&["delete", pods.lines().next().expect("a pod")]);
            false
        });
    }
}
