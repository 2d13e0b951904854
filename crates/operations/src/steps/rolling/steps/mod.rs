//! One file a step.

pub(crate) mod gate;
pub(crate) mod stage;
pub(crate) mod wave;
