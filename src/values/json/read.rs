//! Builds a value while its encoding arrives. It accepts exactly what [`Flat::check`] accepts.

use super::flat::{Flat, Header, JsonType, LONG_HEADER_LEN, is_name};
use super::limits::{DEPTH_MAX, DOCUMENT_LEN_MAX, NAME_LEN_MAX};
use super::node::{ContainerBuilder, FLAT_LEN_MAX, LongString, Node};
use crate::codec::{Malformed, StreamReader};
use crate::values::page::take_field;
use crate::values::{Chunks, Content};

const FIELD: &str = "JSON value";

/// The longest name with the three bytes of its length.
const PACKED_NAME_LEN_MAX: usize = NAME_LEN_MAX + 3;

/// A value that has been read.
enum Decoded<'a> {
    Flat(Flat<'a>),
    Large(Node),
}

/// Reads a document that fills `input`.
pub fn read_root(input: &mut StreamReader<'_>) -> Result<Node, Malformed> {
    let root = match read_value(input, DEPTH_MAX)? {
        Decoded::Flat(value) => Node::of(value),
        Decoded::Large(node) => node,
    };
    input.finish(FIELD).map(|()| root)
}

fn read_value<'i>(
    input: &'i mut StreamReader<'_>,
    depth_max: usize,
) -> Result<Decoded<'i>, Malformed> {
    let header = Header::of(input.peek(LONG_HEADER_LEN)).ok_or(Malformed(FIELD))?;
    let len = header.len + header.body_len;
    if len <= FLAT_LEN_MAX {
        return Flat::check_nested(input.take(len, FIELD)?, depth_max).map(Decoded::Flat);
    }
    require(len <= DOCUMENT_LEN_MAX)?;
    input.take(header.len, FIELD)?;
    if header.json_type == JsonType::String {
        let chunks = Chunks::take(input, header.body_len, FIELD)?;
        require(Content::Chunked(&chunks).is_utf8())?;
        return Ok(Decoded::Large(Node::String(LongString::of(chunks).into())));
    }
    require(depth_max > 0)?;
    let read = |input: &mut StreamReader<'_>| read_children(input, header, depth_max - 1);
    input.within(header.body_len, FIELD, read).map(Decoded::Large)
}

fn read_children(
    input: &mut StreamReader<'_>,
    header: Header,
    depth_max: usize,
) -> Result<Node, Malformed> {
    let is_object = header.json_type == JsonType::Object;
    let (mut builder, mut name) = (ContainerBuilder::new(is_object, header.count), Vec::new());
    for _ in 0..header.count {
        if is_object {
            read_name(input, &mut name)?;
        }
        match read_value(input, depth_max)? {
            Decoded::Flat(value) => builder.push(&name, value),
            Decoded::Large(node) => builder.push_node(&name, node),
        }
    }
    let container = builder.finish();
    require(container.has_distinct_names()).map(|()| Node::Container(container))
}

fn read_name(input: &mut StreamReader<'_>, name: &mut Vec<u8>) -> Result<(), Malformed> {
    let arrived = input.peek(PACKED_NAME_LEN_MAX);
    let mut rest = arrived;
    take_field(&mut rest).filter(|it| is_name(it)).ok_or(Malformed(FIELD))?.clone_into(name);
    let packed_len = arrived.len() - rest.len();
    input.take(packed_len, FIELD).map(drop)
}

fn require(is_valid: bool) -> Result<(), Malformed> {
    if is_valid { Ok(()) } else { Err(Malformed(FIELD)) }
}
