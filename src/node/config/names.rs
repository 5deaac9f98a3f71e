//! Hints for an unknown setting: what to write instead of a name from Redis or another system, or
//! the most similar known name after a typo.

use super::directives::rule;

/// Names that neither a node nor Redis has, with an explanation that says what to write.
const FOREIGN: [(&[&str], &str); 6] = [
    (&["password", "password-file", "auth"], "write `--requirepass-file FILE`"),
    (&["host", "hostname", "address", "listen"], "write `--bind ADDRESS`"),
    (&["data", "data-dir", "datadir"], "write `--dir DIR`"),
    (&["name", "node-id"], "write `--id NUMBER`"),
    (&["initial-cluster", "nodes", "members", "seeds"], "write `--peers HOST:PORT,HOST:PORT`"),
    (&["verbose"], "write `--log-level debug`"),
];

/// The explanation for a setting that only other systems have.
pub fn foreign(name: &str) -> Option<String> {
    let row = FOREIGN.iter().find(|(names, _)| names.contains(&name));
    row.map(|(_, instead)| String::from(*instead)).or_else(|| rule(name)?.advice())
}

/// The most similar name, for "did you mean".
pub fn nearest<'a>(wanted: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    const SIMILAR: f64 = 0.8;
    let similar = names.map(|name| (strsim::jaro(wanted, name), name));
    let best = similar.max_by(|(one, _), (other, _)| one.total_cmp(other));
    best.filter(|(similarity, _)| *similarity > SIMILAR).map(|(_, name)| name)
}
