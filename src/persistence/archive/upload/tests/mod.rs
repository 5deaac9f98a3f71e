//! The times that the archive promises, and the faults that the simulator does not make.

mod harness;
mod locks;
mod moves;

use nodesync_base::types::{Level, NodeId, Payload};
use nodesync_raft::wal::Disk;

use super::files::FileUpload;
use super::{LocalData, Location};
use crate::archive::names::SnapshotName;
use crate::archive::objects::ObjectStore;
use crate::archive::{Catalog, Note};
use crate::testing::restore::restored_digest;
use harness::{Group, LOG};

/// A group whose archive has a snapshot of this many keys.
fn archived(keys: usize) -> Group {
    let mut group = Group::new();
    let last = group.write(keys);
    group.run_ms(2_000);
    assert_eq!(group.catalog().snapshots.last().map(|name| name.index), Some(last));
    group
}

#[test]
fn a_write_is_archived_within_a_round_and_the_time_to_notice_a_dead_leader() {
    for death_ms in (0..1_000).step_by(50) {
        let mut group = archived(1);
        let last = group.write(1);
        group.run_ms(death_ms);
        group.members[0].is_dead = true;
        group.run_ms(300);
        // No election is needed.
        group.leader = None;
        group.run_ms(50);
        assert_eq!(group.restore(last), Ok(()), "the leader died after {death_ms} ms");
        group.leader = Some(2);
        for _ in 0..3 {
            let last = group.write(1);
            group.run_ms(1_000);
            assert_eq!(group.catalog().head.last, last);
        }
    }
}

#[test]
fn an_idle_group_marks_its_progress_once_a_minute_and_only_with_a_majority() {
    let mut group = archived(1);
    group.run_ms(5_000);
    group.objects.take_writes();
    for _ in 0..600 {
        group.run_ms(1_000);
        assert!(group.time.0 - group.catalog().head.time.0 <= 61_000);
        assert!(
            group.members.iter().all(|it| group.time.0 - it.entries.current_until().0 <= 3_000)
        );
    }
    assert_eq!(group.objects.take_writes().values().sum::<usize>(), 10);
    assert!(group.folder().list_heads(0).unwrap().len() <= 5);
    let head = group.catalog().head;
    assert!(group.members.iter().all(|member| member.data.held == Some(head.last - 1)));
    group.leader = None;
    let lost_at = group.time;
    group.run_ms(100_000);
    assert!(group.catalog().head.time <= lost_at);
}

#[test]
fn an_archive_continues_into_level_10_where_no_name_is_written_twice() {
    let mut group = Group::new();
    for level in [Level(9), Level::NUMBERED_HEADS] {
        group.level = level;
        for _ in 0..40 {
            let last = group.write(1);
            group.run_ms(1_000);
            assert_eq!((group.catalog().head.last, group.restore(last)), (last, Ok(())));
        }
        let most = group.objects.take_writes().into_values().max().unwrap();
        assert_eq!(most == 1, level == Level::NUMBERED_HEADS, "{most}");
    }
}

#[test]
fn refused_heads_make_no_member_upload_an_entry_twice() {
    let mut group = archived(1);
    group.objects.refuse(Some("/head"));
    let (before, mut last) = (group.objects.uploaded_bytes(), 0);
    for _ in 0..40 {
        last = group.write(1);
        group.run_ms(1_000);
    }
    let bytes = group.objects.uploaded_bytes() - before;
    assert!(bytes < 3 * 40 * 1_300 && group.members[0].entries.error().is_some(), "{bytes}");
    group.objects.refuse(None);
    group.run_ms(1_000);
    assert_eq!((group.catalog().head.last, group.restore(last)), (last, Ok(())));
}

