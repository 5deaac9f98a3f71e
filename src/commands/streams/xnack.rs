//! XNACK.

use nodesync_base::values::{Pending, StreamId};

use super::args::{ArgReader, name, not_negative, unrecognized, wrong};
use super::edit::*;
use super::groups::{DELIVERY_COUNT_MAX, GroupConsumer};
use super::outcomes::Answer;
use crate::collections::{BULK_MIN, EditProperties};
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("xnack", -7, "write fast", &[key(1, "RW update")], Store(xnack), "stream",
        "Takes pending entries from their consumers, so that any other may claim them.")
        .syntax("key group <SILENT|FAIL|FATAL> (IDS numids=integer id...) \
                 [RETRYCOUNT count] [FORCE]"),
];

fn xnack(args: Args<'_>) -> Parsed<'_> {
    let (group, mut words) = (name(args.at(2))?, ArgReader::new(args, 3));
    let fatal = NackMode::RetryCount(DELIVERY_COUNT_MAX);
    let modes = [("silent", NackMode::Silent), ("fail", NackMode::Fail), ("fatal", fatal)];
    let Some((_, mut mode)) = modes.into_iter().find(|(mode, _)| words.flag(mode)) else {
        return wrong("mode must be SILENT, FAIL, or FATAL");
    };
    let (mut named, mut force) = (None, false);
    while words.len() > 0 {
        if let Some([count]) = words.option("ids") {
            let count = at_least(1, count, "ERR numids must be a positive integer")?;
            named = Some(words.ids(count, "ERR number of IDs doesn't match numids")?);
        } else if let Some([count]) = words.option("retrycount") {
            let count = not_negative(count, "Invalid RETRYCOUNT value, must be >= 0")?;
            mode = NackMode::RetryCount(count);
        } else if words.flag("force") {
            force = true;
        } else {
            return Err(unrecognized("XNACK", words));
        }
    }
    let Some(ids) = named else { return wrong("syntax error, expected IDS keyword") };
    change(args.at(1), XNack { group, ids, mode, force })
}

/// Takes pending entries from their consumers → `Integer`, how many.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XNack<'a> {
    pub group: &'a [u8],
    pub ids: Vec<StreamId>,
    pub mode: NackMode,
    /// True if the entries need not be pending.
    pub force: bool,
}

/// What XNACK does to the number of deliveries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NackMode {
    /// SILENT: the last delivery does not count.
    Silent,
    /// FAIL: the number stays.
    Fail,
    /// FATAL and RETRYCOUNT: the number becomes this one.
    RetryCount(u64),
}

encoding!(XNack<'a> = 13 { group, ids, mode, force });
bindings!(XNack<'_> {});
borrowed_form!(enum NackMode { 0 Silent, 1 Fail, 2 RetryCount(count) });

impl<'a> ChangesStream<'a> for XNack<'a> {
    fn properties(&self) -> EditProperties {
        bulk_if(self.ids.len() > BULK_MIN, AMPLIFIES)
    }

    fn cost(&self, key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let no_owner = GroupConsumer { group: self.group, consumer: &[] };
        estimate.add(key, Kind::Stream, no_owner.size(self.ids.len() as u64))
    }

    fn apply(&self, editor: &mut Editor<'_>) -> Answer {
        editor.group(self.group, "")?;
        let mut released = 0;
        for &id in &self.ids {
            let count = editor.held().pending(self.group, id).map(|pending| pending.count);
            let Some(count) = count.or((self.force && editor.held().has(id)).then_some(0)) else {
                continue;
            };
            let count = match self.mode {
                NackMode::Silent => count.saturating_sub(1),
                NackMode::Fail => count,
                NackMode::RetryCount(count) => count,
            };
            // At time 0 it has been idle long enough for any claim.
            editor.set_pending(self.group, id, Pending { owner: None, time: 0, count });
            editor.event = Some("(xnack)");
            released += 1;
        }
        Ok(Outcome::Integer(released))
    }
}
