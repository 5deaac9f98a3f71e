//! From text to the encoding, without a tree in between. `serde_json` reads the text, and Redis's
//! errors are that library's too.

use std::collections::BTreeMap;
use std::fmt;

use serde_core::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

use super::flat::{OpenContainer, Scalar, has_duplicates};
use super::limits::{DEPTH_MAX, DOCUMENT_LEN_MAX, Limit, NAME_LEN_MAX};
use super::number::Number;
use crate::values::{Content, steps};

/// Why a text is no document, with the line and the column.
pub type ParseError = serde_json::Error;

/// The encoding of the one value in a text.
pub fn parse(text: &[u8]) -> Result<Vec<u8>, ParseError> {
    // The encoding of strings is a little longer than their text, and must not double the buffer.
    let mut out = Vec::with_capacity((text.len() + text.len() / 16).min(DOCUMENT_LEN_MAX) + 16);
    Encoder { out: &mut out, depth: 0 }.text(text)?;
    check_len(&out, 0).map(|()| out)
}

/// The encoding of the array that has the value of each text.
pub fn parse_each<'t>(texts: impl Iterator<Item = &'t [u8]>) -> Result<Vec<u8>, ParseError> {
    let mut out = Vec::new();
    let mut array = OpenContainer::new(&mut out, false);
    for text in texts {
        Encoder { out: &mut out, depth: 0 }.child()?.text(text)?;
        array.count += 1;
    }
    array.close(&mut out);
    check_len(&out, 0).map(|()| out)
}

/// `depth` containers are open, and each may still lose some bytes of its header.
fn check_len<E: Error>(out: &[u8], depth: usize) -> Result<(), E> {
    if out.len() > DOCUMENT_LEN_MAX + 6 * depth { Err(E::custom(Limit::Document)) } else { Ok(()) }
}

/// Appends the next value, which is inside `depth` containers.
struct Encoder<'o> {
    out: &'o mut Vec<u8>,
    depth: usize,
}

impl Encoder<'_> {
    fn text(self, text: &[u8]) -> Result<(), ParseError> {
        steps::count_bytes(text.len());
        // One check of the whole text is faster than one for each string in it.
        let mut reader =
            serde_json::Deserializer::from_str(str::from_utf8(text).map_err(Error::custom)?);
        // Its own limit is one level lower than ours.
        reader.disable_recursion_limit();
        self.deserialize(&mut reader)?;
        reader.end()
    }

    fn scalar<E>(self, scalar: Scalar<'_>) -> Result<(), E> {
        scalar.put(self.out);
        Ok(())
    }

    fn open<E: Error>(&mut self, is_object: bool) -> Result<OpenContainer, E> {
        if self.depth == DEPTH_MAX {
            return Err(E::custom(Limit::Depth));
        }
        Ok(OpenContainer::new(self.out, is_object))
    }

    fn child<E: Error>(&mut self) -> Result<Encoder<'_>, E> {
        check_len(self.out, self.depth + 1)?;
        Ok(Encoder { out: self.out, depth: self.depth + 1 })
    }
}

impl<'de> DeserializeSeed<'de> for Encoder<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, reader: D) -> Result<(), D::Error> {
        reader.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Encoder<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        self.scalar(Scalar::Null)
    }

    fn visit_bool<E>(self, is_true: bool) -> Result<(), E> {
        self.scalar(Scalar::Boolean(is_true))
    }

    fn visit_i64<E>(self, number: i64) -> Result<(), E> {
        self.scalar(Scalar::Number(Number::Integer(number)))
    }

    fn visit_u64<E>(self, number: u64) -> Result<(), E> {
        let number = i64::try_from(number).map_or(Number::Unsigned(number), Number::Integer);
        self.scalar(Scalar::Number(number))
    }

    fn visit_f64<E>(self, number: f64) -> Result<(), E> {
        self.scalar(Scalar::Number(Number::Float(number)))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        if text.len() > DOCUMENT_LEN_MAX {
            return Err(E::custom(Limit::Document));
        }
        self.scalar(Scalar::String(Content::Whole(text.as_bytes())))
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut elements: A) -> Result<(), A::Error> {
        let mut array = self.open(false)?;
        while elements.next_element_seed(self.child()?)?.is_some() {
            array.count += 1;
        }
        array.close(self.out);
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut members: A) -> Result<(), A::Error> {
        let mut object = self.open(true)?;
        while members.next_key_seed(Name { out: self.out, object: &mut object })?.is_some() {
            members.next_value_seed(self.child()?)?;
        }
        close_object(self.out, object);
        Ok(())
    }
}

/// Ends an object. As in JavaScript, a repeated name keeps its first position and its last value.
#[inline(never)] // keeps the frames of the recursion small
pub fn close_object(out: &mut Vec<u8>, object: OpenContainer) {
    let mut names = Vec::with_capacity(object.count);
    names.extend(object.children(out).map(|(name, _)| name));
    if !has_duplicates(&mut names) {
        return object.close(out);
    }
    // `collect` does not say which of two equal keys stays.
    let mut last_values = BTreeMap::new();
    object.children(out).for_each(|(name, value)| _ = last_values.insert(name, value));
    let mut distinct = Vec::new();
    let mut rebuilt = OpenContainer::new(&mut distinct, true);
    for (name, _) in object.children(out) {
        if let Some(value) = last_values.remove(name) {
            rebuilt.next_child(&mut distinct, name);
            distinct.extend_from_slice(value.bytes());
        }
    }
    rebuilt.close(&mut distinct);
    object.replace(out, &distinct);
}

/// Appends the name of the next member.
struct Name<'o> {
    out: &'o mut Vec<u8>,
    object: &'o mut OpenContainer,
}

impl<'de> DeserializeSeed<'de> for Name<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, reader: D) -> Result<(), D::Error> {
        reader.deserialize_str(self)
    }
}

impl Visitor<'_> for Name<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a name")
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<(), E> {
        if name.len() > NAME_LEN_MAX {
            return Err(E::custom(Limit::Name));
        }
        self.object.next_child(self.out, name.as_bytes());
        Ok(())
    }
}
