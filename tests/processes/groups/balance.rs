//! `nodesync slots balance` and `drain`.

use std::thread;

use super::{assert_filled, fill, slot_of};
use crate::common::groups::{Groups, key_in};
use crate::common::tool::run;
use crate::common::{SOON, eventually, shared};

#[test]
fn slots_are_spread_by_memory_and_drained() {
    let _shared = shared();
    let groups = Groups::start([1, 1], &[]);
    let (mut client, port) = (groups.node(1).resp(), groups.node(1).port);
    let slots = |words: &str| run(&format!("slots {words} --node {port}"));
    let keys = fill(&mut client, 200);
    // Nearly all memory is in the highest slots, so a split by their number would be uneven.
    let firsts = (16_000..16_200).step_by(10);
    let long_keys: Vec<_> = firsts.map(|first| key_in(first..=first + 9, "long")).collect();
    long_keys.iter().for_each(|key| client.set(key, &"x".repeat(200_000)));

    let (code, plan, _) = slots("balance --dry-run");
    assert!(code == Some(0) && plan.contains("-16383 ") && plan.contains("3.8mb"), "{plan}");
    assert!(groups.row(1).moving.is_empty() && groups.row(2).slots.is_empty());

    thread::scope(|scope| {
        let slow = scope.spawn(|| slots("balance --rate 1"));
        eventually("the move begins", SOON, || groups.row(1).moving.first().cloned());
        assert!(slots("drain 2").2.contains("group 1 is moving slots"));
        assert_eq!(slots("cancel").0, Some(0));
        let (code, _, said) = slow.join().unwrap();
        assert!(code == Some(1) && said.contains("ended early: cancelled"), "{said}");
    });

    let (code, out, said) = slots("balance");
    assert!(code == Some(0) && out.contains("memory after"), "{out}{said}");
    let second = groups.row(2);
    let moved = long_keys.iter().filter(|key| second.owns(&slot_of(key))).count();
    assert!((10..=11).contains(&moved), "{out}");
    assert_eq!(slots("balance").1, "the groups are as balanced as their slots allow\n");

    assert!(slots("drain 3").2.contains("there is no group 3"));
    assert!(slots("drain 1 2").2.contains("no group would be left"));
    let (code, out, said) = slots("drain 1");
    assert!(code == Some(0) && out.contains("group 1 owns no slots"), "{out}{said}");
    assert_eq!((groups.row(1).keys, groups.row(2).keys), (0, 221));
    assert_filled(&mut client, &keys);
}

#[test]
fn no_slot_moves_after_a_plan_of_short_moves_is_cancelled() {
    let _shared = shared();
    let groups = Groups::start([1, 1], &[]);
    let slots = |words: &str| run(&format!("slots {words} --node {}", groups.node(1).port));
    // Each of these is a move of the plan, which spends most of its time between two moves.
    (0..40).step_by(2).for_each(|slot| groups.move_slots(slot..=slot, 2));
    let left = thread::scope(|scope| {
        scope.spawn(|| slots("drain 2"));
        eventually("the plan begins", SOON, || (!groups.row(2).owns(&(0..=0))).then_some(()));
        assert_eq!(slots("cancel").0, Some(0));
        groups.row(2).slots
    });
    assert_eq!(groups.row(2).slots, left);
}
