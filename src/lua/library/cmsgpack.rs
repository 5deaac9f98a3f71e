//! The table `cmsgpack`: MessagePack as Redis writes and reads it, without `bin` and `ext`.

use mlua::{Error, Result};

use super::{Args, Library, Output, Shape};
use crate::number;
use crate::run::Run;
use crate::vm::{Stack, Table, Value};

/// A table below this depth is packed as nil. That is how Redis ends a table that contains itself.
const PACK_DEPTH_MAX: usize = 16;

/// Each level of the input takes space on the thread's stack.
const UNPACK_DEPTH_MAX: usize = 1000;

const NIL: u8 = 0xc0;
const FALSE: u8 = 0xc2;
const TRUE: u8 = 0xc3;
const FLOAT: u8 = 0xca;
const DOUBLE: u8 = 0xcb;
// Each of these is the first of some tags in a row. The number after the tag doubles its width
// from one to the next.
const UNSIGNED_8: u8 = 0xcc;
const SIGNED_8: u8 = 0xd0;
const STRING_8: u8 = 0xd9;
const ARRAY_16: u8 = 0xdc;
const MAP_16: u8 = 0xde;
// These hold a short length in their low bits.
const SHORT_MAP: u8 = 0x80;
const SHORT_ARRAY: u8 = 0x90;
const SHORT_STRING: u8 = 0xa0;

/// Fills the table.
pub(super) fn install(cmsgpack: &mut Library<'_, '_>) -> Result<()> {
    cmsgpack.add("pack", pack)?;
    cmsgpack.add("unpack", |args| unpack(args, 0, 0))?;
    cmsgpack.add("unpack_one", |args| unpack(args, 1, args.integer_or(1, 0)?))?;
    cmsgpack.add("unpack_limit", |args| unpack(args, args.integer(1)?, args.integer_or(2, 0)?))
}

fn pack(args: &mut Args<'_, '_>) -> Result<()> {
    if args.count() == 0 {
        return Err(Error::runtime("bad argument #0 to 'pack' (MessagePack pack needs input.)"));
    }
    let mut packer = Packer { run: args.run, out: args.output() };
    (0..args.count()).try_for_each(|index| packer.value(args.value(index), 0))?;
    args.push_string(&packer.out.bytes)
}

struct Packer<'a> {
    run: &'a Run,
    out: Output<'a>,
}

impl Packer<'_> {
    fn value(&mut self, value: Value<'_>, depth: usize) -> Result<()> {
        match value {
            Value::Boolean(boolean) => self.out.push(&[if boolean { TRUE } else { FALSE }]),
            Value::String(bytes) => {
                match bytes.len() {
                    length @ ..32 => self.out.push(&[SHORT_STRING | length as u8])?,
                    length => self.unsigned(STRING_8, 1, length as u64)?,
                }
                self.out.push(bytes)
            }
            Value::Table(table) if depth < PACK_DEPTH_MAX => self.table(table, depth + 1),
            Value::Number(number) => self.number(number),
            _ => self.out.push(&[NIL]),
        }
    }

    fn number(&mut self, number: f64) -> Result<()> {
        match number::whole(number) {
            Some(small @ -32..128) => self.out.push(&[small as u8]),
            Some(positive @ 0..) => self.unsigned(UNSIGNED_8, 1, positive as u64),
            Some(negative) => {
                let step = (0..3).find(|step| negative >> ((8 << step) - 1) == -1).unwrap_or(3);
                self.tagged(SIGNED_8 + step, 1 << step, negative as u64)
            }
            None if f64::from(number as f32) == number => {
                self.tagged(FLOAT, 4, (number as f32).to_bits().into())
            }
            None => self.tagged(DOUBLE, 8, number.to_bits()),
        }
    }

    /// Writes a number with the narrowest tag of a row. The number after `tag` has `width` bytes.
    fn unsigned(&mut self, tag: u8, width: usize, number: u64) -> Result<()> {
        if width < 8 && number >> (8 * width) != 0 {
            return self.unsigned(tag + 1, width * 2, number);
        }
        self.tagged(tag, width, number)
    }

    fn tagged(&mut self, tag: u8, width: usize, number: u64) -> Result<()> {
        self.out.push(&[tag])?;
        self.out.push(&number.to_be_bytes()[8 - width..])
    }

    fn table(&mut self, table: Table<'_>, depth: usize) -> Result<()> {
        let Shape { entries, last_index } = Shape::of(self.run, table)?;
        let is_array = last_index == Some(entries);
        let (short, long) = if is_array { (SHORT_ARRAY, ARRAY_16) } else { (SHORT_MAP, MAP_16) };
        match entries {
            ..16 => self.out.push(&[short | entries as u8])?,
            _ => self.unsigned(long, 2, entries as u64)?,
        }
        if is_array {
            return (1..=entries)
                .try_for_each(|index| table.element(index, |it| self.value(it, depth)));
        }
        table.for_each(&mut |key, value| {
            self.value(key, depth)?;
            self.value(value, depth)
        })
    }
}

