//! XTRIM, and the trim that XADD may have.

use std::ops::Range;

use nodesync_base::values::{Step, StreamId, StreamRef};

use super::args::{ArgReader, id, not_negative, wrong};
use super::edit::*;
use super::groups::{DeleteStrategy, if_repeated};
use super::outcomes::{Answer, saturated};
use crate::collections::{BULK_MIN, EditProperties};
use crate::prelude::*;

/// The most pending entries that one trim looks up in the groups: about half a second.
const LOOKUPS_MAX: usize = 1_000_000;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("xtrim", -4, "write", &[key(1, "RW delete")], Store(xtrim), "stream",
        "Deletes the oldest entries of a stream.")
        .syntax("key <MAXLEN|MINID> [=|~] threshold [LIMIT count] [KEEPREF|DELREF|ACKED]"),
];

fn xtrim(args: Args<'_>) -> Parsed<'_> {
    let (mut words, mut trim) = (ArgReader::new(args, 2), TrimOptions::default());
    while trim.take(&mut words)? {}
    words.finish()?;
    match trim.finish()? {
        Some(trim) => change(args.at(1), XTrim { trim }),
        None => wrong("syntax error, XTRIM must be called with a trimming strategy"),
    }
}

/// The options of XADD and XTRIM that remove entries.
#[derive(Default)]
pub struct TrimOptions {
    kept: Option<TrimStrategy>,
    is_approximate: bool,
    limit: Option<u64>,
    references: Option<DeleteStrategy>,
}

impl TrimOptions {
    /// Reads the next option. Returns false if the next word is none.
    pub fn take(&mut self, words: &mut ArgReader<'_>) -> Result<bool, Reply> {
        let is_by_length = words.is_at("maxlen");
        if let Some([first]) = words.option(if is_by_length { "maxlen" } else { "minid" }) {
            if self.kept.is_some() {
                let text =
                    "syntax error, MAXLEN and MINID options at the same time are not compatible";
                return wrong(text);
            }
            let bound = if matches!(first, b"~" | b"=") { words.next() } else { None };
            self.is_approximate = bound.is_some() && first == b"~";
            let bound = bound.unwrap_or(first);
            self.kept = Some(if is_by_length {
                TrimStrategy::MaxLen(not_negative(bound, "The MAXLEN argument must be >= 0.")?)
            } else {
                TrimStrategy::MinId(id(bound)?)
            });
        } else if let Some([limit]) = words.option("limit") {
            self.limit = Some(not_negative(limit, "The LIMIT argument must be >= 0.")?);
        } else if self.references.is_none() {
            self.references = DeleteStrategy::parse(words);
            return Ok(self.references.is_some());
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    /// The trim, if the options have asked for one.
    pub fn finish(self) -> Result<Option<StreamTrim>, Reply> {
        if self.kept.is_none() && self.limit > Some(0) {
            return wrong(
                "syntax error, LIMIT cannot be used without specifying a trimming strategy",
            );
        }
        if !self.is_approximate && self.limit.is_some() {
            return wrong("syntax error, LIMIT cannot be used without the special ~ option");
        }
        let (step, limit) = (self.is_approximate.then_some(StreamTrim::DEFAULT_STEP), self.limit);
        let references = self.references.unwrap_or(DeleteStrategy::KeepRef);
        Ok(self.kept.map(|kept| StreamTrim { kept, step, limit, references }))
    }
}

/// Removes the oldest entries → `Integer`, how many.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XTrim {
    pub trim: StreamTrim,
}

/// Which of the oldest entries are removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamTrim {
    pub kept: TrimStrategy,
    /// With `~`: entries are removed only in multiples of this number.
    pub step: Option<u64>,
    /// LIMIT: the most entries that are removed; 0 for no limit.
    pub limit: Option<u64>,
    pub references: DeleteStrategy,
}

/// The entries that a trim leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrimStrategy {
    /// MAXLEN: this many of the newest.
    MaxLen(u64),
    /// MINID: those from this id on.
    MinId(StreamId),
}

encoding!(XTrim = 1 { trim });
bindings!(XTrim, |it, visit| visit(Binding::TrimStep(&mut it.trim.step)));
borrowed_form!(struct StreamTrim { kept, step, limit, references });
borrowed_form!(enum TrimStrategy { 0 MaxLen(count), 1 MinId(id) });

impl<'a> ChangesStream<'a> for XTrim {
    fn properties(&self) -> EditProperties {
        self.trim.properties(CHEAP)
    }

    fn scattered_rows(&self) -> Option<usize> {
        self.trim.scattered_rows()
    }

    fn cost(&self, key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::of_work(self.trim.work(key, estimate))
    }

    fn apply(&self, editor: &mut Editor<'_>) -> Answer {
        Ok(Outcome::count(editor.trim(self.trim, "xtrim")))
    }
}

impl StreamTrim {
    /// Redis's default step with `~` (`stream-node-max-entries`). Few XADDs trim then.
    pub const DEFAULT_STEP: u64 = 100;

