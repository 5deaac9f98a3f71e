//! Reads past states from the history of a cluster. It reads no clock, so the simulator runs it.
//!
//! | file | idea |
//! |---|---|
//! | `source` | the snapshots and committed entries of one log, in an archive or a data directory |
//! | `entry_file` | reads the entries that a node keeps for the state before a flush |
//! | `replay` | applies them, and compares digests on the way |
//! | `window` | the steps of one log near a cut, and their causes in other logs |
//! | `flushes` | finds the parts of one flush in the logs of several groups |
//! | `cut` | the index of each log at a point of the cluster's past |
//!
//! A missing object gives `NotFound`, damage `InvalidData`, and a point that the history does not
//! reach `InvalidInput`. No error is ever replaced by an earlier state.

mod cut;
mod entry_file;
mod flushes;
mod replay;
mod source;
mod window;

pub use cut::{CLOCK_SKEW_MS, Cut, CutLog, FIRST_SKEW_MS, RestorePoint, Setback, missing_group};
pub use entry_file::EntryFile;
pub use replay::Replay;
pub use source::{
    EntryBatch, History, IDLE_MS_MAX, Limit, ObjectForm, Origin, Outline, exact_time,
};
pub use window::flushes_in;