#[test]
fn a_clock_that_is_ahead_deletes_no_history_and_is_noted() {
    let mut group = archived(1);
    let recent = group.write(1);
    group.write(1);
    group.run_ms(31_000);
    group.clock_lead_ms = 30 * 86_400_000;
    group.restart(0);
    group.run_ms(25_000);
    assert_eq!(group.restore(recent), Ok(()));

    (group.log_time.0, group.clock_lead_ms) = (group.time.0 + group.clock_lead_ms, 0);
    for _ in 0..3 {
        group.log_time.0 += 500;
        group.write(1);
        group.run_ms(1_000);
    }
    let notes = group.folder().notes().unwrap();
    assert!(matches!(notes[..], [Note::Clock { logged, .. }] if logged > group.log_time));
    assert!(group.time.0.abs_diff(group.catalog().head.time.0) <= 3_000);
}

#[test]
fn a_restore_lists_only_the_entries_near_its_point() {
    let mut group = archived(1);
    let mut write = |_| {
        let point = (group.write(1), group.time);
        group.run_ms(1_000);
        point
    };
    let (index, time) = (0..70).map(&mut write).last().unwrap();
    let catalog = Catalog::read_period(group.folder(), &(time..=time)).unwrap();
    assert!(catalog.entries.len() <= 30 && group.catalog().entries.len() >= 70);
    assert_eq!(
        restored_digest(&catalog, index).unwrap(),
        restored_digest(&group.catalog(), index).unwrap()
    );
}

#[test]
fn payloads_are_compressed() {
    let (mut folder, mut stored) = (Group::new().folder(), Vec::new());
    folder.level = Level::NUMBERED_HEADS;
    folder.encode(folder.encoding(), &["a job ".repeat(1_000).into()], &mut stored).unwrap();
    assert!(stored.len() < 100, "{}", stored.len());
}

#[test]
fn a_follower_uploads_while_the_leader_cannot_reach_the_archive() {
    let mut group = archived(1);
    group.members[0].is_cut_off = true;
    let last = group.write(1);
    group.run_ms(7_000);
    assert_eq!(group.restore(last), Ok(()));
    assert!(group.members[0].entries.error().unwrap().contains("/head"));
    let last = group.write(1);
    group.run_ms(1_000);
    assert_eq!(group.restore(last), Ok(()));
    group.members[0].is_cut_off = false;
    group.run_ms(3_000);
    assert_eq!((group.catalog().head.writer, group.members[0].entries.error()), (NodeId(0), None));
}

#[test]
fn a_gap_is_recorded_only_if_no_member_has_the_entries() {
    for lacking in [2, 3] {
        let mut group = archived(1);
        let (first, dropped) = (group.write(1), group.write(5));
        for member in &mut group.members[..lacking] {
            member.data.take_snapshot();
            member.data.dropped = dropped;
        }
        let last = group.write(1);
        group.run_ms(13_000);
        assert_eq!((group.restore(first - 1), group.restore(last)), (Ok(()), Ok(())));
        let gap = format!("a gap: entries {first} to {dropped} were never archived");
        assert_eq!(
            group.restore(first).err().map(|it| it.contains(&gap)),
            (lacking == 3).then_some(true)
        );
        for member in &group.members {
            assert_eq!(member.entries.head().unwrap().gap_time.is_some(), lacking == 3);
        }
    }
}

#[test]
fn a_snapshot_uploads_what_has_changed_also_after_an_election_and_a_restart() {
    let mut group = archived(1_000);
    group.leader = Some(2);
    group.restart(0);
    let (before, last) = (group.objects.uploaded_bytes(), group.write(10));
    group.run_ms(31_000);
    let newest = group.catalog().snapshots.pop().unwrap();
    assert_eq!((newest.index, newest.node), (last, NodeId(0)));
    let bytes = group.objects.uploaded_bytes() - before;
    assert!(bytes <= 1_000 * 1_024 / 20, "{bytes} bytes after 1 % of the keys changed");
    assert_eq!(group.restore(last), Ok(()));

    group.members[0].is_dead = true;
    let last = group.write(1);
    group.run_ms(52_000);
    let newest = group.catalog().snapshots.pop().unwrap();
    assert_eq!((newest.index, newest.node), (last, NodeId(2)));
}

