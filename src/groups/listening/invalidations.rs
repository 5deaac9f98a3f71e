//! A client that tracks prefixes (`CLIENT TRACKING ON BCAST`) must hear of the changes in all Raft
//! groups. The changed keys travel with the keyspace notifications, as one more class of events on
//! a channel of their own. A member of an older release ignores that class.

use nodesync_base::types::{Key, Publication};
use nodesync_service::{InvalidatedKeys, stale_after};
use nodesync_store::Change;

/// The bit of this class, above those of `notify-keyspace-events`.
pub(super) const CLASS: u32 = 1 << 31;

/// A message on this channel is the stored name of a changed key.
const ONE_KEY: &[u8] = b"__redis__:invalidate";

/// A message on this channel says that any key may have changed.
const ALL_KEYS: &[u8] = b"__redis__:invalidate-all";

/// The events for the changes of one log entry.
pub(super) fn events_of(changes: &[Change]) -> Vec<Publication> {
    let event = |channel: &[u8], message: &[u8]| Publication {
        is_sharded: false,
        channel: channel.into(),
        message: message.into(),
    };
    match stale_after(changes, &[]) {
        Some(keys) => keys.iter().map(|key| event(ONE_KEY, key)).collect(),
        None => vec![event(ALL_KEYS, b"")],
    }
}

/// Removes the events of this class, and returns the keys that they invalidate.
pub(super) fn take(events: &mut Vec<Publication>) -> InvalidatedKeys {
    let mut stale = Some(Vec::new());
    events.retain(|event| {
        match &event.channel[..] {
            ONE_KEY => stale.iter_mut().for_each(|keys| keys.push(Key::from(&event.message[..]))),
            ALL_KEYS => stale = None,
            _ => return true,
        }
        false
    });
    stale
}
