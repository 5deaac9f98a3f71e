//! Commands on keys of any type, and on whole databases.

mod author;
mod databases;
mod del;
mod dump;
mod expire;
mod key_range;
mod object;
mod rename;
mod scan;

pub use databases::{FlushAll, FlushDb, SwapDb};
pub use del::{Del, Exists};
pub use dump::{Dump, DumpUpTo, Restore};
pub use expire::{Expire, Ttl};
pub use key_range::KeyRange;
pub use object::{ENCODING_REPLY, MEMORY_USAGE_REPLY, ObjectFreq, Type, memory_usage_of};
pub use rename::Move;
pub use scan::{DbSize, InDatabase, Keys, RandomKey, Scan};

pub(super) const ROWS: &[&[super::table::Row]] = &[
    databases::ROWS,
    del::ROWS,
    dump::ROWS,
    expire::ROWS,
    key_range::ROWS,
    object::ROWS,
    rename::ROWS,
    scan::ROWS,
];
