//! FLUSHALL, FLUSHDB and SWAPDB.

use nodesync_base::types::Database;

use super::author::{WITH_AUTHOR, encoding_with_author, level_with};
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("flushall", -1, "write", NO_KEY, Store(flushall), "server",
        "Removes all keys from all databases.")
        .categories("@keyspace @dangerous").syntax("[ASYNC|SYNC]"),
    spec("flushdb", -1, "write", NO_KEY, Store(flushdb), "server",
        "Removes all keys from the current database.")
        .categories("@keyspace @dangerous").syntax("[ASYNC|SYNC]"),
    spec("swapdb", 3, "write fast", NO_KEY, Store(swapdb), "server",
        "Swaps two databases.").categories("@keyspace @dangerous").syntax("index1 index2"),
];

/// ASYNC and SYNC have no effect, because all replicas flush at the same index of the log.
fn flushall(args: Args<'_>) -> Parsed<'_> {
    match args.count() {
        1 => plain(FlushAll::default()),
        2 if args.is(1, "async") || args.is(1, "sync") => plain(FlushAll::default()),
        _ => Err(syntax_error()),
    }
}

/// FLUSHALL → `Done`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FlushAll {
    /// The user who has sent it, if the log names one.
    pub by: Option<String>,
    /// True if it stands for FLUSHDB, because its node knew of no feature level with databases.
    pub is_flushdb: bool,
}

scope!(FlushAll = Scope::AllKeys(AllKeysKind::Flush));
encoding_with_author!(FlushAll = 22 or 0 { is_flushdb as flushdb_mark });
bindings!(FlushAll { by: Author });

/// The form of `is_flushdb`. Older programs take it for a further command, which changes nothing.
mod flushdb_mark {
    use crate::prelude::*;

    /// An encoded GET of a reserved name, which no key of any database has.
    const MARK: &[u8] = b"\x01\x10\0\0\0\xffnsdb\xc0\x00\xfe\0flushdb";

    pub fn encode(is_flushdb: &bool, out: &mut Vec<u8>) {
        if *is_flushdb {
            out.extend_from_slice(MARK);
        }
    }

    pub fn decode(reader: &mut Reader<'_>) -> Result<bool, Malformed> {
        let is_flushdb = reader.rest().starts_with(MARK);
        if is_flushdb {
            reader.take(MARK.len(), "mark of FLUSHDB")?;
        }
        Ok(is_flushdb)
    }
}

impl FlushAll {
    /// The only database that it flushes in a log of this feature level; `None` for all. The level
    /// may have risen since its node chose this form, and other databases may have keys by now.
    pub fn database_at(&self, log: Level) -> Option<Database> {
        (self.is_flushdb && log.rules().has_marked_flushdb).then_some(Database::ZERO)
    }
}

impl<'a> Operation<'a> for FlushAll {
    access!(Write);
    needs!(nothing);

    fn properties(&self) -> Properties {
        Properties::new(level_with(self.by.as_deref(), Level::FIRST), LONG)
    }

    fn downgrade(&self, log: Level) -> Option<Command<'a>> {
        (self.by.is_some() && !log.rules().has_undo).then(|| FlushAll { by: None, ..*self }.into())
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        cost_to_flush(estimate, None)
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        keys.flush(self.database_at(keys.level()), self.by.as_deref());
        Ok(Outcome::Done)
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }
}

/// The same flush once more has nothing to do.
fn cost_to_flush(estimate: &mut Estimate<'_, impl Sizes>, database: Option<Database>) -> Cost {
    Cost::of_work(if estimate.flushed.replace(database) == Some(database) { 0 } else { CLEAR_WORK })
}

/// The connection puts in the selected database.
fn flushdb(args: Args<'_>) -> Parsed<'_> {
    flushall(args).and_then(|_| plain(FlushDb { database: Database::ZERO, by: None }))
}

/// FLUSHDB → `Done`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FlushDb {
    pub database: Database,
    /// The user who has sent it, if the log names one.
    pub by: Option<String>,
}

scope!(FlushDb = Scope::AllKeys(AllKeysKind::Flush));
encoding_with_author!(FlushDb = 41 or 1 { database });
bindings!(FlushDb { by: Author });

impl<'a> Operation<'a> for FlushDb {
    access!(Write);
    needs!(nothing);

    fn properties(&self) -> Properties {
        Properties::new(level_with(self.by.as_deref(), Level::DATABASES), LONG)
    }

    fn downgrade(&self, log: Level) -> Option<Command<'a>> {
        (self.by.is_some() && !log.rules().has_undo).then(|| FlushDb { by: None, ..*self }.into())
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        cost_to_flush(estimate, Some(self.database))
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        keys.flush(Some(self.database), self.by.as_deref());
        Ok(Outcome::Done)
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }
}

fn swapdb(args: Args<'_>) -> Parsed<'_> {
    let number = |index, error| {
        let number = parse_integer(args.at(index)).and_then(|number| i32::try_from(number).ok());
        number.ok_or(Reply::error(error))
    };
    let one = number(1, "ERR invalid first DB index")?;
    let other = number(2, "ERR invalid second DB index")?;
    let database = |number| u8::try_from(number).map(Database).map_err(|_| no_such_database());
    plain(SwapDb { databases: [database(one)?, database(other)?] })
}

/// SWAPDB → `Done`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SwapDb {
    pub databases: [Database; 2],
}

scope!(SwapDb = Scope::AllKeys(AllKeysKind::Indivisible));
encoding!(SwapDb = 42 { databases });
bindings!(SwapDb {});

impl<'a> Operation<'a> for SwapDb {
    access!(Write);
    needs!(nothing);

    fn properties(&self) -> Properties {
        Properties::new(Level::DATABASES, LONG)
    }

    /// The store bounds its work. This figure only gives it an entry of its own, and lets a
    /// transaction hold a few of them.
    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        estimate.has_swapped = true;
        Cost::of_work(COMMAND_WORK_MAX / 8)
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        Ok(keys.swap(self.databases[0], self.databases[1]))
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }
}
