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
#[macro_export]
macro_rules! borrowed_form {
    (struct $name:ty { $($field:ident),* $(,)? }) => {
        impl<'a> $crate::codec::BorrowedForm<'a> for $name {
            fn encode(&self, out: &mut Vec<u8>) {
                $($crate::codec::BorrowedForm::encode(&self.$field, out);)*
            }

            fn decode(
                reader: &mut $crate::codec::Reader<'a>,
            ) -> Result<Self, $crate::codec::Malformed> {
                Ok(Self { $($field: $crate::codec::BorrowedForm::decode(reader)?),* })
            }
        }
    };
    (enum $name:ty {
        $($tag:literal $variant:ident $(($($item:ident),*))? $({ $($field:ident),* })?),* $(,)?
    } $(but not $($never:ident)|+)?) => {
        impl<'a> $crate::codec::BorrowedForm<'a> for $name {
            fn encode(&self, out: &mut Vec<u8>) {
                match self {
                    $(Self::$variant $(($($item),*))? $({ $($field),* })? => {
                        out.push($tag);
                        $($($crate::codec::BorrowedForm::encode($item, out);)*)?
                        $($($crate::codec::BorrowedForm::encode($field, out);)*)?
                    })*
                    $($(Self::$never)|+ => unreachable!("no command holds {self:?}"),)?
                }
            }

            fn decode(
                reader: &mut $crate::codec::Reader<'a>,
            ) -> Result<Self, $crate::codec::Malformed> {
                match reader.u8(stringify!($name))? {
                    $($tag => {
                        $($(let $item = $crate::codec::BorrowedForm::decode(reader)?;)*)?
                        $($(let $field = $crate::codec::BorrowedForm::decode(reader)?;)*)?
                        Ok(Self::$variant $(($($item),*))? $({ $($field),* })?)
                    })*
                    _ => Err($crate::codec::Malformed(stringify!($name))),
                }
            }
        }
    };
}

pub use borrowed_form;

/// Implements [`BorrowedForm`] for types that have a [`ByteForm`].
#[macro_export]
macro_rules! owned_form {
    ($($owned:ty),*) => {$(
        impl $crate::codec::BorrowedForm<'_> for $owned {
            #[inline]
            fn encode(&self, out: &mut Vec<u8>) {
                $crate::codec::ByteForm::put(self, out);
            }

            #[inline]
            fn decode(
                reader: &mut $crate::codec::Reader<'_>,
            ) -> Result<Self, $crate::codec::Malformed> {
                $crate::codec::ByteForm::take(reader)
            }
        }
    )*};
}

pub use owned_form;

owned_form!(bool, u8, u16, u32, u64, i64, String);

/// The type parameter of a generic operation has no bytes: the opcode tells it.
impl<T> BorrowedForm<'_> for std::marker::PhantomData<T> {
    fn encode(&self, _: &mut Vec<u8>) {}

    fn decode(_: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self)
    }
}

impl<'a> BorrowedForm<'a> for &'a [u8] {
    #[inline]
    fn encode(&self, out: &mut Vec<u8>) {
        put_bytes(out, self);
    }

    #[inline]
    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        reader.bytes("bytes")
    }
}

/// Bytes that a parser has computed. Those of the log are borrowed.
impl<'a> BorrowedForm<'a> for std::borrow::Cow<'a, [u8]> {
    fn encode(&self, out: &mut Vec<u8>) {
        put_bytes(out, self);
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        <&[u8]>::decode(reader).map(Self::Borrowed)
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
        let count = reader.count(1, "items")?;
        // Nearly all items have four bytes or more, so a wrong count reserves little.
        let mut items = Vec::with_capacity(count.min(reader.rest().len() / 4));
        for _ in 0..count {
            items.push(T::decode(reader)?);
        }
        Ok(items)
    }
}

impl<'a, T: BorrowedForm<'a>> BorrowedForm<'a> for Box<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        T::encode(self, out);
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        T::decode(reader).map(Box::new)
    }
}

impl<'a, A: BorrowedForm<'a>, B: BorrowedForm<'a>> BorrowedForm<'a> for (A, B) {
    #[inline]
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
        self.1.encode(out);
    }

    #[inline]
    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        Ok((A::decode(reader)?, B::decode(reader)?))
    }
}

impl<'a, T: BorrowedForm<'a>> BorrowedForm<'a> for [T; 2] {
    fn encode(&self, out: &mut Vec<u8>) {
        self.iter().for_each(|item| item.encode(out));
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        Ok([T::decode(reader)?, T::decode(reader)?])
    }
}
