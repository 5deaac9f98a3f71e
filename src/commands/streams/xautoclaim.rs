//! XAUTOCLAIM.

use nodesync_base::values::StreamId;

use super::args::{ArgReader, start_id, wrong};
use super::edit::*;
use super::outcomes::{Answer, id_string};
use super::xclaim::ClaimOptions;
use crate::collections::{BULK_MIN, EditProperties};
use crate::prelude::*;

/// Redis's default for COUNT, and its highest value.
const CLAIM_COUNT: u64 = 100;
const CLAIM_COUNT_MAX: u64 = i64::MAX as u64 / 16;

/// A call looks at up to this many times COUNT entries, as in Redis.
const ATTEMPTS_FACTOR: u64 = 10;

/// The most pending entries that one call looks at. It returns a cursor for the others.
const ATTEMPTS_MAX: u64 = 100_000;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("xautoclaim", -6, "write fast", &[key(1, "RW delete").comparing()],
        Store(xautoclaim), "stream",
        "Gives a consumer the pending entries that have been idle for a time.")
        .syntax("key group consumer min-idle-time start=string [COUNT count] [JUSTID]"),
];

fn xautoclaim(args: Args<'_>) -> Parsed<'_> {
    let (mut claim, start) = (ClaimOptions::parse(args, "XAUTOCLAIM")?, start_id(args.at(5))?);
    let (mut words, mut count) = (ArgReader::new(args, 6), CLAIM_COUNT);
    while words.len() > 0 {
        if words.flag("justid") {
            claim.only_ids = true;
            continue;
        }
        let [word] = words.option("count").ok_or_else(syntax_error)?;
        count = at_least(1, word, "ERR COUNT must be > 0")?;
        if count > CLAIM_COUNT_MAX {
            return wrong("COUNT must be > 0");
        }
    }
    change(args.at(1), XAutoClaim { claim, start, count })
}

/// Claims idle entries from an id on → `All`: the next cursor, the entries or their ids, and the
/// ids of deleted entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XAutoClaim<'a> {
    pub claim: ClaimOptions<'a>,
    pub start: StreamId,
    pub count: u64,
}

encoding!(XAutoClaim<'a> = 15 { claim, start, count });
bindings!(XAutoClaim<'_> {});

impl XAutoClaim<'_> {
    /// The most pending entries that it looks at.
    pub(super) fn attempts(&self) -> u64 {
        self.count.saturating_mul(ATTEMPTS_FACTOR).min(ATTEMPTS_MAX)
    }
}

impl<'a> ChangesStream<'a> for XAutoClaim<'a> {
    fn properties(&self) -> EditProperties {
        bulk_if(self.count > BULK_MIN as u64, AMPLIFIES | LONG)
    }

    fn cost(&self, key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        self.claim.by.delivery_cost(key, self.count.saturating_mul(ATTEMPTS_FACTOR), estimate)
    }

    fn apply(&self, editor: &mut Editor<'_>) -> Answer {
        let group = self.claim.by.group;
        editor.group(group, "")?;
        let attempts = self.attempts() as usize;
        let pending = editor.held().pending_within(group, None, self.start..=StreamId::MAX);
        // One more id is the next cursor.
        let mut ids = pending.take(attempts + 1).map(|(id, _)| id).collect::<Vec<_>>().into_iter();
        let (mut claimed, mut deleted) = (Vec::new(), Vec::new());
        for id in ids.by_ref().take(attempts) {
            editor.visited += 1;
            if editor.held().has(id) {
                claimed.extend(self.claim.claim_one(editor, id, false));
            } else {
                editor.acknowledge(group, id);
                deleted.push(id_string(id));
            }
            if (claimed.len() + deleted.len()) as u64 >= self.count || editor.budget == 0 {
                break;
            }
        }
        editor.touch_consumer(self.claim.by, !claimed.is_empty(), "(xautoclaim)");
        let next = id_string(ids.next().unwrap_or_default());
        Ok(Outcome::All(vec![next, Outcome::All(claimed), Outcome::All(deleted)]))
    }
}
