//! FT.CURSOR. A cursor holds the rest of a finished aggregation, at the node that has merged it.

use super::ft_aggregate::cursor_reply;
use super::request::*;
use crate::commands::table::Reply;
use crate::search::words::Words;
use crate::search::{Catalog, Error};

#[rustfmt::skip]
pub const ROWS: &[SearchRow] = &[
    read_row("ft.cursor", -4, SearchHandler::Local(cursor),
        "Returns the next rows of an aggregation, or drops them.")
        .syntax("(READ|DEL) name cursor [COUNT count]"),
];

fn cursor(
    mut words: Words<'_>,
    catalog: &Catalog,
    caller: &SearchCaller<'_>,
) -> Result<Reply, Error> {
    let deletes = words.accept("DEL");
    if !deletes && !words.accept("READ") {
        return Err(Error::new("Unknown subcommand"));
    }
    let index = words.value("index")?;
    let id = words.unsigned("cursor").map_err(|_| Error::new("Bad cursor ID"))?;
    let count = (!deletes && words.accept("COUNT")).then(|| words.unsigned("COUNT")).transpose()?;
    if !words.rest().is_empty() {
        return Err(Error::new("ERR syntax error"));
    }
    // This group's copy of the catalog may lack the index, and then a name is no alias.
    let index = catalog.get(index).map_or(index, |definition| &definition.name);
    let (owner, now_ms) = ((caller.cursor_owner)(index), (caller.now_ms)());
    if deletes {
        return (caller.cursors)().delete(id, &owner, now_ms).map(|()| Reply::OK);
    }
    let count = count.map(|count| usize::try_from(count).unwrap_or(usize::MAX));
    let page = (caller.cursors)().read(id, &owner, count, now_ms)?;
    Ok(cursor_reply(page, caller.is_resp3))
}
