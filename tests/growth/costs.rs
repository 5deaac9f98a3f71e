//! The cost that commands state (`commands::Cost`) against what they are counted to take.
//!
//! A command need not state what its own length accounts for, or that of its reply, or that of the
//! data that it removes: other limits bound those, or an earlier write has paid.

use crate::bench::Measured;

/// The stated work that pays for one step. A step takes a few nanoseconds, a unit of work 0.4.
const WORK_PER_STEP: u64 = 8;

/// The steps that one byte of a request, of a reply or of removed data accounts for. A member of
/// four bytes is searched in a page of 200.
const STEPS_PER_BYTE: u64 = 40;

/// The memory that one such byte accounts for: a short argument has a place in several vectors.
const MEMORY_PER_BYTE: u64 = 32;

/// The growth that one byte of a request accounts for: a tombstone or an expiry is not stated.
const GROWTH_PER_BYTE: u64 = 12;

/// The cases whose cost is known to fall short: the end of their text, and their other bound.
const UNSTATED: &[(&str, &str)] = &[
    ("=> APPEND new tail", "one copy of a value, once after it was set"),
    ("=> EXPIRE new 100", "one copy of a value, once after it was set"),
    ("HDEL longhash long", "an element is removed only once"),
    ("ZADD longzset 0 a 2 b 0 c 2 d", "the length of one value"),
    ("XTRIM groups MINID 2 DELREF", "its memory is a copy of the groups' names"),
    ("XTRIM groups MINID $few ACKED", "the store ends it after a million looks"),
    ("end\" 1 zset $k", "a script has its own limits of time and memory"),
    ("end\" 1 timed $k", "a script has its own limits of time and memory"),
    ("SWAPDB 0 1", "the store refuses more than 250,000 keys or 256 MB"),
];

/// The end of a case that may hold a quarter more memory than it states. The store keeps up to
/// 128 KB of a script's effects decoded, and the interpreter's heap grows by about 100 bytes for
/// each key, which the script's own limit bounds. Its other figures must hold.
const DECODED_EFFECTS: &str = "'INCR', key) end\" $k k{key:#}";

/// The faults of a case: figures that fall short, or an excuse that it no longer needs.
pub fn faults(text: &str, small: &Measured, large: &Measured) -> Vec<String> {
    let shortfalls = shortfalls(small, large, text.ends_with(DECODED_EFFECTS));
    match UNSTATED.iter().find(|(part, _)| text.ends_with(part)) {
        None => shortfalls,
        Some((part, _)) if shortfalls.is_empty() => vec![format!("remove {part} from UNSTATED")],
        Some(_) => Vec::new(),
    }
}

/// The figures that fall short at the larger size. The counts at the smaller size are taken off, so
/// that no fixed part counts.
fn shortfalls(small: &Measured, large: &Measured, decodes_effects: bool) -> Vec<String> {
    let Measured { stated, request_len, reply_len, growth, .. } = *large;
    let removed = growth.min(0).unsigned_abs();
    let own_len = request_len + reply_len + removed;
    let steps = large.counts.steps.saturating_sub(small.counts.steps + crate::NOISE.steps);
    let held = large.counts.held.saturating_sub(small.counts.held + crate::NOISE.held);
    let mut figures = vec![
        ("stated work", steps, stated.work / WORK_PER_STEP + own_len * STEPS_PER_BYTE),
        (
            "stated growth",
            growth.max(0).unsigned_abs(),
            stated.growth + request_len * GROWTH_PER_BYTE,
        ),
    ];
    // All replicas apply a write, and again at each start. No reply bounds that.
    if large.has_written {
        let logged = request_len * STEPS_PER_BYTE + large.effort / WORK_PER_STEP;
        figures.push(("work toward a snapshot", steps, logged));
        let memory = stated.memory() + own_len * MEMORY_PER_BYTE;
        figures.push(("stated memory", held, memory + u64::from(decodes_effects) * memory / 4));
    }
    figures.retain(|(_, counted, covered)| counted > covered);
    let shown = |(name, counted, covered)| format!("{name} covers {covered} of {counted}");
    figures.into_iter().map(shown).collect()
}
