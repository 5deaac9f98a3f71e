//! The writes that wait for snapshots and readers, in a process with little free memory.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use nodesync_base::types::{FreeMemory, UnixTime};
use nodesync_commands::{Command, Exec, Scripted};

use super::entry;
use crate::testing::requests;
use crate::{OptimisticTransaction, WaitFor, Writer};

/// Less than any value of these tests, and more than a few pages.
const LITTLE_BYTES: usize = 100 << 10;

/// A request with `count` copies of `words`, in which a long number replaces `#`.
fn repeated(start: &str, words: &str, count: usize) -> String {
    let each = (0..count).map(|number| words.replace('#', &format!("{number:0100}")));
    format!("{start} {}", Vec::from_iter(each).join(" "))
}

fn filled(fill: &str, free: usize) -> Writer {
    let mut writer = Writer::new();
    requests::run(&mut writer, fill);
    let store = writer.store();
    store.working_memory().set_max(1 << 20);
    store.working_memory().set_gauge(Box::new(move || FreeMemory::exactly(free)));
    writer
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Waits {
    Never,
    ForSnapshots,
    ForReadersToo,
}

fn waits_of(mut writer: Writer, command: Command<'_>) -> Waits {
    let entry = entry(&writer, &[command]);
    let waits = Cell::new(Waits::Never);
    let throttle = |reason: WaitFor<'_>| match reason {
        WaitFor::Memory => {}
        WaitFor::Snapshots => waits.set(Waits::ForSnapshots),
        WaitFor::Readers { is_read, .. } => {
            assert!(!is_read(), "the writer waits for itself");
            assert_eq!(waits.replace(Waits::ForReadersToo), Waits::ForSnapshots);
        }
    };
    writer.apply_throttled(&entry, true, Some(&throttle)).unwrap();
    waits.get()
}

/// Checks a write alone, with enough memory, in MULTI, as a script's effect, and in a script's run.
fn assert_waits(fill: &str, request: &str, alone: Waits) {
    let encoded = requests::encoded(request);
    let commands = encoded.as_slice();
    let command = || Command::decode_all(commands).next().unwrap().unwrap();
    assert_eq!(waits_of(filled(fill, LITTLE_BYTES), command()), alone, "{request:.30}");
    assert_eq!(waits_of(filled(fill, usize::MAX), command()), Waits::Never, "{request:.30}");

    let staged = if alone == Waits::Never { alone } else { Waits::ForSnapshots };
    for envelope in [
        Command::Exec(Exec { watched: Vec::new(), commands }),
        Command::Scripted(Scripted::Effects { watched: Vec::new(), commands, libraries: None }),
    ] {
        assert_eq!(waits_of(filled(fill, LITTLE_BYTES), envelope), staged, "{request:.30}");
    }

    let store = filled(fill, LITTLE_BYTES).store();
    let has_waited = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&has_waited);
    store.memory.set_snapshot_wait(Box::new(move || flag.store(true, Ordering::Relaxed)));
    OptimisticTransaction::new(store, UnixTime(1), false).run(command()).unwrap();
    assert_eq!(has_waited.load(Ordering::Relaxed), alone != Waits::Never, "{request:.30}");
}

#[test]
fn edits_of_hashes_and_sets_wait_by_the_number_of_their_elements() {
    let hash = repeated("HSET k", "# v", 2_000);
    let set = repeated("SADD k", "#", 2_000);
    for (count, waits) in
        [(3, Waits::Never), (200, Waits::ForSnapshots), (1_100, Waits::ForReadersToo)]
    {
        assert_waits(&hash, &repeated("HDEL k", "#", count), waits);
        assert_waits(&hash, &repeated("HSET k", "# w", count), waits);
        assert_waits(&set, &repeated("SREM k", "#", count), waits);
        assert_waits(&set, &format!("SPOP k {count}"), waits);
    }
}

#[test]
fn edits_of_sorted_sets_wait_by_the_number_of_their_members() {
    let set = repeated("ZADD k", "1 #", 2_000);
    for (count, waits) in [(3, Waits::Never), (1_100, Waits::ForReadersToo)] {
        assert_waits(&set, &repeated("ZREM k", "#", count), waits);
        assert_waits(&set, &format!("ZPOPMIN k {count}"), waits);
        assert_waits(&set, &format!("ZREMRANGEBYRANK k 1 {count}"), waits);
    }
}

#[test]
fn edits_at_one_position_of_a_list_or_a_stream_never_wait() {
    let list = repeated("RPUSH k", "# x", 2_000);
    assert_waits(&list, "LREM k 0 x", Waits::ForReadersToo);
    for request in ["LREM k 3 x", "LTRIM k 0 9", "RPOP k 3000"] {
        assert_waits(&list, request, Waits::Never);
    }
    let adds = (1..200).map(|id| repeated(&format!("XADD k {id}"), "f #", 10));
    let stream = Vec::from_iter(adds).join(";");
    assert_waits(&stream, "XTRIM k MAXLEN 9 ACKED", Waits::ForSnapshots);
    assert_waits(&stream, "XADD k MAXLEN 9 999 f v", Waits::Never);
}

#[test]
fn scattered_changes_of_other_types_wait_for_snapshots() {
    let document = format!("JSON.SET k $ [{}0]", repeated("", "\"#\",", 2_000).replace(' ', ""));
    assert_waits(&document, "JSON.STRAPPEND k $[*] \"x\"", Waits::ForSnapshots);
    assert_waits(&document, "JSON.STRAPPEND k $[0] \"x\"", Waits::Never);
    assert_waits(&document, "JSON.MSET k $[0:2] 1", Waits::ForSnapshots);
    for (count, waits) in [(2, Waits::Never), (20, Waits::ForSnapshots)] {
        let fields = String::from_iter((0..count).map(|at| format!(" SET u8 #{} 1", at << 14)));
        assert_waits("SETRANGE k 400000 x", &format!("BITFIELD k{fields}"), waits);
    }
}
