//! Encodes the smallest parts of replies: the headers, doubles and strings of RESP, and the escaped
//! and quoted strings of the line protocol (plain text for telnet, one line per reply).

use nodesync_base::values::Score;
use nodesync_base::values::time_series::Float;

use crate::framing::number::{put_decimal, put_len};
use crate::framing::output::Output;

/// Appends a double: RESP3's double type, or a bulk string in RESP2.
pub(super) fn put_double(out: &mut Output, number: Score, resp3: bool) {
    // Most scores are short, and need neither an allocation nor the general printer.
    let integer = number.as_integer().map(|integer| (integer, 0));
    let Some((digits, decimals)) = integer.or_else(|| Float(number.get()).as_short_decimal())
    else {
        let text = number.to_string();
        return if resp3 { put_line(out, b',', &text) } else { put_bulk(out, text.as_bytes()) };
    };
    if resp3 {
        out.push(b',');
    } else {
        let digit_count = digits.unsigned_abs().max(1).ilog10() as usize + 1;
        put_header(out, b'$', usize::from(digits < 0) + digit_count + usize::from(decimals > 0));
    }
    put_decimal(out.own(), digits, decimals);
    out.extend_from_slice(b"\r\n");
}

/// Appends a RESP header such as `*3` or `$5`, with its CRLF.
#[inline]
pub(super) fn put_header(out: &mut Output, marker: u8, len: usize) {
    let (out, digit) = (out.own(), |number: usize| b'0' + (number % 10) as u8);
    // Most lengths are below 100. A header of constant size is one store, not a call of `memcpy`.
    match len {
        0..10 => out.extend_from_slice(&[marker, digit(len), b'\r', b'\n']),
        10..100 => out.extend_from_slice(&[marker, digit(len / 10), digit(len), b'\r', b'\n']),
        _ => {
            out.push(marker);
            put_len(out, len);
            out.extend_from_slice(b"\r\n");
        }
    }
}

/// Appends a bulk string.
#[inline]
pub(super) fn put_bulk(out: &mut Output, bytes: &[u8]) {
    put_header(out, b'$', bytes.len());
    out.extend_from_slice(bytes);
    out.extend_from_slice(b"\r\n");
}

/// Appends a line of text. As in Redis, line breaks become blanks: an error may quote the client,
/// and a line break there would begin another reply.
pub(super) fn put_line(out: &mut Output, marker: u8, text: &str) {
    out.push(marker);
    out.extend(text.bytes().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }));
    out.extend_from_slice(b"\r\n");
}

/// Appends `bytes` with line breaks escaped, so that the reply stays on one line.
pub(super) fn put_escaped(out: &mut Vec<u8>, bytes: &[u8]) {
    for &byte in bytes {
        match byte {
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            _ => out.push(byte),
        }
    }
}

/// True if `bytes` need quotes in a list of the line protocol, to show where they end.
pub(super) fn needs_quotes(bytes: &[u8]) -> bool {
    const SPECIAL: &[u8] = b" \t\r\n\"\\()[]{}=";
    bytes.is_empty() || bytes.iter().any(|byte| SPECIAL.contains(byte))
}

/// Appends `bytes`, in quotes if they need them.
pub(super) fn put_quoted(out: &mut Vec<u8>, bytes: &[u8]) {
    if !needs_quotes(bytes) {
        out.extend_from_slice(bytes);
        return;
    }
    out.push(b'"');
    put_text(out, bytes, true);
    out.push(b'"');
}

/// Appends a piece of a text with line breaks escaped, and inside quotes also quotes and
/// backslashes.
pub(super) fn put_text(out: &mut Vec<u8>, bytes: &[u8], is_quoted: bool) {
    if !is_quoted {
        return put_escaped(out, bytes);
    }
    for &byte in bytes {
        if matches!(byte, b'"' | b'\\') {
            out.push(b'\\');
        }
        put_escaped(out, &[byte]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_double_has_the_text_of_its_score_on_each_path() {
        let digits = [0.0, 1.0, -9.0, 10.0, 4_995.0, -100_001.0, 1e15 - 1.0, 1e16, f64::INFINITY];
        let numbers =
            digits.into_iter().flat_map(|number| [1.0, 3.0, 10.0, 1e4, 1e5].map(|by| number / by));
        for score in numbers.filter_map(Score::new) {
            let (text, mut out) = (score.to_string(), Output::default());
            put_double(&mut out, score, false);
            put_double(&mut out, score, true);
            let expected = format!("${}\r\n{text}\r\n,{text}\r\n", text.len());
            assert_eq!(String::from_utf8_lossy(out.own()), expected);
        }
    }
}
