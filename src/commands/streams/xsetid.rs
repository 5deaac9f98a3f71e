//! XSETID.

use nodesync_base::values::{Step, StreamId};

use super::args::{ArgReader, id, not_negative, wrong};
use super::edit::*;
use super::outcomes::Answer;
use crate::collections::EditProperties;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("xsetid", -3, WRITE, &[key(1, "RW update")], Store(xsetid), "stream",
        "Sets the last id of a stream.")
        .syntax("key last-id [ENTRIESADDED count] [MAXDELETEDID max-deleted-id]"),
];

fn xsetid(args: Args<'_>) -> Parsed<'_> {
    let (last, mut words) = (id(args.at(2))?, ArgReader::new(args, 3));
    let (mut added, mut deleted) = (None, StreamId::MIN);
    while words.len() > 0 {
        if let Some([count]) = words.option("entriesadded") {
            added = Some(not_negative(count, "entries_added must be positive")?);
            continue;
        }
        let [word] = words.option("maxdeletedid").ok_or_else(syntax_error)?;
        deleted = id(word)?;
        if last < deleted {
            return wrong(
                "The ID specified in XSETID is smaller than the provided max_deleted_entry_id",
            );
        }
    }
    change(args.at(1), XSetId { last, added, deleted })
}

/// Sets the ids and the count of a stream's head → `Done`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XSetId {
    pub last: StreamId,
    /// ENTRIESADDED.
    pub added: Option<u64>,
    /// MAXDELETEDID. With 0-0 the stream keeps its own.
    pub deleted: StreamId,
}

encoding!(XSetId = 4 { last, added, deleted });
bindings!(XSetId {});

impl<'a> ChangesStream<'a> for XSetId {
    fn properties(&self) -> EditProperties {
        short(GROWS)
    }

    fn cost(&self, key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        estimate.add(key, Kind::Stream, row_size(0))
    }

    fn apply(&self, editor: &mut Editor<'_>) -> Answer {
        let XSetId { last, added, deleted } = *self;
        let (held, head) = (editor.held(), editor.existing_head()?);
        let too_small =
            |what, than| Err(error(&format!("ERR The {what} in XSETID is smaller than {than}")));
        if last < head.deleted {
            return too_small("ID specified", "current max_deleted_entry_id");
        }
        if held.ends().is_some_and(|(_, top)| last < top) {
            return too_small("ID specified", "the target stream top item");
        }
        if added.is_some_and(|added| added < held.entries().len() as u64) {
            return too_small("entries_added specified", "the target stream length");
        }
        let deleted = if deleted == StreamId::MIN { head.deleted } else { deleted };
        editor.take("xsetid", Step::SetHead { last, added: added.unwrap_or(head.added), deleted });
        Ok(Outcome::Done)
    }
}
