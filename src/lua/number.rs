//! Numbers of Lua, and the two ways in which Redis prints them.

/// The digits with which Lua 5.1 prints a number.
pub const LUA_DIGITS: usize = 14;

/// The first number above the integers of 64 bits.
const BEYOND: f64 = (1u64 << 63) as f64;

/// Returns the integer that equals `number`, if there is one.
pub fn whole(number: f64) -> Option<i64> {
    let whole = number as i64;
    (whole as f64 == number && number < BEYOND).then_some(whole)
}

/// Cuts the fraction off. Out of range the result is the lowest integer, as for Redis on x86.
pub fn truncate(number: f64) -> i64 {
    if number < BEYOND { number as i64 } else { i64::MIN }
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

/// Prints the arguments of a command as Redis 7.2 does.
#[derive(Default)]
pub struct ArgumentPrinter {
    integer: itoa::Buffer,
    other: String,
}

impl ArgumentPrinter {
    pub fn print(&mut self, number: f64) -> &[u8] {
        if let Some(whole) = whole(number).filter(|whole| whole.unsigned_abs() <= 1 << 62) {
            return self.integer.format(whole).as_bytes();
        }
        self.other = shortest(number);
        self.other.as_bytes()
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
