//! From CBOR (RFC 8949) to the encoding. Redis 8.8 saves its documents in CBOR.
//!
//! Redis writes only definite lengths, and packs an array of numbers into a little-endian typed
//! array (RFC 8746). No count reserves memory, and each value takes at least one byte of the input.

use super::flat::{OpenContainer, Scalar};
use super::limits::{DEPTH_MAX, DOCUMENT_LEN_MAX, Limit, NAME_LEN_MAX};
use super::number::Number;
use super::parse::close_object;
use crate::values::half::{
    BFLOAT16_FRACTION_BITS, FLOAT16_FRACTION_BITS, narrow, widen_bfloat16, widen_float16,
};
use crate::values::{Content, steps};

/// The major types (RFC 8949 §3.1).
const UNSIGNED: u8 = 0;
const NEGATIVE: u8 = 1;
const BYTES: u8 = 2;
const TEXT: u8 = 3;
const ARRAY: u8 = 4;
const MAP: u8 = 5;
const TAG: u8 = 6;
const SIMPLE: u8 = 7;

/// Why CBOR is no document.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CborError {
    /// Redis would not write these bytes.
    #[error("invalid or unknown CBOR")]
    Invalid,
    /// The document exceeds a limit.
    #[error(transparent)]
    Limit(#[from] Limit),
}

/// The encoding of the one value in `cbor`. Above `len_max` bytes it fails as [`Limit::Document`].
pub fn transcode(cbor: &[u8], len_max: usize) -> Result<Vec<u8>, CborError> {
    steps::count_bytes(cbor.len());
    let len_max = len_max.min(DOCUMENT_LEN_MAX);
    // As for text: the longer headers of strings must not double the buffer.
    let out = Vec::with_capacity((cbor.len() + cbor.len() / 16).min(len_max) + 16);
    let mut transcoder = Transcoder { rest: cbor, out, len_max };
    transcoder.value(0)?;
    if transcoder.rest.is_empty() { Ok(transcoder.out) } else { Err(CborError::Invalid) }
}

struct Transcoder<'a> {
    rest: &'a [u8],
    out: Vec<u8>,
    len_max: usize,
}

impl<'a> Transcoder<'a> {
    /// Appends the next value, which is inside `depth` containers.
    fn value(&mut self, depth: usize) -> Result<(), CborError> {
        let scalar = match self.head()? {
            (ARRAY | MAP | TAG, ..) if depth == DEPTH_MAX => return Err(Limit::Depth.into()),
            (ARRAY, _, count) => return self.container(false, count, depth),
            (MAP, _, count) => return self.container(true, count, depth),
            (TAG, _, tag) => return self.typed_array(tag, depth),
            (UNSIGNED, _, number) => integer(number.into())?,
            (NEGATIVE, _, number) => integer(-1 - i128::from(number))?,
            (TEXT, _, len) => {
                let text = self.text(len)?;
                self.check_len(text.len(), depth)?;
                Scalar::String(Content::Whole(text))
            }
            // §3.3: the additional information tells the constant, or the width of the float.
            (SIMPLE, 20, _) => Scalar::Boolean(false),
            (SIMPLE, 21, _) => Scalar::Boolean(true),
            (SIMPLE, 22, _) => Scalar::Null,
            // A lone float is a double, which is narrowed only if that loses nothing.
            (SIMPLE, 25, bits) => float(widen_float16((bits as u16).to_le_bytes()).into()),
            (SIMPLE, 26, bits) => float(f32::from_bits(bits as u32).into()),
            (SIMPLE, 27, bits) => float(f64::from_bits(bits)),
            _ => return Err(CborError::Invalid),
        };
        scalar.put(&mut self.out);
        self.check_len(0, depth)
    }

    fn container(&mut self, is_object: bool, count: u64, depth: usize) -> Result<(), CborError> {
        let mut container = OpenContainer::new(&mut self.out, is_object);
        for _ in 0..count {
            let name = if is_object { self.name()? } else { &[] };
            container.next_child(&mut self.out, name);
            self.value(depth + 1)?;
        }
        if is_object {
            close_object(&mut self.out, container);
        } else {
            container.close(&mut self.out);
        }
        self.check_len(0, depth)
    }

    fn typed_array(&mut self, tag: u64, depth: usize) -> Result<(), CborError> {
        let (element, width) = Element::of_tag(tag).ok_or(CborError::Invalid)?;
        let bytes = match self.head()? {
            (BYTES, _, len) if len.is_multiple_of(width as u64) => self.take(len)?,
            _ => return Err(CborError::Invalid),
        };
        let mut array = OpenContainer::new(&mut self.out, false);
        for bytes in bytes.chunks(width) {
            array.count += 1;
            element.read(bytes)?.put(&mut self.out);
            self.check_len(0, depth + 1)?;
        }
        array.close(&mut self.out);
        self.check_len(0, depth)
    }

