//! FT._LIST.

use bytes::Bytes;

use super::replies::name;
use super::request::{SearchHandler, SearchRow, read_row};
use crate::table::Reply;

#[rustfmt::skip]
pub const ROWS: &[SearchRow] = &[
    read_row("ft._list", 1, SearchHandler::Names(reply), "Returns the names of all indexes."),
];

fn reply(names: &[Bytes]) -> Reply {
    Reply::Set(names.iter().map(|it| name(it)).collect())
}
