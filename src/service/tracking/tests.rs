//! Which clients get which invalidation messages.

use std::collections::BTreeSet;

use super::*;

/// The table, and all messages since the last check as `client: keys`.
#[derive(Default)]
struct Table {
    tracked: TrackedKeys<u64>,
    said: Vec<String>,
    /// Each change is an entry of its own.
    applied: Index,
}

fn keys(names: &str) -> Vec<Key> {
    names.split_whitespace().map(|name| Key::from(name.as_bytes())).collect()
}

/// Records each message and its receivers.
fn hear(said: &mut Vec<String>) -> impl FnMut(InvalidatedKeys, Vec<u64>) {
    |stale, handles| {
        let names = |keys: Vec<Key>| {
            let names = keys.iter().map(|key| String::from_utf8_lossy(key).into_owned());
            names.collect::<Vec<_>>().join(" ")
        };
        let words = stale.map_or("all".into(), names);
        said.extend(handles.iter().map(|way| format!("{way}: {words}")));
    }
}

impl Table {
    fn track(&mut self, id: u64, tracking: Tracking) {
        self.tracked.change(id, id, Some(tracking));
    }

    fn broadcast(&mut self, id: u64, prefixes: &str, no_loop: bool) {
        let prefixes = Some(keys(prefixes).into_iter().collect());
        self.track(id, Tracking { prefixes, no_loop, ..Tracking::default() });
    }

    fn read(&mut self, id: u64, names: &str) {
        self.tracked.note(id, &RunKeys { read: keys(names), ..RunKeys::default() });
    }

    fn write(&mut self, id: u64, names: &str) {
        self.tracked.note(id, &RunKeys { written: keys(names), ..RunKeys::default() });
    }

    #[track_caller]
    fn change(&mut self, names: &str, expected: &[&str]) {
        self.applied += 1;
        let source = ChangeSource::Entry(self.applied);
        self.tracked.changed(&keys(names), source, hear(&mut self.said));
        self.expect(expected);
    }

    #[track_caller]
    fn end_writes(&mut self, id: u64, entry: Index, expected: &[&str]) {
        self.tracked.end_writes(id, 0, &[ChangeSource::Entry(entry)], hear(&mut self.said));
        self.expect(expected);
    }

    #[track_caller]
    fn expect(&mut self, expected: &[&str]) {
        assert_eq!(std::mem::take(&mut self.said), expected);
    }

    /// The numbers of keys and of registered clients.
    fn counts(&self) -> (usize, usize) {
        let TrackingCounts { keys, items, .. } = self.tracked.counts();
        (keys, items)
    }
}

#[test]
fn a_client_hears_once_of_a_key_that_it_has_read() {
    let mut table = Table::default();
    table.read(1, "a");
    assert_eq!(table.counts(), (0, 0), "a client that tracks nothing is not noted");
    table.track(1, Tracking::default());
    table.track(2, Tracking::default());
    table.read(1, "a b a");
    table.read(2, "a");
    assert_eq!(table.counts(), (2, 3));
    table.change("a c", &["1: a", "2: a"]);
    table.change("a", &[]);
    table.read(1, "a");
    table.tracked.change(1, 1, None);
    table.change("a b", &[]);
    assert_eq!((table.counts(), table.tracked.bytes()), ((0, 0), 0));
    table.read(2, "a");
    table.tracked.all_changed(hear(&mut table.said));
    table.expect(&["2: all"]);
    assert_eq!((table.counts(), table.tracked.bytes()), ((0, 0), 0));
    table.change("a", &[]);
}

#[test]
fn former_options_hold_beside_the_new_ones_until_they_end() {
    let mut table = Table::default();
    table.broadcast(1, "p", false);
    table.tracked.overlap(1, 1, Tracking::default());
    table.tracked.overlap(1, 2, Tracking { redirect: Some(2), ..Tracking::default() });
    table.tracked.all_changed(hear(&mut table.said));
    table.expect(&["1: all", "2: all"]);
    for told in [&["1: a", "2: a", "1: p"][..], &["1: a", "2: a"], &["2: a"], &["2: a"]] {
        table.read(1, "a");
        table.change("a p", told);
        table.tracked.end_former(1);
    }
    assert_eq!(table.tracked.counts().prefixes, 0);
}

#[test]
fn the_last_client_takes_all_keys_along() {
    let mut table = Table::default();
    table.track(1, Tracking::default());
    table.track(2, Tracking::default());
    table.read(1, "a b");
    table.tracked.change(1, 1, None);
    assert_eq!(table.counts(), (2, 2));
    table.tracked.change(2, 2, None);
    assert_eq!((table.counts(), table.tracked.bytes()), ((0, 0), 0));
}

