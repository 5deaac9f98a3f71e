//! What all groups have in common: users and libraries of functions. They change in the first
//! group's log, and the other groups take a copy of both.
//!
//! Without libraries the byte form is that of the users, or no bytes if none was ever changed.
//! Otherwise [`MARK`] and the libraries come before that.

use std::sync::Arc;

use bytes::Bytes;

use crate::codec::{ByteForm, Malformed, Reader};
use crate::store::Store;
use crate::types::libraries::Libraries;
use crate::types::{Level, Users};

/// The byte form of users begins with a count that never gets this high.
const MARK: [u8; 8] = [u8::MAX; 8];

/// The users and the libraries of a store.
pub struct Common {
    users: Arc<Users>,
    libraries: Arc<Libraries>,
}

impl Common {
    /// The byte form.
    pub fn encode(&self) -> Bytes {
        let mut encoded = Vec::new();
        if !self.libraries.is_empty() {
            encoded.extend(MARK);
            self.libraries.put(&mut encoded);
        }
        if !self.users.are_none() {
            self.users.encode(&mut encoded);
        }
        encoded.into()
    }
}

impl Store {
    /// The users and the libraries as of the last applied entry, or a later one.
    pub fn common(&self) -> Common {
        Common { users: self.users.get(), libraries: self.libraries() }
    }

    /// Their digest. Without libraries it is that of the users.
    pub fn common_digest(&self) -> u64 {
        self.users.digest() ^ self.libraries().digest()
    }

    /// The part of an encoded copy that a log at this feature level may hold.
    pub fn downgrade_common(encoded: Bytes, level: Level) -> Bytes {
        let knows_libraries = level >= Level::STREAMS;
        let Some(marked) = encoded.strip_prefix(&MARK).filter(|_| !knows_libraries) else {
            return encoded;
        };
        let mut reader = Reader::new(marked);
        match Libraries::take(&mut reader) {
            Ok(_) => encoded.slice_ref(reader.rest()),
            Err(_) => encoded.clone(),
        }
    }

    /// Replaces them by an encoded copy.
    pub(super) fn take_common(&self, encoded: &[u8]) -> Result<(), Malformed> {
        let marked = encoded.strip_prefix(&MARK);
        let reader = &mut Reader::new(marked.unwrap_or(encoded));
        let libraries = marked.map(|_| Libraries::take(reader)).transpose()?;
        let users = if reader.is_empty() { Users::default() } else { Users::decode(reader)? };
        *self.libraries.write() = Arc::new(libraries.unwrap_or_default());
        self.users.set(Arc::new(users));
        Ok(())
    }
}
