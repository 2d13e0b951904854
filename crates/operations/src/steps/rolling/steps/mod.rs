//! The steps of a rolling change, one in each file.

pub(crate) mod gate;
pub(crate) mod stage;
pub(crate) mod wave;
