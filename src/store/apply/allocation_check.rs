//! Checks that an entry allocates no more than the limits have counted for it. Only tests run it:
//! see [`nodesync_base::allocations`].
//!
//! | bytes | counted by | admitted in |
//! |---|---|---|
//! | the entry's length, and its arguments | its request's reservation | this file |
//! | a command's estimate, and its loads | admission | this file |
//! | new records, less the freed ones | `maxmemory` | `Accounting::add_successor`, `settle` |
//! | metadata, scripts, labels, orders of keys | `maxmemory` | this file |
//! | the copied pages of a large value | `copy_limit.rs`, `page_copies.rs` | `collections.rs` |
//! | computed results, matches of JSON paths | their headroom | `Headroom`, `Search` |
//! | outcomes | the reply budget | `ReplyBudget::take` |
//! | lists of changes | a measurement of the process | `optional_memory.rs` |
//!
//! A replaced record counts as freed only if nothing shares it. Snapshots, replies and changes have
//! their own bounds on the values that they keep.

use nodesync_base::allocations::{self, Check, admit_briefly};
use nodesync_base::types::{ARGUMENT_BYTES, Entry, Payload};
use nodesync_base::values::time_series::Sample;
use nodesync_commands::{Command, Estimate, Scope};

use super::capacity::COPIES_MIN;
use super::keyspace::BatchKeyspace;
use super::load_limit::LoadBytes;
use crate::Store;

/// A failure names this many commands of its entry.
const NAMED_COMMANDS_MAX: usize = 8;

/// Runs `apply`, which applies this entry to this store.
///
/// # Panics
/// It has allocated more than was admitted.
pub(crate) fn checked<T>(store: &Store, entry: &Entry, apply: impl FnOnce() -> T) -> T {
    let counted_before = store.memory_beside_records();
    let check = Check::begin();
    // Of the copies that a request reserves, the third is for the store.
    allocations::admit(entry.encoded_len() as u64);
    let result = apply();
    allocations::admit(store.memory_beside_records().saturating_sub(counted_before));
    check.end(|| format!("entry {} ({})", entry.index, describe(entry)));
    result
}

fn describe(entry: &Entry) -> String {
    match &entry.payload {
        Payload::Batch { proposal, .. } => {
            let commands = Command::decode_all(&proposal.commands).map_while(Result::ok);
            let names = commands.take(NAMED_COMMANDS_MAX).map(|it| it.operation_name());
            Vec::from_iter(names).join(", ")
        }
        Payload::Merge(_) => "eventual writes".into(),
        Payload::Checkpoint { .. } => "a checkpoint".into(),
        Payload::Noop | Payload::Founding(_) => "no command".into(),
    }
}

/// Admits the memory of a command that is about to run.
pub(crate) fn admit_command(keys: &BatchKeyspace<'_>, command: &Command<'_>) {
    allocations::admit(count_arguments(command) * ARGUMENT_BYTES as u64);
    // The commands in an envelope come here by themselves.
    if matches!(command.scope(), Scope::Envelope(_)) {
        return;
    }
    if matches!(command.scope(), Scope::Metadata) {
        // It may copy a user or a definition. A write may take this much at any limit.
        admit_briefly(COPIES_MIN / 4);
    }
    if keys.store.has_cold() {
        let loaded = loaded_bytes(keys, command);
        allocations::admit(loaded);
        // The block of a value is in memory while it is decoded.
        admit_briefly(loaded);
    }
    let flags = command.cost_flags();
    if command.is_write() && (flags.amplifies || flags.takes_long) {
        admit_briefly(Estimate::new(keys).next(command).memory());
    }
}

/// At most the arguments that a client has sent for a command. Its encoding does not have them.
fn count_arguments(command: &Command<'_>) -> u64 {
    if let Command::TsMAdd(madd) = command {
        return (3 * madd.samples.len() / Sample::LEN) as u64;
    }
    let mut keys = 0;
    command.for_each_key(&mut |_| keys += 1);
    // The lists of a decoded command have a slice for each argument.
    let list_bytes = allocations::measure(|| drop(std::hint::black_box(command.clone()))).total;
    1 + (list_bytes / size_of::<&[u8]>() as u64).max(keys)
}

/// The most bytes that a command loads from the disk.
fn loaded_bytes(keys: &BatchKeyspace<'_>, command: &Command<'_>) -> u64 {
    if command.is_write() && matches!(command.scope(), Scope::NamedKeys) {
        return LoadBytes::of(keys, command).all;
    }
    let mut cold = 0;
    command.for_each_key(&mut |key| cold += keys.raw(key).map_or(0, |it| it.cold_bytes()));
    cold.min(keys.store.memory.entry_read_load_max()) as u64
}
