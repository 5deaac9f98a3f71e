//! Databases (Redis: SELECT), and the names under which their keys are stored.
//!
//! A key's database is a part of its *stored name*. So commands, the log, eventual writes, watched
//! keys and blocking pops name a key by bytes alone. A client sees only the key itself.
//!
//! | database | stored name |
//! |---|---|
//! | 0 | the key |
//! | 1 to 255 | a marker of 8 bytes, the database's number in one byte, the key |
//!
//! No text begins with the marker, because its first byte is no UTF-8. A client's key that begins
//! with it is refused.

use std::fmt;

use super::{Key, Level};
use crate::codec::{byte_form, owned_form};

/// The beginning of the stored names of all databases but 0. A part of the log's format.
const MARKER: [u8; 8] = *b"\xffnsdb\xc0\x00\xfe";

/// The number of a database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Database(pub u8);

byte_form!(Database(u8));
owned_form!(Database);

impl Database {
    /// The database in which every connection begins.
    pub const ZERO: Database = Database(0);

    /// The number of databases that stored names can tell apart.
    pub const COUNT_MAX: usize = 256;

    /// The bytes before the key in a stored name, unless the database is 0.
    pub const PREFIX_LEN: usize = MARKER.len() + 1;

    /// All databases, ascending.
    pub fn all() -> impl Iterator<Item = Database> {
        (0..=u8::MAX).map(Database)
    }

    /// The feature level from which on the log may hold its keys.
    pub fn level(self) -> Level {
        if self == Database::ZERO { Level::FIRST } else { Level::DATABASES }
    }

    /// True if no client may use this key: it could be taken for a key of another database.
    #[inline]
    pub fn is_reserved(key: &[u8]) -> bool {
        // One byte decides for nearly every key.
        key.first() == Some(&MARKER[0]) && key.starts_with(&MARKER)
    }

    /// The database of a stored name, and the key as clients know it.
    #[inline]
    pub fn split(stored: &[u8]) -> (Database, &[u8]) {
        if Database::is_reserved(stored)
            && let [number @ 1..=u8::MAX, key @ ..] = &stored[MARKER.len()..]
        {
            return (Database(*number), key);
        }
        (Database::ZERO, stored)
    }

    /// The database of a stored name.
    #[inline]
    pub fn of(stored: &[u8]) -> Database {
        Database::split(stored).0
    }

    /// The key of a stored name as clients know it. In database 0 it is not copied.
    pub fn client_key(stored: Key) -> Key {
        match Database::split(&stored) {
            (Database::ZERO, _) => stored,
            (_, key) => Key::from(key),
        }
    }

    /// Appends the stored name of a key of this database.
    pub fn qualify_into(self, key: &[u8], out: &mut Vec<u8>) {
        if self != Database::ZERO {
            out.extend_from_slice(&MARKER);
            out.push(self.0);
        }
        out.extend_from_slice(key);
    }

    /// The stored name of a key of this database.
    pub fn qualify(self, key: &[u8]) -> Vec<u8> {
        let mut stored = Vec::with_capacity(self.stored_len(key));
        self.qualify_into(key, &mut stored);
        stored
    }

    /// The length of the stored name of a key of this database.
    pub fn stored_len(self, key: &[u8]) -> usize {
        key.len() + if self == Database::ZERO { 0 } else { Database::PREFIX_LEN }
    }
}

impl fmt::Display for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_name_splits_into_its_database_and_its_key() {
        for database in Database::all() {
            for key in [&b""[..], b"k", b"\xff", &MARKER[..7]] {
                let stored = database.qualify(key);
                assert_eq!(Database::split(&stored), (database, key));
                assert_eq!(stored.len(), database.stored_len(key));
                assert_eq!(Database::is_reserved(&stored), database != Database::ZERO);
            }
        }
    }

    #[test]
    fn stored_names_are_a_part_of_the_format_and_never_change() {
        assert_eq!(Database::ZERO.qualify(b"key"), b"key");
        assert_eq!(Database(7).qualify(b"key"), b"\xffnsdb\xc0\x00\xfe\x07key");
    }
}
