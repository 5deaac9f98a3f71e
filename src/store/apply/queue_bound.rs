//! Spares the transactions on a long queue their dry run.
//!
//! The estimate of `admission.rs` counts a whole copy of each written value, which never fits once
//! a list fills most of the memory. But a push or a pop copies only the pages at an end.
//!
//! Invariant: the dry run admits whatever fits by this bound. Older programs still make the dry
//! run, and all replicas must refuse the same writes. So the bound needs no feature level.

use std::collections::BTreeMap;

use nodesync_commands::{
    Command, CostFlags, Edit, EditCollection, Estimate, SMALL_LEN_MAX, Scope, Sizes, record_bytes,
};

use super::keyspace::BatchKeyspace;

/// The dry run of the released programs counts this much for each element that comes or goes in a
/// collection. This must not follow a lower count of a later dry run.
const COPY_PER_ELEMENT: u64 = 4 << 10;

/// The bound is this multiple of its sum, so that no flaw of an estimate lets replicas differ.
const SAFETY_FACTOR: u64 = 2;

/// The writes of a transaction to one key.
#[derive(Default)]
struct KeyWrites {
    /// The most elements that they push and pop.
    elements: u64,
    /// True if LMOVE names the key.
    has_move: bool,
    /// True if one of them is neither a push, a pop nor a move.
    has_other: bool,
}

/// The most free memory that a dry run of these encoded commands needs. `None` if only the dry run
/// can tell. `flags` are those of all commands.
pub(super) fn queue_bound(
    keys: &BatchKeyspace<'_>,
    commands: &[u8],
    flags: CostFlags,
) -> Option<u64> {
    // The dry run also judges the work of such commands, and the memory in which they compute.
    if flags.amplifies || flags.takes_long || flags.recomputes {
        return None;
    }
    let mut estimate = Estimate::new(keys);
    let mut bytes = 0_u64;
    let mut by_key = BTreeMap::<&[u8], KeyWrites>::new();
    for command in Command::decode_all(commands).map_while(Result::ok) {
        bytes = bytes.saturating_add(estimate.next(&command).memory());
        match command.scope() {
            Scope::NamedKeys | Scope::AllKeys(_) if !command.is_write() => continue,
            Scope::NamedKeys if !command.follows_links() => {}
            // A message or the text of a script changes no key.
            Scope::Control => continue,
            Scope::NamedKeys
            | Scope::AllKeys(_)
            | Scope::Metadata
            | Scope::Envelope(_)
            | Scope::Cleanup
            | Scope::Preamble => return None,
        }
        let elements = elements_at_ends(&command);
        command.for_each_key(&mut |key| {
            let writes = by_key.entry(key).or_default();
            writes.elements = writes.elements.saturating_add(elements.unwrap_or(0));
            writes.has_move |= matches!(command, Command::LMove(_));
            writes.has_other |= elements.is_none();
        });
    }
    for (key, KeyWrites { elements, has_move, has_other }) in by_key {
        let copied = match (has_other, has_move) {
            // The first change copies all of a small list.
            (false, _) => elements.saturating_mul(COPY_PER_ELEMENT).saturating_add(SMALL_LEN_MAX),
            (true, false) => keys.size(key).weight,
            // No estimate knows the length of a moved element, which the other write may copy.
            (true, true) => return None,
        };
        // Even the deletion of a missing key leaves a record.
        bytes = bytes.saturating_add(copied).saturating_add(record_bytes(key));
    }
    Some(bytes.saturating_mul(SAFETY_FACTOR))
}

