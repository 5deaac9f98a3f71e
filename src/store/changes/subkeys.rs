//! The names of the fields that the changes of an entry have touched, for the notifications about
//! subkeys (Redis 8.8). They are noted only while a client may listen.

use std::collections::BTreeSet;

use nodesync_base::codec::put_bytes;
use nodesync_base::types::{Expiry, Outcome, Record, Version};
use nodesync_base::values::{CollectionRef, cold};
use nodesync_commands::{Edit, FieldAction};

/// The most bytes of an entry's messages about single fields. Each repeats the name of its key.
const MESSAGES_BYTES_MAX: usize = 8 << 20;

/// About the length of such a message beside both names.
const MESSAGE_BYTES: usize = 32;

/// The fields of the latest entry.
#[derive(Debug, Default)]
pub(crate) struct Subkeys {
    pub are_wanted: bool,
    /// The position of a change, and a record of its key whose value has the encoded names.
    noted: Vec<(usize, Record)>,
    bytes: usize,
    /// The record for the next change of a hash.
    next: Option<Record>,
}

/// Before an edit: its fields, with `None` for each that it will leave as it is.
pub(crate) fn candidates<'a>(edit: &Edit<'a>, hash: CollectionRef<'_>) -> Vec<Option<&'a [u8]>> {
    let mut seen = BTreeSet::new();
    let mut is_touched = |name: &'a [u8]| match edit {
        Edit::Remove(_) => hash.has(name) && seen.insert(name),
        Edit::FieldEdit(it) if it.expiry == Expiry::Never && *it.action == FieldAction::Get => {
            hash.deadline(name).is_some() && seen.insert(name)
        }
        _ => true,
    };
    edit.fields().into_iter().map(|name| is_touched(name).then_some(name)).collect()
}

impl Subkeys {
    /// Forgets the fields of the former entry.
    #[inline]
    pub fn clear(&mut self) {
        if self.bytes > 0 {
            *self = Subkeys { are_wanted: self.are_wanted, ..Subkeys::default() };
        }
    }

    /// Takes the [`candidates`] of an edit that has changed its hash, with this outcome.
    pub fn note_edit(&mut self, key: &[u8], candidates: &[Option<&[u8]>], outcome: &Outcome) {
        let is_touched = |at: usize| match outcome {
            Outcome::All(each) => {
                !matches!(each.get(at), Some(Outcome::Nil | Outcome::Integer(..=0)))
            }
            _ => true,
        };
        let touched = candidates.iter().enumerate().filter(|(at, _)| is_touched(*at));
        self.note(key, &mut touched.filter_map(|(_, name)| *name));
    }

    /// Takes all fields of a hash, which have expired, for the change at this position.
    pub fn note_expired(&mut self, hash: &Record, position: usize) {
        // The write that replaces the hash has noted its own fields already.
        let of_write = self.next.take();
        // The fields of a damaged hash are unknown. Its key has its notifications all the same.
        let _ = cold::catch(|| {
            if let Some(fields) = hash.clone().loaded().timed_hash() {
                self.note(hash.key(), &mut fields.deadlines_from(0).map(|(name, _)| name));
            }
        });
        self.assign(position);
        self.next = of_write;
    }

    fn note(&mut self, key: &[u8], names: &mut dyn Iterator<Item = &[u8]>) {
        let mut encoded = Vec::new();
        for name in names {
            self.bytes += key.len() + name.len() + MESSAGE_BYTES;
            if self.bytes > MESSAGES_BYTES_MAX {
                break;
            }
            put_bytes(&mut encoded, name);
        }
        self.next =
            (!encoded.is_empty()).then(|| Record::new(Version::default(), key, Some(&encoded)));
    }

    /// Gives the latest fields to the change at this position.
    pub fn assign(&mut self, position: usize) {
        self.noted.extend(self.next.take().map(|names| (position, names)));
    }

    /// The record with the fields of the change at this position.
    pub fn of(&self, position: usize) -> Option<&Record> {
        let at = self.noted.binary_search_by_key(&position, |(own, _)| *own).ok()?;
        Some(&self.noted[at].1)
    }
}
