//! Random edits of values that have several pages, for the tests of value files.

use nodesync_base::rng::Rng;

/// The first types of [`edit`] are lists, hashes, sets and sorted sets.
pub const PLAIN_TYPES: u64 = 4;

/// Then come streams, strings, documents, filters, top-k, and hashes whose fields expire.
pub const ALL_TYPES: u64 = 10;

/// The expiries of [`edit`] lie after this time, about a thousand years ahead.
pub const FAR_EXPIRY_MS: u64 = 1 << 45;

/// A request, with blanks between its words, on a value of one of the first `types` types. The
/// value has at most about `count` elements, and its key begins with `prefix`. Each type has a
/// second key, which shares pages with the first one and seldom changes.
pub fn edit(rng: &mut Rng, prefix: &str, types: u64, count: u64) -> String {
    let of_type = rng.below(types);
    let number = rng.below(count);
    let second = u8::from(rng.chance(1, 12));
    let [key, other] = [second, 1 - second].map(|it| format!("{prefix}-{of_type}-{it}"));
    // In a large value a few elements are long enough for a leaf of their own.
    let len = if number % 100 == 99 { 9_000 } else { 70 + number as usize % 4 * 180 };
    let name = format!("{number:x<len$}");
    let value = format!("{:x<len$}", rng.bits());
    match (of_type, rng.below(20)) {
        (_, 0) if number == 0 => format!("DEL {key}"),
        (_, 0) if number == 1 => format!("RENAME {other} {key}"),
        (_, 1) if second == 0 => format!("COPY {key} {other} REPLACE"),
        (0, ..6) => format!("LTRIM {key} -{count} -1"),
        (0, ..12) => format!("LSET {key} {number} {value}"),
        (0, _) => format!("RPUSH {key} {value}"),
        (1 | 9, ..4) => format!("HDEL {key} {number}"),
        (9, ..12) => {
            format!("HPEXPIREAT {key} {} FIELDS 1 {number}", FAR_EXPIRY_MS + rng.below(99))
        }
        (1 | 9, _) => format!("HSET {key} {number} {value}"),
        (2, ..8) => format!("SREM {key} {name}"),
        (2, _) => format!("SADD {key} {name}"),
        (3, ..4) => format!("ZREM {key} {name}"),
        (3, _) => format!("ZADD {key} {} {name}", rng.below(count)),
        (4, _) => format!("XADD {key} MAXLEN {count} 1-* field {value}"),
        (5, ..4) => format!("PEXPIREAT {key} {}", FAR_EXPIRY_MS + number),
        (5, _) => format!("SETRANGE {key} {} {value}", number * 500),
        (6, ..3) => format!(r#"JSON.SET {key} $ {{"a":[],"n":1,"o":{{}},"s":""}} NX"#),
        (6, ..5) => format!("JSON.DEL {key} $.o.m{number}"),
        (6, ..7) => format!(r#"JSON.STRAPPEND {key} $.s "{value}""#),
        (6, ..12) => format!(r#"JSON.ARRAPPEND {key} $.a {number} ["{value}"]"#),
        (6, _) => format!(r#"JSON.SET {key} $.o.m{number} "{value}""#),
        (7, _) => format!("BF.INSERT {key} CAPACITY {} ITEMS {value}", count * 100),
        (_, ..4) => format!("TOPK.RESERVE {key} 900 1000 2 0.9"),
        (_, _) => format!("TOPK.ADD {key} {number}"),
    }
}

/// A request like those of [`edit`], on a sorted set, a set or a hash with expiries. Each has two
/// names that are long enough for a discount.
pub fn edit_long_members(rng: &mut Rng, prefix: &str) -> String {
    let number = rng.below(2);
    let name = format!("{number:x<len$}", len = 500 + number as usize * 300);
    match rng.below(12) {
        0 => format!("ZREM {prefix}-zset {name}"),
        1 => format!("SREM {prefix}-set {name}{name}"),
        2 => format!("HDEL {prefix}-hash {name}"),
        3..5 => format!("SADD {prefix}-set {name}{name}"),
        5..7 => format!("HSETEX {prefix}-hash PXAT {} FIELDS 1 {name} 1", FAR_EXPIRY_MS + number),
        _ => format!("ZADD {prefix}-zset {} {name}", rng.below(9)),
    }
}

/// A request like those of [`edit`], on suggestions.
pub fn edit_suggestions(rng: &mut Rng, prefix: &str, count: u64) -> String {
    let key = format!("{prefix}-suggestions");
    let number = rng.below(count);
    let string = format!("{}{}", ["ä", "Ä"][number as usize % 2], number / 2);
    match rng.below(10) {
        0 => format!("COPY {key} {key}-copy REPLACE"),
        1 => format!("FT.SUGDEL {key} {string}"),
        2..4 => format!("FT.SUGADD {key} {string} -0.5 INCR"),
        _ => format!("FT.SUGADD {key} {string} 0.5 PAYLOAD {:x<400}", rng.bits()),
    }
}
