//! XCLAIM, and the options that it shares with XAUTOCLAIM.

use nodesync_base::values::{Group, Pending, Step, StreamId};

use super::args::{ArgReader, id, unrecognized};
use super::edit::*;
use super::groups::{DELIVERY_COUNT_MAX, GroupConsumer};
use super::outcomes::{Answer, id_string};
use crate::collections::{BULK_MIN, EditProperties};
use crate::prelude::*;

// Redis asks only for the right to write, although the reply has entries.
#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("xclaim", -6, "write fast", &[key(1, "RW update").comparing()], Store(xclaim), "stream",
        "Gives pending entries to a consumer.")
        .syntax("key group consumer min-idle-time id... [IDLE milliseconds] \
                 [TIME unix-time-milliseconds] [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID id]"),
];

fn xclaim(args: Args<'_>) -> Parsed<'_> {
    let mut claim = ClaimOptions::parse(args, "XCLAIM")?;
    let ids: Vec<_> = args.rest(5).map_while(|word| StreamId::parse(word, 0)).collect();
    let mut words = ArgReader::new(args, 5 + ids.len());
    let (mut force, mut last) = (false, StreamId::MIN);
    while words.len() > 0 {
        if words.flag("force") {
            force = true;
        } else if words.flag("justid") {
            claim.only_ids = true;
        } else if let Some([millis]) = words.option("idle") {
            claim.delivered = DeliveryTime::Ago(number(millis, "IDLE option", "XCLAIM")?);
        } else if let Some([time]) = words.option("time") {
            claim.delivered = DeliveryTime::At(number(time, "TIME option", "XCLAIM")?);
        } else if let Some([count]) = words.option("retrycount") {
            claim.count = number(count, "RETRYCOUNT option", "XCLAIM")?.try_into().ok();
        } else if let Some([word]) = words.option("lastid") {
            last = id(word)?;
        } else {
            return Err(unrecognized("XCLAIM", words));
        }
    }
    change(args.at(1), XClaim { claim, ids, force, last })
}

fn number(word: &[u8], what: &str, command: &str) -> Result<i64, Reply> {
    let error = || Reply::error(format!("ERR Invalid {what} argument for {command}"));
    parse_integer(word).ok_or_else(error)
}

/// Gives pending entries to a consumer → `All` entries, or their ids.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XClaim<'a> {
    pub claim: ClaimOptions<'a>,
    pub ids: Vec<StreamId>,
    /// True if the entries need not be pending.
    pub force: bool,
    /// LASTID: the group moves on to this id if it is higher than its own.
    pub last: StreamId,
}

/// The options of XCLAIM and XAUTOCLAIM.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClaimOptions<'a> {
    /// The new owner.
    pub by: GroupConsumer<'a>,
    /// Only entries whose last delivery is this many milliseconds ago.
    pub idle_min: u64,
    /// JUSTID: the outcome has ids alone, and the claim counts as no delivery.
    pub only_ids: bool,
    pub delivered: DeliveryTime,
    /// RETRYCOUNT: the new number of deliveries.
    pub count: Option<u64>,
}

/// The time of delivery that a claim notes. It is never in the future.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliveryTime {
    /// IDLE: this many milliseconds ago.
    Ago(i64),
    /// TIME: at this time.
    At(i64),
}

encoding!(XClaim<'a> = 14 { claim, ids, force, last });
bindings!(XClaim<'_> {});
borrowed_form!(struct ClaimOptions<'a> { by, idle_min, only_ids, delivered, count });
borrowed_form!(enum DeliveryTime { 0 Ago(millis), 1 At(time) });

impl<'a> ChangesStream<'a> for XClaim<'a> {
    fn properties(&self) -> EditProperties {
        // Each pending entry repeats the names of its group and of its consumer.
        bulk_if(self.ids.len() > BULK_MIN, AMPLIFIES)
    }

    fn cost(&self, key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        estimate.add(key, Kind::Stream, self.claim.by.size(self.ids.len() as u64))
    }

    fn apply(&self, editor: &mut Editor<'_>) -> Answer {
        let group = self.claim.by.group;
        let place = editor.group(group, "")?;
        if self.last > place.last {
            let place = Group { last: self.last, ..place };
            editor.take("(xclaim)", Step::SetGroup { group, place, is_new: false });
        }
        let mut claimed = Vec::new();
        for &id in &self.ids {
            if !editor.held().has(id) {
                editor.acknowledge(group, id);
            } else if editor.budget > 0 {
                claimed.extend(self.claim.claim_one(editor, id, self.force));
            }
        }
        editor.touch_consumer(self.claim.by, !claimed.is_empty(), "(xclaim)");
        Ok(Outcome::All(claimed))
    }
}

impl<'a> ClaimOptions<'a> {
    /// Parses `key group consumer min-idle-time`.
    pub(super) fn parse(args: Args<'a>, command: &str) -> Result<ClaimOptions<'a>, Reply> {
        let idle_min = number(args.at(4), "min-idle-time", command)?.max(0).cast_unsigned();
        let (by, delivered) = (GroupConsumer::parse(args, 2)?, DeliveryTime::Ago(0));
        Ok(ClaimOptions { by, idle_min, only_ids: false, delivered, count: None })
    }

    /// Gives an entry that exists to the consumer, if it is pending and has been idle long enough.
    pub(super) fn claim_one(
        &self,
        editor: &mut Editor<'_>,
        id: StreamId,
        force: bool,
    ) -> Option<Outcome> {
        let now = editor.now;
        let count = match editor.held().pending(self.by.group, id) {
            Some(pending) if now.saturating_sub(pending.time) < self.idle_min => return None,
            Some(pending) => pending.count,
            None => force.then_some(1)?,
        };
        let count = self.count.unwrap_or(count.saturating_add((!self.only_ids).into()));
        let time = match self.delivered {
            DeliveryTime::Ago(millis) => now.checked_sub_signed(millis),
            DeliveryTime::At(time) => u64::try_from(time).ok(),
        };
        let (time, count) = (time.map_or(now, |time| time.min(now)), count.min(DELIVERY_COUNT_MAX));
        let pending = Pending { owner: Some(self.by.consumer), time, count };
        editor.set_pending(self.by.group, id, pending);
        Some(if self.only_ids { id_string(id) } else { editor.entry(id) })
    }
}
