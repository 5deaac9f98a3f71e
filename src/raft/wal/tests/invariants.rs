//! A write that would make the log unreadable stops the node before it is acknowledged.

use super::*;

/// A log whose two entries are durable and committed.
fn committed_log() -> Wal<MemoryDisk> {
    let (mut wal, _) = open(&Arc::new(MemoryDisk::new()), 4096);
    wal.append(&[entry(1, 1, 10), entry(2, 1, 10), WalRecord::Commit(2)]);
    wal.commit().unwrap();
    wal
}

#[test]
#[should_panic(expected = "no entry replaces a committed entry")]
fn a_committed_entry_cannot_be_replaced() {
    committed_log().append(&[entry(2, 2, 10)]);
}

#[test]
#[should_panic(expected = "a commit record follows its entries")]
fn a_missing_entry_cannot_be_committed() {
    committed_log().append(&[WalRecord::Commit(3)]);
}

#[test]
#[should_panic(expected = "begins where the previous batch ends")]
fn a_batch_cannot_leave_a_hole() {
    let mut wal = committed_log();
    wal.current.as_mut().unwrap().end += frame::ALIGN as u64;
    wal.append(&[entry(3, 1, 10)]);
    wal.commit().unwrap();
}
