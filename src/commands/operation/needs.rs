//! The stored values that an operation needs, so that a node can load the cold ones in advance.
//!
//! A look-up loads a cold value by itself. So a need that is left out costs time, never an answer.

use nodesync_base::types::{KeyType, Record, UnixTime};
use nodesync_base::values::Kind;

use super::cost::Size;
use crate::{Edit, Query};

/// What an operation needs of a key beyond its [`KeyInfo`].
#[derive(Clone, Copy, Debug)]
pub enum Need<'n> {
    /// The value. It may visit any page of a large collection.
    Value,
    /// The value, but no page of a large collection. EXPIRE and RENAME only share those.
    Root,
    /// The pages that this edit touches.
    Edit(&'n Edit<'n>),
    /// The pages that this query of a collection of this type touches.
    Query(Kind, &'n Query<'n>),
}

/// Takes a key and what an operation needs of it.
pub type Needs<'v> = &'v mut dyn FnMut(&[u8], Need<'_>);

/// Implements `needs` in an `impl Operation`.
///
/// ```text
/// needs!(nothing);                      // at most the `KeyInfo` of its keys
/// needs!(Value);                        // of all its keys
/// needs!(Value of from);                // of the keys in this field
/// needs!(Value if |it| it.get);         // its arguments decide
/// ```
macro_rules! needs {
    (nothing) => {
        fn needs(&self, _: Needs<'_>) {}
    };
    ($need:ident) => {
        fn needs(&self, visit: Needs<'_>) {
            self.for_each_key(&mut |key| visit(key, Need::$need));
        }
    };
    ($need:ident of $field:ident) => {
        fn needs(&self, visit: Needs<'_>) {
            self.$field.visit(&mut |key| visit(key, Need::$need));
        }
    };
    ($need:ident if |$it:ident| $is_needed:expr) => {
        fn needs(&self, visit: Needs<'_>) {
            let $it = self;
            if $is_needed {
                self.for_each_key(&mut |key| visit(key, Need::$need));
            }
        }
    };
}

pub(crate) use needs;

/// The facts about an existing key that are in memory even if its value is cold.
#[derive(Clone, Copy)]
pub struct KeyInfo<'r>(pub(super) &'r Record);

impl KeyInfo<'_> {
    /// The type of its value.
    pub fn key_type(self) -> Option<KeyType> {
        self.0.key_type()
    }

    /// The length of its value, if that is a string.
    pub fn string_len(self) -> Option<usize> {
        self.0.is_text().then(|| self.0.value_weight())
    }

    /// The size of its value.
    pub fn size(self) -> Size {
        Size::of(Some(self.0))
    }

    /// Its expiry, if it has one.
    pub fn expiry(self) -> Option<UnixTime> {
        self.0.deadline()
    }

    /// [`Record::last_access`].
    pub fn last_access(self) -> UnixTime {
        self.0.last_access()
    }

    /// [`Record::frequency`].
    pub fn frequency(self, now: UnixTime) -> u8 {
        self.0.frequency(now)
    }
}
