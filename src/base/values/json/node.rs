//! Values in memory. A value of up to [`FLAT_LEN_MAX`] bytes is its encoding, and a change writes
//! it anew. A longer string is in chunks, and a longer container in a tree whose children are flat
//! or large in turn. So a change costs a few kilobytes for each large container above it.
//!
//! The form of a value follows from its length alone, and so do its digest and its memory.

mod container;
mod slots;
mod string;

use std::borrow::Cow;
use std::iter;

use triomphe::Arc;
use xxhash_rust::xxh3::xxh3_64;

use super::flat::{self, Flat, FlatChildren, JsonType, Scalar};
use super::limits::{Limit, StepBudget};
use crate::codec::pieces::{self, Pieces};
use crate::values::{Content, PageSink, PathCopy, Relocatable, Relocation, steps};
use container::ContainerChildren;

pub use container::{Container, ContainerBuilder};
pub use string::LongString;

/// The longest flat value. Copying and hashing it takes less than a microsecond.
pub const FLAT_LEN_MAX: usize = 4 << 10;

/// The memory of a document beside its root: the part of its record that stands apart.
pub const ROOT_BYTES: usize = 128;

/// The most memory for each byte of a large value: an object with the shortest names, or 128
/// containers around 4 KiB, takes about ten.
pub const MEMORY_PER_BYTE_MAX: u64 = 20;

/// A value. A clone is one pointer.
#[derive(Clone, Debug)]
pub enum Node {
    Flat(Arc<[u8]>),
    String(Arc<LongString>),
    Container(Arc<Container>),
}

impl Relocatable for Node {
    fn relocated(&self, walk: &mut PathCopy<'_, '_>) -> Option<Node> {
        match self {
            Node::Flat(bytes) => bytes.relocated(walk).map(Node::Flat),
            Node::String(string) => string.relocated(walk).map(Node::String),
            Node::Container(container) => container.relocated(walk).map(Node::Container),
        }
    }
}

impl Node {
    /// The value with this encoding.
    pub fn of(value: Flat<'_>) -> Node {
        match value.json_type() {
            _ if value.bytes().len() <= FLAT_LEN_MAX => Node::Flat(value.bytes().into()),
            JsonType::String => Node::String(Arc::new(LongString::of(value.body().into()))),
            _ => Node::Container(Container::of(value)),
        }
    }

    /// Shows its encoding: a flat value as bytes, a large one as its header and its pages.
    pub fn show_pages(&self, sink: &mut dyn PageSink) {
        match self {
            Node::Flat(bytes) => sink.bytes(bytes),
            Node::String(string) => {
                let mut header = Vec::new();
                flat::put_string_header(&mut header, string.content().len());
                sink.bytes(&header);
                string.chunks().show_pages(sink);
            }
            Node::Container(container) => container.show_pages(sink),
        }
    }

    /// Shows its allocations, but not those of long strings and of large children.
    pub fn relocate(&mut self, relocation: &mut Relocation<'_>) {
        match self {
            Node::Flat(bytes) => _ = relocation.arc(bytes, |bytes| Arc::from(&*bytes)),
            Node::String(_) => {}
            Node::Container(container) => {
                if let Some(container) = relocation.arc(container, |it| Arc::new(it.clone())) {
                    container.relocate(relocation);
                }
            }
        }
    }

    /// The value, to read it.
    pub fn as_ref(&self) -> JsonRef<'_> {
        JsonRef(match self {
            Node::Flat(bytes) => Form::Flat(Flat::trusted(bytes)),
            Node::String(string) => Form::String(string),
            Node::Container(container) => Form::Container(container),
        })
    }
}

/// A value for reading.
#[derive(Clone, Copy, Debug)]
pub struct JsonRef<'a>(Form<'a>);

