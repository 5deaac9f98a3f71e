//! A hash with deadlines against a plain map, from which expired fields vanish at once. The changes
//! of the store must make an equal hash, and so must its snapshot and its byte form.

use std::collections::BTreeMap;

use nodesync_base::rng::Rng;
use nodesync_base::types::{ExpireWhen, Expiry, Outcome, ReplyFormat, UnixTime};
use nodesync_base::values::{Collection, Kind};
use nodesync_commands::*;

use super::fields::{apply_at, ask, change};
use super::{rounds, snapshot_bytes, value};
use crate::testing::replay::{repeat, values};
use crate::{Snapshot, Writer};

/// The fields that exist, each with its value and its deadline.
type Model = BTreeMap<Vec<u8>, (i64, Option<u64>)>;

fn text(number: i64) -> Outcome {
    value(number.to_string().as_bytes())
}

/// Gives a field that exists its new deadline. True if that has deleted it.
fn expire(model: &mut Model, name: &[u8], expiry: Expiry, now: u64) -> bool {
    let held = model.get_mut(name).unwrap();
    held.1 = expiry.deadline(UnixTime(now), held.1.map(UnixTime)).map(|deadline| deadline.0);
    let is_over = expiry != Expiry::Keep && held.1.is_some_and(|deadline| deadline <= now);
    is_over && model.remove(name).is_some()
}

/// A random write, and its outcome in the model.
fn write<'n>(
    model: &mut Model,
    names: &[&'n [u8]],
    now: u64,
    rng: &mut Rng,
) -> (Command<'n>, Outcome) {
    let timed = [Expiry::After(rng.below(40)), Expiry::At(UnixTime(now + rng.below(99) - 9))];
    let expiry = [timed[0], timed[1], timed[1], Expiry::Never, Expiry::Keep][rng.below(5) as usize];
    let edit = |edit| Command::EditCollection(EditCollection { key: b"h", edit });
    match rng.below(10) {
        0..4 => set(model, names, (expiry, now), rng),
        4..6 => {
            use ExpireWhen::{Always, Earlier, Later, Set, Unset};
            let when = [Always, Unset, Set, Later, Earlier][rng.below(5) as usize];
            let (expiry, when) =
                if timed.contains(&expiry) { (expiry, when) } else { (Expiry::Never, Set) };
            let new = expiry.deadline(UnixTime(now), None);
            let code = |name: &&[u8]| match model.get(*name) {
                None => -2,
                Some((_, old)) if !when.holds(old.map(UnixTime), new) => -i64::from(new.is_none()),
                Some(_) => 1 + i64::from(expire(model, name, expiry, now)),
            };
            let codes = names.iter().map(code).map(Outcome::Integer).collect();
            (change(names, expiry, FieldAction::Expire(when)), Outcome::All(codes))
        }
        6 => {
            let get = |name: &&[u8]| {
                let Some(&(number, _)) = model.get(*name) else { return Outcome::Nil };
                expire(model, name, expiry, now);
                text(number)
            };
            let values = names.iter().map(get).collect();
            (change(names, expiry, FieldAction::Get), Outcome::All(values))
        }
        7 => {
            let held = model.entry(names[0].to_vec()).or_default();
            held.0 += 1;
            (edit(Edit::HIncrBy(HIncrBy { field: names[0], by: 1 })), Outcome::Integer(held.0))
        }
        8 => {
            let new = model.insert(names[0].to_vec(), (0, None)).is_none();
            let fields = vec![(names[0], &b"0"[..])];
            (edit(Edit::HSet(HSet { fields, only_new: false })), Outcome::Integer(new.into()))
        }
        _ => {
            let removed = names.iter().filter(|name| model.remove(**name).is_some()).count();
            let remove = Edit::Remove(Remove { kind: Kind::Hash, names: names.to_vec() });
            (edit(remove), Outcome::Integer(removed as i64))
        }
    }
}

fn set<'n>(
    model: &mut Model,
    names: &[&'n [u8]],
    (expiry, now): (Expiry, u64),
    rng: &mut Rng,
) -> (Command<'n>, Outcome) {
    let [fields_exist, key_exists] = [(); 2].map(|()| rng.chance(1, 5).then(|| rng.chance(1, 2)));
    let all_are = |exist| names.iter().all(|name| model.contains_key(*name) == exist);
    let holds = fields_exist.is_none_or(all_are) && key_exists != Some(model.is_empty());
    for name in names.iter().filter(|_| holds) {
        model.entry(name.to_vec()).or_default().0 = 7;
        expire(model, name, expiry, now);
    }
    let action = FieldAction::Set { values: vec![b"7"; names.len()], fields_exist, key_exists };
    (change(names, expiry, action), Outcome::Integer(holds.into()))
}

