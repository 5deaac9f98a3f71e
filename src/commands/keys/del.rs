//! DEL, UNLINK, EXISTS and TOUCH.

use nodesync_base::types::{Version, Write};

use super::author::{WITH_AUTHOR, encoding_with_author, level_with};
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("del", -2, "write", &[keys_from(1, "RM delete")], Store(del), "generic",
        "Deletes one or more keys.")
        .syntax("key..."),
    spec("unlink", -2, "write fast", &[keys_from(1, "RM delete")], Store(del), "generic",
        "Deletes one or more keys.")
        .syntax("key..."),
    spec("exists", -2, READ, &[keys_from(1, "RO")], Store(exists), "generic",
        "Counts how many of the given keys exist.")
        .syntax("key..."),
    spec("touch", -2, READ, &[keys_from(1, "RO")], Store(exists), "generic",
        "Returns the number of existing keys out of those specified.")
        .syntax("key..."),
];

fn del(args: Args<'_>) -> Parsed<'_> {
    parsed(Del { keys: args.rest(1).collect(), by: None }, ReplyShape::Deleted)
}

/// DEL and UNLINK → `Integer`, the number of keys that existed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Del<'a> {
    pub keys: Vec<&'a [u8]>,
    /// The user who has sent it, if the log names one.
    pub by: Option<String>,
}

impl Del<'_> {
    /// From this many keys on, a deletion counts as a mass deletion, and names its user.
    pub const MASS_KEYS_MIN: usize = 100;
}

scope!(Del<'a> = keys { keys });
encoding_with_author!(Del<'a> = 21 or 2 { keys });
bindings!(Del<'_>, |it, visit| {
    if it.keys.len() >= Del::MASS_KEYS_MIN {
        visit(Binding::Author(&mut it.by));
    }
});

impl<'a> Operation<'a> for Del<'a> {
    access!(BlindWrite);
    needs!(nothing);

    fn properties(&self) -> Properties {
        Properties::new(level_with(self.by.as_deref(), Level::FIRST), CHEAP)
    }

    fn downgrade(&self, log: Level) -> Option<Command<'a>> {
        (self.by.is_some() && !log.rules().has_undo)
            .then(|| Del { keys: self.keys.clone(), by: None }.into())
    }

    /// It frees memory, so it is never refused. Its tombstones go with the next checkpoint.
    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        self.keys.iter().fold(Cost::BY_LENGTH, |sum, key| sum + estimate.may_remove(key))
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let deleted = keys.delete(&self.keys);
        if let Some(user) = &self.by {
            keys.note_deleted_by(user, deleted.cast_unsigned());
        }
        Ok(Outcome::Integer(deleted))
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }

    fn push_writes(&self, _: UnixTime, writes: &mut Vec<Write>) {
        writes.extend(self.keys.iter().map(|key| Write::new(Version::default(), key, None)));
    }

    fn fields(&self) -> Option<Vec<&'a [u8]>> {
        Some(Vec::new())
    }

    fn split(&self, part: Part<'_>) -> Option<Outcome> {
        let deleted =
            self.keys.iter().map(|key| part(Del { keys: vec![key], by: self.by.clone() }.into()));
        Some(Outcome::count(deleted.filter(|it| *it == Outcome::Integer(1)).count()))
    }
}

/// Also TOUCH: both count as an access to their keys.
fn exists(args: Args<'_>) -> Parsed<'_> {
    plain(Exists { keys: args.rest(1).collect() })
}

/// EXISTS and TOUCH → `Integer`. A repeated key counts each time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exists<'a> {
    pub keys: Vec<&'a [u8]>,
}

scope!(Exists<'a> = keys { keys });
encoding!(Exists<'a> = 4 { keys });
bindings!(Exists<'_> {});

impl<'a> Operation<'a> for Exists<'a> {
    access!(Read);
    needs!(nothing);

    fn properties(&self) -> Properties {
        Properties::new(Level::FIRST, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }

    fn read(&self, keys: &impl Records) -> Ran {
        let mut found = 0;
        keys.see_all_stored(&self.keys, |held| found += i64::from(held.is_some()));
        Ok(Outcome::Integer(found))
    }

    fn fields(&self) -> Option<Vec<&'a [u8]>> {
        Some(Vec::new())
    }

    fn split(&self, part: Part<'_>) -> Option<Outcome> {
        let found = self.keys.iter().map(|key| part(Exists { keys: vec![key] }.into()));
        Some(Outcome::count(found.filter(|it| *it == Outcome::Integer(1)).count()))
    }
}
