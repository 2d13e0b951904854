//! The observed state of a cluster: plain data, without connections.
//!
//! A plan is a pure function of a [`ClusterState`]. The state starts empty. Where a plan asks for a
//! fact that was not read yet, it stops. The [`StateReader`] reads that fact, and calls the plan
//! again. So an operation reads only what its decisions need, and the same plan can be made from
//! the file of `doctor --report`.
//!
//! Each fact is one method, in the file of its subject. It names the fact, and says how to read it.
//! Derive an answer from an existing fact if you can. If two facts overlap, one of them says why.
//! There are four kinds:
//!
//! - A recorded fact (`observe`) goes into `doctor --report`, so its JSON must have no secret.
//! - A secret fact (`observe_secret`) never does, so no plan that needs it is made from a report.
//! - An input (`read_input`) is on the controller, and is read from there even with a report.
//! - A question (`has_consent`) goes to the operator, alone and after all other facts.
//!
//! The plan of an operation is its `decide`. Each call of it is a round. It follows three rules:
//!
//! 1. It runs many times, so it has no I/O and no side effects. It uses [`ClusterState::now`] and
//!    [`ClusterState::warn`], and puts slow work on all nodes into [`ClusterState::compute_once`].
//! 2. It never takes "not read yet" for an answer. So it uses `?` or [`PlanOutcome::attempt`] on a
//!    [`PlanResult`], and never `ok` or `is_ok`.
//! 3. It asks for independent facts before it applies `?` to any, and joins checks with
//!    [`PlanChecks`]. The facts are then read in parallel, and all refusals are shown at once.

#![warn(clippy::too_many_lines)]

mod applications;
mod archived_certificates;
mod assumed_loss;
mod backups;
mod certificates;
mod copied_files;
mod creation;
mod credentials;
mod encryption;
mod etcd;
mod etcd_hosts;
mod etcd_releases;
mod host;
mod host_health;
mod identity;
mod intents;
mod known;
mod kubernetes;
mod kubernetes_health;
mod member_certificates;
mod new_machines;
mod objects;
mod open_work;
mod own_machine;
mod packages;
mod plan_result;
#[cfg(any(test, feature = "test-support"))]
mod planted_state;
mod ports;
mod reader;
mod recording;
mod report_reader;
mod restore_programs;
mod routes;
mod served_certificates;
mod settings;
mod step_files;
mod templates;
mod unpacked_sets;

pub use archived_certificates::UnpackedHostArchive;
pub use assumed_loss::AssumedLoss;
pub use host::ClusterHost;
pub use plan_result::{PlanChecks, PlanOutcome, PlanResult, PlanStop, collect_all};
#[cfg(any(test, feature = "test-support"))]
pub use planted_state::PlantedState;
pub use reader::StateReader;
pub use recording::StateRecording;

use jiff::Timestamp;
use known::{FactKey, ObservedFact, WantedFact};
use kopsrun_journal::EventSink;
use kopsrun_step_engine::cluster_site::ClusterSite;
use serde_json::{Value as Json, json};
use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

/// Everything that has been read about one cluster. The methods say what each fact means.
pub struct ClusterState {
    now: Timestamp,
    mode: ReadingMode,
    facts: BTreeMap<FactKey, ObservedFact>,
    /// The facts that the current call of the plan lacks.
    wanted: RefCell<BTreeMap<FactKey, WantedFact>>,
    /// The messages of the current call of the plan. Only those of the last call are shown.
    messages: RefCell<Vec<PlanMessage>>,
    /// The number of times that a plan has asked for a fact that was not read yet.
    misses: Cell<usize>,
    /// The results of [`Self::compute_once`] in the rounds of the current plan.
    computed: RefCell<BTreeMap<FactKey, Box<dyn Any>>>,
    admission: applications::AdmissionTrials,
    /// The machine of [`Self::assume_lost`], while that runs.
    lost_machine: RefCell<Option<AssumedLoss>>,
}

/// Says where the facts come from, and what they are read for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadingMode {
    /// An operation reads the cluster.
    Operation,
    /// A report reads the cluster. It asks all hosts at once, and waits for a dead one only once.
    Report,
    /// Like [`Self::Report`], for `status`: it skips slow hosts, and searches for no worker's address.
    Overview,
    /// The facts come from the file of `doctor --report`.
    Recording,
}

struct PlanMessage {
    host: Option<String>,
    text: String,
    is_warning: bool,
}

impl PlanMessage {
    fn emit(self, sink: &impl EventSink) {
        if self.is_warning {
            sink.warn(self.host.as_deref(), self.text);
        } else {
            sink.inform(self.host.as_deref(), self.text);
        }
    }
}

impl ClusterState {
    fn new(site: &ClusterSite) -> Self {
        let recording = site.recording.as_deref();
        let mode = match recording {
            Some(_) => ReadingMode::Recording,
            None if site.is_for_report => ReadingMode::Report,
            None => ReadingMode::Operation,
        };

        Self {
            now: recording.map_or_else(Timestamp::now, |facts| facts.at),
            mode,
            facts: BTreeMap::new(),
            wanted: RefCell::default(),
            messages: RefCell::default(),
            misses: Cell::new(0),
            computed: RefCell::default(),
            admission: applications::AdmissionTrials::default(),
            lost_machine: RefCell::default(),
        }
    }

    /// Returns the time at which the reading began. Plans use it in place of the clock.
    pub fn now(&self) -> Timestamp {
        self.now
    }

    /// Returns true if the facts go into a report, or come from one. A report must leave the hosts
    /// as they are, so its plans do without each check that opens a port or refreshes package lists.
    pub fn is_for_report(&self) -> bool {
        self.mode != ReadingMode::Operation
    }

    fn is_for_overview(&self) -> bool {
        self.mode == ReadingMode::Overview
    }

    fn is_recorded(&self) -> bool {
        self.mode == ReadingMode::Recording
    }

    /// Shows a warning once, although the plan is called several times.
    pub fn warn(&self, host: Option<&str>, text: impl Into<String>) {
        self.add_message(host, text.into(), true);
    }

    /// Shows a line once, although the plan is called several times.
    pub fn inform(&self, host: Option<&str>, text: impl Into<String>) {
        self.add_message(host, text.into(), false);
    }

    fn add_message(&self, host: Option<&str>, text: String, is_warning: bool) {
        self.messages.borrow_mut().push(PlanMessage {
            host: host.map(str::to_owned),
            text,
            is_warning,
        });
    }

    /// Returns the facts that may be recorded, each at the path that its key gives.
    fn to_record(&self) -> Json {
        let mut record = json!({});
        for (key, fact) in &self.facts {
            if let Some(value) = fact.to_record() {
                *key.iter().fold(&mut record, |place, part| &mut place[part]) = value;
            }
        }
        record
    }
}
