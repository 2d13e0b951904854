//! The steps of a rolling change, one in each file.

pub mod gate;
pub mod stage;
pub mod wave;
