//! The states in which WATCH and scripts find keys.

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{Content, Record, RequestId, UnixTime, Version};
use crate::codec::{byte_form, owned_form};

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
    /// It was as this proposal in flight leaves it: with a value, or without. The store turns this
    /// into another state once it has applied all of the proposal.
    WrittenBy(RequestId, bool),
    /// It was as this WATCH in flight finds its nth key. The log looks that state up.
    Pending(WatchId, u32),
    /// Whatever its version, it had the content with this digest. With `true`, the digest covers
    /// the time of its expiry, and not only whether it has one.
    Content(u64, bool),
}

/// The name of a WATCH among those of one process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WatchId {
    /// The id of the connection.
    pub client: u64,
    /// The number of its earlier commands.
    pub number: u64,
}

impl KeyState {
    /// Version 0.3 puts it among the watched keys of a transaction on whose execution later
    /// requests rely. It always holds, and the log sends that transaction back instead of failing
    /// it.
    pub const GUESSED: KeyState = KeyState::Pending(WatchId { client: u64::MAX, number: 0 }, 0);

    /// True if only the log knows it.
    pub fn is_pending(self) -> bool {
        matches!(self, KeyState::Pending(..))
    }

    /// The state of a key whose record is live at `now`. It loads a stub with expired fields.
    pub fn of(record: &Record, now: UnixTime) -> KeyState {
        match record.next_field_expiry(now) {
            Some(end) => KeyState::PresentUntil(record.version(), end),
            None => KeyState::Present(record.version()),
        }
    }

    /// The [`KeyState::Content`] of a key with this live record, or without one. `None` unless it
    /// is a string in one piece, or a collection whose fields do not expire. It loads a stub.
    #[cold]
    pub fn of_content(record: Option<&Record>, has_exact_expiry: bool) -> Option<KeyState> {
        let Some(record) = record else { return Some(KeyState::Content(0, has_exact_expiry)) };
        let record = record.clone().loaded();
        let value = match (record.content(), record.object()) {
            (Some(Content::Whole(value)), _) => xxh3_64(value),
            (_, Some(it)) if record.collection().is_some() && record.timed_hash().is_none() => {
                xxh3_64_with_seed(&[it.object_type().tag()], it.digest())
            }
            _ => return None,
        };
        let expiry = record.deadline().map_or(0, |it| if has_exact_expiry { it.0 } else { 1 });
        Some(KeyState::Content(xxh3_64_with_seed(&expiry.to_le_bytes(), value), has_exact_expiry))
    }

    /// The version of the key's value, if the state names one.
    pub fn version_of_value(self) -> Option<Version> {
        match self {
            KeyState::Present(version) | KeyState::PresentUntil(version, _) => Some(version),
            _ => None,
        }
    }

    /// True if it describes the result of a write in flight.
    pub fn is_inherited(self) -> bool {
        matches!(self, KeyState::WrittenBy(..) | KeyState::Content(..))
    }

    /// True if a key with this record, a tombstone too, is still in this state at `now`.
    pub fn holds(self, record: Option<&Record>, now: UnixTime) -> bool {
        let exists = record.is_some_and(|record| record.is_live(now));
        let version = record.map(Record::version);
        match self {
            KeyState::Present(found) => exists && version == Some(found),
            // A later change means that the key was made and deleted meanwhile.
            KeyState::Absent(found) => {
                !exists && record.and_then(Record::last_change).is_none_or(|it| it <= found)
            }
            // A field that expires changes the hash, but not its version.
            KeyState::PresentUntil(found, end) => exists && version == Some(found) && now <= end,
            KeyState::Until(end) => now <= end,
            KeyState::Content(_, is_exact) => {
                KeyState::of_content(record.filter(|_| exists), is_exact) == Some(self)
            }
            KeyState::WrittenBy(..) | KeyState::Pending(..) => false,
        }
    }
}

byte_form!(enum KeyState {
    0 Absent(version), 1 Present(version), 2 PresentUntil(version, end), 3 Until(end),
    4 WrittenBy(id, exists), 5 Pending(watch, nth), 6 Content(digest, has_exact_expiry),
});
byte_form!(struct WatchId { client, number });

owned_form!(KeyState);
owned_form!(WatchId);
