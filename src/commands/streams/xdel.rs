//! XDEL.

use nodesync_base::values::{Step, StreamId};

use super::args::ids;
use super::edit::*;
use super::outcomes::Answer;
use crate::collections::{BULK_MIN, EditProperties};
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("xdel", -3, "write fast", &[key(1, "RW delete")], Store(xdel), "stream",
        "Deletes entries of a stream.").syntax("key id..."),
];

fn xdel(args: Args<'_>) -> Parsed<'_> {
    change(args.at(1), XDel { ids: ids(args.rest(2))? })
}

/// Deletes entries → `Integer`, how many there were.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XDel {
    pub ids: Vec<StreamId>,
}

encoding!(XDel = 2 { ids });
bindings!(XDel {});

impl<'a> ChangesStream<'a> for XDel {
    fn properties(&self) -> EditProperties {
        bulk_if(self.ids.len() > BULK_MIN, CHEAP)
    }

    fn deleted_ids(&self) -> &[StreamId] {
        &self.ids
    }

    fn cost(&self, _: &'a [u8], _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }

    fn apply(&self, editor: &mut Editor<'_>) -> Answer {
        Ok(Outcome::count(self.ids.iter().filter(|id| delete_entry(editor, **id)).count()))
    }
}

/// Deletes one entry. Returns true if it existed.
pub fn delete_entry(editor: &mut Editor<'_>, id: StreamId) -> bool {
    let exists = editor.held().has(id);
    if exists {
        editor.take("xdel", Step::Delete { id });
    }
    exists
}
