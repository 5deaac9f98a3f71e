//! Lets transfers copy values, which travel between groups in parts in a run with
//! [`StagedValues`](crate::features::Feature::StagedValues).

use crate::bank::{Reply, Request, command};
use crate::groups::running::RunningGroups;
use crate::groups::worlds::Worlds;
use crate::linearizability::Seen;
use crate::state::TAGS;

/// The beginning of the keys that only one MULTI uses.
const PREFIX: &str = "copy";

/// Lets the MULTI of a transfer copy a value, read the original and the copy, and delete the
/// copy. `number` makes its keys unique.
pub fn add_copy(groups: &mut RunningGroups, request: &mut Request, number: u64) {
    // The payer's ledger, which other tellers change meanwhile.
    let ledger = &request.commands[1][1];
    let owner = |key: &str| {
        groups.oracle.committed.iter().position(|it| it.store().groups.serves_key(key.as_bytes()))
    };
    let key = |name: &str, is_beside_ledger: bool| {
        let mut keys = TAGS.iter().map(|tag| format!("{PREFIX}{number}{name}{tag}"));
        let found =
            keys.find(|key| (owner(key.as_str()) == owner(ledger.as_str())) == is_beside_ledger);
        found.unwrap_or_else(|| format!("{PREFIX}{number}{name}{}", TAGS[0]))
    };
    let from = key("from", true);
    let to = key("to", false);
    let words = |words: &[&str]| command(words, &[]);
    let elements: Vec<String> = (0..2).map(|it| format!("{number:070}{it}")).collect();
    let mut added = match groups.worlds.rng.below(4) {
        0 => vec![
            command(&["RPUSH", &from], &elements),
            words(&["LRANGE", &from, "0", "-1"]),
            words(&["RENAME", &from, &to]),
            words(&["LRANGE", &to, "0", "-1"]),
        ],
        1 => vec![
            command(&["SADD", &from], &elements),
            words(&["SCARD", &from]),
            words(&["SUNIONSTORE", &to, &from]),
            words(&["SCARD", &to]),
        ],
        _ => {
            vec![words(&["GET", ledger]), words(&["COPY", ledger, &to]), words(&["GET", &to])]
        }
    };
    added.push(words(&["DEL", &from, &to]));
    added.extend(request.commands.pop());
    request.commands.append(&mut added);
}

/// Compares the two reads that [`add_copy`] has added to a request that is done.
pub fn check_copy(worlds: &mut Worlds, request: &Request, replies: &[Reply]) {
    let has_copy = request.commands.iter().flatten().any(|word| word.starts_with(PREFIX));
    if let Some(Ok(Seen::List(results))) = replies.last().filter(|_| has_copy)
        && let [.., original, _, copy, _] = &results[..]
        && original != copy
    {
        worlds.fail("a copy equals its source", format!("{request}: {original:?}, {copy:?}"));
    }
}
