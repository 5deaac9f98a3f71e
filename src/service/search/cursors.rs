//! FT.CURSOR. A cursor holds the rest of a finished aggregation, at the node that has merged it.

use bytes::Bytes;

use crate::clock::Now;
use crate::protocol::{Reply, SearchCall, search_reply};
use crate::search::aggregate::CursorOwner;
use crate::search::words::Words;
use crate::search::{Cursors, Error, SearchResponse};

/// The owner of the cursors that a command makes or names, with this name of their index.
pub(super) fn owner(call: &SearchCall, index: &[u8]) -> CursorOwner {
    // A user who was deleted or disabled in between is another one.
    let user = format!("{} {}", call.user.name(), call.user.rights().life);
    CursorOwner { user: user.into(), index: Bytes::copy_from_slice(index) }
}

/// The time as cursors count it.
pub fn cursor_time(now: Now) -> u64 {
    now.0 / 1_000
}

/// `FT.CURSOR READ|DEL index cursor [COUNT count]`. `words` are those after the command's name.
pub(super) fn serve(
    cursors: &mut Cursors,
    call: &SearchCall,
    (words, owner): (&[&[u8]], CursorOwner),
    now: Now,
) -> Result<Reply, Error> {
    let mut words = Words::new(words);
    let deletes = words.accept("DEL");
    if !deletes && !words.accept("READ") {
        return Err(Error::new("Unknown subcommand"));
    }
    words.value("index")?;
    let id = words.unsigned("cursor").map_err(|_| Error::new("Bad cursor ID"))?;
    let count = (!deletes && words.accept("COUNT")).then(|| words.unsigned("COUNT")).transpose()?;
    if !words.rest().is_empty() {
        return Err(Error::new("ERR syntax error"));
    }
    if deletes {
        return cursors.delete(id, &owner, cursor_time(now)).map(|()| Reply::OK);
    }
    let count = count.map(|count| usize::try_from(count).unwrap_or(usize::MAX));
    let page = cursors.read(id, &owner, count, cursor_time(now))?;
    Ok(search_reply(SearchResponse::Cursor(page), call.is_resp3))
}
