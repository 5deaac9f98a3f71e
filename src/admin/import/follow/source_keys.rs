//! Keeps the commands of a master away from the keys that do not come from it.
//!
//! The cluster may have *foreign* keys: its own, those of another master, or those of an earlier
//! import. The master lacks them, so its commands assume that they do not exist. This file knows
//! the master's keys, from its copy and from its later commands.
//!
//! | a command would | then |
//! |---|---|
//! | write a foreign key | that key is deleted first, as the copy would have replaced it |
//! | read, flush or swap a foreign key | the import fails |

use std::collections::{BTreeMap, BTreeSet};
use std::slice;

use nodesync_base::types::abridged;
use nodesync_client::{Connection, Reply};
use nodesync_commands::table::Args;
use nodesync_protocol::command::find;
use nodesync_protocol::psync::Command;

use super::apply::{Applier, Unit};
use crate::admin::import::destination::Destination;
use crate::admin::import::found::excerpt;
use crate::admin::import::seen_keys::SeenKeys;
use crate::admin::{Failure, indexes};

/// A key with its database.
type Name<'c> = (u32, &'c [u8]);

/// The keys of one master, and the way of its commands into the cluster.
pub struct SourceKeys<'a> {
    destination: &'a Destination,
    applier: Applier<'a>,
    /// By database. A key stays listed until a DEL or a flush, also if its last element has gone.
    keys: BTreeMap<u32, SeenKeys>,
    /// The connection for reads in each database.
    readers: BTreeMap<u32, Option<Connection>>,
}

/// True for a command that reaches keys without naming them. It must be a unit of its own.
pub fn is_on_all_keys(command: &Command) -> bool {
    ["flushall", "flushdb", "swapdb"].iter().any(|name| command.is(0, name))
}

impl<'a> SourceKeys<'a> {
    pub fn new(destination: &'a Destination) -> SourceKeys<'a> {
        let (keys, readers) = Default::default();
        SourceKeys { destination, applier: Applier::new(destination), keys, readers }
    }

    /// Lists a key as the master's. True if it is new.
    pub fn insert(&mut self, (database, key): Name<'_>) -> Result<bool, Failure> {
        Ok(self.keys.entry(database).or_default().insert(key, 1)?.is_none())
    }

    fn contains(&mut self, (database, key): Name<'_>) -> Result<bool, Failure> {
        Ok(self.keys.entry(database).or_default().contains(key)?)
    }

    /// Returns once all units are done. After a failure some of them may be.
    pub fn apply(&mut self, units: &[Unit]) -> Result<(), Failure> {
        for run in units.chunk_by(|a, b| !is_on_all_keys(&a[0]) && !is_on_all_keys(&b[0])) {
            match &run[0][0] {
                swap if swap.is(0, "swapdb") => self.swap(swap)?,
                flush if is_on_all_keys(flush) => self.flush(flush)?,
                _ => self.apply_on_named_keys(run)?,
            }
        }
        Ok(())
    }

    fn apply_on_named_keys(&mut self, units: &[Unit]) -> Result<(), Failure> {
        // By database: each key that the master lacks before these units, with its first use.
        let mut absent: BTreeMap<u32, Vec<KeyUse<'_>>> = BTreeMap::new();
        let mut deleted = BTreeSet::new();
        for used in units.iter().flatten().flat_map(key_uses) {
            let is_absent = if used.command.is(0, "del") || used.command.is(0, "unlink") {
                deleted.insert(used.name);
                false
            } else if used.is_read_only {
                !self.contains(used.name)?
            } else {
                deleted.remove(&used.name);
                self.insert(used.name)?
            };
            if is_absent {
                absent.entry(used.name.0).or_default().push(used);
            }
        }
        let mut deletions = Vec::new();
        for (database, uses) in absent {
            let exists = |used: &KeyUse<'_>| vec![b"EXISTS".to_vec(), used.name.1.to_vec()];
            let replies = self.ask_all(database, &Vec::from_iter(uses.iter().map(exists)))?;
            for (used, _) in uses.iter().zip(replies).filter(|it| it.1 != Reply::Integer(0)) {
                if used.is_read_only {
                    return Err(refusal(used.command, used.name));
                }
                deletions.push(deletion(used.name));
            }
        }
        self.applier.apply(&deletions)?;
        self.applier.apply(units)?;
        for (database, key) in deleted {
            self.keys.entry(database).or_default().remove(key)?;
        }
        Ok(())
    }

    /// Deletes the keys by name. A real flush would also take a key that another client writes
    /// just after the check.
    fn flush(&mut self, flush: &Command) -> Result<(), Failure> {
        let is_of_all = flush.is(0, "flushall");
        let databases =
            if is_of_all { self.destination.databases()? } else { [flush.database].into() };
        self.check(databases.iter().copied(), flush)?;
        for &database in &databases {
            self.scan(database, flush, |applier, keys| {
                applier.apply(&Vec::from_iter(keys.iter().map(|key| deletion((database, key)))))
            })?;
        }
        self.keys.retain(|database, _| !is_of_all && *database != flush.database);
        // A flush drops the indexes too, and the master may create others with their names.
        if databases.contains(&0) { self.drop_indexes() } else { Ok(()) }
    }

    fn drop_indexes(&mut self) -> Result<(), Failure> {
        let destination = self.destination;
        let mut node = destination.with_retries(|| destination.connect(0))?;
        let listing = indexes::read(&destination.address, &mut node)?.unwrap_or_default();
        let drop = |name| vec![Command::new(0, vec![b"FT.DROPINDEX".to_vec(), name])];
        self.applier.apply(&Vec::from_iter(listing.indexes.into_keys().map(drop)))
    }

    fn swap(&mut self, swap: &Command) -> Result<(), Failure> {
        let (Some(one), Some(other)) = (database_at(swap, 1), database_at(swap, 2)) else {
            return Err(Failure::data(format!("the source has sent {}", excerpt(swap))));
        };
        self.check([one, other], swap)?;
        self.applier.apply(slice::from_ref(&vec![swap.clone()]))?;
        let swapped = [(other, self.keys.remove(&one)), (one, self.keys.remove(&other))];
        self.keys.extend(swapped.into_iter().filter_map(|(to, keys)| Some((to, keys?))));
        // Another client may have written a key between the check and the swap.
        self.check([one, other], swap)
            .map_err(|it| it.followed_by("; the databases are swapped already"))
    }

    /// Fails if one of these databases has a foreign key.
    fn check(
        &mut self,
        databases: impl IntoIterator<Item = u32>,
        command: &Command,
    ) -> Result<(), Failure> {
        databases.into_iter().try_for_each(|database| self.scan(database, command, |_, _| Ok(())))
    }

    /// Calls `see` with each page of a database's keys. Fails at the first page with a foreign key.
    fn scan(
        &mut self,
        database: u32,
        command: &Command,
        see: impl Fn(&mut Applier<'a>, &[&[u8]]) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.destination.scan(database, |keys| {
            for &key in keys {
                if !self.contains((database, key))? {
                    return Err(refusal(command, (database, key)));
                }
            }
            see(&mut self.applier, keys)
        })
    }

