//! The bytes of operations, and the enums that hold them. The bytes are a part of the log's format:
//! an opcode is never reused, and each operation has one encoding.
//!
//! An operation begins with a tag. Some tags are shared, and a subtag follows:
//!
//! | tag | stands before the subtag |
//! |---|---|
//! | [`STRING_READ`], [`STRING_EDIT`] | the key |
//! | [`COMPUTED`] | the list of sources, and a list of at most one destination |
//! | [`MULTI_KEY`], and all from [`FAMILY_TAG_MIN`] on | nothing |
//!
//! A new family takes one of the last kind. Two operations with the same opcode do not compile.

use nodesync_base::codec::{BorrowedForm, Malformed, Reader};

/// The tag of most reads of a string.
pub const STRING_READ: u8 = 7;

/// The tag of most changes of a string.
pub const STRING_EDIT: u8 = 33;

/// The tag of operations on several collections.
pub const MULTI_KEY: u8 = 39;

/// The tag of SORT, of geo searches and of operations on HyperLogLogs.
pub const COMPUTED: u8 = 60;

/// The first of the tags that stand for a whole family.
pub const FAMILY_TAG_MIN: u8 = 128;

/// A tag with its subtag, which is 0 if there is none.
pub const fn opcode(tag: u8, subtag: u8) -> usize {
    tag as usize + 256 * subtag as usize
}

/// The opcodes with which the bytes of an operation begin. Its [`BorrowedForm`] includes them.
pub trait Opcodes {
    /// One for each of its encodings.
    const OPCODES: &'static [usize];
}

/// The opcode of the next command.
#[inline]
pub fn peek_opcode(mut reader: Reader<'_>) -> Result<usize, Malformed> {
    let tag = reader.u8("command tag")?;
    match tag {
        STRING_READ | STRING_EDIT => _ = reader.bytes("key")?,
        COMPUTED => {
            for _list in 0..2 {
                (0..reader.count(4, "keys")?).try_for_each(|_| reader.bytes("key").map(drop))?;
            }
        }
        MULTI_KEY | FAMILY_TAG_MIN.. => {}
        _ => return Ok(opcode(tag, 0)),
    }
    Ok(opcode(tag, reader.u8("command subtag")?))
}

/// The opcode of the next operation of an enum that has no subtags.
pub fn peek_tag(mut reader: Reader<'_>) -> Result<usize, Malformed> {
    reader.u8("tag").map(usize::from)
}

/// Implements [`Opcodes`] for an operation whose [`BorrowedForm`] is written by hand.
macro_rules! opcodes {
    ($operation:ty = $($opcode:expr),+) => {
        impl<'a> Opcodes for $operation {
            const OPCODES: &'static [usize] = &[$($opcode as usize),+];
        }
    };
}

/// Implements [`Opcodes`] and [`BorrowedForm`] from a tag, fields, and perhaps a subtag and further
/// fields: `encoding!(GetBit<'a> = STRING_READ { key } 5 { offset })`. With `field as module`, the
/// functions `encode` and `decode` of that module serve the field.
macro_rules! encoding {
    (@encode) => { BorrowedForm::encode };
    (@decode) => { BorrowedForm::decode };
    (@encode $module:ident) => { $module::encode };
    (@decode $module:ident) => { $module::decode };
    ($operation:ty = $tag:tt { $($head:ident $(as $head_as:ident)?),* }
        $($subtag:tt { $($field:ident $(as $field_as:ident)?),* })?
    ) => {
        opcodes!($operation = opcode($tag, [$($subtag,)? 0][0]));

        impl<'a> BorrowedForm<'a> for $operation {
            #[inline]
            fn encode(&self, out: &mut Vec<u8>) {
                out.push($tag);
                $(encoding!(@encode $($head_as)?)(&self.$head, out);)*
                $(
                    out.push($subtag);
                    $(encoding!(@encode $($field_as)?)(&self.$field, out);)*
                )?
            }

            #[inline]
            fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
                reader.u8("tag")?;
                $(let $head = encoding!(@decode $($head_as)?)(reader)?;)*
                $(
                    reader.u8(stringify!($subtag))?;
                    $(let $field = encoding!(@decode $($field_as)?)(reader)?;)*
                )?
                Ok(Self { $($head,)* $($($field,)*)? })
            }
        }
    };
}

