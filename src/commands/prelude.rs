//! The names that nearly every file of a family needs.

pub use crate::operation::*;
pub use crate::table::Parser::{Help, Store};
pub use crate::table::*;
pub use crate::{Command, Edit, Query};
pub use nodesync_base::codec::{BorrowedForm, Malformed, Reader};
pub(crate) use nodesync_base::codec::{borrowed_form, owned_form};
pub use nodesync_base::types::{
    Elements, Expiry, Failure, Level, Outcome, Record, ReplyFormat, UnixTime, Value, parse_integer,
};
pub use nodesync_base::values::{Collection, CollectionRef, Entry, Kind, PrefetchHint};
