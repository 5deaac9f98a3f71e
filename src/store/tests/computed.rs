//! SORT with keys that it does not name: beside the writer, in transactions and in the overlay.
//! Also pages of KEYRANGE against a sorted model.

use std::sync::atomic::{AtomicBool, Ordering};

use nodesync_base::types::{Database, Failure, Outcome, Record, UnixTime, Version};
use nodesync_base::values::{Collection, Entry, Kind};
use nodesync_commands::*;

use super::{apply, rounds, set, value, write};
use crate::{OptimisticTransaction, Writer};

fn push<'a>(key: &'a [u8], elements: Vec<&'a [u8]>) -> Command<'a> {
    let edit = Edit::Push(Push { elements, end: End::Right, only_existing: false });
    Command::EditCollection(EditCollection { key, edit })
}

/// `SORT list BY nosort GET pattern`
fn get_each<'a>(pattern: &'a [u8], to: Option<&'a [u8]>) -> Command<'a> {
    let options = SortOptions { by: Some(b"nosort"), gets: vec![pattern], ..Default::default() };
    Sort { key: b"list", to, options: options.into() }.into()
}

#[test]
fn a_short_and_a_long_sort_see_one_moment() {
    for len in [50, 5_000] {
        let mut writer = Writer::new();
        apply(&mut writer, push(b"list", [&b"a"[..], b"b"].repeat(len)));
        let store = writer.store();
        let is_over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                for number in (0_u64..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                    let number = number.to_le_bytes();
                    let pairs = vec![(&b"w:a"[..], &number[..]), (b"w:b", &number)];
                    apply(&mut writer, Command::MSet(MSet { pairs, only_new: false }));
                }
            });
            let is_one_moment = |_| match store.read(&get_each(b"w:*", None)) {
                Outcome::Values(all) => all.len() == 2 * len && all.iter().all(|it| *it == all[0]),
                _ => false,
            };
            let are_moments = (0..rounds(40)).all(is_one_moment);
            is_over.store(true, Ordering::Relaxed);
            assert!(are_moments);
        });
    }
}

#[test]
fn a_transaction_depends_on_the_keys_that_patterns_name() {
    for (change, is_current) in [(b"w:a", false), (b"w:b", false), (b"w:c", true)] {
        for to in [None, Some(&b"to"[..])] {
            let mut writer = Writer::new();
            apply(&mut writer, push(b"list", vec![b"a", b"b"]));
            apply(&mut writer, set(b"w:a", b"1"));
            let mut transaction = OptimisticTransaction::new(writer.store(), UnixTime(0), false);
            transaction.run(get_each(b"w:*", to)).unwrap();
            apply(&mut writer, set(change, b"2"));
            assert_eq!(transaction.is_current(), is_current);
        }
    }
}

#[test]
fn an_eventual_sort_sees_the_overlay_and_takes_it_to_the_log() {
    let mut writer = Writer::new();
    apply(&mut writer, push(b"list", vec![b"a"]));
    let store = writer.store();
    let weight = write(b"w:a", Some(b"1"), 1 << 40);
    store.overlays().put(&[weight.clone(), write(b"other", Some(b"1"), 1 << 40)]);
    let sort = get_each(b"w:*", None);
    assert_eq!(store.read(&sort), Outcome::Values(vec![None]));
    assert_eq!(store.read_newest(&sort), Outcome::Values(vec![Some(b"1"[..].into())]));
    let merges = store.overlays().undrained(&get_each(b"w:*", Some(b"to")).to_vec());
    assert_eq!(merges.0, [weight]);
}

#[test]
fn a_pattern_finds_no_field_that_has_expired() {
    let mut hash = Collection::new(Kind::Hash);
    [b"f", b"g"].into_iter().for_each(|field| _ = hash.put(Entry::two(field, b"v")));
    hash.set_deadline(b"f", Some(10));
    let held = Record::of_collection(Version(1), b"h", hash, None);
    let finds =
        |field: &[u8], time| unless_expired(Some(&held), Some(field), UnixTime(time)).is_some();
    assert_eq!([finds(b"f", 10), finds(b"f", 11), finds(b"g", 11)], [true, false, true]);
}

#[test]
fn no_pattern_reaches_another_database() {
    let mut writer = Writer::new();
    let secret = Database(1).qualify(b"secret");
    apply(&mut writer, set(&secret, b"1"));
    apply(&mut writer, push(b"list", vec![&secret]));
    assert_eq!(writer.store().read(&get_each(b"*", None)), Outcome::Values(vec![None]));
}

#[test]
fn many_gets_of_a_long_value_are_refused() {
    let mut writer = Writer::new();
    apply(&mut writer, set(b"long", &vec![b'x'; 1 << 20]));
    apply(&mut writer, push(b"list", vec![b"long"; 600]));
    let refused = Outcome::Failed(Failure::TooMuchToSort);
    assert_eq!(writer.store().read(&get_each(b"*", None)), refused);
    assert_eq!(apply(&mut writer, get_each(b"*", Some(b"to"))), refused);
}

#[test]
fn pages_of_a_range_have_each_key_once_and_in_order() {
    let mut writer = Writer::new();
    let mut keys: Vec<_> = (0..90).map(|n| format!("{}{n}", ["a", "b", "{t}"][n % 3])).collect();
    keys.iter().for_each(|key| _ = apply(&mut writer, set(key.as_bytes(), b"v")));
    apply(&mut writer, Command::Del(Del { keys: vec![keys.remove(0).as_bytes()], by: None }));
    keys.sort();
    for (prefix, is_reversed) in [("", false), ("a", true), ("{t}", false), ("{t}2", true)] {
        let wanted = keys.iter().filter(|key| key.starts_with(prefix));
        let mut wanted: Vec<_> = wanted.map(String::as_bytes).collect();
        if is_reversed {
            wanted.reverse();
        }
        let min = NameBound::Lowest;
        let max = NameBound::Highest;
        let prefix = prefix.as_bytes();
        let mut range = KeyRange { min, max, prefix, limit: 20, is_reversed, with_values: false };
        for page in wanted.chunks(20).chain([&[][..]]) {
            let names = page.iter().map(|key| value(key)).collect();
            assert_eq!(writer.store().read(&Command::KeyRange(range)), Outcome::All(names));
            let bound = if is_reversed { &mut range.max } else { &mut range.min };
            *bound = NameBound::At(page.last().copied().unwrap_or_default(), true);
        }
    }
}
