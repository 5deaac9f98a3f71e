//! How far a move has come, judged from lists of the groups that may be a little old.

use std::time::{Duration, Instant};

use nodesync_base::types::groups::{SlotRange, SlotSet};
use nodesync_node::health::GroupReport;

use crate::tools::status::speed;

/// An order has ended once its serving source has lacked it for this long. A node lists a group as
/// silent after two seconds without news, so by then the list is newer than the order.
const DOUBT: Duration = Duration::from_millis(2500);

/// Rate and time left stay in the line for this long, unless slots arrive. They differ at each
/// look, and a log would get a line each time.
const SPEED_KEPT: Duration = Duration::from_secs(5);

/// The state of a move.
#[derive(Debug, PartialEq, Eq)]
pub enum Progress {
    /// The destination owns all slots.
    Done,
    /// Slots are still to move: a line for the user.
    UnderWay(String),
    /// The order has ended, and has left these slots behind.
    Ended { left: SlotSet, reason: String },
}

/// A move that the cluster has accepted.
pub struct Move {
    slots: SlotSet,
    to: u32,
    /// The time since which each list has shown a source without the order.
    doubted_since: Option<Instant>,
    /// The speed in the line, its time, and the number of slots that were left then.
    speed: Option<(String, Instant, usize)>,
}

impl Move {
    /// A move of slots to a group.
    pub fn new(slots: SlotRange, to: u32) -> Move {
        Move { slots: SlotSet::of(slots), to, doubted_since: None, speed: None }
    }

    /// Judges the latest list of the groups.
    pub fn progress(&mut self, groups: &[GroupReport], now: Instant) -> Progress {
        let destination = groups.iter().find(|group| group.number == self.to);
        let left = destination.map_or(self.slots.clone(), |it| self.slots.without(&it.slots));
        if left.is_empty() {
            return Progress::Done;
        }
        let sources = groups.iter().filter(|group| !group.slots.and(&left).is_empty());
        let has_order = |source: &GroupReport| {
            source.to == Some(self.to) && source.slots.and(&left).without(&source.moving).is_empty()
        };
        // A list from before the order lacks it too, and may show why an earlier order has ended.
        let idle = sources.clone().find(|source| source.is_serving() && !has_order(source));
        self.doubted_since = idle.map(|_| self.doubted_since.unwrap_or(now));
        if let Some(source) =
            idle.filter(|_| self.doubted_since.is_some_and(|at| now >= at + DOUBT))
        {
            let reason = match source.note.as_str() {
                note if source.to.is_none() && !note.is_empty() => note.into(),
                _ => format!("group {} has abandoned the move", source.number),
            };
            return Progress::Ended { left, reason };
        }
        let speed = speed(sources.clone());
        let obstacles = sources.filter_map(|source| match source.number {
            number if !source.is_serving() => Some(format!("; group {number} is {}", source.state)),
            number if has_order(source) && !source.note.is_empty() => {
                Some(format!("; group {number} {}", source.note))
            }
            _ => None,
        });
        let (all, obstacles) = (self.slots.len(), obstacles.collect::<String>());
        let speed = self.steady(speed, now, left.len());
        Progress::UnderWay(format!("{} of {all} slots moved{speed}{obstacles}", all - left.len()))
    }

    /// The speed to show in place of the latest one.
    fn steady(&mut self, latest: String, now: Instant, left: usize) -> String {
        self.speed.take_if(|(shown, at, before)| {
            shown.is_empty() || latest.is_empty() || *before != left || now >= *at + SPEED_KEPT
        });
        self.speed.get_or_insert((latest, now, left)).0.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A source with these fields, and a destination that owns slots 0 to 3.
    fn groups(fields: &[(&str, &str)]) -> [GroupReport; 2] {
        let source = [("state", "serving"), ("slots", "4-16383")].into_iter();
        let source = source.chain(fields.iter().copied()).collect();
        [GroupReport::new(1, &source), GroupReport::new(2, &[("slots", "0-3")].into())]
    }

    #[test]
    fn only_a_lasting_lack_of_the_order_ends_a_move() {
        let (begun, mut watched) = (Instant::now(), Move::new("0-9".parse().unwrap(), 2));
        let mut after = |seconds, fields: &[(&str, &str)]| {
            watched.progress(&groups(fields), begun + Duration::from_secs(seconds))
        };
        let under_way = |rest| Progress::UnderWay(format!("4 of 10 slots moved{rest}"));
        let cancelled = [("note", "cancelled")];
        assert_eq!(after(0, &cancelled), under_way(""), "the note of an earlier order");
        assert_eq!(after(3, &[("state", "silent")]), under_way("; group 1 is silent"));
        let waiting = [("moving", "4-9"), ("to", "2"), ("note", "waits for it")];
        assert_eq!(after(6, &waiting), under_way("; group 1 waits for it"));
        assert_eq!(after(9, &cancelled), under_way(""));
        let left = SlotSet::of("4-9".parse().unwrap());
        assert_eq!(after(12, &cancelled), Progress::Ended { left, reason: "cancelled".into() });
        let other = [("moving", "20-29"), ("to", "2")];
        assert!(matches!(after(13, &other), Progress::Ended { .. }), "another order follows");
    }
}
