//! Tests that need more than one file of the module: the state machine against a model of it,
//! merges in any order, the overlay, the byte form of snapshots, and concurrent readers, a few and
//! hundreds.

mod catalog;
mod changes;
mod cold_queues;
mod cold_reads;
mod cold_users;
mod collections;
mod completions;
mod computed;
mod copy_limit;
mod databases;
mod deferred_reads;
mod defrag;
mod defrag_pages;
mod entries;
mod fields;
mod fields_model;
mod huge_values;
#[cfg(debug_assertions)] // it counts steps
mod install;
mod json;
mod key_order;
mod long_values;
mod memory_limit;
mod merge;
mod model;
mod optimistic;
mod overlay;
mod page_copies;
mod quotas;
mod repeats;
mod sketches;
mod snapshot;
mod staged;
mod stalled;
mod streams;
mod stress;
pub(super) mod stubs;
mod threads;
mod time_series;
mod watch;
mod weights;

use bytes::Bytes;
use nodesync_base::testing::rounds;
use nodesync_base::types::{
    Database, Entry, Expiry, NodeId, Outcome, Payload, Proposal, Purge, RequestId, Stamp, UnixTime,
    Version, Write,
};
use nodesync_commands::Command;

use super::{Applied, Writer};

/// The entry that is next for `writer`, a fresh request with these commands.
fn entry(writer: &Writer, commands: &[Command<'_>]) -> Entry {
    stamped(writer, Version::new(1, Version::LOG), commands)
}

fn stamped(writer: &Writer, version: Version, commands: &[Command<'_>]) -> Entry {
    let mut bytes = Vec::new();
    for command in commands {
        command.encode(&mut bytes);
    }
    let index = writer.applied().index + 1;
    let id = RequestId { node: NodeId(1), boot: 1, seq: index };
    let proposal = Proposal { id, floor: index, commands: Bytes::from(bytes) };
    let stamp = Stamp::new(version, writer.latest().time);
    Entry { index, term: 1, payload: Payload::Batch { stamp, proposal } }
}

/// Applies one command; its outcome.
fn apply(writer: &mut Writer, command: Command<'_>) -> Outcome {
    let entry = entry(writer, &[command]);
    match writer.apply(&entry, true).unwrap() {
        Applied::Done(outcomes) => outcomes.into_iter().next().unwrap(),
        other => panic!("{other:?}"),
    }
}

/// Applies an entry that is not a batch; returns its result.
fn apply_payload(writer: &mut Writer, payload: Payload) -> Applied {
    let index = writer.applied().index + 1;
    writer.apply(&Entry { index, term: 1, payload }, false).unwrap()
}

/// Applies versioned writes; returns the numbers of those taken and those too late.
fn merge(writer: &mut Writer, writes: &[Write]) -> (u64, u64) {
    match apply_payload(writer, Payload::Merge(writes.into())) {
        Applied::Merged { taken, late } => (taken, late),
        other => panic!("{other:?}"),
    }
}

/// Applies a checkpoint; returns the digest there.
fn checkpoint(writer: &mut Writer, floor: u64) -> u64 {
    match apply_payload(
        writer,
        Payload::Checkpoint { floor: Version(floor), purge: Purge::Unbounded },
    ) {
        Applied::Checkpoint { digest } => digest.get(),
        other => panic!("{other:?}"),
    }
}

fn write(key: &[u8], value: Option<&[u8]>, version: u64) -> Write {
    Write::new(Version(version), key, value)
}

fn value(value: &[u8]) -> Outcome {
    Outcome::Value(value.into())
}

fn snapshot_bytes(writer: &Writer) -> Vec<u8> {
    let mut bytes = Vec::new();
    writer.snapshot().write(&mut bytes).unwrap();
    bytes
}

fn set<'a>(key: &'a [u8], value: &'a [u8]) -> Command<'a> {
    Command::set(key, value)
}
