//! The history that all controllers share: a short, signed entry in the stores for each run that has
//! changed something, and for each backup and drill. The stores outlive every restore.

mod entry;
mod read;
mod write;

pub use entry::{ClusterMarks, RunEntry};
pub use kopsrun_backup::store::HistoryPart;
pub use read::{SharedHistory, close_finished_runs, list_unfinished, read_history, read_recent};
pub use write::{send_entry, share_begin, share_end};
