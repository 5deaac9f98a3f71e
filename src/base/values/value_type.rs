//! What a type of value states about itself, and the macro that makes the enums of all types.

use std::borrow::Cow;
use std::fmt::Debug;

use super::paging::{PageSink, PageSource};
use super::relocation::Relocation;
use crate::codec::pieces::Pieces;
use crate::codec::{Malformed, StreamReader};

/// A command of Redis, word by word.
pub type CommandWords<'a> = Vec<Cow<'a, [u8]>>;

/// A type of value beside strings and collections: in Redis, the type of a module.
///
/// Snapshots, readers and transactions keep a value by cloning it, and the writer goes on with
/// another clone. So a clone must share its memory, and a change must copy only what it touches:
/// see [`Chunks`](super::Chunks). `encoded_len`, `digest` and `memory` are asked at every change,
/// and must not go through the value.
///
/// All results must follow from the encoding alone, because a replica that has loaded a snapshot
/// must agree with one that has applied each change. Once released, none of them may change.
pub trait ValueType: Clone + Debug + Eq {
    /// The reply to TYPE.
    const NAME: &'static str;

    /// Its number in the log, in snapshots and in DUMP: from 5 to 31, and never reused.
    const TAG: u8;

    /// The number of the feature level from which on a cluster may hold it.
    const LEVEL: u8;

    /// The names of the commands that [`ValueType::rewrite`] uses.
    const REWRITE_COMMANDS: &'static [&'static str];

    /// The length of its encoding.
    fn encoded_len(&self) -> usize;

    /// Its encoding, in pieces of any length. It must not copy a large value.
    fn pieces(&self) -> Pieces<'_>;

    /// Calls `put` with each of its [pieces](ValueType::pieces).
    fn encode(&self, put: &mut dyn FnMut(&[u8])) {
        self.pieces().for_each(|piece| put(&piece));
    }

    /// Reads an encoding that fills `input`. With RESTORE it comes from a client. A large value
    /// must be built as its bytes arrive, because the memory may not hold it twice. A value that
    /// is read from the bytes of [`ValueType::encode`] must give the same bytes again.
    fn read(input: &mut StreamReader<'_>) -> Result<Self, Malformed>;

    /// Reads an encoding that fills `bytes`.
    fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        Self::read(&mut StreamReader::new(bytes))
    }

    /// Shows its encoding to a snapshot, which skips the leaves and branches that it has written
    /// before. The default shows neither, and suits a type that stays below a megabyte.
    fn show_pages(&self, sink: &mut dyn PageSink) {
        let mut bytes = Vec::new();
        self.encode(&mut |piece| bytes.extend_from_slice(piece));
        sink.bytes(&bytes);
    }

    /// Reads the parts of [`ValueType::show_pages`]. The value must show the same blocks again.
    fn load_pages(source: &mut dyn PageSource) -> Result<Self, Malformed> {
        Self::decode(&source.bytes()?)
    }

    /// Shows its allocations to active defragmentation. With the default they stay where they are.
    fn relocate(&mut self, _relocation: &mut Relocation<'_>) {}

    /// A hash of all that it holds.
    fn digest(&self) -> u64;

    /// About its memory in bytes, which counts against `maxmemory`.
    fn memory(&self) -> usize;

    /// The most [memory](ValueType::memory) of a value whose encoding has this length.
    fn memory_bound(encoded_len: u64) -> u64;

    /// The number of its parts that one command may visit, for estimates of work. It is at most
    /// half the length of the encoding.
    fn count(&self) -> usize;

    /// The most bytes that a clone copies when one element of it changes.
    fn copied_per_element(&self) -> usize;

    /// The commands that build it at a missing key, from the one with the number `from` on. The key
    /// is the second word of each, and none should be longer than a megabyte.
    fn rewrite<'a>(&'a self, key: &'a [u8], from: usize) -> impl Iterator<Item = CommandWords<'a>>;

    /// Applies the next command of [`ValueType::rewrite`] to the value that the earlier ones have
    /// built. An import reads them from a file.
    fn replay(built: Option<Self>, command: &[Vec<u8>]) -> Result<Self, Malformed>;
}

/// Declares the file of each [`ValueType`], and makes the enums of all types.
///
/// `each_type!` and `each_object!` are a `match` on these enums with two arms: one for collections,
/// and one that is compiled for each `ValueType`.
macro_rules! value_types {
    ($($file:ident::$name:ident),*) => {
        $(pub mod $file;)*

        /// The type of an [`Object`].
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum ObjectType {
            /// One of Redis's core types.
            Collection(Kind),
            $(#[doc = stringify!($name)] $name,)*
        }

        /// Any value but a string. A clone is cheap, and sees no later change of the original.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum Object {
            /// One of Redis's core types.
            Collection(Collection),
            $(#[doc = stringify!($name)] $name($file::$name),)*
        }

        /// An [`Object`] for reading. A small collection is read in its record.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum ObjectRef<'a> {
            /// One of Redis's core types.
            Collection(CollectionRef<'a>),
            $(#[doc = stringify!($name)] $name(&'a $file::$name),)*
        }

        impl ObjectType {
            /// Those that are a [`ValueType`].
            pub const LISTED: &[ObjectType] = &[$(ObjectType::$name),*];
        }

        impl Object {
            /// The object, to read it.
            #[inline]
            pub fn as_ref(&self) -> ObjectRef<'_> {
                match self {
                    Object::Collection(it) => ObjectRef::Collection(it.as_ref()),
                    $(Object::$name(it) => ObjectRef::$name(it),)*
                }
            }

            /// Shows its allocations.
            pub(crate) fn relocate(&mut self, relocation: &mut Relocation<'_>) {
                match self {
                    Object::Collection(it) => it.relocate(relocation),
                    $(Object::$name(it) => it.relocate(relocation),)*
                }
            }
        }

        impl ObjectRef<'_> {
            /// The object as a value of its own.
            pub fn to_object(self) -> Object {
                match self {
                    ObjectRef::Collection(it) => Object::Collection(it.to_owned()),
                    $(ObjectRef::$name(it) => Object::$name(it.clone()),)*
                }
            }

            /// Its type.
            pub fn object_type(self) -> ObjectType {
                match self {
                    ObjectRef::Collection(it) => ObjectType::Collection(it.kind()),
                    $(ObjectRef::$name(_) => ObjectType::$name,)*
                }
            }
        }

        $(impl Listed for $file::$name {
            fn of(object: ObjectRef<'_>) -> Option<&Self> {
                if let ObjectRef::$name(it) = object { Some(it) } else { None }
            }

            fn of_mut(object: &mut Object) -> Option<&mut Self> {
                if let Object::$name(it) = object { Some(it) } else { None }
            }

            fn into_object(self) -> Object {
                Object::$name(self)
            }
        }

        // Each record that stands apart has the memory for the largest type.
        const _: () = assert!(size_of::<$file::$name>() <= 80, "box the parts of the value");)*

        macro_rules! each_type {
            ($value:expr, $kind:pat => $of_collection:expr, $T:ident => $of_listed:expr) => {
                match $value {
                    ObjectType::Collection($kind) => $of_collection,
                    $(ObjectType::$name => {
                        type $T = $crate::values::$file::$name;
                        $of_listed
                    })*
                }
            };
        }

        macro_rules! each_object {
            ($value:expr, $held:pat => $of_collection:expr, $it:pat => $of_listed:expr) => {
                match $value {
                    ObjectRef::Collection($held) => $of_collection,
                    $(ObjectRef::$name($it) => $of_listed,)*
                }
            };
        }

        use {each_object, each_type};
    };
}

pub(super) use value_types;
