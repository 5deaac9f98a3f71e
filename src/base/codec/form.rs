//! Byte forms that follow from the fields of a type, in their order. They serve the many small
//! values that groups exchange; the hot paths of log and wire write their fields by hand.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes};

use super::fallible::reserve;
use super::{Malformed, Reader, put_bytes};

/// A value with one byte form, of at least one byte.
pub trait ByteForm: Sized {
    /// Appends the byte form.
    fn put(&self, out: &mut Vec<u8>);

    /// Reads one value.
    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed>;

    /// The byte form.
    fn to_bytes(&self) -> Bytes {
        let mut out = Vec::new();
        self.put(&mut out);
        out.into()
    }

    /// The value that fills `bytes` to their end.
    fn from_bytes(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new(bytes);
        let value = Self::take(&mut reader)?;
        reader.finish("end of a value").map(|()| value)
    }
}

/// Implements [`ByteForm`]: for a struct as its fields, for an enum as a tag u8 and the fields of
/// the variant. The order and the tags that stand here are a part of the format.
#[macro_export]
macro_rules! byte_form {
    ($name:ident($inner:ty)) => {
        impl $crate::codec::ByteForm for $name {
            fn put(&self, out: &mut Vec<u8>) {
                $crate::codec::ByteForm::put(&self.0, out);
            }

            fn take(
                reader: &mut $crate::codec::Reader<'_>,
            ) -> Result<Self, $crate::codec::Malformed> {
                <$inner as $crate::codec::ByteForm>::take(reader).map($name)
            }
        }
    };
    (struct $name:ident { $($field:ident),* $(,)? }) => {
        impl $crate::codec::ByteForm for $name {
            fn put(&self, out: &mut Vec<u8>) {
                $($crate::codec::ByteForm::put(&self.$field, out);)*
            }

            fn take(
                reader: &mut $crate::codec::Reader<'_>,
            ) -> Result<Self, $crate::codec::Malformed> {
                Ok($name { $($field: $crate::codec::ByteForm::take(reader)?),* })
            }
        }
    };
    (enum $name:ident {
        $($tag:literal $variant:ident $(($($item:ident),*))? $({ $($field:ident),* })?),* $(,)?
    }) => {
        impl $crate::codec::ByteForm for $name {
            fn put(&self, out: &mut Vec<u8>) {
                match self {
                    $($name::$variant $(($($item),*))? $({ $($field),* })? => {
                        out.push($tag);
                        $($($crate::codec::ByteForm::put($item, out);)*)?
                        $($($crate::codec::ByteForm::put($field, out);)*)?
                    })*
                }
            }

            fn take(
                reader: &mut $crate::codec::Reader<'_>,
            ) -> Result<Self, $crate::codec::Malformed> {
                match reader.u8(stringify!($name))? {
                    $($tag => {
                        $($(let $item = $crate::codec::ByteForm::take(reader)?;)*)?
                        $($(let $field = $crate::codec::ByteForm::take(reader)?;)*)?
                        Ok($name::$variant $(($($item),*))? $({ $($field),* })?)
                    })*
                    _ => Err($crate::codec::Malformed(stringify!($name))),
                }
            }
        }
    };
}

pub use byte_form;

macro_rules! numbers {
    ($($number:ident)*) => {$(
        impl ByteForm for $number {
            fn put(&self, out: &mut Vec<u8>) {
                out.put_slice(&self.to_le_bytes());
            }

            fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
                reader.array("number").map($number::from_le_bytes)
            }
        }
    )*};
}

numbers!(u8 u16 u32 u64 i64 f64);

impl ByteForm for bool {
    fn put(&self, out: &mut Vec<u8>) {
        out.put_u8(u8::from(*self));
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        reader.bool("flag")
    }
}

impl<const N: usize> ByteForm for [u8; N] {
    fn put(&self, out: &mut Vec<u8>) {
        out.put_slice(self);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        reader.array("bytes")
    }
}

impl ByteForm for Bytes {
    fn put(&self, out: &mut Vec<u8>) {
        put_bytes(out, self);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (bytes, mut copy) = (reader.bytes("bytes")?, Vec::<u8>::new());
        // A `Vec` would round a few bytes up, and then allocate again.
        if bytes.len() < 64 {
            return Ok(Bytes::copy_from_slice(bytes));
        }
        reserve(&mut copy, bytes.len())?;
        copy.extend_from_slice(bytes);
        Ok(copy.into())
    }
}

impl ByteForm for String {
    fn put(&self, out: &mut Vec<u8>) {
        put_bytes(out, self.as_bytes());
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        str::from_utf8(reader.bytes("text")?).map(str::to_owned).map_err(|_| Malformed("text"))
    }
}

impl<T: ByteForm> ByteForm for Box<T> {
    fn put(&self, out: &mut Vec<u8>) {
        T::put(self, out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        T::take(reader).map(Box::new)
    }
}

impl<T: ByteForm> ByteForm for Option<T> {
    fn put(&self, out: &mut Vec<u8>) {
        self.is_some().put(out);
        self.iter().for_each(|value| value.put(out));
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        bool::take(reader)?.then(|| T::take(reader)).transpose()
    }
}

impl<A: ByteForm, B: ByteForm> ByteForm for (A, B) {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.put(out);
        self.1.put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok((A::take(reader)?, B::take(reader)?))
    }
}

impl<T: ByteForm> ByteForm for Vec<T> {
    fn put(&self, out: &mut Vec<u8>) {
        put_count(out, self.len());
        self.iter().for_each(|item| item.put(out));
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let mut items = Vec::new();
        for _ in 0..reader.count(1, "items")? {
            reserve(&mut items, 1)?;
            items.push(T::take(reader)?);
        }
        Ok(items)
    }
}

impl<K: ByteForm + Ord, V: ByteForm> ByteForm for BTreeMap<K, V> {
    fn put(&self, out: &mut Vec<u8>) {
        put_count(out, self.len());
        for (key, value) in self {
            key.put(out);
            value.put(out);
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let mut map = BTreeMap::<K, V>::new();
        for _ in 0..reader.count(1, "items")? {
            let (key, value) = <(K, V)>::take(reader)?;
            if map.last_key_value().is_some_and(|(last, _)| *last >= key) {
                return Err(Malformed("order of a map"));
            }
            map.insert(key, value);
        }
        Ok(map)
    }
}

/// Appends a number of items, as [`Reader::count`] reads it.
pub fn put_count(out: &mut Vec<u8>, count: usize) {
    out.put_u32_le(u32::try_from(count).expect("limits keep lists far below 2^32 items"));
}