/// Makes an enum of operations, with `From`, `Debug` and [`BorrowedForm`]. `$each!(value, it =>
/// expression)` evaluates the expression for the operation in a value of the enum.
macro_rules! operations {
    ($(#[$doc:meta])* enum $name:ident, each $each:ident, opcode $peek:ident;
        $($variant:ident($operation:ty)),* $(,)?
    ) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq)]
        pub enum $name<'a> {
            $($variant($operation)),*
        }

        macro_rules! $each {
            ($value:expr, $it:ident => $body:expr) => {
                match $value {
                    $($name::$variant($it) => $body),*
                }
            };
        }
        pub(crate) use $each;

        $(impl<'a> From<$operation> for $name<'a> {
            #[inline]
            fn from(operation: $operation) -> Self {
                $name::$variant(operation)
            }
        })*

        impl std::fmt::Debug for $name<'_> {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                $each!(self, it => it.fmt(f))
            }
        }

        impl<'a> $name<'a> {
            const OPCODES: &'static [&'static [usize]] = &[$(<$operation>::OPCODES),*];

            /// The name of its operation, which several commands may share.
            pub fn operation_name(&self) -> &'static str {
                match self {
                    $($name::$variant(_) => stringify!($variant)),*
                }
            }
        }

        impl<'a> nodesync_base::codec::BorrowedForm<'a> for $name<'a> {
            fn encode(&self, out: &mut Vec<u8>) {
                $each!(self, it => nodesync_base::codec::BorrowedForm::encode(it, out))
            }

            #[inline]
            fn decode(
                reader: &mut nodesync_base::codec::Reader<'a>,
            ) -> Result<Self, nodesync_base::codec::Malformed> {
                use nodesync_base::codec::{BorrowedForm, Malformed, Reader};
                type Decoder = for<'r> fn(&mut Reader<'r>) -> Result<$name<'r>, Malformed>;
                // One function for each operation, so that a GET saves no registers for the others.
                static DECODERS: &[Decoder] =
                    &[$(|reader| BorrowedForm::decode(reader).map($name::$variant)),*];
                static POSITIONS: [u8; opcode_end($name::OPCODES)] = positions($name::OPCODES);
                let position = POSITIONS.get($peek(reader.clone())?);
                let decoder = position.and_then(|position| DECODERS.get(usize::from(*position)));
                decoder.ok_or(Malformed("command tag"))?(reader)
            }
        }
    };
}

/// Makes `Command`, `Edit`, `Query` and `ROWS` from the operations of each family.
macro_rules! families {
    ($($family:ident { $($command:ident $(<$c:lifetime>)?),* }
        $(edits { $($edit:ident $(<$e:lifetime>)?),* })?
        $(queries { $($query:ident $(<$q:lifetime>)?),* })?;
    )*) => {
        $(pub use $family::*;)*

        /// The rows of all families, file by file.
        pub const ROWS: &[&[&[table::Row]]] = &[$($family::ROWS),*];

        operations! {
            /// Any [`Operation`].
            enum Command, each each_command, opcode peek_opcode;
            $($($command($command $(<$c>)?),)*)*
        }

        operations! {
            /// Any [`CollectionEdit`].
            enum Edit, each each_edit, opcode peek_tag;
            $($($($edit($edit $(<$e>)?),)*)?)*
        }

        operations! {
            /// Any [`CollectionQuery`].
            enum Query, each each_query, opcode peek_tag;
            $($($($query($query $(<$q>)?),)*)?)*
        }
    };
}

pub(crate) use {encoding, families, opcodes, operations};

/// The number after the highest of these opcodes.
pub const fn opcode_end(operations: &[&[usize]]) -> usize {
    let (mut end, mut position) = (0, 0);
    while position < operations.len() {
        let mut rest = operations[position];
        while let [opcode, others @ ..] = rest {
            end = if *opcode < end { end } else { *opcode + 1 };
            rest = others;
        }
        position += 1;
    }
    end
}

/// For each opcode the position of its operation, or `u8::MAX`.
pub const fn positions<const END: usize>(operations: &[&[usize]]) -> [u8; END] {
    assert!(operations.len() < u8::MAX as usize, "positions need more than a byte");
    let (mut positions, mut position) = ([u8::MAX; END], 0);
    while position < operations.len() {
        let mut rest = operations[position];
        while let [opcode, others @ ..] = rest {
            assert!(positions[*opcode] == u8::MAX, "two operations have the same opcode");
            positions[*opcode] = position as u8;
            rest = others;
        }
        position += 1;
    }
    positions
}

/// Encodes a key as a list of exactly one.
pub mod one_key {
    use super::{BorrowedForm, Malformed, Reader, list_of_one};

    /// Appends the list.
    pub fn encode(key: &[u8], out: &mut Vec<u8>) {
        (1_u32, key).encode(out);
    }

    /// Reads the list.
    pub fn decode<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8], Malformed> {
        list_of_one::decode(reader)?.ok_or(Malformed("list of one key"))
    }
}

/// Encodes an optional byte string as a list of at most one.
pub mod list_of_one {
    use super::{BorrowedForm, Malformed, Reader};

    /// Appends the list.
    pub fn encode(item: &Option<&[u8]>, out: &mut Vec<u8>) {
        nodesync_base::codec::put_count(out, item.as_slice().len());
        item.iter().for_each(|item| item.encode(out));
    }

    /// Reads the list.
    pub fn decode<'a>(reader: &mut Reader<'a>) -> Result<Option<&'a [u8]>, Malformed> {
        match reader.u32("count")? {
            0 => Ok(None),
            1 => reader.bytes("item").map(Some),
            _ => Err(Malformed("list of at most one item")),
        }
    }
}

/// Encodes a newer flag in the byte of a released one. While it is false, the byte stays the same.
pub mod two_flags {
    use super::{Malformed, Reader};

    /// Appends the byte.
    pub fn encode([released, newer]: [bool; 2], out: &mut Vec<u8>) {
        out.push(u8::from(released) | (u8::from(newer) << 1));
    }

    /// Reads the byte.
    pub fn decode(reader: &mut Reader<'_>) -> Result<[bool; 2], Malformed> {
        match reader.u8("two flags")? {
            bits @ 0..4 => Ok([bits & 1 != 0, bits & 2 != 0]),
            _ => Err(Malformed("two flags")),
        }
    }
}
