//! Counts the keys that the cluster evicts during an import. A cluster that evicts accepts every
//! write, so the replies do not show that it keeps only a part of the keys.
//!
//! Evictions are entries of a group's log, for `maxmemory` and for quotas alike. So each member
//! counts all those of its group, and one member of each group is enough.

use nodesync_base::types::counted_keys;
use nodesync_client::{Connection, Options};

use super::destination::Destination;
use crate::admin::info::{Info, ListedGroup};

/// The counters of the cluster at the beginning of an import.
pub struct Evictions {
    options: Options,
    /// One for each group; `None` if a group does not show its counter.
    counters: Option<Vec<Counter>>,
}

/// The `evicted_keys` of one process.
struct Counter {
    address: String,
    run_id: String,
    evicted: u64,
}

impl Evictions {
    /// Reads the counters. A copy of keys needs no right to INFO, so this never fails.
    pub fn begin(destination: &Destination) -> Evictions {
        let (address, options) = (&destination.address, destination.nodes.options.clone());
        let read_all = || {
            let info = ask(address, &options)?;
            let of_group = |group: ListedGroup| {
                let read = |it: &String| Counter::of(it, &ask(it, &options)?);
                group.addresses.iter().find_map(read)
            };
            let others = info.groups().into_iter().filter(|it| !it.is_own).map(of_group);
            others.chain([Counter::of(address, &info)]).collect::<Option<Vec<_>>>()
        };
        let counters = read_all();
        Evictions { options, counters }
    }

    /// The end of the line that reports the import. It is empty only if no key was evicted.
    pub fn caveat(&self) -> String {
        match self.count() {
            Some(0) => String::new(),
            Some(count) => format!(
                ", but the cluster has evicted {} meanwhile: to keep all, raise its maxmemory or \
                 the database's quota, and import again",
                counted_keys(count)
            ),
            None => ", but INFO does not show whether the cluster has evicted keys".into(),
        }
    }

    fn count(&self) -> Option<u64> {
        let since = |first: &Counter| {
            let mut node = Connection::connect(&first.address, &self.options).ok()?;
            // A strong read, so that a follower has applied all committed evictions.
            node.call(&["DBSIZE"]).ok()?;
            let last = Counter::of(&first.address, &Info::ask(&mut node).ok()??)?;
            // A restart and CONFIG RESETSTAT begin a new count.
            last.evicted.checked_sub(first.evicted).filter(|_| last.run_id == first.run_id)
        };
        self.counters.as_ref()?.iter().map(since).sum()
    }
}

impl Counter {
    fn of(address: &str, info: &Info) -> Option<Counter> {
        Some(Counter {
            address: address.to_owned(),
            run_id: info.field("run_id")?.to_owned(),
            evicted: info.field("evicted_keys")?.parse().ok()?,
        })
    }
}

fn ask(address: &str, options: &Options) -> Option<Info> {
    Info::ask(&mut Connection::connect(address, options).ok()?).ok()?
}