    /// The major type, the additional information and the argument of the next item (§3).
    fn head(&mut self) -> Result<(u8, u8, u64), CborError> {
        let first = self.take(1)?[0];
        let (major, additional) = (first >> 5, first & 31);
        let argument = match additional {
            ..24 => u64::from(additional),
            24..28 => self.take(1 << (additional - 24))?.iter().fold(0, append_byte),
            _ => return Err(CborError::Invalid),
        };
        Ok((major, additional, argument))
    }

    fn name(&mut self) -> Result<&'a [u8], CborError> {
        match self.head()? {
            (TEXT, _, len) if len > NAME_LEN_MAX as u64 => Err(Limit::Name.into()),
            (TEXT, _, len) => self.text(len),
            _ => Err(CborError::Invalid),
        }
    }

    fn text(&mut self, len: u64) -> Result<&'a [u8], CborError> {
        str::from_utf8(self.take(len)?).map(str::as_bytes).map_err(|_| CborError::Invalid)
    }

    fn take(&mut self, len: u64) -> Result<&'a [u8], CborError> {
        let len = usize::try_from(len).map_err(|_| CborError::Invalid)?;
        self.rest.split_off(..len).ok_or(CborError::Invalid)
    }

    /// Fails unless `more` bytes fit. Each open container may still lose six bytes of its header.
    fn check_len(&self, more: usize, depth: usize) -> Result<(), CborError> {
        let fits = self.out.len() + more <= self.len_max + 6 * depth;
        if fits { Ok(()) } else { Err(Limit::Document.into()) }
    }
}

/// The type of the numbers in a typed array.
#[derive(Clone, Copy)]
enum Element {
    Unsigned,
    Signed,
    Float16,
    BFloat16,
    Float32,
    Float64,
}

impl Element {
    /// The type with this tag (RFC 8746 §2.1), and its width in bytes.
    fn of_tag(tag: u64) -> Option<(Element, usize)> {
        Some(match tag {
            64 | 69..=71 => (Element::Unsigned, 1 << (tag & 3)),
            72 | 77..=79 => (Element::Signed, 1 << (tag & 3)),
            84 => (Element::Float16, 2),
            85 => (Element::Float32, 4),
            86 => (Element::Float64, 8),
            // Redis's own tag: the RFC has none for this type.
            0x1_0000 => (Element::BFloat16, 2),
            _ => return None,
        })
    }

    /// The number that Redis's JSON.GET shows for an element. A narrow float has the fewest digits
    /// that give it back: clients have read 0.1 there, and must not read 0.10000000149 here.
    fn read(self, bytes: &[u8]) -> Result<Scalar<'static>, CborError> {
        let bits = bytes.iter().rev().fold(0, append_byte);
        let (half, unused_bits) = ((bits as u16).to_le_bytes(), 64 - 8 * bytes.len());
        Ok(match self {
            Element::Unsigned => integer(bits.into())?,
            Element::Signed => {
                integer(i128::from((bits << unused_bits).cast_signed() >> unused_bits))?
            }
            Element::Float16 => float(shortest(widen_float16(half).into(), FLOAT16_FRACTION_BITS)),
            Element::BFloat16 => {
                float(shortest(widen_bfloat16(half).into(), BFLOAT16_FRACTION_BITS))
            }
            Element::Float32 => {
                let number = f32::from_bits(bits as u32);
                ryu::Buffer::new().format(number).parse().map_or(Scalar::Null, float)
            }
            Element::Float64 => float(f64::from_bits(bits)),
        })
    }
}

/// Rounds a 16-bit float to the fewest decimal places that still identify it.
fn shortest(exact: f64, fraction_bits: u32) -> f64 {
    if !exact.fract().is_normal() {
        return exact;
    }
    let (bits, first_place) = (narrow(exact, fraction_bits), -libm::log10(exact.abs()) as i32);
    // Five digits suffice, and the first place may hold a zero.
    (first_place..first_place + 6)
        .map(|places| 10_f64.powi(places))
        .map(|scale| (exact * scale).round() / scale)
        .find(|rounded| narrow(*rounded, fraction_bits) == bits)
        .unwrap_or(exact)
}

fn append_byte(number: u64, byte: &u8) -> u64 {
    number << 8 | u64::from(*byte)
}

fn integer(number: i128) -> Result<Scalar<'static>, CborError> {
    Number::of_integer(number).map(Scalar::Number).ok_or(CborError::Invalid)
}