/// Returns up to `limit` values from `offset` on, and before them the next offset (-1 at the end).
/// If both are 0, it returns all values and no offset.
fn unpack(args: &mut Args<'_, '_>, limit: i64, offset: i64) -> Result<()> {
    let input = args.string(0)?;
    if offset < 0 || limit < 0 {
        let text =
            format!("Invalid request to unpack with offset of {offset} and limit of {limit}.");
        return Err(Error::runtime(text));
    }
    let Some(rest) = input.get(offset as usize..) else {
        let text = format!("Start offset {offset} greater than input length {}.", input.len());
        return Err(Error::runtime(text));
    };
    let wants_all = limit == 0 && offset == 0;
    if !wants_all {
        // The place of the next offset.
        args.stack.push(Value::Nil)?;
    }
    let (mut unpacker, mut count) = (Unpacker { stack: args.stack, rest }, 0);
    while !unpacker.rest.is_empty() && (wants_all || count < limit) {
        unpacker.stack.reserve_result()?;
        unpacker.value(0)?;
        count += 1;
    }
    if !wants_all {
        let left = unpacker.rest.len();
        args.stack.reserve_result()?;
        args.push_number(if left == 0 { -1.0 } else { (input.len() - left) as f64 })?;
        args.stack.replace_first();
    }
    Ok(())
}

/// Pushes the values that it reads.
struct Unpacker<'s, 'a> {
    stack: &'s mut Stack<'a>,
    rest: &'s [u8],
}

impl<'s> Unpacker<'s, '_> {
    fn take(&mut self, length: u64) -> Result<&'s [u8]> {
        let taken = usize::try_from(length).ok().and_then(|length| self.rest.split_off(..length));
        taken.ok_or_else(|| Error::runtime("Missing bytes in input."))
    }

    fn unsigned(&mut self, width: u64) -> Result<u64> {
        Ok(self.take(width)?.iter().fold(0, |number, &byte| number << 8 | u64::from(byte)))
    }

    fn value(&mut self, depth: usize) -> Result<()> {
        self.stack.run().step(0)?;
        if depth > UNPACK_DEPTH_MAX {
            return Err(Error::runtime("Too many nested data structures in input."));
        }
        let tag = self.take(1)?[0];
        match tag {
            SHORT_MAP..SHORT_ARRAY => self.map((tag - SHORT_MAP).into(), depth + 1),
            SHORT_ARRAY..SHORT_STRING => self.array((tag - SHORT_ARRAY).into(), depth + 1),
            ARRAY_16..MAP_16 => {
                let length = self.unsigned(2 << (tag - ARRAY_16))?;
                self.array(length, depth + 1)
            }
            MAP_16..0xe0 => {
                let length = self.unsigned(2 << (tag - MAP_16))?;
                self.map(length, depth + 1)
            }
            _ => {
                let scalar = self.scalar(tag)?;
                self.stack.push(scalar)
            }
        }
    }

    fn scalar(&mut self, tag: u8) -> Result<Value<'s>> {
        Ok(match tag {
            ..SHORT_MAP | 0xe0.. => Value::Number((tag as i8).into()),
            NIL => Value::Nil,
            FALSE | TRUE => Value::Boolean(tag == TRUE),
            FLOAT => Value::Number(f32::from_bits(self.unsigned(4)? as u32).into()),
            DOUBLE => Value::Number(f64::from_bits(self.unsigned(8)?)),
            UNSIGNED_8..SIGNED_8 => Value::Number(self.unsigned(1 << (tag - UNSIGNED_8))? as f64),
            SIGNED_8..0xd4 => {
                let width = 1 << (tag - SIGNED_8);
                let unused = 64 - 8 * width;
                Value::Number(((self.unsigned(width)? << unused) as i64 >> unused) as f64)
            }
            SHORT_STRING..NIL => self.string((tag - SHORT_STRING).into())?,
            STRING_8..ARRAY_16 => {
                let length = self.unsigned(1 << (tag - STRING_8))?;
                self.string(length)?
            }
            _ => return Err(Error::runtime("Bad data format in input.")),
        })
    }

    fn string(&mut self, length: u64) -> Result<Value<'s>> {
        self.take(length).map(Value::String)
    }

    fn array(&mut self, length: u64, depth: usize) -> Result<()> {
        // No capacity is reserved: the input may claim any length.
        self.stack.push_table(0, 0);
        for index in 1..=length {
            self.value(depth)?;
            self.stack.set_element(index as usize);
        }
        Ok(())
    }

    fn map(&mut self, length: u64, depth: usize) -> Result<()> {
        self.stack.push_table(0, 0);
        for _ in 0..length {
            self.value(depth)?;
            self.value(depth)?;
            self.stack.set_pair()?;
        }
        Ok(())
    }
}
