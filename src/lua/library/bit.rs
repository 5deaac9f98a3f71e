//! The table `bit`: the operations of LuaBitOp on signed integers of 32 bits.

use mlua::Result;

use super::{Args, Library};

/// Fills the table.
pub(super) fn install(bit: &mut Library<'_, '_>) -> Result<()> {
    bit.add("tobit", |args| args.push_number(bits(args, 0)?.into()))?;
    bit.add("bnot", |args| args.push_number((!bits(args, 0)?).into()))?;
    bit.add("bswap", |args| args.push_number(bits(args, 0)?.swap_bytes().into()))?;
    bit.add("band", |args| fold(args, |left, right| left & right))?;
    bit.add("bor", |args| fold(args, |left, right| left | right))?;
    bit.add("bxor", |args| fold(args, |left, right| left ^ right))?;
    bit.add("lshift", |args| shift(args, |value, count| value << count))?;
    bit.add("rshift", |args| shift(args, |value, count| (value as u32 >> count) as i32))?;
    bit.add("arshift", |args| shift(args, |value, count| value >> count))?;
    bit.add("rol", |args| shift(args, i32::rotate_left))?;
    bit.add("ror", |args| shift(args, i32::rotate_right))?;
    bit.add("tohex", to_hex)
}

/// Returns an argument rounded to the nearest integer, modulo 2³².
fn bits(args: &Args<'_, '_>, index: usize) -> Result<i32> {
    // Adding 2⁵² + 2⁵¹ moves the integer part to the low end of the mantissa, also of a negative
    // number. LuaBitOp is defined by this, so halves and huge numbers come out the same.
    const SHIFT: f64 = (3u64 << 51) as f64;
    Ok((args.number(index)? + SHIFT).to_bits() as i32)
}

fn fold(args: &mut Args<'_, '_>, combine: fn(i32, i32) -> i32) -> Result<()> {
    let mut result = bits(args, 0)?;
    for index in 1..args.count() {
        result = combine(result, bits(args, index)?);
    }
    args.push_number(result.into())
}

fn shift(args: &mut Args<'_, '_>, apply: fn(i32, u32) -> i32) -> Result<()> {
    args.push_number(apply(bits(args, 0)?, bits(args, 1)? as u32 % 32).into())
}

/// Prints the lowest digits. A negative count asks for capitals.
fn to_hex(args: &mut Args<'_, '_>) -> Result<()> {
    let value = bits(args, 0)?;
    let count = if args.count() > 1 { bits(args, 1)? } else { 8 };
    let hex = if count < 0 { format!("{value:08X}") } else { format!("{value:08x}") };
    args.push_string(&hex.as_bytes()[8 - count.unsigned_abs().min(8) as usize..])
}
