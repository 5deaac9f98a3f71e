//! Byte forms that follow from the fields of a type, for types that borrow from the bytes: commands
//! are decoded several times on their way, and must not copy their values.

use super::{ByteForm, Malformed, Reader, put_bytes, put_count};

/// The same as [`ByteForm`] for a value that may borrow from its bytes.
pub trait BorrowedForm<'a>: Sized {
    /// Appends the byte form.
    fn encode(&self, out: &mut Vec<u8>);

    /// Reads one value.
    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed>;
}

/// Implements [`BorrowedForm`] as [`byte_form`](super::byte_form) implements its trait. A type that
/// borrows has the lifetime `'a`.
macro_rules! borrowed_form {
    (struct $name:ty { $($field:ident),* $(,)? }) => {
        impl<'a> BorrowedForm<'a> for $name {
            fn encode(&self, out: &mut Vec<u8>) {
                $(self.$field.encode(out);)*
            }

            fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
                Ok(Self { $($field: BorrowedForm::decode(reader)?),* })
            }
        }
    };
    (enum $name:ty {
        $($tag:literal $variant:ident $(($item:ident))? $({ $($field:ident),* })?),* $(,)?
    }) => {
        impl<'a> BorrowedForm<'a> for $name {
            fn encode(&self, out: &mut Vec<u8>) {
                match self {
                    $(Self::$variant $(($item))? $({ $($field),* })? => {
                        out.push($tag);
                        $($item.encode(out);)?
                        $($($field.encode(out);)*)?
                    })*
                }
            }

            fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
                match reader.u8(stringify!($name))? {
                    $($tag => {
                        $(let $item = BorrowedForm::decode(reader)?;)?
                        $($(let $field = BorrowedForm::decode(reader)?;)*)?
                        Ok(Self::$variant $(($item))? $({ $($field),* })?)
                    })*
                    _ => Err(Malformed(stringify!($name))),
                }
            }
        }
    };
}

pub(crate) use borrowed_form;

macro_rules! owned {
    ($($owned:ty),*) => {$(
        impl BorrowedForm<'_> for $owned {
            fn encode(&self, out: &mut Vec<u8>) {
                self.put(out);
            }

            fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
                ByteForm::take(reader)
            }
        }
    )*};
}

owned!(bool, u64, i64);

impl<'a> BorrowedForm<'a> for &'a [u8] {
    fn encode(&self, out: &mut Vec<u8>) {
        put_bytes(out, self);
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        reader.bytes("bytes")
    }
}

impl<'a, T: BorrowedForm<'a>> BorrowedForm<'a> for Option<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        self.is_some().put(out);
        self.iter().for_each(|value| value.encode(out));
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        reader.bool("presence")?.then(|| T::decode(reader)).transpose()
    }
}

impl<'a, T: BorrowedForm<'a>> BorrowedForm<'a> for Vec<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        put_count(out, self.len());
        self.iter().for_each(|item| item.encode(out));
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        (0..reader.count(1, "items")?).map(|_| T::decode(reader)).collect()
    }
}
