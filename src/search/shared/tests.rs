//! Each container against its counterpart of the standard library, with old versions held.

use std::collections::{BTreeMap, BTreeSet};

use nodesync_base::rng::Rng;

use super::*;

#[test]
fn a_vector_keeps_its_old_versions() {
    let mut rng = Rng::new(1);
    let (mut vec, mut model, mut versions) = (SharedVec::default(), Vec::new(), Vec::new());
    for step in 0..120_000_u32 {
        // It grows past one group, and shrinks to nothing.
        if rng.chance(if step < 40_000 { 8 } else { 2 }, 10) {
            vec.push(step);
            model.push(step);
        } else {
            assert_eq!(vec.pop(), model.pop());
        }
        if !model.is_empty() {
            let at = rng.below(model.len() as u64) as usize;
            (vec[at], model[at]) = (step, step);
        }
        if step % 10_000 == 0 {
            versions.push((vec.clone(), model.clone()));
        }
    }
    assert!(versions.iter().all(|(vec, model)| vec.iter().eq(model)));
    while vec.pop().is_some() {}
    assert_eq!(vec.memory(), 0);
}

#[test]
fn a_gap_in_a_vector_takes_no_pages() {
    let mut vec = SharedVec::<u64>::default();
    *vec.entry(1_000_000) = 7;
    assert_eq!((vec.get(5), vec.get(1_000_000), vec.get(1_000_001)), (None, Some(&7), None));
    assert!(vec.memory() < 100_000);
}

#[test]
fn a_map_keeps_its_order_and_its_old_versions() {
    let mut rng = Rng::new(2);
    // Long values make short leaves, and so a tree of three levels.
    let mut map = SharedMap::<CompactBytes, [u64; 8]>::default();
    let (mut model, mut versions) = (BTreeMap::new(), Vec::new());
    for step in 0..30_000 {
        let number = rng.below(2_000);
        // Inline and long keys, some of which differ only in the zeros at their end.
        let mut key = format!("{:0len$}", number / 2, len = number as usize / 2 % 30).into_bytes();
        key.extend((number % 2 == 1).then_some(0));
        let own = CompactBytes::from(&key[..]);
        if rng.chance(if step / 10_000 == 1 { 0 } else { 7 }, 10) {
            assert_eq!(map.insert(own.clone(), [step; 8]), model.insert(key.clone(), [step; 8]));
        } else {
            assert_eq!(map.remove(&own), model.remove(&key));
        }
        assert_eq!(map.get(&own), model.get(&key));
        assert_eq!(map.get_mut(&own), model.get_mut(&key));
        let next = map.iter_from(&own).next().map(|entry| &entry.0[..]);
        assert_eq!(next, map.ceiling(&own).map(|entry| &entry.0[..]));
        assert_eq!(next, model.range(key..).next().map(|entry| &entry.0[..]));
        if step % 1_000 == 0 {
            versions.push((map.clone(), model.clone()));
        }
    }
    for (map, model) in versions {
        assert_eq!(map.len(), model.len());
        assert!(map.iter().map(|(key, value)| (key.to_vec(), *value)).eq(model));
    }
}

#[test]
fn a_set_changes_its_form_and_keeps_its_old_versions() {
    let mut rng = Rng::new(3);
    let (mut set, mut model, mut versions) = (DocumentSet::default(), BTreeSet::new(), Vec::new());
    for step in 0..12_000 {
        let (id, is_member) = (rng.below(500) as u32 * 401, step / 3_000 % 2 == 0);
        set.set(id, is_member);
        _ = if is_member { model.insert(id) } else { model.remove(&id) };
        assert_eq!((set.len(), set.is_empty()), (model.len(), model.is_empty()));
        if step % 100 == 0 {
            versions.push((set.clone(), model.clone()));
        }
    }
    for (set, model) in versions {
        assert!(set.iter().eq(model.iter().copied()) && set.to_bitmap().into_iter().eq(model));
    }
}

#[test]
fn a_union_takes_ids_in_any_order() {
    let mut rng = Rng::new(4);
    for count in [0, 10, 4_097, 30_000] {
        let ids: Vec<u32> = (0..count).map(|_| rng.below(200_000) as u32).collect();
        let mut union = Union::default();
        ids.iter().for_each(|id| union.add(*id));
        assert!(union.finish().into_iter().eq(BTreeSet::from_iter(ids)));
    }
}
