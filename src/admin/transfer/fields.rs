//! The deadlines of the fields of a hash in the text forms. They stand with the part of the hash
//! that has their fields: in JSON in the object `fields_expire_at_ms`, in RESP as the commands
//! HPEXPIREAT behind its HSET.

use std::collections::BTreeMap;

use nodesync_base::values::{Collection, CollectionRef, DEADLINE_MAX, Entry};

/// The commands that give these entries of a hash their deadlines: one for each deadline.
pub fn expiring<'e>(
    key: &[u8],
    hash: CollectionRef<'_>,
    entries: impl Iterator<Item = Entry<'e>>,
) -> Vec<Vec<Vec<u8>>> {
    let mut by_deadline: BTreeMap<u64, Vec<Vec<u8>>> = BTreeMap::new();
    for entry in entries.take_while(|_| hash.has_deadlines()) {
        if let Some(deadline) = hash.deadline(entry.first) {
            by_deadline.entry(deadline).or_default().push(entry.first.to_vec());
        }
    }
    let command = |(deadline, fields): (u64, Vec<Vec<u8>>)| {
        let [deadline, count] = [deadline, fields.len() as u64].map(|it| it.to_string().into());
        let head = ["HPEXPIREAT".into(), key.to_vec(), deadline, "FIELDS".into(), count];
        head.into_iter().chain(fields).collect()
    };
    by_deadline.into_iter().map(command).collect()
}

/// Gives a field a deadline. False if the hash lacks the field, or no field can have this deadline.
pub fn expire(hash: &mut Collection, field: &[u8], deadline: u64) -> bool {
    let is_sound = deadline <= DEADLINE_MAX && hash.as_ref().has(field);
    if is_sound {
        hash.set_deadline(field, Some(deadline));
    }
    is_sound
}

/// Does what the words of an HPEXPIREAT behind its key say. False if they are not those of an
/// export.
pub fn expire_as_told(hash: &mut Collection, words: &[Vec<u8>]) -> bool {
    let number = |word: &[u8]| str::from_utf8(word).ok()?.parse::<u64>().ok();
    let [deadline, word, count, fields @ ..] = words else { return false };
    let Some(deadline) = number(deadline) else { return false };
    word.eq_ignore_ascii_case(b"fields")
        && number(count) == Some(fields.len() as u64)
        && fields.iter().all(|field| expire(hash, field, deadline))
}
