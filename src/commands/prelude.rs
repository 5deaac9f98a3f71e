//! The names that nearly every file of a family needs.

pub use crate::codec::{BorrowedForm, Malformed, Reader};
pub(crate) use crate::codec::{borrowed_form, owned_form};
pub use crate::commands::operation::*;
pub use crate::commands::table::Parser::{Help, Store};
pub use crate::commands::table::*;
pub use crate::commands::{Command, Edit, Query};
pub use crate::types::{
    Elements, Expiry, Failure, Level, Outcome, Record, ReplyFormat, UnixTime, Value, parse_integer,
};
pub use crate::values::{Aim, Collection, CollectionRef, Entry, Kind};
