//! An archive whose objects can be neither deleted nor replaced for some time.

use std::time::Duration;

use super::harness::Group;
use crate::archive::StoredHead;
use crate::archive::objects::{ObjectStore, PAGE_NAMES};

fn locked(seconds: u64) -> Group {
    let mut group = Group::new();
    group.lock = Duration::from_secs(seconds);
    group
}

/// Writes for this long, and checks that no member fails. Returns the last index.
fn write_for(group: &mut Group, seconds: u64) -> u64 {
    let mut last = 0;
    for _ in 0..seconds {
        last = group.write(2);
        group.run_ms(1_000);
        for member in &group.members {
            assert_eq!((member.entries.error(), member.snapshots.progress().error), (None, None));
        }
    }
    last
}

#[test]
fn refused_deletions_fail_nothing_and_are_repeated_seldom() {
    let mut group = locked(86_400);
    let last = write_for(&mut group, 400);
    assert_eq!((group.restore(2), group.restore(last)), (Ok(()), Ok(())));
    // A snapshot, an object of entries and a head at most, each 20 s.
    assert!((1..=3 * 400 / 20).contains(&group.objects.refusals()), "{}", group.objects.refusals());
    assert!(group.members[0].snapshots.progress().refused_deletion.is_some());
}

#[test]
fn objects_go_once_their_lock_has_ended_and_leave_each_snapshot_whole() {
    let mut group = locked(200);
    for _ in 0..30 {
        write_for(&mut group, 20);
        let catalog = group.catalog();
        assert_eq!(group.restore(catalog.snapshots[0].index), Ok(()));
        assert_eq!(catalog.reach(catalog.snapshots[0].index), catalog.last());
    }
    let catalog = group.catalog();
    assert!(group.time.0 - catalog.snapshots[0].time.0 < 260_000);
    assert!(group.time.0 - catalog.entries[0].time.0 < 300_000);
    assert!(catalog.folder.list_heads(0).unwrap().len() < 400);

    group.lock = Duration::ZERO;
    group.run_ms(600_000);
    let catalog = group.catalog();
    assert_eq!((catalog.snapshots.len(), catalog.entries.len()), (1, 0));
    let pieces = catalog.folder.file_list(&catalog.snapshots[0]).unwrap().pieces().count();
    let objects = group.objects.list("", "").unwrap();
    assert_eq!(objects.iter().filter(|it| it.name.contains("/pieces/")).count(), pieces);
    assert_eq!(group.members[0].snapshots.progress().refused_deletion, None);
}

#[test]
fn a_new_leader_goes_on_after_an_object_that_no_head_names() {
    let mut group = locked(86_400);
    write_for(&mut group, 3);
    group.objects.refuse(Some("/head"));
    let last = group.write(1);
    group.run_ms(1_000);
    group.objects.refuse(None);
    (group.members[0].is_dead, group.leader) = (true, Some(1));
    group.run_ms(1_000);
    assert_eq!((group.catalog().head.last, group.members[1].entries.error()), (last, None));
    assert_eq!(group.objects.refusals(), 1);
}

#[test]
fn the_newest_head_is_found_without_listing_all() {
    let mut group = Group::new();
    group.run_ms(1_000);
    let (folder, head) = (group.folder(), group.catalog().head);
    for number in 1..=20_500 {
        // One is lost, just where the search asks.
        if number != 4_000 {
            folder.put_head(&StoredHead { head, number, is_idle: false }).unwrap();
        }
        if [999, 1_000, 1_001, 2_000, 20_500].contains(&number) {
            group.objects.take_listed_names();
            assert_eq!(folder.head().unwrap().number, number);
            assert!(group.objects.take_listed_names() <= 2 * PAGE_NAMES, "{number}");
        }
    }
    group.restart(0);
    group.run_ms(300_000);
    assert!(folder.list_heads(0).unwrap().len() <= 5);
}
