//! JSON documents.
//!
//! | file | holds |
//! |---|---|
//! | `limits` | the limits of documents, and the budget of work of one command |
//! | `number`, `flat` | numbers; the encoding of a value |
//! | `node` | values in memory: flat bytes, or trees and chunks above 4 KiB |
//! | `read` | from a stream of the encoding, or from its pages, to a value |
//! | `parse`, `print` | from text to the encoding; from a value to text |
//! | `cbor` | from the binary form of Redis to the encoding |
//! | `path` | both kinds of paths, and their matches |
//! | `change` | the change of one value; many of them in little memory |
//! | `plan`, `merge`, `apply` | the changes of one command; those of a merge patch; their effect |
//!
//! A command first plans its changes without touching the document, and checks them against the
//! limits. Applying them cannot fail, so a command with several matches is atomic.

mod apply;
mod cbor;
mod change;
mod flat;
mod limits;
mod merge;
mod node;
mod number;
mod parse;
mod path;
mod plan;
mod print;
mod read;
#[cfg(test)]
mod tests;

pub use cbor::CborError;
pub use change::{Change, Encoded};
pub use flat::{Flat, JsonType, Scalar};
pub use limits::*;
pub use node::{FLAT_LEN_MAX, JsonRef};
pub use number::Number;
pub use parse::{ParseError, parse, parse_each};
pub use path::{Match, Path, PathError, Search, from_start};
pub use plan::{Changes, Plan};
pub use print::{Format, Printer, TextPieces, print_string};

use std::borrow::Cow;

use super::{CommandWords, PageSink, PageSource, Relocation, ValueType, relocatable};
use crate::codec::pieces::Pieces;
use crate::codec::{Malformed, StreamReader};
use apply::ValueChanges;
use node::Node;

/// A document.
#[derive(Clone, Debug)]
pub struct Json {
    root: Node,
    /// That of the root. A flat root would be hashed again for each question.
    digest: u64,
}

relocatable!(struct Json { root });

impl Json {
    /// The document with this root.
    pub fn of(root: Flat<'_>) -> Json {
        let root = Node::of(root);
        Json { digest: root.as_ref().digest(), root }
    }

    /// A document that shares a value of another one.
    pub fn sharing(value: JsonRef<'_>) -> Json {
        Json { digest: value.digest(), root: value.to_node() }
    }

    /// The document in a text.
    pub fn parse(text: &[u8]) -> Result<Json, ParseError> {
        parse(text).map(|encoded| Json::of(Flat::trusted(&encoded)))
    }

    /// The document in CBOR, if its encoding takes at most `len_max` bytes.
    pub fn of_cbor(bytes: &[u8], len_max: usize) -> Result<Json, CborError> {
        cbor::transcode(bytes, len_max).map(|encoded| Json::of(Flat::trusted(&encoded)))
    }

    /// The document as text without blanks.
    pub fn to_text(&self) -> Vec<u8> {
        self.root().to_text()
    }

    /// The value at the path `$`.
    pub fn root(&self) -> JsonRef<'_> {
        self.root.as_ref()
    }

    /// Makes changes that were planned for this version of the document. Returns the steps that no
    /// plan can know: those for the flat values that have become large.
    pub fn apply(&mut self, changes: &Changes<'_>) -> u64 {
        let mut rebuilt_len = 0;
        if !changes.is_empty() {
            apply::apply(&mut self.root, ValueChanges::of_root(changes), &mut rebuilt_len);
            self.digest = self.root().digest();
        }
        rebuilt_len as u64 * BUILD_STEPS
    }
}

/// Equal encodings: the order of members counts.
impl PartialEq for Json {
    fn eq(&self, other: &Json) -> bool {
        self.digest == other.digest && self.root().to_flat() == other.root().to_flat()
    }
}

impl Eq for Json {}

impl ValueType for Json {
    const NAME: &'static str = "ReJSON-RL";
    const TAG: u8 = 6;
    const LEVEL: u8 = 8;
    const REWRITE_COMMANDS: &'static [&'static str] = &["JSON.SET"];

    fn encoded_len(&self) -> usize {
        self.root().encoded_len()
    }

    fn pieces(&self) -> Pieces<'_> {
        self.root().pieces()
    }

    fn encode(&self, put: &mut dyn FnMut(&[u8])) {
        self.root().encode(put);
    }

    fn read(input: &mut StreamReader<'_>) -> Result<Json, Malformed> {
        let root = read::read_root(input)?;
        Ok(Json { digest: root.as_ref().digest(), root })
    }

    fn show_pages(&self, sink: &mut dyn PageSink) {
        self.root.show_pages(sink);
    }

    fn load_pages(source: &mut dyn PageSource) -> Result<Json, Malformed> {
        let root = read::load_node(source, DEPTH_MAX)?;
        Ok(Json { digest: root.as_ref().digest(), root })
    }

    fn relocate(&mut self, relocation: &mut Relocation<'_>) {
        self.root.relocate(relocation);
    }

    fn digest(&self) -> u64 {
        self.digest
    }

    fn memory(&self) -> usize {
        node::ROOT_BYTES + self.root().memory()
    }

    fn memory_bound(encoded_len: u64) -> u64 {
        let factor = if encoded_len > FLAT_LEN_MAX as u64 { node::MEMORY_PER_BYTE_MAX } else { 1 };
        encoded_len.saturating_mul(factor).saturating_add(node::ROOT_BYTES as u64)
    }

    fn count(&self) -> usize {
        self.encoded_len() / FLAT_LEN_MAX
    }

    fn copied_per_element(&self) -> usize {
        // A flat value, its page and the branches above it, in a few nested containers.
        8 * FLAT_LEN_MAX
    }

    /// One command, as in Redis's append-only file. Parts would show readers of a copy a document
    /// that never existed, and a merge patch cannot carry a null.
    fn rewrite<'a>(&'a self, key: &'a [u8], from: usize) -> impl Iterator<Item = CommandWords<'a>> {
        (from..1).map(move |_| {
            let words = [&b"JSON.SET"[..], key, b"$"].map(Cow::from);
            words.into_iter().chain([self.to_text().into()]).collect()
        })
    }

    fn replay(_: Option<Json>, command: &[Vec<u8>]) -> Result<Json, Malformed> {
        match command {
            [_, _, path, text] if matches!(&path[..], b"$" | b".") => {
                Json::parse(text).map_err(|_| Malformed("text of a JSON document"))
            }
            _ => Err(Malformed("JSON.SET of a whole document")),
        }
    }
}
