//! Builds a value while its encoding arrives. It accepts exactly what [`Flat::check`] accepts.

use super::flat::{Flat, Header, JsonType, LONG_HEADER_LEN, is_name};
use super::limits::{DEPTH_MAX, DOCUMENT_LEN_MAX, NAME_LEN_MAX};
use super::node::{Container, ContainerBuilder, FLAT_LEN_MAX, LongString, Node};
use crate::codec::{Malformed, StreamReader};
use crate::values::page::take_field;
use crate::values::tree::Tree;
use crate::values::{Chunks, Content, PageSource, Part};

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
        return long_string(Chunks::take(input, header.body_len, FIELD)?).map(Decoded::Large);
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
    let container = builder.finish(None);
    require(container.has_distinct_names()).map(|()| Node::Container(container))
}

fn long_string(chunks: Chunks) -> Result<Node, Malformed> {
    require(Content::Chunked(&chunks).is_utf8())?;
    Ok(Node::String(LongString::of(chunks).into()))
}

/// Reads the parts of [`Node::show_pages`].
pub fn load_node(source: &mut dyn PageSource, depth_max: usize) -> Result<Node, Malformed> {
    let first = source.bytes()?;
    let header = Header::of(&first).ok_or(Malformed(FIELD))?;
    if header.len + header.body_len <= FLAT_LEN_MAX {
        return Flat::check_nested(&first, depth_max).map(Node::of);
    }
    if header.json_type == JsonType::String {
        return long_string(Chunks::load_pages(source, header.body_len)?);
    }
    require(depth_max > 0)?;
    let is_object = header.json_type == JsonType::Object;
    let mut builder = ContainerBuilder::new(is_object, header.count);
    let (width, order) = Container::layout(is_object);
    let entries = Tree::load_pages(
        source,
        width,
        order,
        Some(&mut |run, source| load_page(run, source, &mut builder, is_object, depth_max - 1)),
    )?;
    let container = builder.finish(Some(entries));
    require(container.has_distinct_names() && container.count() == header.count)?;
    Ok(Node::Container(container))
}

/// Reads a page that begins with this run of flat children. Returns its packed entries.
fn load_page(
    mut run: Vec<u8>,
    source: &mut dyn PageSource,
    builder: &mut ContainerBuilder,
    is_object: bool,
    depth_max: usize,
) -> Result<Vec<u8>, Malformed> {
    let mut name = Vec::new();
    builder.begin_page();
    loop {
        let mut input = StreamReader::new(&run);
        while !input.has_ended() {
            if is_object {
                read_name(&mut input, &mut name)?;
            }
            let Decoded::Flat(value) = read_value(&mut input, depth_max)? else {
                return Err(Malformed(FIELD));
            };
            builder.push(&name, value);
        }
        drop(input);
        let packed_name = match source.next_part()? {
            Part::End => return Ok(builder.end_page()),
            Part::Bytes(bytes) => bytes,
            _ => return Err(Malformed(FIELD)),
        };
        if is_object {
            read_name(&mut StreamReader::new(&packed_name), &mut name)?;
        }
        builder.push_node(&name, load_node(source, depth_max)?);
        run = source.bytes()?;
    }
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