    fn ask_all(&mut self, database: u32, requests: &[Vec<Vec<u8>>]) -> Result<Vec<Reply>, Failure> {
        self.destination.ask_all(self.readers.entry(database).or_default(), database, requests)
    }
}

/// A key that a command names.
struct KeyUse<'c> {
    command: &'c Command,
    name: Name<'c>,
    is_read_only: bool,
}

/// The keys of a command. An unknown command has none, and the cluster will refuse it.
fn key_uses(command: &Command) -> Vec<KeyUse<'_>> {
    let words = &command.words;
    let Some((request, spans)) = Args::join(words) else { return Vec::new() };
    let args = Args::new(&request, &spans);
    let Some(spec) = find(args.at(0)).and_then(|spec| spec.resolve(args).ok()) else {
        return Vec::new();
    };
    let mut uses = Vec::new();
    for (at, key_spec) in spec.key_words(args, args.count()) {
        let is_read_only = key_spec.usage_in(args).flags.starts_with("RO");
        uses.push(KeyUse { command, name: (command.database, &words[at][..]), is_read_only });
    }
    // `MOVE key db` and `COPY key new DB db` write to another database.
    if spec.name == "move"
        && let Some(database) = database_at(command, 2)
    {
        uses.push(KeyUse { command, name: (database, &words[1][..]), is_read_only: false });
    } else if spec.name == "copy"
        && let Some(option) = (3..words.len()).rfind(|at| command.is(*at, "db"))
        && let Some(database) = database_at(command, option + 1)
    {
        uses[1].name.0 = database;
    }
    uses
}

fn database_at(command: &Command, at: usize) -> Option<u32> {
    str::from_utf8(command.words.get(at)?).ok()?.parse().ok()
}

fn deletion((database, key): Name<'_>) -> Unit {
    vec![Command::new(database, vec![b"DEL".to_vec(), key.to_vec()])]
}

fn refusal(command: &Command, (database, key): Name<'_>) -> Failure {
    Failure::refused(format!(
        "the source has sent {}: it would also reach keys that do not come from this master, such \
         as {} in database {database}",
        excerpt(command),
        abridged(key)
    ))
}
