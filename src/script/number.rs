//! Numbers of Lua, and the two ways in which Redis prints them.

use mlua::Value;

/// The digits with which Lua 5.1 prints a number.
pub const LUA_DIGITS: usize = 14;

/// Returns the number in a value. Lua has only doubles, but `mlua` hands whole ones out apart.
pub fn of(value: &Value) -> Option<f64> {
    match *value {
        Value::Integer(whole) => Some(whole as f64),
        Value::Number(number) => Some(number),
        _ => None,
    }
}

/// Returns the integer that equals `number`, if there is one.
pub fn whole(number: f64) -> Option<i64> {
    const BEYOND: f64 = (1u64 << 63) as f64;
    (number.fract() == 0.0 && (-BEYOND..BEYOND).contains(&number)).then_some(number as i64)
}

/// Cuts the fraction off. Out of range the result is the lowest integer, as for Redis on x86.
pub fn truncate(number: f64) -> i64 {
    whole(number.trunc()).unwrap_or(i64::MIN)
}

/// Prints like C's `%.{digits}g`.
pub fn general(number: f64, digits: usize) -> String {
    if !number.is_finite() {
        return number.to_string().to_lowercase();
    }
    // Most numbers are short integers. A negative zero keeps its sign.
    if let Some(whole) = whole(number).filter(|_| number.to_bits() != (-0.0_f64).to_bits())
        && (whole.unsigned_abs().max(1).ilog10() as usize) < digits
    {
        return whole.to_string();
    }
    let trim = |text: &str| match text.contains('.') {
        true => text.trim_end_matches('0').trim_end_matches('.').to_owned(),
        false => text.to_owned(),
    };
    let scientific = format!("{number:.*e}", digits - 1);
    let (mantissa, exponent) = split(&scientific);
    if (-4..digits as i32).contains(&exponent) {
        trim(&format!("{number:.*}", (digits as i32 - 1 - exponent) as usize))
    } else {
        format!("{}e{exponent:+03}", trim(mantissa))
    }
}

/// Prints an argument of a command as Redis 7.2 does, and gives it to `take`.
pub fn with_argument<T>(number: f64, take: impl FnOnce(&[u8]) -> T) -> T {
    match whole(number).filter(|whole| whole.unsigned_abs() <= 1 << 62) {
        Some(whole) => take(itoa::Buffer::new().format(whole).as_bytes()),
        None => take(shortest(number).as_bytes()),
    }
}

/// Prints the fewest digits that lose nothing.
fn shortest(number: f64) -> String {
    if !number.is_finite() {
        return number.to_string().to_lowercase();
    }
    let scientific = format!("{number:e}");
    let (mantissa, exponent) = split(&scientific);
    let digits = mantissa.bytes().filter(u8::is_ascii_digit).count() as i32;
    // The power of ten of the last digit.
    let last = exponent - digits + 1;
    let is_plain = if last >= 0 { last < 8 } else { last > -7 || exponent.abs() < 4 };
    if is_plain { number.to_string() } else { format!("{mantissa}e{exponent:+}") }
}

fn split(scientific: &str) -> (&str, i32) {
    let (mantissa, exponent) = scientific.split_once('e').expect("`{:e}` prints an exponent");
    (mantissa, exponent.parse().expect("an exponent is an integer"))
}
