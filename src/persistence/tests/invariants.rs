//! A snapshot that a start could not load stops the node before it replaces an older snapshot.

use std::sync::Arc;

use nodesync_raft::testing::MemoryDisk;

use crate::files::{FileSink, StoredFile};
use crate::key_file::KeyFileWriter;
use crate::manifest::Manifest;
use crate::part::Output;

#[test]
#[should_panic(expected = "synced before its root file names them")]
fn a_root_file_cannot_be_finished_before_another_file() {
    let disk = Arc::new(MemoryDisk::new());
    let output = Output::new(&disk, 1, &|| Ok(()));
    let root = output.begin().unwrap();
    let _unsynced = output.create().unwrap();
    root.into_root();
}

#[test]
#[should_panic(expected = "names only finished")]
fn a_manifest_cannot_name_an_unfinished_file() {
    let file = StoredFile { name: "spill-0.part".into(), len: 1 };
    Manifest { value_files: vec![(0, file)], ..Manifest::default() }.encode();
}

#[test]
#[should_panic(expected = "in the order of their slots")]
fn a_key_file_cannot_go_back_to_an_earlier_slot() {
    let disk = Arc::new(MemoryDisk::new());
    let output = Output::new(&disk, 1, &|| Ok(()));
    let mut keys = KeyFileWriter::new(&output, 1 << 20);
    keys.put_removal(2, b"a").unwrap();
    keys.put_removal(1, b"b").unwrap();
}