#[derive(Clone, Copy, Debug)]
enum Form<'a> {
    Flat(Flat<'a>),
    String(&'a LongString),
    Container(&'a Container),
}

impl<'a> From<Flat<'a>> for JsonRef<'a> {
    fn from(value: Flat<'a>) -> JsonRef<'a> {
        JsonRef(Form::Flat(value))
    }
}

impl<'a> JsonRef<'a> {
    /// Its type.
    #[inline]
    pub fn json_type(self) -> JsonType {
        match self.0 {
            Form::Flat(value) => value.json_type(),
            Form::String(_) => JsonType::String,
            Form::Container(container) if container.is_object() => JsonType::Object,
            Form::Container(_) => JsonType::Array,
        }
    }

    /// The value, unless it is a container.
    #[inline]
    pub fn scalar(self) -> Option<Scalar<'a>> {
        match self.0 {
            Form::Flat(value) => value.scalar(),
            Form::String(string) => Some(Scalar::String(string.content())),
            Form::Container(_) => None,
        }
    }

    /// Its bytes, if it is a string.
    pub fn string(self) -> Option<Content<'a>> {
        if let Some(Scalar::String(string)) = self.scalar() { Some(string) } else { None }
    }

    /// The same value as a node, which shares the pages of a large one.
    pub(super) fn to_node(self) -> Node {
        match self.0 {
            Form::Flat(value) => Node::of(value),
            Form::String(string) => Node::String(Arc::new(string.clone())),
            Form::Container(container) => Node::Container(Arc::new(container.clone())),
        }
    }

    /// The number of its children.
    pub fn count(self) -> usize {
        match self.0 {
            Form::Flat(value) => value.count(),
            Form::String(_) => 0,
            Form::Container(container) => container.count(),
        }
    }

    /// Its children, each with its name. An element's name is empty.
    pub fn children(self) -> Children<'a> {
        self.children_from(0)
    }

    /// Its children from this position on.
    pub fn children_from(self, position: usize) -> Children<'a> {
        match self.0 {
            Form::Flat(value) => {
                let mut children = value.children();
                children.by_ref().take(position).for_each(drop);
                Children::Flat(children)
            }
            Form::String(_) => Children::Flat(Flat::EMPTY_ARRAY.children()),
            Form::Container(container) => Children::Large(container.children_from(position)),
        }
    }

    /// The position and the value of the member with this name.
    pub fn member(self, name: &[u8]) -> Option<(usize, JsonRef<'a>)> {
        match self.0 {
            Form::Flat(value) if value.json_type() == JsonType::Object => {
                let found = value.children().enumerate().find(|(_, child)| child.0 == name);
                found.map(|(position, (_, child))| (position, child.into()))
            }
            Form::Flat(_) | Form::String(_) => None,
            Form::Container(container) => container.member(name),
        }
    }

    /// The steps for finding one child: a scan of flat bytes, or the way through a tree.
    pub fn lookup_steps(self) -> u64 {
        match self.0 {
            Form::Flat(value) => 1 + value.count() as u64 / 8,
            Form::String(_) => 1,
            Form::Container(_) => 32,
        }
    }

    /// True if the values are equal, in any order of members. 1 and 1.0 differ, as in Redis. Names
    /// are looked up in `self`, so only `other` may be a long encoding.
    pub fn equals(self, other: JsonRef<'_>, budget: &mut StepBudget) -> Result<bool, Limit> {
        budget.spend(1)?;
        // Equal values have encodings of one length, so a comparison with a short one is short.
        if self.json_type() != other.json_type() || self.encoded_len() != other.encoded_len() {
            return Ok(false);
        }
        if let Some(scalar) = self.scalar() {
            budget.spend_bytes(self.encoded_len())?;
            return Ok(Some(scalar) == other.scalar());
        }
        let mut elements = self.children();
        for (name, theirs) in other.children() {
            let ours = if self.json_type() == JsonType::Object {
                budget.spend(self.lookup_steps() + name.len() as u64 / 64)?;
                self.member(name).map(|(_, value)| value)
            } else {
                elements.next().map(|(_, value)| value)
            };
            match ours {
                Some(ours) if ours.equals(theirs, budget)? => {}
                _ => return Ok(false),
            }
        }
        Ok(self.count() == other.count())
    }

    /// The length of its encoding.
    pub fn encoded_len(self) -> usize {
        match self.0 {
            Form::Flat(value) => value.bytes().len(),
            Form::String(string) => flat::LONG_STRING_HEADER_LEN + string.content().len(),
            Form::Container(container) => container.encoded_len(),
        }
    }

    /// Calls `put` with its encoding in pieces.
    pub fn encode(self, put: &mut dyn FnMut(&[u8])) {
        match self.0 {
            Form::Flat(value) => put(value.bytes()),
            _ => self.pieces().for_each(|piece| put(&piece)),
        }
    }

    /// Its encoding in pieces.
    pub fn pieces(self) -> Pieces<'a> {
        match self.0 {
            Form::Flat(value) => Box::new(iter::once(Cow::Borrowed(value.bytes()))),
            Form::String(string) => {
                let mut header = Vec::new();
                flat::put_string_header(&mut header, string.content().len());
                pieces::with_header(header, string.content().pieces(0))
            }
            Form::Container(container) => container.pieces(),
        }
    }

    /// Its encoding.
    pub fn to_flat(self) -> Vec<u8> {
        steps::count_bytes(self.encoded_len());
        let mut bytes = Vec::with_capacity(self.encoded_len());
        self.encode(&mut |piece| bytes.extend_from_slice(piece));
        bytes
    }

    /// About its memory in bytes.
    pub fn memory(self) -> usize {
        match self.0 {
            Form::Flat(value) => value.bytes().len(),
            Form::String(string) => string.memory(),
            Form::Container(container) => container.memory(),
        }
    }

    /// A hash of all that it holds.
    pub(super) fn digest(self) -> u64 {
        match self.0 {
            Form::Flat(value) => {
                steps::count_bytes(value.bytes().len());
                xxh3_64(value.bytes())
            }
            Form::String(string) => string.digest(),
            Form::Container(container) => container.digest(),
        }
    }
}

/// The children of a value, each with its name.
#[derive(Clone, Debug)]
pub enum Children<'a> {
    Flat(FlatChildren<'a>),
    Large(ContainerChildren<'a>),
}

impl<'a> Iterator for Children<'a> {
    type Item = (&'a [u8], JsonRef<'a>);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        match self {
            Children::Flat(children) => children.next().map(|(name, child)| (name, child.into())),
            Children::Large(children) => children.next(),
        }
    }
}