#[test]
fn snapshots_stay_due_while_the_time_of_the_log_is_ahead_and_stands_still() {
    let mut group = Group::new();
    group.log_time.0 = group.time.0 + 86_400_000;
    for _ in 0..2 {
        let last = group.write(1);
        group.run_ms(35_000);
        assert_eq!(group.catalog().snapshots.pop().unwrap().index, last);
    }
}

#[test]
fn the_leader_uploads_once_more_before_a_snapshot_may_drop_entries() {
    let mut group = archived(1);
    group.run_ms(300);
    group.is_taking_snapshot = true;
    let last = group.write(1);
    for _ in 0..2 {
        group.run_ms(50);
        assert_eq!(group.catalog().head.last, last);
        group.write(1);
    }
}

#[test]
fn retention_keeps_each_recent_state_and_in_the_end_one_snapshot() {
    let mut group = archived(40);
    let mut indexes = Vec::new();
    for _ in 0..30 {
        indexes.push(group.write(3));
        group.run_ms(10_000);
        for index in indexes.iter().rev().take(7) {
            assert_eq!(group.restore(*index), Ok(()));
        }
    }
    assert!(group.restore(indexes[10]).is_err());
    group.run_ms(200_000);
    let catalog = group.catalog();
    assert_eq!((catalog.snapshots.len(), catalog.entries.len()), (1, 0));
    let pieces = catalog.folder.file_list(&catalog.snapshots[0]).unwrap().pieces().count();
    let heads = catalog.folder.list_heads(0).unwrap().len();
    assert_eq!(group.objects.list("", "").unwrap().len(), pieces + 1 + heads);
    assert_eq!(group.restore(indexes[29]), Ok(()));
}

#[test]
fn each_missing_cut_or_damaged_object_is_named() {
    let mut group = archived(20);
    let mut last = 0;
    for _ in 0..3 {
        last = group.write(2);
        group.run_ms(1_000);
    }
    let catalog = group.catalog();
    let list = catalog.folder.file_list(&catalog.snapshots[0]).unwrap();
    let entries = catalog.entries.iter().rev().take(3).map(|name| name.path(LOG));
    for name in entries.chain(list.pieces().map(|piece| piece.path(LOG))) {
        let whole = group.objects.read(&name).unwrap();
        let mut flipped = whole.clone();
        flipped[whole.len() / 2] ^= 1;
        for content in
            [None, Some(&whole[..whole.len() - 1]), Some(&whole[..0]), Some(&flipped[..])]
        {
            group.objects.delete(&name).unwrap();
            if let Some(mut content) = content {
                group.objects.put(&name, &mut content).unwrap();
            }
            let error = group.restore(last).unwrap_err();
            assert!(error.contains(&name), "{name}: {error}");
        }
        group.objects.put(&name, &mut &whole[..]).unwrap();
    }
}

#[test]
fn lost_objects_are_reported_and_mended() {
    for prefix in ["entries/", "pieces/", ""] {
        let mut group = archived(20);
        let last = group.write(usize::from(prefix == "entries/"));
        group.run_ms(1_000);
        for object in group.objects.list(&format!("{LOG:016x}/{prefix}"), "").unwrap() {
            group.objects.delete(&object.name).unwrap();
        }
        group.run_ms(35_000);
        let progress = group.members[0].snapshots.progress();
        assert!(progress.loss.is_some() && progress.is_restorable, "{prefix}: {progress:?}");
        assert_eq!(group.restore(last), Ok(()), "{prefix}");
    }
}