    /// The most entries that are removed. Without LIMIT these are a hundred steps, as in Redis.
    fn count_max(self) -> u64 {
        let usual = self.step.map(|step| step.saturating_mul(100));
        self.limit.or(usual).filter(|limit| *limit > 0).unwrap_or(u64::MAX)
    }

    /// The most entries that it removes among the rows of `all`, and the row before which they lie.
    #[inline]
    pub(super) fn extent(self, held: StreamRef<'_>, all: &Range<usize>) -> (usize, usize) {
        let (excess, end) = match self.kept {
            TrimStrategy::MaxLen(count) => (all.len().saturating_sub(saturated(count)), all.end),
            TrimStrategy::MinId(id) => {
                let end = held.entries_between(id, StreamId::MAX).start.max(all.start);
                (end - all.start, end)
            }
        };
        let mut count = excess.min(saturated(self.count_max()));
        // The last step may be a short one.
        if count < all.len() {
            count -= count % saturated(self.step.unwrap_or(1).max(1));
        }
        (count, end)
    }

    /// The properties of a command that has this trim, and these flags without it.
    pub(super) fn properties(self, flags: CostFlags) -> EditProperties {
        let is_bulk = self.references.asks_groups() || self.count_max() > 10 * BULK_MIN as u64;
        bulk_if(is_bulk, flags | self.references.flags())
    }

    /// A trim removes one range, unless the groups have a say in it.
    pub(super) fn scattered_rows(self) -> Option<usize> {
        (!self.references.asks_groups()).then_some(1)
    }

    pub(super) fn work<'k>(self, key: &'k [u8], estimate: &mut Estimate<'k, impl Sizes>) -> u64 {
        let asked = self.references.work(key, estimate);
        if self.references != DeleteStrategy::Acked {
            return asked;
        }
        let size = estimate.size(key);
        let lookups = size.count.min(LOOKUPS_MAX as u64);
        let work = if_repeated(key, lookups * (ELEMENT_WORK / 2), estimate);
        // The next trim of this key counts as repeated.
        estimate.written.insert(key, size);
        work + asked
    }
}

impl Editor<'_> {
    /// Removes the oldest entries. Returns their number.
    pub fn trim(&mut self, trim: StreamTrim, event: &'static str) -> usize {
        let all = self.held().entries();
        let (count, end) = trim.extent(self.held(), &all);
        let groups = if trim.references.asks_groups() { self.held().group_count() } else { 0 };
        if count == 0 {
            return 0;
        }
        if groups > 0 && trim.references == DeleteStrategy::Acked {
            return self.trim_acknowledged(all.start..end, count, event);
        }
        if groups > 0 {
            self.acknowledge_through(all.start + count - 1);
        }
        self.take(event, Step::Keep { count: (all.len() - count) as u64 });
        count
    }

    /// Removes up to `count` entries of these rows that no group needs. Returns their number.
    fn trim_acknowledged(
        &mut self,
        rows: Range<usize>,
        count: usize,
        event: &'static str,
    ) -> usize {
        let held = self.held();
        let delivered = held.groups().map(|(_, group)| group.last).min().unwrap_or_default();
        let (mut ids, mut lookups) = (Vec::new(), 0);
        for id in held.scan_ids(rows.clone()).take_while(|id| *id <= delivered) {
            let waiting = held.groups().position(|(name, _)| held.pending(name, id).is_some());
            lookups += waiting.map_or(held.group_count(), |position| position + 1);
            ids.extend(waiting.is_none().then_some(id));
            if ids.len() == count || lookups >= LOOKUPS_MAX {
                break;
            }
        }
        // Usually these are the oldest entries, which one step removes.
        let oldest = held.scan_ids(rows).zip(&ids).take_while(|(held, id)| held == *id).count();
        let (head, kept) = (held.head(), held.entries().len() - oldest);
        self.visited += lookups + held.group_count();
        if oldest > 0 {
            self.take(event, Step::Keep { count: kept as u64 });
        }
        ids[oldest..].iter().for_each(|id| self.take(event, Step::Delete { id: *id }));
        if oldest < ids.len() {
            // A trim leaves the highest deleted id alone.
            self.take(event, Step::of_head(&head));
        }
        ids.len()
    }

    /// Acknowledges, for all groups, the entries up to the one in this row.
    fn acknowledge_through(&mut self, row: usize) {
        let held = self.held();
        let (Some((first, _)), Some(last)) = (held.ends(), held.ids(row..row + 1).next()) else {
            return;
        };
        let groups: Vec<Vec<u8>> = held.groups().map(|(name, _)| name.to_vec()).collect();
        for group in groups {
            self.visited += 1;
            let pending = self.held().pending_within(&group, None, first..=last);
            let ids: Vec<_> = pending.map(|(id, _)| id).collect();
            ids.into_iter().for_each(|id| _ = self.acknowledge(&group, id));
        }
    }
}
