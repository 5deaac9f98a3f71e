//! Streams against a model, and against rows that nobody would write.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::values::page::{Entry, put_field};

fn id(ms: u64, seq: u64) -> StreamId {
    StreamId { ms, seq }
}

fn bytes(stream: &Collection) -> Vec<u8> {
    let mut bytes = Vec::new();
    stream.as_ref().encode(&mut |piece| bytes.extend_from_slice(piece));
    bytes
}

fn view(stream: &Collection) -> StreamRef<'_> {
    stream.as_ref().stream().unwrap()
}

#[test]
fn ids_are_read_and_counted_as_in_redis() {
    assert_eq!(StreamId::parse(b"5-3", 9), Some(id(5, 3)));
    assert_eq!(StreamId::parse(b"5", 9), Some(id(5, 9)));
    for wrong in ["", "-", "+", "5-", "-5", "5-3-1", "x", "18446744073709551616", "5-*"] {
        assert_eq!(StreamId::parse(wrong.as_bytes(), 0), None, "{wrong}");
    }
    assert_eq!(id(1, u64::MAX).next(), Some(id(2, 0)));
    assert_eq!(id(2, 0).previous(), Some(id(1, u64::MAX)));
    assert_eq!((StreamId::MAX.next(), StreamId::MIN.previous()), (None, None));
}

#[test]
fn entries_do_not_repeat_the_names_of_their_fields() {
    let mut stream = Collection::new(Kind::Stream);
    let words: Vec<&[u8]> = vec![b"temperature", b"21.5", b"humidity", b"40"];
    for number in 0..1_000 {
        let id = id(1_800_000_000_000 + number, 0);
        stream.stream_mut().take(&Step::Add { id, words: words.clone() }, 0);
    }
    assert!(stream.as_ref().len() < 1_000 * 20, "{} bytes", stream.as_ref().len());
}

#[test]
fn names_of_messages_are_forgotten_by_number_and_by_time() {
    let mut collection = Collection::new(Kind::Stream);
    let (mut stream, head) = (collection.stream_mut(), Head { once_count: 2, ..Head::default() });
    stream.set_head(head);
    for (seq, names) in (0..).zip(["p1", "p2", "q1", "p3"]) {
        stream.remember(&head, names.as_bytes().split_at(1), id(1_000, seq));
    }
    let known = |names: &str, now| {
        let (producer, message) = names.as_bytes().split_at(1);
        stream.as_ref().known(producer, message, now).map(|id| id.seq)
    };
    assert_eq!(
        ["p1", "p2", "q1", "p3"].map(|it| known(it, 101_000)),
        [None, Some(1), Some(2), Some(3)]
    );
    assert_eq!((known("p2", 101_001), stream.as_ref().known_count(0)), (None, (2, 3)));
    stream.forget_old(&head, 101_001);
    assert_eq!(collection.as_ref().count(), 1, "only the head is left");
}

/// Entries with their words, and pending entries with their consumers.
type Model = (BTreeMap<StreamId, Vec<Vec<u8>>>, BTreeMap<(u8, StreamId), u8>);

fn change(stream: &mut Collection, model: &mut Model, (kind, number, name): (u8, u64, u8)) {
    let (entry, group, consumer) = (id(number / 3 * 200, number % 3), &[name % 2][..], &[name][..]);
    let words = vec![vec![name; number as usize % 25], vec![7; number as usize]];
    let step = match kind {
        0..4 => {
            model.0.insert(entry, words.clone());
            Step::Add { id: entry, words: words.iter().map(Vec::as_slice).collect() }
        }
        4 => {
            model.0.remove(&entry);
            Step::Delete { id: entry }
        }
        5..8 => {
            model.1.insert((group[0], entry), name);
            let pending = Pending { owner: Some(consumer), time: number, count: 1 };
            Step::SetPending { group, id: entry, pending }
        }
        8 => {
            model.1.remove(&(group[0], entry));
            Step::RemovePending { group, id: entry }
        }
        _ => {
            model.1.retain(|_, owner| *owner != name);
            Step::RemoveConsumer { group, consumer }
        }
    };
    stream.stream_mut().take(&step, 0);
}

