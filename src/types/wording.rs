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
