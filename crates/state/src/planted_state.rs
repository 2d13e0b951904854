//! A state whose facts a test plants. It shows the refusals that no recording can lead to, because
//! their rules need secrets or options that a report doesn't cover.

use super::known::{FactKey, FactKind, ObservedFact, to_key};
use super::{ClusterState, PlanResult, StateReader, StateRecording};
use futures::executor::block_on;
use kopsrun_step_engine::test_cluster::TestCluster;
use kopsrun_step_engine::{OperationError, RunContext};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use tokio::runtime::{Builder, Handle};

const RECORDINGS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/vectors/states");

/// Calls rules with planted facts. Other facts come from the site's recording, never from a host.
pub struct PlantedState {
    reader: StateReader,
    /// The facts of [`Self::plant_json`]. Their types are known only when a rule asks for them.
    records: BTreeMap<FactKey, Json>,
}

impl PlantedState {
    pub fn new(cx: &RunContext) -> Self {
        Self {
            reader: StateReader::new(cx),
            records: BTreeMap::new(),
        }
    }

    /// Returns a cluster with the inventory and the facts of `tests/vectors/states/NAME.json`.
    pub fn load_cluster(name: &str) -> TestCluster {
        let text = std::fs::read(format!("{RECORDINGS}/{name}.json")).expect("a recording");
        let mut report: Json = serde_json::from_slice(&text).expect("JSON");
        let recording: StateRecording =
            serde_json::from_value(report["cluster"].take()).expect("a state");

        let mut cluster = TestCluster::new();
        let site = recording.to_site(&cluster.cx.site).expect("a site");
        cluster.cx = cluster.cx.with_site(site);
        cluster
    }

    /// Sets a fact. `T` must be the type with which the fact is declared.
    pub fn plant<T: 'static>(&mut self, key: &[&str], value: T) {
        let fact = FactKind::Secret.wrap(Ok(value));
        self.reader.state.facts.insert(to_key(key), fact);
    }

    /// Sets a fact to the value that a recording has under `read`.
    pub fn plant_json(&mut self, key: &[&str], value: Json) {
        self.reader.state.facts.remove(&to_key(key));
        self.records.insert(to_key(key), json!({ "read": value }));
    }

    /// Sets a fact that could not be read.
    pub fn plant_failure(&mut self, key: &[&str]) {
        let why = OperationError::new("a planted failure");
        let fact = FactKind::Secret.wrap::<()>(Err(why));
        self.reader.state.facts.insert(to_key(key), fact);
    }

    /// Returns all messages and hints of the rule as one line. Panics if the rule passes.
    #[track_caller]
    pub fn refusal<T>(&mut self, rule: impl Fn(&ClusterState) -> PlanResult<T>) -> String {
        match self.decide(rule) {
            Ok(_) => panic!("the rule has passed"),
            Err(stop) => OperationError::from(stop).to_line(),
        }
    }

    /// Returns the result of the rule. Panics if the rule refuses.
    #[track_caller]
    pub fn result<T>(&mut self, rule: impl Fn(&ClusterState) -> PlanResult<T>) -> T {
        self.decide(rule).expect("no refusal")
    }

    #[track_caller]
    fn decide<T>(&mut self, rule: impl Fn(&ClusterState) -> PlanResult<T>) -> PlanResult<T> {
        self.reader.state.computed.get_mut().clear();
        loop {
            let wanted = match self.reader.run_round(&rule) {
                ControlFlow::Break(result) => return result,
                ControlFlow::Continue(wanted) => wanted,
            };

            for (key, fact) in wanted {
                let is_live = !fact.kind.is_on_controller() && !self.reader.state.is_recorded();
                let observed = match (self.records.get(&key), fact.kind) {
                    (Some(record), FactKind::Recorded { decode, .. }) => {
                        decode(record).unwrap_or_else(|error| panic!("{key:?}: {error}"))
                    }
                    _ if is_live => panic!("the fact {key:?} is not planted"),
                    _ => wait_for_fact(self.reader.read_fact(key.clone(), fact)),
                };
                self.reader.state.facts.insert(key, observed);
            }
        }
    }
}

fn wait_for_fact(
    read: impl Future<Output = Result<(FactKey, ObservedFact), OperationError>>,
) -> ObservedFact {
    let result = if Handle::try_current().is_ok() {
        block_on(read)
    } else {
        let runtime = Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime").block_on(read)
    };
    result.expect("a fact").1
}
