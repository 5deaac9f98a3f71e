//! Keyspace notifications: changes of keys as messages on channels, with the names and the order of
//! Redis.

use crate::commands::Event;
use crate::protocol::EventClasses;
use crate::store::Change;
use crate::types::{Database, Publication, Value};
use crate::values::Kind;

/// Calls `say` with each message about a change, in Redis's order.
pub fn notify(classes: EventClasses, change: &Change, mut say: impl FnMut(&Publication)) {
    // Redis sends no notification for SWAPDB.
    if matches!(change.event, Event::SwapFrom | Event::SwapTo) || change.event.hands_over() {
        return;
    }
    let (database, key) = Database::split(&change.key);
    let new = change.is_new.then_some((b'n', "new"));
    let (first, second) = names(change.event);
    for (class, name) in [new, first, second].into_iter().flatten() {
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

/// The name of an event in CHANGES.
pub(super) fn name(event: Event) -> &'static str {
    names(event).0.map_or("flushall", |(_, name)| name)
}

/// The letter of a class, and a name of Redis.
type Named = Option<(u8, &'static str)>;

/// Redis's names of an event.
fn names(event: Event) -> (Named, Named) {
    let one = |class, name| (Some((class, name)), None);
    match event {
        Event::Set => one(b'$', "set"),
        Event::SetWithDeadline => (Some((b'$', "set")), Some((b'g', "expire"))),
        Event::Append => one(b'$', "append"),
        Event::Increment => one(b'$', "incrby"),
        Event::IncrementFloat => one(b'$', "incrbyfloat"),
        Event::SetRange => one(b'$', "setrange"),
        Event::SetBit => one(b'$', "setbit"),
        Event::AddDistinct => one(b'$', "pfadd"),
        Event::Collection(Kind::List, name) => one(b'l', name),
        Event::Collection(Kind::Hash, "hsetex") => (Some((b'h', "hset")), Some((b'h', "hexpire"))),
        Event::Collection(Kind::Hash, name) => one(b'h', name),
        Event::Collection(Kind::Set, name) => one(b's', name),
        Event::Collection(Kind::SortedSet, name) => one(b'z', name),
        Event::Collection(Kind::Stream, "xadd-xtrim") => {
            (Some((b't', "xadd")), Some((b't', "xtrim")))
        }
        // Redis tells nothing about deliveries. Only CHANGES has them.
        Event::Collection(
            Kind::Stream,
            name @ ("xreadgroup" | "xack" | "xnack" | "xclaim" | "xautoclaim" | "xadd-duplicate"),
        ) => one(0, name),
        Event::Collection(Kind::Stream, name) => one(b't', name),
        Event::Restore | Event::SwapTo => one(b'g', "restore"),
        Event::Expire => one(b'g', "expire"),
        Event::Persist => one(b'g', "persist"),
        Event::RenameFrom => one(b'g', "rename_from"),
        Event::RenameTo => one(b'g', "rename_to"),
        Event::CopyTo => one(b'g', "copy_to"),
        Event::MoveFrom => one(b'g', "move_from"),
        Event::MoveTo => one(b'g', "move_to"),
        Event::Delete | Event::SwapFrom => one(b'g', "del"),
        Event::Expired => one(b'x', "expired"),
        // Redis sends no notification for FLUSHALL and FLUSHDB.
        Event::Clear | Event::ClearDatabase => (None, None),
        // Only CHANGES has them.
        Event::SlotsOut => one(0, "slots_out"),
        Event::SlotsIn => one(0, "slots_in"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
        assert_eq!(told("EA", Event::SetWithDeadline, false), [both[1], "__keyevent@0__:expire k"]);
        assert_eq!(told("Kg", Event::SetWithDeadline, false), ["__keyspace@0__:k expire"]);
        assert_eq!(told("En$", Event::Set, true), ["__keyevent@0__:new k", both[1]]);
        assert_eq!(told("Kx", Event::Expired, false), ["__keyspace@0__:k expired"]);
        for silent in [told("A", Event::Set, true), told("KEAn", Event::Clear, false)] {
            assert!(silent.is_empty(), "{silent:?}");
        }
    }
}
