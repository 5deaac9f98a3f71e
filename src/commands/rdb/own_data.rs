//! The data for which Redis has no form that NodeSync could write. Only the file of SAVE has it.
//!
//! A filter, a sketch, or a time series with a newer rule is a value of the module type
//! `nodesync0`. Its fields are the tag of its type, and its encoding in strings. Redis refuses a
//! file with such a value, and so cannot lose the key in silence.
//!
//! The catalog is an auxiliary field, which Redis skips. It then loads all keys without the indexes
//! and dictionaries.

use std::io::{self, Read, Write};

use nodesync_base::values::{Kind, Object, ObjectRef, ObjectType};

use super::error::Error;
use super::input::Input;
use super::item::Content;
use super::module_fields::{Field, Fields, opcodes};
use super::output::Output;

/// The id of `nodesync0` with its encoding, which is 1.
pub const OWN_ID: u64 = 0x9e87_5eb3_29dc_d001;

/// The name of the auxiliary field with the byte form of the catalog.
pub const CATALOG_FIELD: &[u8] = b"nodesync-catalog";

/// The longest string of an encoding. A whole filter may be longer than any string.
const STRING_LEN_MAX: usize = 1 << 20;

const DAMAGED: Error = Error::Damaged("value of NodeSync");

/// Writes what follows the type and the key.
pub fn write_own_value(object: ObjectRef<'_>, out: &mut Output<impl Write>) -> io::Result<()> {
    out.length(OWN_ID)?;
    out.length(opcodes::UINT)?;
    out.length(object.object_type().tag().into())?;
    for piece in object.pieces() {
        for string in piece.chunks(STRING_LEN_MAX) {
            out.length(opcodes::STRING)?;
            out.string(string)?;
        }
    }
    out.length(opcodes::EOF)
}

/// Reads the value after its id to its end.
pub fn read_own_value(input: &mut Input<impl Read>) -> Result<Content, Error> {
    let kind = u8::try_from(input.integer()?).ok().and_then(ObjectType::of_tag);
    let kind =
        kind.ok_or_else(|| Error::Unsupported("a newer NodeSync has saved a value".into()))?;
    let mut encoded = Vec::new();
    loop {
        match input.field()? {
            Field::String(string) => encoded.extend(string),
            Field::End => break,
            Field::Integer(_) | Field::Double(_) => return Err(DAMAGED),
        }
    }
    match kind.decode(&encoded).map_err(|_| DAMAGED)? {
        Object::Collection(it) if it.as_ref().kind() == Kind::TimeSeries => {
            Ok(Content::Collection(it))
        }
        // These always have a form of Redis.
        Object::Collection(_) | Object::Json(_) | Object::Suggestions(_) => Err(DAMAGED),
        object => Ok(Content::Own(object)),
    }
}