#[test]
fn a_prefix_has_one_message_with_all_its_keys() {
    let mut table = Table::default();
    table.broadcast(1, "a: b:", false);
    table.broadcast(2, "a:", false);
    table.broadcast(3, "a:x ab", false);
    table.change("a:2 c:1 b:1 a:1 a a:2", &["1: a:1 a:2", "2: a:1 a:2", "1: b:1"]);
    table.change("a:xy abc", &["1: a:xy", "2: a:xy", "3: a:xy", "3: abc"]);
    assert_eq!(table.tracked.counts().prefixes, 4);
    table.tracked.change(2, 2, None);
    table.broadcast(1, "b:", false);
    table.tracked.change(
        4,
        4,
        Some(Tracking {
            prefixes: Some(BTreeSet::from([Value::from(&b""[..])])),
            ..Tracking::default()
        }),
    );
    table.change("a:1 b:2", &["4: a:1 b:2", "1: b:2"]);
    assert_eq!(table.tracked.counts().prefixes, 4);
}

#[test]
fn no_client_hears_of_its_own_changes_unless_they_may_be_those_of_others() {
    let mut table = Table::default();
    table.broadcast(1, "k", true);
    table.broadcast(2, "k", true);
    table.write(1, "k1");
    table.change("k1 k2", &["1: k2", "2: k1 k2"]);
    table.end_writes(1, 1, &[]);
    table.change("k1", &["1: k1", "2: k1"]);
    table.write(1, "k1 k2 k3");
    table.change("k1 k3", &["2: k1 k3"]);
    table.change("k1", &["2: k1"]);
    table.end_writes(1, 3, &["1: k1"]);
    table.write(1, "k1 k2");
    table.change("k1", &["2: k1"]);
    // Its own entry has changed nothing.
    table.end_writes(1, 0, &["1: k1"]);
    table.track(3, Tracking { no_loop: true, ..Tracking::default() });
    table.read(3, "x y");
    table.write(3, "x");
    table.change("x", &[]);
    table.change("y", &["3: y"]);
    table.end_writes(3, 6, &[]);
}

#[test]
fn each_run_in_flight_accounts_for_its_own_entry() {
    let mut table = Table::default();
    table.broadcast(1, "k", true);
    for number in 1..=3 {
        table.tracked.note(1, &RunKeys { written: keys("k"), number, ..RunKeys::default() });
    }
    (1..=4).for_each(|_| table.change("k", &[]));
    for (run, entry, told) in [(1, 1, &[][..]), (2, 3, &["1: k"][..]), (3, 4, &[][..])] {
        table.tracked.end_writes(1, run, &[ChangeSource::Entry(entry)], hear(&mut table.said));
        table.expect(told);
    }
    table.change("k", &["1: k"]);
}

#[test]
fn a_read_after_an_own_write_in_flight_stays_tracked() {
    let mut table = Table::default();
    table.track(1, Tracking { no_loop: true, ..Tracking::default() });
    table.write(1, "k");
    table.read(1, "k");
    table.change("k", &[]);
    table.end_writes(1, 1, &[]);
    table.change("k", &["1: k"]);
    assert_eq!((table.counts(), table.tracked.bytes()), ((0, 0), 0));
}

#[test]
fn keys_beyond_the_bounds_are_forgotten_in_turn_and_clients_hear_of_it() {
    let mut table = Table::default();
    table.track(1, Tracking { no_loop: true, ..Tracking::default() });
    table.read(1, "a b c d");
    table.write(1, "a");
    let limit = |table: &mut Table, keys_max, bytes_max| {
        let limits = TrackingLimits { keys_max, bytes_max };
        table.tracked.evict_excess(limits, hear(&mut table.said));
    };
    limit(&mut table, 4, usize::MAX);
    table.expect(&[]);
    limit(&mut table, 2, usize::MAX);
    table.expect(&["1: a", "1: b"]);
    table.read(1, "a b");
    limit(&mut table, 2, usize::MAX);
    table.expect(&["1: c", "1: d"]);
    let bytes = table.tracked.bytes();
    table.read(1, "c");
    limit(&mut table, usize::MAX, bytes);
    table.expect(&["1: a"]);
    limit(&mut table, usize::MAX, 0);
    table.expect(&["1: b", "1: c"]);
    assert_eq!((table.counts(), table.tracked.bytes()), ((0, 0), 0));
}

#[test]
fn a_key_that_never_changes_does_not_gather_clients_that_have_left() {
    let mut table = Table::default();
    for id in 0..1_000 {
        table.track(id, Tracking::default());
        table.read(id, "a");
        table.tracked.change(id, id, None);
    }
    assert!(table.counts().1 <= LEFT_MAX + 2, "{:?}", table.counts());
    table.track(2_000, Tracking::default());
    table.read(2_000, "a");
    table.change("a", &["2000: a"]);
}