/// Compares all that a reader sees with the model.
fn compare(writer: &Writer, model: &Model, names: &[&[u8]], rng: &mut Rng) {
    let read = |query| writer.store().read(&ask(query));
    let fields = |outcome: &Outcome| {
        let Outcome::Elements(elements) = outcome else { panic!("{outcome:?}") };
        let mut fields: Vec<_> = elements.entries().map(|entry| entry.first.to_vec()).collect();
        fields.sort();
        fields
    };
    let (all, shown): (Vec<_>, _) = (model.keys().cloned().collect(), ReplyFormat::Map);
    assert_eq!(read(Query::Len(Len)), Outcome::Integer(all.len() as i64));
    let exists = writer.store().read(&Command::Exists(Exists { keys: vec![b"h"] }));
    assert_eq!(exists, Outcome::Integer((!all.is_empty()).into()));
    assert_eq!(fields(&read(Query::Range(Range { start: 0, end: -1, shown }))), all);
    let page =
        read(Query::ScanElements(ScanElements { cursor: 0, pattern: None, count: 9_999, shown }));
    assert!(matches!(&page, Outcome::All(page) if fields(&page[1]) == all));
    let count = rng.below(9).cast_signed() - 4;
    let drawn = fields(&read(Query::Random(Random { count: Some(count), shown })));
    let most = if count < 0 && !all.is_empty() { 4 } else { all.len() };
    assert_eq!(drawn.len(), most.min(count.unsigned_abs() as usize));
    assert!(drawn.iter().all(|name| model.contains_key(name)));
    assert!(count < 0 || drawn.is_sorted_by(|a, b| a < b));
    let held = |name: &&[u8]| model.get(*name).map_or(Outcome::Nil, |held| text(held.0));
    let values = Outcome::All(names.iter().map(held).collect());
    assert_eq!(read(Query::LookupEach(LookupEach { names: names.to_vec() })), values);
    assert_eq!(read(Query::Lookup(Lookup { name: names[0] })), held(&names[0]));
    let Outcome::All(times) = read(Query::HTtl(HTtl { fields: names.to_vec() })) else { panic!() };
    for (name, time) in names.iter().zip(times) {
        let deadline = if let Outcome::Lifetime(it) = time { Some(it.deadline) } else { None };
        assert_eq!(deadline, model.get(*name).map(|held| held.1.map(UnixTime)));
    }
    if let Outcome::Object(dumped) = read(Query::Dump(Dump)) {
        let mut bytes = Vec::new();
        dumped.collection().unwrap().encode(&mut |piece| bytes.extend_from_slice(piece));
        let hash = Collection::decode_anew(Kind::Hash, &bytes).unwrap();
        assert_eq!(hash.as_ref().count(), all.len());
        assert!(model.iter().all(|(name, held)| hash.as_ref().deadline(name) == held.1));
    }
}

fn run(seed: u64, fields: u64) {
    let mut rng = Rng::new(seed);
    let mut model = Model::new();
    let mut now = 100;
    let mut writer = Writer::new();
    let mut copy = Writer::new();
    writer.want_changes(true);
    let mut apply = |writer: &mut Writer, now, command| {
        let outcome = apply_at(writer, now, &[command]);
        for change in writer.changes() {
            // The copy has no time, so only the changes remove its fields.
            repeat(change, &mut |command| _ = apply_at(&mut copy, 0, &[command])).unwrap();
        }
        outcome
    };
    let all: Vec<Vec<u8>> = (0..fields).map(|number| number.to_string().into_bytes()).collect();
    for _ in 0..40 {
        now += [0, 1, 5, 30][rng.below(4) as usize];
        model.retain(|_, (_, deadline)| deadline.is_none_or(|deadline| now <= deadline));
        let count = 1 + rng.below(fields);
        let names: Vec<_> = (0..count).map(|_| &all[rng.below(fields) as usize][..]).collect();
        let (command, expected) = match rng.below(8) {
            0 => (Command::DeleteExpired(DeleteExpired { keys: vec![b"h"] }), None),
            1 => (ask(Query::Len(Len)), None),
            _ => {
                let (command, expected) = write(&mut model, &names, now, &mut rng);
                (command, Some(expected))
            }
        };
        let outcome = apply(&mut writer, now, command.clone());
        assert!(expected.as_ref().is_none_or(|it| *it == outcome), "{command:?}: {outcome:?}");
        compare(&writer, &model, &names[..names.len().min(9)], &mut rng);
    }
    assert_eq!(values(&copy), values(&writer));
    let mut restored = Writer::new();
    drop(restored.restore(Snapshot::read(&mut &snapshot_bytes(&writer)[..]).unwrap()));
    assert_eq!(restored.digest(), writer.digest());
    compare(&restored, &model, &[b"0"], &mut rng);
    let first = writer.store().overlays().newest(b"h").and_then(|record| record.first_deadline());
    assert_eq!(restored.store().due.earliest(), first);
    assert!(
        first.is_none_or(|_| writer.store().due.earliest().is_some_and(|it| Some(it) <= first))
    );
}

/// The sizes: a flat record, large deadlines beside small entries, and both large.
#[test]
fn a_hash_with_deadlines_is_a_map_whose_fields_vanish() {
    for (seed, fields) in (0..rounds(32)).zip([2, 2, 6, 6, 6, 20, 250, 800].into_iter().cycle()) {
        run(seed, fields);
    }
}
