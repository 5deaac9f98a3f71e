//! The order of writes, [`Version`], the time of the log, [`UnixTime`], and the [`Consistency`]
//! that a session chooses.

use std::fmt;

use super::{MemoryLimit, date};
use crate::codec::owned_form;

/// A session's choice between linearizability and availability, made with CONSISTENCY, WITH and
/// READONLY.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Consistency {
    /// Writes on a majority before they are answered, linearizable reads.
    #[default]
    Strong,
    /// Answered by one node; the newest version wins everywhere in the end.
    Eventual,
}

impl Consistency {
    /// Its name, as CONSISTENCY has it.
    pub fn as_str(self) -> &'static str {
        match self {
            Consistency::Strong => "strong",
            Consistency::Eventual => "eventual",
        }
    }
}

/// The version of a write: 56 bits of a hybrid clock in sixteenths of a microsecond since 1970
/// (enough until the year 2112), then 8 bits for the origin. Of two writes to a key the one with
/// the higher version wins. Zero is older than every write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version(pub u64);

owned_form!(Version);

/// Milliseconds since 1970: a deadline, or the time that the log has reached. Commands that depend
/// on time take it from the log, so that all replicas decide alike.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UnixTime(pub u64);

impl UnixTime {
    /// The time in UTC, such as `2026-12-23T09:30:00.250Z`.
    pub fn rfc3339(self) -> String {
        let text = self.to_string();
        format!("{}T{}.{:03}Z", &text[..10], &text[11..19], self.0 % 1000)
    }
}

impl fmt::Display for UnixTime {
    /// "2026-11-26 09:05:00 UTC"
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.0 / 1000;
        let day = date(seconds / 86_400);
        let (hour, minute, second) = (seconds / 3600 % 24, seconds / 60 % 60, seconds % 60);
        write!(f, "{day} {hour:02}:{minute:02}:{second:02} UTC")
    }
}

/// The leader's mark on an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stamp {
    /// The leader's hybrid clock when it appended the entry. The entry's writes have this version,
    /// or a later one if the log has held a later one before.
    pub version: Version,
    /// The time when it appended the entry. For the state machine time never goes back: it is the
    /// latest one that the log has held.
    pub time: UnixTime,
    /// The size up to which the entry's commands may let the data grow.
    pub memory: MemoryLimit,
}

impl Stamp {
    /// A stamp without a memory limit.
    pub fn new(version: Version, time: UnixTime) -> Stamp {
        Stamp { version, time, memory: MemoryLimit::NONE }
    }
}

impl Version {
    /// The origin of writes that the log itself orders. It is above all members' places, so that a
    /// strong write wins a tie.
    pub const LOG: u8 = u8::MAX;

    /// The largest tick.
    const TICK_MAX: u64 = u64::MAX >> 8;

    /// The version of tick `tick` of the hybrid clock, from the member at place `origin` of the
    /// ascending list of members, or from the log.
    pub fn new(tick: u64, origin: u8) -> Version {
        Version(tick.min(Version::TICK_MAX) << 8 | u64::from(origin))
    }

    /// The first version of the log at this time.
    pub fn at(time: UnixTime) -> Version {
        Version::new(time.0.saturating_mul(16_000), Version::LOG)
    }

    /// The member's place, or the log.
    pub fn origin(self) -> u8 {
        self.0 as u8
    }

    /// The tick of the hybrid clock.
    pub fn tick(self) -> u64 {
        self.0 >> 8
    }

    /// The time of its tick.
    pub fn time(self) -> UnixTime {
        UnixTime(self.tick() / 16_000)
    }

    /// The version of the `count`-th write after this one in a batch that was stamped as a whole.
    pub fn plus(self, count: u64) -> Version {
        Version(self.0.saturating_add(count << 8))
    }

    /// A version of the log, above this one.
    pub fn next_of_log(self) -> Version {
        Version::new(self.tick() + 1, Version::LOG)
    }
}
