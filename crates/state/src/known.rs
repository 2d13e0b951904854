//! The store of facts. Asking for a fact that is not there yet notes how to read it.

use super::{ClusterState, PlanResult, PlanStop, StateReader};
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use kopsrun_facts::unrecorded::describe_unrecorded;
use kopsrun_step_engine::OperationError;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use sha2::{Digest, Sha256};
use std::any::Any;

/// The name of a fact, followed by its parameters. It is also the fact's path in a recording, so no
/// key may be the beginning of another.
pub(super) type FactKey = Vec<String>;

/// The result of reading a fact, as a recording has it.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum RecordedFact<T> {
    /// The reason is not recorded, because it may quote a login or the options of SSH.
    Failed(#[serde(skip, default = "describe_unrecorded")] OperationError),
    Read(T),
}

/// A fact of any type, or the reason why it could not be read.
pub(super) struct ObservedFact {
    value: Result<Box<dyn Any>, OperationError>,
    /// `None` for a fact that is never recorded.
    encode: Option<fn(&dyn Any) -> Json>,
}

impl ObservedFact {
    /// Returns the fact as a recording has it, or `None` if it is never recorded.
    pub(super) fn to_record(&self) -> Option<Json> {
        let encode = self.encode?;
        Some(json!(match &self.value {
            Ok(value) => RecordedFact::Read(encode(value.as_ref())),
            Err(why) => RecordedFact::Failed(why.clone()),
        }))
    }
}

/// Says how a fact gets into a recording, and how a plan from a recording gets the fact.
#[derive(Clone, Copy)]
pub(super) enum FactKind {
    Recorded {
        encode: fn(&dyn Any) -> Json,
        decode: fn(&Json) -> serde_json::Result<ObservedFact>,
    },
    /// A plan that needs the fact can't be made from a recording.
    Secret,
    /// The fact is on the controller, so it is read from there even with a recording.
    Input,
    /// Like [`Self::Input`], but it is read alone and after all other facts.
    Question,
}

impl FactKind {
    fn for_recording<T: Serialize + DeserializeOwned + 'static>() -> Self {
        Self::Recorded {
            encode: |value| json!(value.downcast_ref::<T>()),
            decode: |record| {
                let value = match RecordedFact::<T>::deserialize(record)? {
                    RecordedFact::Read(value) => Ok(value),
                    RecordedFact::Failed(why) => Err(why),
                };
                Ok(Self::for_recording::<T>().wrap(value))
            },
        }
    }

    pub(super) fn is_on_controller(self) -> bool {
        matches!(self, Self::Input | Self::Question)
    }

    pub(super) fn wrap<T: 'static>(self, value: Result<T, OperationError>) -> ObservedFact {
        let encode = match self {
            Self::Recorded { encode, .. } => Some(encode),
            _ => None,
        };
        ObservedFact {
            value: value.map(|value| Box::new(value) as Box<dyn Any>),
            encode,
        }
    }
}

type ReadFact = dyn for<'r> FnOnce(&'r StateReader) -> LocalBoxFuture<'r, ObservedFact>;

/// A fact that a plan has asked for, and that has not been read yet.
pub(super) struct WantedFact {
    pub(super) kind: FactKind,
    pub(super) read: Box<ReadFact>,
    /// True if the read doesn't count against the limit of facts that are read at once.
    pub(super) skips_queue: bool,
}

/// Returns a short stand-in for a large parameter of a fact, as a part of its key.
pub(super) fn hash_input(input: &Json) -> String {
    hex::encode(Sha256::digest(input.to_string()))
}

pub(super) fn to_key(key: &[&str]) -> FactKey {
    key.iter().map(ToString::to_string).collect()
}

