//! The databases of a command: its keys get their stored names, see [`Database`].

use super::{Across, Command};
use crate::types::Database;

impl<'a> Command<'a> {
    /// The database whose names a read counts or goes through, and that read.
    pub fn without_database(&self) -> (Database, &Command<'a>) {
        match self {
            Command::InDatabase { database, read } => (*database, read),
            read => (Database::ZERO, read),
        }
    }

    /// True if it counts or goes through the names of database 0, unless
    /// [`Command::InDatabase`] holds it.
    pub fn reads_database(&self) -> bool {
        use Command::*;
        matches!(self, Count | RandomKey | Keys { .. } | Scan { .. } | Range(_))
    }

    /// The same read of all names, for another database.
    pub fn in_database(self, database: Database) -> Command<'a> {
        debug_assert!(self.reads_database());
        match database {
            Database::ZERO => self,
            _ => Command::InDatabase { database, read: Box::new(self) },
        }
    }

    /// True if it names a key of another database than 0.
    pub(super) fn names_other_database(&self) -> bool {
        let is_other = |key: &[u8]| Database::of(key) != Database::ZERO;
        let mut found = matches!(self, Command::Merge { write } if is_other(write.key()));
        self.for_each_key(&mut |key| found |= is_other(key));
        found
    }

    /// Lets `change` replace each key that a client's command names, in the order of
    /// [`Command::for_each_key`].
    pub fn change_keys(&mut self, change: &mut dyn FnMut(&mut &'a [u8])) {
        match self {
            Command::Get { key }
            | Command::Length { key }
            | Command::Lifetime { key }
            | Command::Inspect { key, .. }
            | Command::Set { key, .. }
            | Command::Query { key, .. }
            | Command::EditCollection { key, .. }
            | Command::Restore { key, .. }
            | Command::Edit { key, .. }
            | Command::Expire { key, .. }
            | Command::CountWithin { key, .. }
            | Command::Take { key }
            | Command::DeleteIf { key, .. } => change(key),
            Command::GetMany { keys }
            | Command::Exists { keys }
            | Command::States { keys }
            | Command::Delete { keys } => keys.iter_mut().for_each(change),
            Command::SetMany { pairs, .. } | Command::SetManyIf { pairs, .. } => {
                pairs.iter_mut().for_each(|(key, _)| change(key))
            }
            Command::Lcs { keys, .. } => keys.iter_mut().for_each(change),
            Command::CombineBits { to, from, .. } => [to].into_iter().chain(from).for_each(change),
            Command::Move { from, to, .. }
            | Command::Across(
                Across::MoveElement { from: (from, _), to: (to, _) }
                | Across::MoveMember { from, to, .. }
                | Across::StoreSpan { from, to, .. },
            ) => [from, to].into_iter().for_each(change),
            Command::Across(Across::PopFirst { keys, .. } | Across::CountCommon { keys, .. }) => {
                keys.iter_mut().for_each(change);
            }
            Command::Across(
                Across::JoinSets { keys, to, .. } | Across::JoinSorted { keys, to, .. },
            ) => keys.iter_mut().chain(to).for_each(change),
            Command::Computed(it) => it.from.iter_mut().chain(&mut it.to).for_each(change),
            Command::Across(Across::Streams(read)) => {
                read.sources.iter_mut().for_each(|source| change(&mut source.key));
            }
            // A key that stayed as it is would be one of database 0.
            other => other.for_each_key(&mut |_| unreachable!("no request is read into {other:?}")),
        }
    }
}
