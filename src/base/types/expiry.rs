//! The expiries that commands give to keys and fields.

use super::UnixTime;
use crate::codec::{Malformed, Reader, borrowed_form, owned_form};

/// The expiry that a command gives to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// None: the key stays.
    Never,
    /// The one that it has (KEEPTTL).
    Keep,
    /// This one (EXAT, PXAT).
    At(UnixTime),
    /// This many milliseconds after the time of the log (EX, PX).
    After(u64),
}

/// When EXPIRE takes effect. A key without an expiry counts as one that never ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpireWhen {
    /// Unconditionally.
    Always,
    /// If the key has no expiry (NX).
    Unset,
    /// If the key has one (XX).
    Set,
    /// If the new one is later (GT).
    Later,
    /// If the new one is earlier (LT).
    Earlier,
    /// If the key has one and the new one is earlier (XX LT).
    SetAndEarlier,
}

impl Expiry {
    /// The expiry of a key that had `old` before, for a command that runs at `now`.
    pub fn deadline(self, now: UnixTime, old: Option<UnixTime>) -> Option<UnixTime> {
        match self {
            Expiry::Never => None,
            Expiry::Keep => old,
            Expiry::At(deadline) => Some(deadline),
            Expiry::After(millis) => Some(UnixTime(now.0.saturating_add(millis))),
        }
    }

    /// Its code of two bits and its time, for operations that keep the code among their flags.
    #[inline]
    pub fn split(self) -> (u8, Option<u64>) {
        match self {
            Expiry::Never => (0, None),
            Expiry::Keep => (1, None),
            Expiry::At(UnixTime(time)) => (2, Some(time)),
            Expiry::After(millis) => (3, Some(millis)),
        }
    }

    /// The expiry whose code is in the two lowest bits of `flags`, which reads its time.
    #[inline]
    pub fn join(flags: u8, reader: &mut Reader<'_>) -> Result<Expiry, Malformed> {
        Ok(match flags & 3 {
            0 => Expiry::Never,
            1 => Expiry::Keep,
            2 => Expiry::At(UnixTime(reader.u64("expiry")?)),
            _ => Expiry::After(reader.u64("time to live")?),
        })
    }
}

impl ExpireWhen {
    /// True if a key with the expiry `old` may get the expiry `new`.
    pub fn holds(self, old: Option<UnixTime>, new: Option<UnixTime>) -> bool {
        let end = |deadline: Option<UnixTime>| deadline.map_or(u64::MAX, |deadline| deadline.0);
        match self {
            ExpireWhen::Always => true,
            ExpireWhen::Unset => old.is_none(),
            ExpireWhen::Set => old.is_some(),
            ExpireWhen::Later => end(new) > end(old),
            ExpireWhen::Earlier => end(new) < end(old),
            ExpireWhen::SetAndEarlier => old.is_some() && end(new) < end(old),
        }
    }
}

owned_form!(UnixTime);
borrowed_form!(enum Expiry { 0 Never, 1 Keep, 2 At(time), 3 After(millis) });
borrowed_form!(enum ExpireWhen { 0 Always, 1 Unset, 2 Set, 3 Later, 4 Earlier, 5 SetAndEarlier });
