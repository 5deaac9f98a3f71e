//! Redis's strict notation of integers (`string2ll` in its util.c), for a client's arguments and
//! for stored values. No blanks, no plus sign, no leading zeros, no minus zero: a number has one
//! spelling.

/// The length of the longest spelling, which is that of `i64::MIN`.
pub const INTEGER_LEN_MAX: usize = "-9223372036854775808".len();

/// The number that `text` spells; `None` if it spells none or one beyond 64 bits.
pub fn parse_integer(text: &[u8]) -> Option<i64> {
    let (negative, digits) = match text {
        [b'-', digits @ ..] => (true, digits),
        digits => (false, digits),
    };
    match digits {
        [b'0'] => return (!negative).then_some(0),
        // 19 digits always fit into 64 bits without a sign.
        [b'1'..=b'9', ..] if digits.len() <= 19 => {}
        _ => return None,
    }
    let mut magnitude: u64 = 0;
    for digit in digits {
        if !digit.is_ascii_digit() {
            return None;
        }
        magnitude = magnitude * 10 + u64::from(digit - b'0');
    }
    if negative {
        0i64.checked_sub_unsigned(magnitude)
    } else {
        0i64.checked_add_unsigned(magnitude)
    }
}
