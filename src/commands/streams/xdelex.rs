//! XDELEX and XACKDEL.

use nodesync_base::values::StreamId;

use super::args::{ArgReader, wrong};
use super::edit::*;
use super::groups::DeleteStrategy;
use super::outcomes::Answer;
use super::xdel::delete_entry;
use crate::collections::{BULK_MIN, EditProperties};
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("xackdel", -6, "write fast", &[key(1, "RW update delete")], Store(xackdel),
        "stream", "Acknowledges entries for a group, and deletes them.")
        .syntax("key group [KEEPREF|DELREF|ACKED] (IDS numids=integer id...)"),
    spec("xdelex", -5, "write fast", &[key(1, "RW delete")], Store(xdelex), "stream",
        "Deletes entries of a stream, with regard to its groups.")
        .syntax("key [KEEPREF|DELREF|ACKED] (IDS numids=integer id...)"),
];

fn xdelex(args: Args<'_>) -> Parsed<'_> {
    parse(args, None)
}

fn xackdel(args: Args<'_>) -> Parsed<'_> {
    parse(args, Some(args.at(2)))
}

fn parse<'a>(args: Args<'a>, group: Option<&'a [u8]>) -> Parsed<'a> {
    let mut words = ArgReader::new(args, 2 + usize::from(group.is_some()));
    let (mut strategy, mut named) = (None, None);
    while words.len() > 0 {
        if let Some([count]) = words.option("ids") {
            let count = at_least(1, count, "ERR Number of IDs must be a positive integer")?;
            let error = "ERR The `numids` parameter must match the number of arguments";
            named = Some(words.ids(count, error)?);
            continue;
        }
        let next = DeleteStrategy::parse(&mut words).ok_or_else(syntax_error)?;
        if strategy.replace(next).is_some() {
            return Err(syntax_error());
        }
    }
    let Some(ids) = named else { return wrong("IDS option is required") };
    let references = strategy.unwrap_or(DeleteStrategy::KeepRef);
    change(args.at(1), XDelEx { ids, references, group })
}

/// Deletes entries → `All`: 1 for a deleted entry, 2 for one that a group needs, otherwise -1.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XDelEx<'a> {
    pub ids: Vec<StreamId>,
    pub references: DeleteStrategy,
    /// The group of XACKDEL. Only its pending entries are deleted.
    pub group: Option<&'a [u8]>,
}

encoding!(XDelEx<'a> = 3 { ids, references, group });
bindings!(XDelEx<'_> {});

impl<'a> ChangesStream<'a> for XDelEx<'a> {
    fn properties(&self) -> EditProperties {
        bulk(self.references.flags())
    }

    fn scattered_rows(&self) -> Option<usize> {
        (self.ids.len() <= BULK_MIN).then_some(1)
    }

    fn deleted_ids(&self) -> &[StreamId] {
        &self.ids
    }

    fn cost(&self, key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::of_work(self.references.work(key, estimate).saturating_mul(self.ids.len() as u64))
    }

    fn apply(&self, editor: &mut Editor<'_>) -> Answer {
        let codes = self.ids.iter().map(|id| self.delete(editor, *id));
        Ok(Outcome::All(codes.map(Outcome::Integer).collect()))
    }
}

impl XDelEx<'_> {
    /// Deletes one entry. Returns Redis's code.
    fn delete(&self, editor: &mut Editor<'_>, id: StreamId) -> i64 {
        if self.group.is_some_and(|group| !editor.acknowledge(group, id)) {
            return -1;
        }
        if self.references.asks_groups() {
            editor.visited += editor.held().group_count();
        }
        let held = editor.held();
        let is_pending = |group: &[u8]| held.pending(group, id).is_some();
        match self.references {
            // A group needs the entries that it has not delivered yet, too.
            DeleteStrategy::Acked
                if held.groups().any(|(name, group)| group.last < id || is_pending(name)) =>
            {
                return 2;
            }
            DeleteStrategy::DelRef => {
                let waiting = held.groups().filter(|(name, _)| is_pending(name));
                let waiting: Vec<_> = waiting.map(|(name, _)| name.to_vec()).collect();
                waiting.iter().for_each(|group| _ = editor.acknowledge(group, id));
            }
            DeleteStrategy::Acked | DeleteStrategy::KeepRef => {}
        }
        if delete_entry(editor, id) || self.group.is_some() { 1 } else { -1 }
    }
}
