//! The error for a cold value that cannot be read.

use std::io;

use super::{Database, Record};
use crate::values::cold::Unreadable;

impl Record {
    /// The error of a backup or an export that cannot load this record. It names the key.
    #[cold]
    pub fn damage(&self, failure: &Unreadable) -> io::Error {
        let text = format!("the value of {} is damaged: {failure}", self.shown_key());
        io::Error::new(io::ErrorKind::InvalidData, text)
    }

    /// Its key and its database, for a message.
    pub fn shown_key(&self) -> String {
        Database::shown_key(self.key())
    }

    /// True unless a cold block of its value is damaged. It reads them all.
    pub fn is_readable(&self) -> bool {
        let mut is_readable = true;
        if self.is_cold() {
            self.cold_blocks(&mut |block| is_readable = is_readable && block.check().is_ok());
        }
        is_readable
    }
}

impl Database {
    /// The key and the database of a stored name, for a message.
    pub fn shown_key(stored: &[u8]) -> String {
        let (database, key) = Database::split(stored);
        format!("'{}' in database {database}", key[..key.len().min(128)].escape_ascii())
    }
}
