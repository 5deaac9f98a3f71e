//! DBSIZE, RANDOMKEY, KEYS and SCAN. Each reads database 0, unless [`InDatabase`] holds it. The
//! store goes through the names (`store/read/walk.rs`).

use nodesync_base::types::{Database, KeyType};

use crate::collections::{ScanOptions, cursor};
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("dbsize", 1, READ, NO_KEY, Store(dbsize), "server",
        "Returns the number of keys in the database.").categories("@keyspace"),
    spec("randomkey", 1, "readonly", NO_KEY, Store(randomkey), "generic",
        "Returns a random key name from the database."),
    spec("keys", 2, "readonly", NO_KEY, Store(keys), "generic",
        "Returns all key names that match a pattern.")
        .categories("@keyspace @dangerous").syntax("pattern"),
    spec("scan", -2, "readonly", NO_KEY, Store(scan), "generic",
        "Iterates over the key names in the database.")
        .syntax("cursor [MATCH pattern] [COUNT count] [TYPE type]"),
];

fn dbsize(_: Args<'_>) -> Parsed<'_> {
    plain(DbSize)
}

/// DBSIZE → `Integer`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DbSize;

scope!(DbSize = Scope::AllKeys(AllKeysKind::Listing));
encoding!(DbSize = 6 {});
bindings!(DbSize {});

impl<'a> Operation<'a> for DbSize {
    access!(Read);
    needs!(nothing);

    fn properties(&self) -> Properties {
        Properties::new(Level::FIRST, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }

    fn read(&self, keys: &impl Records) -> Ran {
        Ok(keys.scan(&DbSize.into()))
    }
}

fn randomkey(_: Args<'_>) -> Parsed<'_> {
    plain(RandomKey)
}

/// RANDOMKEY → `Value` or `Nil`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RandomKey;

scope!(RandomKey = Scope::AllKeys(AllKeysKind::Listing));
encoding!(RandomKey = 9 {});
bindings!(RandomKey {});

impl<'a> Operation<'a> for RandomKey {
    access!(Read);
    needs!(nothing);

    fn properties(&self) -> Properties {
        Properties::new(Level::MEMBERS, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }

    fn read(&self, keys: &impl Records) -> Ran {
        Ok(keys.scan(&RandomKey.into()))
    }
}

fn keys(args: Args<'_>) -> Parsed<'_> {
    plain(Keys { pattern: args.at(1) })
}

/// KEYS → `Names`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keys<'a> {
    pub pattern: &'a [u8],
}

scope!(Keys<'a> = Scope::AllKeys(AllKeysKind::Listing));
encoding!(Keys<'a> = 10 { pattern });
bindings!(Keys<'_> { pattern: Pattern });

impl<'a> Operation<'a> for Keys<'a> {
    access!(Read);
    needs!(nothing);

    fn properties(&self) -> Properties {
        Properties::new(Level::MEMBERS, LONG)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        cost_to_scan(estimate, u64::MAX)
    }

    fn read(&self, keys: &impl Records) -> Ran {
        Ok(keys.scan(&self.clone().into()))
    }
}

/// The cost of comparing up to `count_max` keys with a pattern.
pub(super) fn cost_to_scan(estimate: &Estimate<'_, impl Sizes>, count_max: u64) -> Cost {
    Cost::of_work((estimate.stored.keys().min(count_max) * SCAN_WORK).min(COMMAND_WORK_MAX))
}

fn scan(args: Args<'_>) -> Parsed<'_> {
    let cursor = cursor(args.at(1))?;
    let ScanOptions { pattern, count, only, .. } =
        ScanOptions::read(args, 2, None).map_err(Reply::error)?;
    let wanted = only.and_then(KeyType::named);
    if only.is_some() && wanted.is_none() {
        // No value has another type.
        return Err(Reply::of(Outcome::Page(0, Vec::new())));
    }
    plain(Scan { cursor, pattern, count, only: wanted })
}

/// SCAN → `Page`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scan<'a> {
    /// The slot to go on from.
    pub cursor: u64,
    pub pattern: Option<&'a [u8]>,
    pub count: u64,
    /// The type of the keys that it returns.
    pub only: Option<KeyType>,
}

/// The tags without and with a pattern. The third one and a type may stand before either.
const SCAN: u8 = 11;
const SCAN_MATCH: u8 = 12;
const SCAN_TYPE: u8 = 14;

scope!(Scan<'a> = Scope::AllKeys(AllKeysKind::Listing));
opcodes!(Scan<'a> = SCAN, SCAN_MATCH, SCAN_TYPE);
bindings!(Scan<'_>, |it, visit| visit(Binding::Pattern(it.pattern.unwrap_or_default())));

impl<'a> BorrowedForm<'a> for Scan<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        self.only.iter().for_each(|only| (SCAN_TYPE, *only).encode(out));
        match self.pattern {
            None => out.push(SCAN),
            Some(pattern) => (SCAN_MATCH, pattern).encode(out),
        }
        (self.cursor, self.count).encode(out);
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let (only, tag) = match reader.u8("tag")? {
            SCAN_TYPE => (Some(KeyType::decode(reader)?), reader.u8("tag")?),
            tag => (None, tag),
        };
        let pattern = match tag {
            SCAN => None,
            SCAN_MATCH => Some(reader.bytes("pattern")?),
            _ => return Err(Malformed("scan of a type")),
        };
        let (cursor, count) = BorrowedForm::decode(reader)?;
        Ok(Scan { cursor, pattern, count, only })
    }
}

impl<'a> Operation<'a> for Scan<'a> {
    access!(Read);
    needs!(nothing);

    fn properties(&self) -> Properties {
        // SCAN got its TYPE with the collections, also for strings.
        let level = self.only.map_or(Level::MEMBERS, |only| only.level().max(Level::COLLECTIONS));
        Properties::new(level, LONG)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        cost_to_scan(estimate, self.count)
    }

    fn downgrade(&self, log: Level) -> Option<Command<'a>> {
        // There are only strings, so that filter changes nothing.
        let is_needless = !log.rules().has_collections && self.only == Some(KeyType::String);
        is_needless.then(|| Scan { only: None, ..self.clone() }.into())
    }

    fn read(&self, keys: &impl Records) -> Ran {
        Ok(keys.scan(&self.clone().into()))
    }
}

/// One of these reads, or KEYRANGE, in another database than 0. Like all outcomes, its outcome has
/// keys as clients know them, not their stored names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InDatabase<'a> {
    pub database: Database,
    pub read: Box<Command<'a>>,
    /// True for a DBSIZE of any database that counts its node's undrained writes, even in the log.
    pub is_eventual: bool,
}

const IN_DATABASE: u8 = 15;

/// Stands in the place of the read for an eventual DBSIZE.
const EVENTUAL_SIZE: u8 = u8::MAX;

impl InDatabase<'_> {
    /// The DBSIZE of an eventual session, in the form that the log takes.
    pub fn eventual_size(database: Database) -> Self {
        InDatabase { database, read: Box::new(DbSize.into()), is_eventual: true }
    }
}

scope!(InDatabase<'a> = Scope::AllKeys(AllKeysKind::Listing));
opcodes!(InDatabase<'a> = IN_DATABASE);
bindings!(InDatabase<'_> {});

impl<'a> BorrowedForm<'a> for InDatabase<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        (IN_DATABASE, self.database).encode(out);
        if self.is_eventual { out.push(EVENTUAL_SIZE) } else { Command::encode(&self.read, out) }
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let (_tag, database) = <(u8, Database)>::decode(reader)?;
        if reader.rest().first() == Some(&EVENTUAL_SIZE) {
            return reader.u8("tag").map(|_| InDatabase::eventual_size(database));
        }
        // Look before the recursion, which would otherwise be as deep as the bytes are long.
        if database != Database::ZERO && reader.rest().first() != Some(&IN_DATABASE) {
            let read = Command::decode(reader)?;
            if read.reads_database() {
                return Ok(InDatabase { database, read: Box::new(read), is_eventual: false });
            }
        }
        Err(Malformed("read of a database"))
    }
}

impl<'a> Operation<'a> for InDatabase<'a> {
    access!(Read);
    needs!(nothing);

    fn properties(&self) -> Properties {
        if self.is_eventual {
            return Properties::new(Level::PIPELINES, CHEAP);
        }
        Properties::new(self.read.level().max(Level::DATABASES), LONG)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        self.read.cost(estimate)
    }

    fn read(&self, keys: &impl Records) -> Ran {
        Ok(keys.scan(&self.clone().into()))
    }
}

impl<'a> Command<'a> {
    /// True if it is one of the reads that [`InDatabase`] may hold.
    pub fn reads_database(&self) -> bool {
        self.is_listing() && !matches!(self, Command::InDatabase(_))
    }

    /// True for an [`InDatabase::eventual_size`].
    pub fn is_eventual_size(&self) -> bool {
        matches!(self, Command::InDatabase(it) if it.is_eventual)
    }

    /// The same read for another database.
    pub fn in_database(self, database: Database) -> Command<'a> {
        debug_assert!(self.reads_database());
        match database {
            Database::ZERO => self,
            _ => InDatabase { database, read: Box::new(self), is_eventual: false }.into(),
        }
    }

    /// The database whose names a read counts or goes through, and that read.
    pub fn without_database(&self) -> (Database, &Command<'a>) {
        match self {
            Command::InDatabase(InDatabase { database, read, .. }) => (*database, read),
            read => (Database::ZERO, read),
        }
    }

    /// True if it goes through the names of the store. Such a read enters the log only as a part of
    /// a transaction, because no other entry is applied meanwhile.
    pub fn seeks_names(&self) -> bool {
        self.is_listing() && !matches!(self.without_database().1, Command::DbSize(_))
    }
}
