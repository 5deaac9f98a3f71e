//! Formats a request for MONITOR, with Redis's quoting. Other clients read this text, so passwords
//! are redacted and administrative commands are hidden.

use std::fmt::Write;

use nodesync_commands::table::Args;

use crate::command::migrate::secrets_from;
use crate::command::spec::without_mode;
use crate::command::table::find;

/// Shown in place of a password.
pub const REDACTED: &str = "(redacted)";

/// The words of a request, quoted and separated by blanks. A prefix `WITH mode`, which sets the
/// consistency of the inner command, is shown too.
///
/// Returns `None` for administrative commands, which Redis hides too: CONFIG SET may contain a
/// secret.
pub fn shown(args: Args<'_>) -> Option<String> {
    let inner = without_mode(args);
    let (spec, prefix_len) = (find(inner.at(0))?.named(inner), args.count() - inner.count());
    if spec.is_for_operators() {
        return None;
    }
    let mut text = String::new();
    // Redact all words after AUTH: an unquoted password with blanks is several words.
    let mut is_secret = false;
    let secrets_from = secrets_from(inner).map(|first| prefix_len + first);
    for (index, word) in args.rest(0).enumerate() {
        text.push_str(if index > 0 { " \"" } else { "\"" });
        if is_secret || secrets_from.is_some_and(|first| index >= first) {
            text.push_str(REDACTED);
        } else {
            put_escaped(&mut text, word);
        }
        text.push('"');
        is_secret |= match spec.name {
            // Go by position, because `rename-command` may have given AUTH another name.
            "auth" => index == prefix_len,
            "hello" => args.is(index, "auth"),
            _ => false,
        };
    }
    Some(text)
}

/// Appends bytes, escaped as in Redis.
fn put_escaped(text: &mut String, word: &[u8]) {
    for &byte in word {
        match byte {
            b'"' | b'\\' => text.extend(['\\', char::from(byte)]),
            b'\n' => text.push_str("\\n"),
            b'\r' => text.push_str("\\r"),
            b'\t' => text.push_str("\\t"),
            0x07 => text.push_str("\\a"),
            0x08 => text.push_str("\\b"),
            b' '..=b'~' => text.push(char::from(byte)),
            // Writing into a string cannot fail.
            _ => _ = write!(text, "\\x{byte:02x}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use nodesync_commands::table::Span;

    use super::*;

    fn show(words: &[&[u8]]) -> Option<String> {
        let (mut request, mut spans) = (Vec::new(), Vec::new());
        for word in words {
            spans.push(Span::new(request.len(), request.len() + word.len()));
            request.extend_from_slice(word);
        }
        shown(Args::new(&request, &spans))
    }

    #[test]
    fn a_request_is_shown_as_redis_does_and_without_secrets() {
        for (words, expected) in [
            (
                &[&b"Set"[..], b"k", b"a \"b\"\\\r\n\x00\xff"][..],
                r#""Set" "k" "a \"b\"\\\r\n\x00\xff""#,
            ),
            (
                &[b"MIGRATE", b"h", b"1", b"k", b"0", b"9", b"AUTH2", b"u", b"secret"],
                r#""MIGRATE" "h" "1" "k" "0" "9" "AUTH2" "(redacted)" "(redacted)""#,
            ),
            (&[b"WITH", b"STRONG", b"AUTH", b"pw"], r#""WITH" "STRONG" "AUTH" "(redacted)""#),
            (
                &[b"WITH", b"STRONG", b"MIGRATE", b"h", b"1", b"k", b"0", b"9", b"AUTH", b"pw"],
                r#""WITH" "STRONG" "MIGRATE" "h" "1" "k" "0" "9" "AUTH" "(redacted)""#,
            ),
            (&[b"AUTH", b"secret"], r#""AUTH" "(redacted)""#),
            (&[b"auth", b"default", b"secret"], r#""auth" "(redacted)" "(redacted)""#),
            (
                &[b"HELLO", b"3", b"AUTH", b"default", b"secret", b"SETNAME", b"x"],
                r#""HELLO" "3" "AUTH" "(redacted)" "(redacted)" "(redacted)" "(redacted)""#,
            ),
        ] {
            assert_eq!(show(words).as_deref(), Some(expected));
        }
        assert_eq!(show(&[b"config", b"set", b"maxmemory", b"1"]), None);
        assert_eq!(show(&[b"client", b"id"]).as_deref(), Some(r#""client" "id""#));
    }
}
