//! Members at other addresses. The store is locked, so that no record can be replaced.

use std::time::Duration;

use super::harness::Group;
use crate::archive::upload::{Location, MoveStatus};

/// Restarts a member on this directory. It reaches all these addresses.
fn start(group: &mut Group, member: usize, directory: u64, addresses: &str) {
    group.restart(member);
    let addresses: Vec<String> = addresses.split(' ').map(String::from).collect();
    let (boots, proven) = (vec![group.time.0], addresses.clone());
    let own = &mut group.members[member].data.location;
    let boots = [if own.directory == directory { &own.boots[..] } else { &[] }, &boots].concat();
    *own = Location { directory, boots, addresses, proven, is_move_confirmed: false };
}

fn start_all(group: &mut Group, addresses: &str) {
    (0..3).for_each(|member| start(group, member, member as u64 + 1, addresses));
}

fn archived_at(addresses: &str) -> Group {
    let mut group = Group::new();
    group.lock = Duration::from_secs(86_400);
    start_all(&mut group, addresses);
    assert_archives(&mut group);
    group
}

#[track_caller]
fn assert_archives(group: &mut Group) {
    let last = group.write(1);
    group.run_ms(3_000);
    for member in group.members.iter().filter(|member| !member.is_dead) {
        assert_eq!(
            (member.entries.move_status(), member.entries.error()),
            (MoveStatus::None, None)
        );
    }
    assert_eq!((group.restore(last), group.folder().notes().unwrap()), (Ok(()), Vec::new()));
}

#[track_caller]
fn assert_keeps_out(group: &mut Group, status: MoveStatus) {
    group.objects.take_writes();
    group.run_ms(30_000);
    for member in &group.members {
        assert_eq!(
            (member.entries.move_status(), member.entries.error().is_some()),
            (status, true)
        );
    }
    assert_eq!(group.objects.take_writes().len(), 0);
}

#[test]
fn a_moved_cluster_waits_for_one_confirmation_and_then_its_old_directories_do() {
    let mut group = archived_at("a:1 b:1 c:1");
    let old: Vec<_> = group.members.iter().map(|it| it.data.location.clone()).collect();
    start_all(&mut group, "x:1 y:1 z:1");
    group.write(1);
    assert_keeps_out(&mut group, MoveStatus::Unconfirmed);
    group.members[1].data.location.is_move_confirmed = true;
    assert_archives(&mut group);
    start_all(&mut group, "x:1 y:1 z:1");
    assert_archives(&mut group);

    for (member, location) in old.into_iter().enumerate() {
        group.restart(member);
        group.members[member].data.log.truncate(2);
        group.members[member].data.location = Location { is_move_confirmed: true, ..location };
    }
    assert_keeps_out(&mut group, MoveStatus::Diverged);
}

#[test]
fn a_copy_gets_in_neither_by_a_new_member_nor_by_the_addresses_in_its_log() {
    let mut group = archived_at("a:1 b:1 c:1");
    start_all(&mut group, "a:1 b:1 c:1");
    start(&mut group, 0, 4, "x:1 y:1 z:1");
    for member in &mut group.members[1..] {
        member.data.location.proven = vec!["x:1".into()];
    }
    group.write(1);
    assert_keeps_out(&mut group, MoveStatus::Unconfirmed);
}

#[test]
fn a_member_that_was_down_while_the_others_were_replaced_needs_no_confirmation() {
    let mut group = archived_at("a:1 b:1 c:1");
    group.members[2].is_dead = true;
    for (member, addresses) in [(0, "x:1 b:1 c:1"), (1, "x:1 y:1 c:1")] {
        let other = &mut group.members[1 - member].data.location;
        other.addresses = addresses.split(' ').map(String::from).collect();
        start(&mut group, member, member as u64 + 4, addresses);
        assert_archives(&mut group);
    }
    start(&mut group, 2, 3, "x:1 y:1 z:1");
    group.members[2].is_dead = false;
    assert_archives(&mut group);
}
