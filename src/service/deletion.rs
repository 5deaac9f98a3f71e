//! DEL of very many keys, in parts.
//!
//! The store applies one entry after the other, and every client waits for the entries before its
//! own. One entry with half a million deletions would block all clients of all nodes for a second.
//! Each part is atomic; other commands may run between two parts.

use bytes::Bytes;

use crate::codec::Reader;
use crate::commands::{Command, Del};
use crate::types::{Failure, Outcome, Unknown, Unserved};

/// The most keys of a part. A node applies it within a few milliseconds.
const KEYS_MAX: usize = 2_000;

/// The parts of one DEL that remain.
#[derive(Debug)]
pub(super) struct Deletion {
    rest: std::vec::IntoIter<Bytes>,
    /// The number of keys that the parts so far have deleted. `None` before the first answer.
    existed: Option<i64>,
}

impl Deletion {
    /// Cuts a batch into parts, if it is one DEL of very many keys.
    pub fn cut(commands: &[u8]) -> Option<Deletion> {
        let mut reader = Reader::new(commands);
        let Ok(Command::Del(Del { keys })) = Command::decode(&mut reader) else { return None };
        if keys.len() <= KEYS_MAX || !reader.is_empty() {
            return None;
        }
        let part = |keys: &[&[u8]]| {
            let mut part = Vec::new();
            Command::Del(Del { keys: keys.to_vec() }).encode(&mut part);
            Bytes::from(part)
        };
        let parts: Vec<Bytes> = keys.chunks(KEYS_MAX).map(part).collect();
        Some(Deletion { rest: parts.into_iter(), existed: None })
    }

    /// The next part to propose.
    pub fn next_part(&mut self) -> Option<Bytes> {
        self.rest.next()
    }

    /// Takes the outcome of a part. Returns the outcome of the whole DEL after the last part.
    pub fn done(&mut self, outcomes: &[Outcome]) -> Option<Outcome> {
        if let [Outcome::Failed(Failure::Unserved(unserved))] = outcomes {
            return Some(Outcome::Failed(Failure::Unserved(self.broken_off(*unserved))));
        }
        let existed = if let [Outcome::Integer(existed)] = outcomes { *existed } else { 0 };
        let existed = existed + self.existed.unwrap_or(0);
        self.existed = Some(existed);
        self.rest.as_slice().is_empty().then_some(Outcome::Integer(existed))
    }

    /// The reason for the client if a part was not served. Earlier parts are done and stay done, so
    /// the reply must not say "certainly not done".
    pub fn broken_off(&self, unserved: Unserved) -> Unserved {
        if self.existed.is_some() { Unknown::Partly.into() } else { unserved }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Rejected;

    fn encoded(keys: &[&[u8]]) -> Vec<u8> {
        let mut commands = Vec::new();
        Command::Del(Del { keys: keys.to_vec() }).encode(&mut commands);
        commands
    }

    #[test]
    fn only_a_long_deletion_alone_in_its_batch_is_cut() {
        let names: Vec<Vec<u8>> = (0..5_000_u32).map(|name| name.to_le_bytes().to_vec()).collect();
        let keys: Vec<&[u8]> = names.iter().map(Vec::as_slice).collect();
        assert!(Deletion::cut(&encoded(&keys[..KEYS_MAX])).is_none());
        assert!(Deletion::cut(&[encoded(&keys), encoded(&keys[..1])].concat()).is_none());
        assert!(Deletion::cut(b"nonsense").is_none());

        let mut deletion = Deletion::cut(&encoded(&keys)).expect("it is long");
        let busy = Unserved::from(Rejected::Busy);
        assert_eq!(deletion.broken_off(busy), busy);
        let mut parts = Vec::new();
        while let Some(part) = deletion.next_part() {
            parts.push(part);
            let whole = deletion.done(&[Outcome::Integer(7)]);
            assert_eq!(whole, (parts.len() == 3).then_some(Outcome::Integer(21)));
        }
        assert_eq!(deletion.broken_off(busy), Unknown::Partly.into());
        assert_eq!(parts, keys.chunks(KEYS_MAX).map(encoded).collect::<Vec<_>>());
    }
}