/// The most elements that a command pushes or pops at each of its keys. `None` for other commands.
fn elements_at_ends(command: &Command<'_>) -> Option<u64> {
    match command {
        Command::EditCollection(EditCollection { edit: Edit::Push(push), .. }) => {
            Some(push.elements.len() as u64)
        }
        // The dry run counts one element even for a pop of none.
        Command::EditCollection(EditCollection { edit: Edit::Pop(pop), .. }) => {
            Some(pop.count.unwrap_or(1).max(1))
        }
        Command::LMove(_) => Some(1),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use nodesync_base::rng::Rng;
    use nodesync_base::types::{Level, MemoryLimit};

    use super::*;
    use crate::Writer;
    use crate::accounting::keyspace::Accounting;
    use crate::apply::admission::WriteAdmission;
    use crate::apply::dry_run::dry_run;
    use crate::apply::entry_limits::EntryLimits;
    use crate::apply::purpose::Purpose;
    use crate::apply::throttle::WaitFor;
    use crate::testing::requests;

    /// Gives `check` a keyspace with a list of 24 MB. That is more than any dry run may copy.
    fn with_long_queue(check: impl FnOnce(BatchKeyspace<'_>)) {
        let mut writer = Writer::new();
        let jobs = format!(" {}", "j".repeat(1_000)).repeat(24_000);
        requests::run(&mut writer, &format!("RPUSH long{jobs}"));
        requests::run(&mut writer, "RPUSH short a b ; SET string v ; HSET hash f v");
        let store = writer.store();
        let mut accounting = Accounting::default();
        for key in ["long", "short", "string", "hash"] {
            accounting.add(&store.stored(key.as_bytes()).unwrap());
        }
        check(BatchKeyspace::new(&store, &mut accounting, Purpose::DryRun));
    }

    fn encoded(all: &[&str]) -> Vec<u8> {
        all.iter().flat_map(|request| requests::encoded(request)).collect()
    }

    #[test]
    fn the_dry_run_admits_whatever_fits_by_the_bound() {
        let long_push = format!("LPUSH short {}", "x".repeat(300_000));
        let requests = [
            "RPUSH long a b c",
            "LPOP long",
            "RPOP long 0",
            "RPOP long 5000",
            "LMOVE long long LEFT RIGHT",
            "RPOPLPUSH long short",
            "RPOPLPUSH short new",
            "RPOPLPUSH long hash",
            "LPUSH string a",
            "LPOP short 9",
            &long_push,
            "LSET long 7 x",
            "LTRIM long 5000 -1",
            "LREM short 0 a",
            "PEXPIRE short 1",
            "RENAME long short",
            "DEL short missing",
            "SET short v",
            "HSET hash g w",
        ];
        with_long_queue(|mut keys| {
            let mut rng = Rng::new(1);
            let mut bounded = 0;
            for _ in 0..200 {
                let pick = |_| requests[rng.below(requests.len() as u64) as usize];
                let picked: Vec<&str> = (0..4).map(pick).collect();
                let commands = encoded(&picked);
                let flags = Command::cost_flags_of_all(&commands);
                let Some(bound) = queue_bound(&keys, &commands, flags) else { continue };
                bounded += 1;
                // The sum must hold without its factor.
                keys.memory_limit = MemoryLimit::new(1, keys.used() + bound / SAFETY_FACTOR);
                for level in [Level::BOUNDS, Level::BUDGETS, Level::NEWEST] {
                    keys.level = level;
                    let result = dry_run(&keys, Command::decode_all(&commands).flatten(), true);
                    assert!(result.is_ok(), "{:.200}", picked.join(" ; "));
                }
            }
            assert!(bounded > 20, "{bounded}");
        });
    }

    #[test]
    fn only_pushes_and_pops_that_copy_little_need_no_dry_run() {
        with_long_queue(|keys| {
            // A dry run asks for memory before each write.
            let writes = Cell::new(0);
            let throttle = |_: WaitFor<'_>| writes.set(writes.get() + 1);
            let mut accounting = keys.accounting.for_dry_run();
            let mut keys = BatchKeyspace::new(keys.store, &mut accounting, Purpose::DryRun);
            keys.throttle = Some(&throttle);
            keys.memory_limit = MemoryLimit::new(keys.used() + 1, keys.used() + (4 << 20));
            let limits = EntryLimits::default();
            for (requests, is_admitted, has_dry_run) in [
                (["RPUSH long a", "RPOPLPUSH long short", "HSET hash g w"], true, false),
                (["RPUSH long a", "LSET long 7 x", "HSET hash g w"], true, true),
                (["RPUSH long a", "LPOP long 5000", "HSET hash g w"], false, true),
            ] {
                let admission = WriteAdmission::new(&keys, &limits);
                assert_eq!(admission.admits_effects(&encoded(&requests), false), is_admitted);
                assert_eq!(writes.take() > 0, has_dry_run, "{requests:?}");
            }
        });
    }
}