#[test]
fn a_damaged_file_of_a_member_is_not_archived() {
    let mut group = Group::new();
    let last = group.write(20);
    let data = &mut group.members[0].data;
    data.take_snapshot();
    let name = data.pin(last).unwrap().files()[0].name.clone();
    data.disk.flip_bit(&name, 8_000);
    group.run_ms(2_000);
    assert!(group.members[0].snapshots.progress().error.unwrap().contains(&name));
    group.run_ms(45_000);
    assert_ne!(group.catalog().snapshots[0].node, NodeId(0));
    assert_eq!((group.restore(last), group.members[0].snapshots.progress().error), (Ok(()), None));
}

#[test]
fn damage_after_the_verification_of_a_file_ends_its_upload() {
    let mut group = Group::new();
    let index = group.write(20);
    let (folder, name) =
        (group.folder(), SnapshotName { index, time: group.time, node: NodeId(0) });
    let data = &mut group.members[0].data;
    data.take_snapshot();
    let pinned = data.pin(index).unwrap();
    for (at, file) in pinned.files().iter().enumerate() {
        let mut upload = FileUpload::new(data.pin(index).unwrap(), name, folder.encoding());
        let mut send = |len_max| {
            upload
                .read_next([&[], &[]], len_max)
                .and_then(|piece| upload.put(&folder, piece.unwrap()))
        };
        (0..at).for_each(|_| assert!(send(usize::MAX).unwrap().is_some()));
        assert!(send(1).unwrap().is_none());
        data.disk.flip_bit(&file.name, 80);
        assert!(send(usize::MAX).is_err_and(|error| error.to_string().contains(&file.name)));
        data.disk.flip_bit(&file.name, 80);
    }
}

#[test]
fn an_upload_in_an_outage_gives_its_files_up_when_the_disk_is_short() {
    let mut group = Group::new();
    group.write(200);
    group.speed = 1;
    group.run_ms(400);
    group.members[0].is_cut_off = true;
    group.write(200);
    group.members[0].data.take_snapshot();
    for (space, snapshots) in [(u64::MAX, 2), (10, 1)] {
        group.members[0].data.space = space;
        group.run_ms(2_000);
        let data = &group.members[0].data;
        data.snapshots.remove_unpinned().unwrap();
        assert_eq!(data.snapshots.list().unwrap().len(), snapshots, "{:?}", data.disk.list());
    }
}

#[test]
fn a_cluster_on_old_directories_does_not_continue_the_archive_of_its_lost_future() {
    for has_caught_up in [false, true] {
        let mut group = archived(1);
        let last = group.write(3);
        group.run_ms(1_000);
        let head = group.catalog().head;
        group.write(1);
        for member in 0..3 {
            group.restart(member);
            let log = &mut group.members[member].data.log;
            log[last as usize - 1].payload = Payload::Noop;
            log.truncate(if has_caught_up { usize::MAX } else { last as usize - 1 });
        }
        group.run_ms(30_000);
        assert_eq!(group.catalog().head, head);
        assert_eq!(group.folder().notes().unwrap(), [Note::Fork]);
        assert!(group.members.iter().all(|it| it.entries.error().unwrap().contains("copied")));
        for object in group.objects.list("", "").unwrap() {
            group.objects.delete(&object.name).unwrap();
        }
        group.run_ms(2_000);
        assert_eq!(group.catalog().head.last as usize, group.members[0].data.log.len());
    }
}

#[test]
fn a_member_has_left_only_if_none_of_its_addresses_remains() {
    let list = |text: &str| Vec::from_iter(text.split(' ').map(String::from));
    for (former, now, has_left) in [
        ("*:1", "*:2", true),
        ("*:1", "a:1", false),
        ("a:1", "b:1", true),
        ("*:1", "b:2 *:1", false),
        ("b:2 *:1", "*:1", false),
        ("b:1 c:1 *:1", "b:1 d:1 *:1", false),
        ("b:1 c:1 *:1", "x:1 y:1 *:1", true),
    ] {
        let location = Location { addresses: list(now), proven: list(now), ..Location::default() };
        assert_eq!(location.has_left(&list(former)), has_left, "{former} to {now}");
    }
}
