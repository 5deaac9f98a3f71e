//! Keyspace notifications: turns the change of a key into Pub/Sub messages, with Redis's channel
//! names and in Redis's order. The letters in this file are the flags of `notify-keyspace-events`.
//!
//! A node sees only the changes of its own Raft group. So this file also picks out the *topics*
//! (channels and patterns) for which the node must get the notifications of the other groups.

use nodesync_base::codec::Reader;
use nodesync_base::types::glob::Glob;
use nodesync_base::types::{Database, Publication, TopicKind, Value};
use nodesync_protocol::{EventClasses, SubscriptionChange};
use nodesync_store::Change;

/// The prefixes of all channels of notifications.
const PREFIXES: [&[u8]; 2] = [b"__key", b"__subkey"];

/// The topics in a change of subscriptions that may need the notifications of other Raft groups, if
/// there are any.
pub fn keyspace_topics(listening: &SubscriptionChange) -> Option<SubscriptionChange> {
    let may_match = |(kind, name): &&(TopicKind, Value)| is_keyspace_topic(*kind, name);
    // A slot-aware client subscribes at each group itself.
    if listening.begins && (listening.is_sentinel_only || listening.is_slot_aware) {
        return None;
    }
    let topics: Vec<_> = listening.topics.iter().filter(may_match).cloned().collect();
    (!topics.is_empty()).then(|| SubscriptionChange {
        begins: listening.begins,
        topics,
        ..SubscriptionChange::default()
    })
}

/// True if a topic may get keyspace notifications.
pub(crate) fn is_keyspace_topic(kind: TopicKind, name: &[u8]) -> bool {
    match kind {
        TopicKind::Channel => PREFIXES.iter().any(|prefix| name.starts_with(prefix)),
        TopicKind::Pattern => {
            let glob = Glob::new(name);
            PREFIXES.iter().any(|prefix| glob.beginning().iter().zip(*prefix).all(|(a, b)| a == b))
        }
        TopicKind::Shard | TopicKind::Commands => false,
    }
}

/// Calls `say` with each message about a change, in Redis's order. `subkeys` has the encoded names
/// of the hash fields that the change has touched.
pub fn notify(
    classes: EventClasses,
    change: &Change,
    subkeys: &[u8],
    mut say: impl FnMut(&Publication),
) {
    let mut own = change.event.notifications().peekable();
    // SWAPDB sends no notification, so it sends none about a new key either.
    if own.peek().is_none() {
        return;
    }
    let (database, key) = Database::split(&change.key);
    let new = change.is_new.then_some((b'n', "new"));
    let is_overwritten = !change.is_new && change.event.overwrites();
    let count = if is_overwritten { 1 + usize::from(change.has_new_type) } else { 0 };
    let replaced = &[(b'o', "overwritten"), (b'c', "type_changed")][..count];
    let (before, after) = replaced.split_at(if change.event.brings_key() { 0 } else { count });
    let earlier = new.into_iter().chain(before.iter().copied());
    for (class, name) in earlier.chain(own).chain(after.iter().copied()) {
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
        if class == b'h' && !subkeys.is_empty() && classes.has_subkeys() {
            notify_subkeys(classes, &change.key, name, subkeys, &mut publish);
        }
    }
}

/// Publishes an event of a hash on the channels that name its fields (Redis 8.8).
fn notify_subkeys(
    classes: EventClasses,
    key: &[u8],
    event: &str,
    subkeys: &[u8],
    publish: &mut dyn FnMut(Vec<u8>, Value),
) {
    let ((database, key), event) = (Database::split(key), event.as_bytes());
    let mut reader = Reader::new(subkeys);
    let names: Vec<&[u8]> = std::iter::from_fn(|| reader.bytes("field").ok()).collect();
    let with_len = |name: &[u8]| [format!("{}:", name.len()).as_bytes(), name].concat();
    let list = names.iter().map(|name| with_len(name)).collect::<Vec<_>>().join(&b',');
    let mut send = |letter: u8, kind: &str, channel: &[&[u8]], message: &[&[u8]]| {
        if classes.has(letter) {
            let head = format!("__subkey{kind}@{database}__:").into_bytes();
            publish([head, channel.concat()].concat(), message.concat().into());
        }
    };
    send(b'S', "space", &[key], &[event, b"|", &list]);
    send(b'T', "event", &[event], &[&with_len(key), b"|", &list]);
    // A line break ends the key in the name of this channel, so the key itself must have none.
    if !key.contains(&b'\n') {
        names.iter().for_each(|name| send(b'I', "spaceitem", &[key, b"\n", name], &[event]));
    }
    send(b'V', "spaceevent", &[event, b"|", key], &[&list]);
}

#[cfg(test)]
mod tests {
    use nodesync_commands::Event;

    use super::*;

    fn told(classes: &str, event: Event, is_new: bool) -> Vec<String> {
        let key = Value::from(*b"k");
        let change = Change { is_new, ..Change::new(1, event, key) };
        let mut told = Vec::new();
        notify(EventClasses::parse(classes).unwrap(), &change, &[], |publication| {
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
