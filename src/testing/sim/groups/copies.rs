//! Values that travel between groups in parts ([`Feature::StagedValues`]).

use super::federation::Federation;
use crate::testing::bank::{Reply, Request, command};
use crate::testing::linearizability::Seen;
use crate::testing::sim::features::Feature;
use crate::testing::sim::state::TAGS;

/// The beginning of the keys that only one MULTI uses.
const PREFIX: &str = "copy";

impl Federation {
    /// Lets the MULTI of a transfer copy a value, read the original and the copy, and delete the
    /// copy. `number` makes its keys unique.
    pub fn add_copy(&mut self, request: &mut Request, number: u64) {
        let [from, to] = ["from", "to"].map(|name| {
            format!("{PREFIX}{number}{name}{}", TAGS[self.rng.below(TAGS.len() as u64) as usize])
        });
        let words = |words: &[&str]| command(words, &[]);
        let elements: Vec<String> = (0..2).map(|it| format!("{number:070}{it}")).collect();
        let mut added = match self.rng.below(4) {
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
            // The payer's ledger, which other tellers change meanwhile.
            _ => {
                let ledger = &request.commands[1][1];
                vec![words(&["GET", ledger]), words(&["COPY", ledger, &to]), words(&["GET", &to])]
            }
        };
        added.push(words(&["DEL", &from, &to]));
        added.extend(request.commands.pop());
        request.commands.append(&mut added);
    }

    /// Compares the two reads that [`Federation::add_copy`] has added to a request that is done.
    pub fn check_copy(&mut self, request: &Request, replies: &[Reply]) {
        let has_copy = request.commands.iter().flatten().any(|word| word.starts_with(PREFIX));
        if let Some(Ok(Seen::List(results))) = replies.last().filter(|_| has_copy)
            && let [.., original, _, copy, _] = &results[..]
            && original != copy
        {
            self.fail("a copy equals its source", format!("{request}: {original:?}, {copy:?}"));
        }
    }

    /// A group has applied steps of transactions.
    pub fn check_staged_values(&mut self, place: usize) {
        let store = self.ownership.states[place].store();
        if !store.hold_locks().has_staged() {
            return;
        }
        self.worlds[0].coverage.exercise(Feature::StagedValues);
        if store.open_transactions().iter().all(|open| !open.has_staged) {
            self.fail("staged values end with their transaction", format!("group {place}"));
        }
    }
}