/// JSON has no infinity and no NaN. Redis loads and prints them as null.
fn float(number: f64) -> Scalar<'static> {
    Number::of_float(number).map_or(Scalar::Null, Scalar::Number)
}

#[cfg(test)]
mod tests {
    use super::super::flat::Flat;
    use super::super::parse::parse;
    use super::*;

    const SAMPLES: &[(&[u8], &str)] = &[
        (b"\x86\xf4\xf5\xf6\x80\xa0\x62\xc3\xa4", r#"[false,true,null,[],{},"ä"]"#),
        (b"\x84\x17\x18\x18\x39\x03\xe7\x1a\0\x01\0\0", "[23,24,-1000,65536]"),
        (b"\x1b\xff\xff\xff\xff\xff\xff\xff\xff", "18446744073709551615"),
        (b"\x3b\x7f\xff\xff\xff\xff\xff\xff\xff", "-9223372036854775808"),
        (b"\x83\xf9\x3c\0\xf9\x34\xcd\xf9\x7c\0", "[1.0,0.300048828125,null]"),
        (b"\x82\xfa\x3d\xcc\xcc\xcd\xfb\x3f\xf8\0\0\0\0\0\0", "[0.10000000149011612,1.5]"),
        (b"\xa3\x61b\x01\x61a\x02\x61b\x03", r#"{"b":3,"a":2}"#),
        (b"\x83\xd8\x40\x42\x01\xff\xd8\x48\x42\x01\xff\xd8\x55\x40", "[[1,255],[1,-1],[]]"),
        (b"\x82\xd8\x45\x42\0\x80\xd8\x4d\x42\0\x80", "[[32768],[-32768]]"),
        (b"\x82\xd8\x46\x44\0\0\0\x80\xd8\x4e\x44\0\0\0\x80", "[[2147483648],[-2147483648]]"),
        (b"\xd8\x47\x48\0\0\0\0\0\0\0\x80", "[9223372036854775808]"),
        (b"\xd8\x4f\x48\0\0\0\0\0\0\0\x80", "[-9223372036854775808]"),
        (b"\xd8\x54\x4a\xcd\x34\xff\x7b\0\x80\x01\0\0\x7e", "[0.3,65504.0,-0.0,6e-8,null]"),
        (b"\xda\0\x01\0\0\x44\x49\x40\xc0\xbf", "[3.14,-1.5]"),
        (b"\xd8\x55\x48\xcd\xcc\xcc\x3d\0\0\x80\x7f", "[0.1,null]"),
        (b"\xd8\x56\x48\x9a\x99\x99\x99\x99\x99\xb9\x3f", "[0.1]"),
    ];

    #[test]
    fn cbor_and_text_give_one_encoding_up_to_the_last_allowed_byte() {
        for (cbor, text) in SAMPLES {
            let expected = parse(text.as_bytes()).unwrap();
            assert_eq!(transcode(cbor, expected.len() - 1), Err(Limit::Document.into()), "{text}");
            // A repeated name takes memory until its object ends.
            let slack = if text.starts_with('{') { 16 } else { 0 };
            assert_eq!(transcode(cbor, expected.len() + slack), Ok(expected), "{text}");
        }
    }

    #[test]
    fn damaged_cbor_is_refused_or_gives_a_valid_document() {
        for (cbor, _) in SAMPLES {
            assert_eq!(transcode(&[*cbor, &[0]].concat(), 999), Err(CborError::Invalid));
            for at in 0..cbor.len() {
                assert_eq!(transcode(&cbor[..at], 999), Err(CborError::Invalid));
                let mut damaged = cbor.to_vec();
                for byte in 0..=u8::MAX {
                    damaged[at] = byte;
                    if let Ok(encoded) = transcode(&damaged, 999) {
                        assert!(Flat::check(&encoded).is_ok(), "{damaged:?}");
                    }
                }
            }
        }
    }

    #[test]
    fn no_count_is_believed_and_the_depth_is_that_of_text() {
        for first in [0x3b, 0x7b, 0x9b, 0xbb, 0xdb] {
            let huge = [vec![first], vec![0xff; 8]].concat();
            assert_eq!(transcode(&huge, usize::MAX), Err(CborError::Invalid));
        }
        for innermost in [&b"\x80"[..], b"\xa0", b"\xd8\x40\x40"] {
            let nested = |depth| transcode(&[&vec![0x81; depth][..], innermost].concat(), 9999);
            assert!(Flat::check(&nested(DEPTH_MAX - 1).unwrap()).is_ok());
            assert_eq!(nested(DEPTH_MAX), Err(Limit::Depth.into()));
        }
    }
}
