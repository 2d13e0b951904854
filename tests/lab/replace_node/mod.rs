//! `kopsrun replace-node` on real machines with a real etcd. Needs root and the lab.

#![allow(
    clippy::print_stdout,
    reason = "how long each took is worth seeing; nothing depends on it"
)]

mod cluster;

mod bastion;
mod kills;
mod locks;
mod messages;
mod refusals;
mod replacements;
mod step_files;
