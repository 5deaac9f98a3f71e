//! What an import has found in its source, and what it has left out.

use std::collections::BTreeMap;
use std::fmt;

use nodesync_base::clock::wall_micros;
use nodesync_base::types::{UnixTime, abridged};
use nodesync_protocol::psync::Command;
use nodesync_search::Catalog;

use super::target::Target;
use crate::admin::Failure;
use crate::admin::transfer::Item;

/// What a source has held.
#[derive(Debug)]
pub struct Found {
    /// The number of keys that were sent to the cluster.
    pub keys: u64,
    /// The number of keys in a file of Redis that had expired when the import began.
    pub expired: u64,
    /// The number of calls of [`Found::leave_out`].
    pub left_out: u64,
    pub skipped: Skipped,
    /// The code of the libraries of functions.
    pub libraries: Vec<Vec<u8>>,
    /// The definitions of indexes, and their aliases.
    pub catalog: Catalog,
    /// One time for all keys, so that all parts of a value share their fate.
    pub began: UnixTime,
    /// True if an AOF counts as whole without its cut last command (Redis: `aof-load-truncated`).
    pub may_be_truncated: bool,
}

impl Found {
    pub fn new() -> Found {
        let (keys, expired, left_out, skipped, libraries, catalog) = Default::default();
        Found {
            keys,
            expired,
            left_out,
            skipped,
            libraries,
            catalog,
            began: UnixTime(wall_micros() / 1000),
            may_be_truncated: false,
        }
    }

    /// Writes an item, unless it has expired: as in Redis, such a key is not loaded.
    pub fn import(
        &mut self,
        target: &mut Target,
        database: u32,
        item: &Item,
    ) -> Result<(), Failure> {
        let is_last = u64::from(!item.has_more);
        if item.deadline.is_some_and(|expiry| expiry <= self.began) {
            self.expired += is_last;
            return Ok(());
        }
        target.select(database)?;
        target.add(item)?;
        self.keys += is_last;
        Ok(())
    }

    /// Names something that is not imported, with the reason.
    pub fn leave_out(&mut self, what: impl fmt::Display) {
        eprintln!("not imported: {what}");
        self.left_out += 1;
    }
}

/// Keys that were left out: for each reason, their number and the first one.
#[derive(Debug, Default)]
pub struct Skipped(BTreeMap<String, (u64, Vec<u8>)>);

impl Skipped {
    /// True if there is none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Counts a key that is left out for this reason.
    pub fn add(&mut self, reason: String, key: &[u8]) {
        self.0.entry(reason).or_insert_with(|| (0, key.to_vec())).0 += 1;
    }
}

impl fmt::Display for Skipped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("not imported: ")?;
        for (at, (reason, (count, first))) in self.0.iter().enumerate() {
            let comma = if at > 0 { ", " } else { "" };
            let first = abridged(first);
            write!(f, "{comma}{count} {reason} (the first is {first})")?;
        }
        Ok(())
    }
}

/// A command by its name and first argument, for a message.
pub fn excerpt(command: &Command) -> String {
    let words =
        command.words.iter().take(2).map(|word| abridged(word)).collect::<Vec<_>>().join(" ");
    match command.database {
        0 => words,
        database => format!("{words} (database {database})"),
    }
}