proptest! {
    #[test]
    fn a_stream_is_its_model_and_its_steps_build_it(
        changes in prop::collection::vec((0..10_u8, 0..200_u64, 250..=255_u8), 1..300),
        (start, end) in (0..15_000_u64, 0..15_000_u64),
    ) {
        let (mut stream, mut model) = (Collection::new(Kind::Stream), Model::default());
        changes.into_iter().for_each(|it| change(&mut stream, &mut model, it));
        let (held, ids) = (view(&stream), id(start, 1)..=id(end, 1));
        let rows = held.rows(held.entries_between(*ids.start(), *ids.end()));
        let read = rows.map(|row| held.shapes().read(row));
        let read = read.map(|(id, fields)| (id, fields.flatten().map(<[u8]>::to_vec).collect()));
        prop_assert!(read.eq(model.0.into_iter().filter(|(id, _)| ids.contains(id))));
        for name in 250..=255 {
            let group = [name % 2];
            let owned = held.pending_within(&group, Some(&[name]), ids.clone());
            let expected = model.1.iter().filter(|it| *it.1 == name && ids.contains(&it.0.1));
            prop_assert!(owned.map(|(id, _)| id).eq(expected.map(|((_, id), _)| *id)));
        }
        let pending = held.pending_count(&[0], None) + held.pending_count(&[1], None);
        prop_assert_eq!(pending, model.1.len());
        prop_assert_eq!(&Collection::decode(Kind::Stream, &bytes(&stream)).unwrap(), &stream);

        let (mut copy, steps) = (Collection::new(Kind::Stream), held.steps(0).collect::<Vec<_>>());
        for (number, step) in steps.iter().enumerate() {
            prop_assert_eq!(&held.steps(number).next().unwrap(), step);
            let command = step.command(b"key");
            let command: Vec<&[u8]> = command.iter().map(|word| &**word).collect();
            copy.stream_mut().take(&Step::of_command(&command).unwrap().1, 0);
        }
        prop_assert!(view(&copy).steps(0).eq(steps));
    }

    #[test]
    fn any_rows_can_be_read_and_changed(rows in prop::collection::btree_map(
        prop::collection::vec(prop_oneof![4 => 0..9_u8, 1 => 0xf0..0xf3_u8, 1 => Just(0xff)], 1..6),
        prop::collection::vec(any::<u8>(), 0..40),
        0..60,
    )) {
        let mut form = vec![0];
        for row in rows.iter().map(|(key, value)| Entry::two(key, value)) {
            [row.first, row.second].into_iter().for_each(|field| put_field(&mut form, field));
        }
        let has_head = rows.contains_key(&vec![0]);
        prop_assert_eq!(Collection::decode(Kind::Stream, &form).is_ok(), has_head);
        if !has_head {
            form.splice(1..1, [1, 0, 0]);
        }
        let mut stream = Collection::decode(Kind::Stream, &form).unwrap();
        let before = stream.clone();
        view(&before).known_count(0);
        for step in view(&before).steps(0) {
            stream.stream_mut().take(&step, 0);
        }
        stream.stream_mut().forget_old(&Head::default(), u64::MAX);
        stream.stream_mut().remove_group(&[1]);
        prop_assert_eq!(&Collection::decode(Kind::Stream, &bytes(&stream)).unwrap(), &stream);
    }
}

/// Each search leaves minima behind, which the next changes must not leave stale.
#[test]
fn the_search_for_idle_entries_agrees_with_a_scan_while_the_stream_changes() {
    let (mut collection, mut rng) = (Collection::new(Kind::Stream), crate::rng::Rng::new(7));
    collection.stream_mut().take(&Step::Begin, 0);
    // Long names make a tree of three levels out of few rows.
    let (owner, mut versions) = ([b'c'; 150], Vec::new());
    for round in 0..300 {
        let (mut stream, first) = (collection.stream_mut(), rng.below(1_500));
        let group: &[u8] = if rng.chance(1, 5) { b"other" } else { b"group" };
        let is_removal = rng.chance(round / 100, 3);
        for ms in first..first + rng.below(60) {
            let pending = Pending { owner: Some(&owner), time: rng.below(1_000), count: 1 };
            if is_removal {
                stream.remove_pending(group, id(ms, 0));
            } else {
                stream.set_pending(group, id(ms, 0), pending);
            }
        }
        // A snapshot shares nodes, and their minima, with later versions.
        versions.extend((round % 50 == 0).then(|| collection.clone()));
        let (ids, idle_min) = (id(rng.below(500), 0)..=id(rng.below(3_000), 0), rng.below(1_000));
        for stream in [view(&collection), view(&versions[round as usize % versions.len()])] {
            let all = stream.pending_within(b"group", None, ids.clone());
            let mut idle: Vec<_> =
                all.filter(|(_, it)| 900_u64.saturating_sub(it.time) >= idle_min).collect();
            let search = |order| stream.idle_pending(b"group", ids.clone(), 900, idle_min, order);
            assert_eq!(Vec::from_iter(search(PendingOrder::Id)), idle, "round {round}");
            idle.sort_by_key(|(id, pending)| (pending.time, *id));
            assert_eq!(Vec::from_iter(search(PendingOrder::Time)), idle, "round {round}");
        }
    }
}
