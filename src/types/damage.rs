//! The error for a cold value that cannot be read.

use std::io;

use super::{Database, Record};
use crate::values::cold::Unreadable;

impl Record {
    /// The error of a backup or an export that cannot load this record. It names the key.
    #[cold]
    pub fn damage(&self, failure: &Unreadable) -> io::Error {
        let (database, key) = Database::split(self.key());
        let key = key[..key.len().min(128)].escape_ascii();
        let text = format!("the value of '{key}' in database {database} is damaged: {failure}");
        io::Error::new(io::ErrorKind::InvalidData, text)
    }
}
