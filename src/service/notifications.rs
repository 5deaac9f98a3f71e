//! Keyspace notifications: changes of keys as messages on channels, with the names and the order of
//! Redis.

use crate::protocol::{EventClasses, Listening};
use crate::store::Change;
use crate::types::glob::Glob;
use crate::types::{Database, Publication, TopicKind, Value};

/// The beginning of all channels of notifications.
const PREFIX: &[u8] = b"__key";

/// The part of a change of subscriptions that concerns the notifications of other groups, if any.
pub fn keyspace_topics(listening: &Listening) -> Option<Listening> {
    let may_match = |(kind, name): &&(TopicKind, Value)| match kind {
        TopicKind::Channel => name.starts_with(PREFIX),
        TopicKind::Pattern => Glob::new(name).beginning().iter().zip(PREFIX).all(|(a, b)| a == b),
        TopicKind::Shard | TopicKind::Commands => false,
    };
    // A slot-aware client subscribes at each group itself.
    if listening.begins && (listening.is_sentinel_only || listening.is_slot_aware) {
        return None;
    }
    let topics: Vec<_> = listening.topics.iter().filter(may_match).cloned().collect();
    (!topics.is_empty()).then(|| Listening {
        begins: listening.begins,
        topics,
        ..Listening::default()
    })
}

/// Calls `say` with each message about a change, in Redis's order.
pub fn notify(classes: EventClasses, change: &Change, mut say: impl FnMut(&Publication)) {
    let mut own = change.event.notifications().peekable();
    // SWAPDB sends no notification, so it sends none about a new key either.
    if own.peek().is_none() {
        return;
    }
    let (database, key) = Database::split(&change.key);
    let new = change.is_new.then_some((b'n', "new"));
    for (class, name) in new.into_iter().chain(own) {
        if !classes.has(class) {
            continue;
        }
        let mut publish = |channel: Vec<u8>, message: Value| {
            say(&Publication { is_sharded: false, channel: channel.into(), message });
        };
        if classes.has(b'K') {
            let space = format!("__keyspace@{database}__:");
            publish([space.as_bytes(), key].concat(), name.as_bytes().into());
        }
        if classes.has(b'E') {
            let channel = format!("__keyevent@{database}__:{name}");
            publish(channel.into_bytes(), Database::client_key(change.key.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::Event;

    fn told(classes: &str, event: Event, is_new: bool) -> Vec<String> {
        let key = Value::from(*b"k");
        let change = Change { is_new, ..Change::new(1, event, key) };
        let mut told = Vec::new();
        notify(EventClasses::parse(classes).unwrap(), &change, |publication| {
            let text = |value: &Value| String::from_utf8(value.to_vec()).unwrap();
            told.push(format!("{} {}", text(&publication.channel), text(&publication.message)));
        });
        told
    }

    #[test]
    fn an_event_is_told_on_the_channels_and_in_the_classes_that_are_wanted() {
        let both = ["__keyspace@0__:k set", "__keyevent@0__:set k"];
        assert_eq!(told("KEA", Event::Set, true), both);
        assert_eq!(told("EA", Event::SetWithExpiry, false), [both[1], "__keyevent@0__:expire k"]);
        assert_eq!(told("Kg", Event::SetWithExpiry, false), ["__keyspace@0__:k expire"]);
        assert_eq!(told("En$", Event::Set, true), ["__keyevent@0__:new k", both[1]]);
        assert_eq!(told("Kx", Event::Expired, false), ["__keyspace@0__:k expired"]);
        for silent in [told("A", Event::Set, true), told("KEAn", Event::Clear, false)] {
            assert!(silent.is_empty(), "{silent:?}");
        }
    }
}
