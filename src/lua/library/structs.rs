//! The table `struct`: numbers and strings in a binary layout that a format describes.
//!
//! Sizes and the default order of bytes are those of x86-64 on every machine, so that all nodes
//! agree.

use mlua::{Error, Result};

use super::{Args, Library};
use crate::number;

const INTEGER_BYTES_MAX: usize = 32;

/// Fills the table.
pub(super) fn install(structs: &mut Library<'_, '_>) -> Result<()> {
    structs.add("pack", pack)?;
    structs.add("unpack", unpack)?;
    structs.add("size", size)
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Signed,
    Unsigned,
    Float,
    /// `x`: one zero.
    Padding,
    /// `cN`: a string of N bytes. `c0` is a string of any length.
    Chars,
    /// `s`: a string with a zero after it.
    Terminated,
}

struct Field {
    kind: Kind,
    /// 0 if the length is not fixed.
    size: usize,
    /// The zeros before it that align it.
    gap: usize,
}

/// Reads a format from field to field.
struct Format<'a> {
    rest: &'a [u8],
    is_big_endian: bool,
    alignment: usize,
}

impl<'a> Format<'a> {
    fn new(text: &'a [u8]) -> Self {
        Format { rest: text, is_big_endian: false, alignment: 1 }
    }

    /// Returns the next field, which follows `offset` bytes of data.
    fn next(&mut self, args: &Args<'_, '_>, offset: usize) -> Result<Option<Field>> {
        while let Some(&option @ 1..) = self.rest.split_off_first() {
            args.run.step(0)?;
            let integer = if option.is_ascii_lowercase() { Kind::Signed } else { Kind::Unsigned };
            let (kind, size) = match option {
                b'b' | b'B' => (integer, 1),
                b'h' | b'H' => (integer, 2),
                b'l' | b'L' | b'T' => (integer, 8),
                b'i' | b'I' => (integer, self.integer_size()?),
                b'f' => (Kind::Float, 4),
                b'd' => (Kind::Float, 8),
                b'x' => (Kind::Padding, 1),
                b'c' => (Kind::Chars, self.count(1)?),
                b's' => (Kind::Terminated, 0),
                _ => {
                    self.set(args, option)?;
                    continue;
                }
            };
            let mask = if kind == Kind::Chars { 0 } else { size.clamp(1, self.alignment) - 1 };
            let gap = (mask + 1 - (offset & mask)) & mask;
            return Ok(Some(Field { kind, size, gap }));
        }
        Ok(None)
    }

    fn set(&mut self, args: &Args<'_, '_>, option: u8) -> Result<()> {
        match option {
            b' ' => {}
            b'<' | b'>' => self.is_big_endian = option == b'>',
            b'!' => match self.count(8)? {
                alignment if alignment.is_power_of_two() => self.alignment = alignment,
                odd => return Err(Error::runtime(format!("alignment {odd} is not a power of 2"))),
            },
            _ => {
                let problem = format!("invalid format option '{}'", option.escape_ascii());
                return Err(args.bad(0, &problem));
            }
        }
        Ok(())
    }

    fn count(&mut self, default: usize) -> Result<usize> {
        let length = self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let Some(digits @ [_, ..]) = self.rest.split_off(..length) else {
            return Ok(default);
        };
        let count = str::from_utf8(digits).ok().and_then(|digits| digits.parse::<i32>().ok());
        count.map(|count| count as usize).ok_or_else(|| Error::runtime("integral size overflow"))
    }

    fn integer_size(&mut self) -> Result<usize> {
        match self.count(4)? {
            size @ ..=INTEGER_BYTES_MAX => Ok(size),
            size => Err(Error::runtime(format!(
                "integral size {size} is larger than limit of {INTEGER_BYTES_MAX}"
            ))),
        }
    }

