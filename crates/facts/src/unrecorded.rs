//! A failure that is part of a fact, but stays out of `doctor --report`.

use kopsrun_step_engine::OperationError;
use serde::{Deserialize, Serialize};

/// The text that a recording has in place of a reason.
pub const NOT_RECORDED: &str = "the reason is not recorded";

/// A failure whose text may quote a login or the options of SSH.
#[derive(Debug, Serialize, Deserialize)]
pub struct UnrecordedFailure {
    #[serde(skip, default = "describe_unrecorded")]
    pub why: OperationError,
}

impl UnrecordedFailure {
    pub fn new(message: String) -> Self {
        let why = OperationError::new(message);
        Self { why }
    }
}

pub(crate) fn name_unrecorded_reason() -> String {
    NOT_RECORDED.to_owned()
}

pub fn describe_unrecorded() -> OperationError {
    OperationError::new(NOT_RECORDED)
}
