//! Values of keys, and their types.

use super::SharedBytes;
use crate::codec::{BorrowedForm, Malformed, Reader};
use crate::values::Kind;

/// A stored value: cheap to share with a snapshot or a reply.
pub type Value = SharedBytes;

/// The longest value of all, in bytes (Redis: `proto-max-bulk-len`). A node may have a lower limit.
pub const VALUE_LEN_MAX: usize = 512 << 20;

/// The type of a key's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueType {
    /// A string.
    Text,
    /// A list, a hash, a set, a sorted set or a stream.
    Collection(Kind),
}

impl ValueType {
    /// The type that Redis calls so, in upper or lower case.
    pub fn named(name: &[u8]) -> Option<ValueType> {
        let is_named = |kind: &Kind| name.eq_ignore_ascii_case(kind.name().as_bytes());
        match name.eq_ignore_ascii_case(b"string") {
            true => Some(ValueType::Text),
            false => Kind::ALL.into_iter().find(is_named).map(ValueType::Collection),
        }
    }
}

/// The types of values by their numbers.
const TYPES: [ValueType; 6] = [
    ValueType::Collection(Kind::List),
    ValueType::Collection(Kind::Hash),
    ValueType::Collection(Kind::Set),
    ValueType::Collection(Kind::SortedSet),
    ValueType::Text,
    ValueType::Collection(Kind::Stream),
];

impl BorrowedForm<'_> for ValueType {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(TYPES.iter().position(|known| known == self).expect("all types are listed") as u8);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<ValueType, Malformed> {
        let code = usize::from(reader.u8("type of values")?);
        TYPES.get(code).copied().ok_or(Malformed("type of values"))
    }
}