    fn write(&self, field: &Field, number: f64) -> Vec<u8> {
        let bits = match field.kind {
            Kind::Float if field.size == 4 => (number as f32).to_bits().into(),
            Kind::Float => number.to_bits(),
            _ if number < 0.0 => number as i64 as u64,
            _ => number as u64,
        };
        let mut bytes = bits.to_le_bytes().to_vec();
        bytes.resize(field.size, 0);
        if self.is_big_endian {
            bytes.reverse();
        }
        bytes
    }

    fn read(&self, field: &Field, bytes: &[u8]) -> f64 {
        let append = |bits: u64, byte: &u8| bits << 8 | u64::from(*byte);
        let bits = match self.is_big_endian {
            true => bytes.iter().fold(0, append),
            false => bytes.iter().rfold(0, append),
        };
        let unused = 64 - 8 * field.size.clamp(1, 8);
        match field.kind {
            Kind::Float if field.size == 4 => f32::from_bits(bits as u32).into(),
            Kind::Float => f64::from_bits(bits),
            Kind::Signed => ((bits << unused) as i64 >> unused) as f64,
            _ => bits as f64,
        }
    }
}

fn pack(args: &mut Args<'_, '_>) -> Result<()> {
    let text = args.string(0)?;
    let mut format = Format::new(&text);
    let mut out = args.output();
    let mut index = 0;
    while let Some(field) = format.next(args, out.bytes.len())? {
        out.push(&[0; INTEGER_BYTES_MAX][..field.gap])?;
        index += usize::from(field.kind != Kind::Padding);
        match field.kind {
            Kind::Padding => out.push(&[0])?,
            Kind::Chars | Kind::Terminated => {
                let string = args.string(index)?;
                let part = if field.size == 0 { Some(&*string) } else { string.get(..field.size) };
                out.push(part.ok_or_else(|| args.bad(index, "string too short"))?)?;
                out.push(if field.kind == Kind::Terminated { &[0] } else { &[] })?;
            }
            _ => out.push(&format.write(&field, args.number(index)?))?,
        }
    }
    args.push_string(&out.bytes)
}

/// Returns the values, and then the position after them.
fn unpack(args: &mut Args<'_, '_>) -> Result<()> {
    let (text, data) = (args.string(0)?, args.string(1)?);
    let mut at = match args.integer_or(2, 1)? {
        position @ 1.. => position as usize - 1,
        _ => return Err(args.bad(2, "offset must be 1 or greater")),
    };
    let mut format = Format::new(&text);
    while let Some(field) = format.next(args, at)? {
        args.stack.reserve_result()?;
        at += field.gap;
        let too_short = |args: &Args<'_, '_>| args.bad(1, "data string too short");
        let rest = data.get(at..).ok_or_else(|| too_short(args))?;
        let size = match field.kind {
            // The value before it is its length, and is not returned.
            Kind::Chars if field.size == 0 => {
                // It may be a string of digits.
                let length = args.stack.pop_number();
                let missing = || Error::runtime("format 'c0' needs a previous size");
                number::truncate(length.ok_or_else(missing)?) as usize
            }
            Kind::Terminated => memchr::memchr(0, rest)
                .ok_or_else(|| Error::runtime("unfinished string in data"))?,
            _ => field.size,
        };
        let bytes = rest.get(..size).ok_or_else(|| too_short(args))?;
        at += size + usize::from(field.kind == Kind::Terminated);
        match field.kind {
            Kind::Padding => {}
            Kind::Chars | Kind::Terminated => args.push_string(bytes)?,
            _ => args.push_number(format.read(&field, bytes))?,
        }
    }
    args.stack.reserve_result()?;
    args.push_number((at + 1) as f64)
}

fn size(args: &mut Args<'_, '_>) -> Result<()> {
    let text = args.string(0)?;
    let mut format = Format::new(&text);
    let mut total = 0;
    while let Some(field) = format.next(args, total)? {
        total += match (field.kind, field.size) {
            (Kind::Terminated, _) => return Err(args.bad(0, "option 's' has no fixed size")),
            (Kind::Chars, 0) => return Err(args.bad(0, "option 'c0' has no fixed size")),
            (_, size) => field.gap + size,
        };
    }
    args.push_number(total as f64)
}
