//! Commands on HyperLogLogs, which are strings in Redis's format. PFSELFTEST needs no data, and is
//! in `protocol`.

mod pfadd;
mod pfdebug;
mod registers;

pub use pfadd::{PfAdd, PfCount, PfMerge};
pub use pfdebug::{PfDebug, Probe};

pub(super) const ROWS: &[&[super::table::Row]] = &[pfadd::ROWS, pfdebug::ROWS];
