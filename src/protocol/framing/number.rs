//! Writes decimal numbers straight into a buffer, without formatting machinery, because every reply
//! contains lengths. The format is that of Redis, which `types::parse_integer` reads.

use core::fmt::NumBuffer;

/// Appends the digits of `number`.
pub fn put_i64(out: &mut Vec<u8>, number: i64) {
    out.extend_from_slice(number.format_into(&mut NumBuffer::new()).as_bytes());
}

/// Appends `digits`, with a point before the last `decimals` of them.
pub fn put_decimal(out: &mut Vec<u8>, digits: i64, decimals: usize) {
    put_i64(out, digits);
    if decimals > 0 {
        out.insert(out.len() - decimals, b'.');
    }
}

/// Appends the digits of a length.
pub fn put_len(out: &mut Vec<u8>, len: usize) {
    put_i64(out, i64::try_from(len).expect("no buffer is longer than isize::MAX"));
}

#[cfg(test)]
mod tests {
    use nodesync_base::types::parse_integer;
    use nodesync_commands::table::parse_u64;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_the_one_spelling_of_a_number_is_read() {
        for text in ["", "-", "+1", " 1", "1 ", "01", "-0", "-01", "1x", "0x1", "--1", "1.0"] {
            assert_eq!(parse_integer(text.as_bytes()), None, "{text:?}");
        }
        for text in ["9223372036854775808", "-9223372036854775809", "99999999999999999999"] {
            assert_eq!(parse_integer(text.as_bytes()), None, "{text:?}");
        }
        assert_eq!(parse_u64(b"-1"), None);
        assert_eq!(parse_u64(b"7"), Some(7));
    }

    proptest! {
        #[test]
        fn what_is_written_is_read_back(number in any::<i64>()) {
            for number in [number, 0, -1, i64::MAX, i64::MIN] {
                let mut text = Vec::new();
                put_i64(&mut text, number);
                prop_assert_eq!(&text, &number.to_string().into_bytes());
                prop_assert_eq!(parse_integer(&text), Some(number));
            }
        }
    }
}