/// The ways to declare a fact. `read` changes nothing and refuses nothing: it fails only if the fact
/// can't be read. It runs once for each key, so the key must hold all of its parameters.
impl ClusterState {
    /// Returns a fact that goes into `doctor --report`. Its JSON must have no secret.
    pub(super) fn observe<T: Serialize + DeserializeOwned + 'static>(
        &self,
        key: &[&str],
        read: impl AsyncFnOnce(&StateReader) -> Result<T, OperationError> + 'static,
    ) -> PlanResult<&T> {
        self.require_fact(key, FactKind::for_recording::<T>(), read)
    }

    /// Like [`Self::observe`], but the read begins at once, however many others there are.
    pub(super) fn observe_at_once<T: Serialize + DeserializeOwned + 'static>(
        &self,
        key: &[&str],
        read: impl AsyncFnOnce(&StateReader) -> Result<T, OperationError> + 'static,
    ) -> PlanResult<&T> {
        let fact = self.observe(key, read);
        if let Some(wanted) = self.wanted.borrow_mut().get_mut(&to_key(key)) {
            wanted.skips_queue = true;
        }
        fact
    }

    /// Returns a fact that is never recorded, such as a private key or the content of a backup set.
    pub(super) fn observe_secret<T: 'static>(
        &self,
        key: &[&str],
        read: impl AsyncFnOnce(&StateReader) -> Result<T, OperationError> + 'static,
    ) -> PlanResult<&T> {
        self.require_fact(key, FactKind::Secret, read)
    }

    /// Returns something that the operator has put on the controller, such as a hook or an
    /// advisory. `read` must not connect to anything.
    pub fn read_input<T: 'static>(
        &self,
        key: &[&str],
        read: impl FnOnce(&StateReader) -> Result<T, OperationError> + 'static,
    ) -> PlanResult<&T> {
        self.query_input(key, async move |reader| read(reader))
    }

    /// Like [`Self::read_input`], for work that takes so long that it needs its own thread.
    pub fn read_slow_input<T: Send + 'static>(
        &self,
        key: &[&str],
        read: impl FnOnce() -> Result<T, OperationError> + Send + 'static,
    ) -> PlanResult<&T> {
        self.query_input(key, async move |_| {
            let result = tokio::task::spawn_blocking(read).await;
            result.map_err(|error| OperationError::new(error.to_string()))?
        })
    }

    /// Like [`Self::read_input`], for an input that is read by running a program on the controller.
    pub(super) fn query_input<T: 'static>(
        &self,
        key: &[&str],
        read: impl AsyncFnOnce(&StateReader) -> Result<T, OperationError> + 'static,
    ) -> PlanResult<&T> {
        self.require_fact(key, FactKind::Input, read)
    }

    /// Asks the operator, and returns true if they agree. Returns false without a terminal.
    pub fn has_consent(&self, question: &str, details: &[String]) -> PlanResult<bool> {
        let text = question.to_owned();
        let details = details.to_vec();
        self.require_fact(&["consent", question], FactKind::Question, async |reader| {
            Ok(reader.site.confirm(text, details).await)
        })
        .copied()
    }

    /// Returns true if the fact has been read, so that using it costs nothing.
    pub(super) fn has_fact(&self, key: &[&str]) -> bool {
        self.facts.contains_key(&to_key(key))
    }

    fn require_fact<T: 'static>(
        &self,
        key: &[&str],
        kind: FactKind,
        read: impl AsyncFnOnce(&StateReader) -> Result<T, OperationError> + 'static,
    ) -> PlanResult<&T> {
        let key = to_key(key);
        if let Some(fact) = self.facts.get(&key) {
            return match &fact.value {
                Ok(value) => Ok(value.downcast_ref().expect("each key belongs to one fact")),
                Err(_) if self.is_recorded() && fact.encode.is_some() => {
                    let name = key.join(" ");
                    let text = format!("'{name}' could not be read when the report was written");
                    Err(OperationError::new(text).into())
                }
                Err(why) => Err(why.clone().into()),
            };
        }

        let read: Box<ReadFact> = Box::new(move |reader| {
            let observe = async move { kind.wrap(read(reader).await) };
            observe.boxed_local()
        });
        let fact = WantedFact {
            kind,
            read,
            skips_queue: false,
        };
        self.wanted.borrow_mut().insert(key, fact);
        self.misses.set(self.misses.get() + 1);
        Err(PlanStop::Waiting)
    }
}

/// The ways to keep a plan fast with thousands of hosts.
impl ClusterState {
    /// Returns the result of `compute`. Once that has lacked no fact and has had no message to show,
    /// the later rounds of the same plan get a copy of its result.
    ///
    /// Everything that `compute` captures must be in the key, or be the same in each round. So it
    /// must not capture a [`PlanResult`].
    pub fn compute_once<T: Clone + 'static>(&self, key: &[&str], compute: impl FnOnce() -> T) -> T {
        let key = to_key(key);
        if let Some(kept) = self.computed.borrow().get(&key) {
            let kept = kept.downcast_ref::<T>();
            return kept.expect("each key belongs to one result").clone();
        }

        let misses = self.misses.get();
        let messages = self.messages.borrow().len();
        let result = compute();
        if misses == self.misses.get() && messages == self.messages.borrow().len() {
            let kept: Box<dyn Any> = Box::new(result.clone());
            self.computed.borrow_mut().insert(key, kept);
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_of_a_failure_is_not_recorded() {
        let failed = RecordedFact::<bool>::Failed(OperationError::new("login of hunter2 refused"));

        let text = serde_json::to_string(&failed).expect("JSON");
        let read: RecordedFact<bool> = serde_json::from_str(&text).expect("a fact");

        assert!(!text.contains("hunter2"), "{text}");
        assert!(matches!(read, RecordedFact::Failed(_)));
    }
}
