//! The states in which WATCH and scripts find keys.

use super::{Record, UnixTime, Version};
use crate::codec::{BorrowedForm, ByteForm, Malformed, Reader, owned_form};

/// The state in which WATCH has found a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyState {
    /// It had a value of this version.
    Present(Version),
    /// It did not exist when the log had held this version.
    Absent(Version),
    /// It had a hash of this version, whose next field expires after this time.
    PresentUntil(Version, UnixTime),
    /// Whatever it had, a script has relied on a field that expires after this time.
    Until(UnixTime),
}

impl KeyState {
    /// True if a key with this record, a tombstone too, is still in this state at `now`.
    pub fn holds(self, record: Option<&Record>, now: UnixTime) -> bool {
        let exists = record.is_some_and(|record| record.is_live(now));
        let version = record.map(Record::version);
        match self {
            KeyState::Present(found) => exists && version == Some(found),
            // A newer tombstone: the key was made and deleted meanwhile.
            KeyState::Absent(found) => !exists && version.is_none_or(|version| version <= found),
            // A field that expires changes the hash, but not its version.
            KeyState::PresentUntil(found, end) => exists && version == Some(found) && now <= end,
            KeyState::Until(end) => now <= end,
        }
    }
}

impl ByteForm for KeyState {
    fn put(&self, out: &mut Vec<u8>) {
        match *self {
            KeyState::Absent(version) => (0_u8, version).put(out),
            KeyState::Present(version) => (1_u8, version).put(out),
            KeyState::PresentUntil(version, end) => (2_u8, (version, end)).put(out),
            KeyState::Until(end) => (3_u8, end).put(out),
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<KeyState, Malformed> {
        Ok(match reader.u8("state of a watched key")? {
            0 => KeyState::Absent(Version::take(reader)?),
            1 => KeyState::Present(Version::take(reader)?),
            2 => KeyState::PresentUntil(Version::take(reader)?, UnixTime::take(reader)?),
            3 => KeyState::Until(UnixTime::take(reader)?),
            _ => return Err(Malformed("state of a watched key")),
        })
    }
}

owned_form!(KeyState);
