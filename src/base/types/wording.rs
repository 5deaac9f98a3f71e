//! Pieces of text that many messages share.

use std::fmt::Display;

/// `HOST:PORT`, with brackets around an IPv6 address.
pub fn join_host_port(host: &str, port: impl Display) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// A number and the words that agree with it: `1 key`, `2 keys`.
pub fn counted(count: impl Display, singular: &str, plural: &str) -> String {
    let count = count.to_string();
    format!("{count} {}", if count == "1" { singular } else { plural })
}

/// `1 key`, or another number of `keys`.
pub fn counted_keys(count: impl Display) -> String {
    counted(count, "key", "keys")
}

/// A key or another name for a message: escaped, and cut if it is very long.
pub fn abridged(name: &[u8]) -> String {
    const SHOWN_LEN_MAX: usize = 200;
    match name.len() {
        ..=SHOWN_LEN_MAX => name.escape_ascii().to_string(),
        len => format!("{}... ({len} bytes)", name[..SHOWN_LEN_MAX].escape_ascii()),
    }
}

/// A number of bytes with its unit (powers of 1024, as in all flags).
pub fn size(bytes: u64) -> String {
    let units = [(30, "gb"), (20, "mb"), (10, "kb")];
    let unit = units.into_iter().find(|(shift, _)| bytes >> shift > 0);
    unit.map_or(format!("{bytes}b"), |(shift, unit)| {
        format!("{:.1}{unit}", bytes as f64 / (1u64 << shift) as f64)
    })
}
