//! Inline commands: a line in place of a RESP request, as Redis reads it.
//!
//! Blanks separate words, and quotes keep them together: `set k "a b\r
//! "`. An escape sequence is longer than its byte, so the words can be unquoted in place, in the
//! receive buffer.

use crate::commands::table::Span;

/// Reads one inline command from the front of the unread bytes.
#[derive(Debug, Default)]
pub struct Inline {
    /// The number of bytes that were searched for the line feed.
    scanned: usize,
    /// The length of the line, or its error, once its words are unquoted. That must not happen
    /// twice.
    found: Option<Result<usize, &'static str>>,
    /// True if some word would change if the unquoted line were read again.
    is_ambiguous: bool,
}

impl Inline {
    /// Finds the line at the front of `unread`. Returns its length with its line end, and its words
    /// in `spans`; `None` if it is not complete. Without new bytes the result stays the same.
    ///
    /// # Errors
    /// The text of a protocol error, in Redis's words.
    pub fn poll(
        &mut self,
        unread: &mut [u8],
        spans: &mut Vec<Span>,
        bytes_max: usize,
    ) -> Result<Option<usize>, &'static str> {
        if let Some(found) = self.found {
            return found.map(Some);
        }
        let window = &unread[..unread.len().min(bytes_max)];
        let Some(found) = window[self.scanned..].iter().position(|&byte| byte == b'\n') else {
            self.scanned = window.len();
            let is_too_long = window.len() == bytes_max;
            return if is_too_long { Err("too big inline request") } else { Ok(None) };
        };
        let end = self.scanned + found;
        let line = &mut unread[..end];
        spans.clear();
        let words = unquote(line, spans).ok_or("unbalanced quotes in request");
        let is_plain = |word: &Span| {
            let word = word.of(line);
            !word.is_empty() && !word.iter().any(|byte| is_blank(*byte))
        };
        self.is_ambiguous = !spans.iter().all(is_plain);
        let found = words.map(|()| end + 1);
        self.found = Some(found);
        found.map(Some)
    }

    /// Removes all but the name of a command whose words cannot be read again. MONITOR and SLOWLOG
    /// read consumed requests, and would show a part of a password as a command.
    pub fn hide(&self, line: &mut [u8], spans: &[Span]) {
        if self.is_ambiguous
            && let Some(name) = spans.first()
        {
            let end = line.len() - 1;
            line[name.end()..end].fill(b' ');
        }
    }

    /// Begins with a new line. Call it once the line is consumed.
    pub fn reset(&mut self) {
        *self = Inline::default();
    }
}

/// Finds the words of `line` and removes their quotes (Redis: `sdssplitargs`). `None` if a quote is
/// not closed, or if anything but a blank follows it.
pub fn unquote(line: &mut [u8], spans: &mut Vec<Span>) -> Option<()> {
    let mut from = 0;
    loop {
        from += line[from..].iter().take_while(|&&byte| is_blank(byte)).count();
        if from == line.len() {
            return Some(());
        }
        // Each word stays where it begins, so that SLOWLOG can still read the bytes as a line.
        let start = from;
        let mut to = start;
        while from < line.len() && !is_blank(line[from]) {
            let quote = line[from];
            from += 1;
            if !matches!(quote, b'"' | b'\'') {
                line[to] = quote;
                to += 1;
                continue;
            }
            while *line.get(from)? != quote {
                let (byte, len) = unescape(&line[from..], quote);
                line[to] = byte;
                (from, to) = (from + len, to + 1);
            }
            from += 1;
            if line.get(from).is_some_and(|&byte| !is_blank(byte)) {
                return None;
            }
        }
        line[to..from].fill(b' ');
        spans.push(Span::new(start, to));
    }
}

/// The words of a typed line, without their quotes. `None` if a quote is not closed, or if anything
/// but a blank follows it.
pub fn split_words(line: &str) -> Option<Vec<Vec<u8>>> {
    let (mut line, mut spans) = (line.as_bytes().to_vec(), Vec::new());
    unquote(&mut line, &mut spans)?;
    Some(spans.into_iter().map(|span| span.of(&line).to_vec()).collect())
}

fn is_blank(byte: u8) -> bool {
    byte.is_ascii_whitespace() || matches!(byte, 0 | 0x0b)
}

/// The first byte of `text`, which is within quotes, and the length of its notation.
fn unescape(text: &[u8], quote: u8) -> (u8, usize) {
    match (quote, text) {
        (b'"', &[b'\\', b'x', high, low, ..]) if [high, low].iter().all(u8::is_ascii_hexdigit) => {
            let digit = |byte: u8| (byte as char).to_digit(16).unwrap_or(0) as u8;
            (digit(high) << 4 | digit(low), 4)
        }
        (b'"', &[b'\\', escaped, ..]) => {
            let byte = match escaped {
                b'n' => b'\n',
                b'r' => b'\r',
                b't' => b'\t',
                b'b' => 0x08,
                b'a' => 0x07,
                other => other,
            };
            (byte, 2)
        }
        (b'\'', [b'\\', b'\'', ..]) => (b'\'', 2),
        _ => (text[0], 1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The words of `line`, or the error. It is read twice, as behind a run that is not answered
    /// yet.
    fn words(line: &str) -> Result<Vec<String>, &'static str> {
        let (mut inline, mut spans) = (Inline::default(), Vec::new());
        let mut bytes = format!("{line}\r\nnext").into_bytes();
        for _ in 0..2 {
            assert_eq!(inline.poll(&mut bytes, &mut spans, 100)?, Some(line.len() + 2));
        }
        let word = |span: &Span| span.of(&bytes).escape_ascii().to_string();
        Ok(spans.iter().map(word).collect())
    }

    #[test]
    fn words_are_split_and_unquoted_as_redis_does() {
        for (line, expected) in [
            ("PING", &["PING"][..]),
            ("  set  k\tv ", &["set", "k", "v"]),
            (r#"set "a b" 'c d'"#, &["set", "a b", "c d"]),
            (r#"echo "\x41\n\"\q" '\'\n'"#, &["echo", r#"A\n\"q"#, r"\'\\n"]),
            (r#"echo ab"c d" """#, &["echo", "abc d", ""]),
            ("", &[]),
        ] {
            assert_eq!(words(line).expect("it is a request"), expected, "{line}");
        }
    }

    #[test]
    fn of_words_that_cannot_be_read_again_only_the_name_stays() {
        for (line, left) in [
            (r#"auth me "my pass""#, "auth"),
            (r#"set k "v\nflushall""#, "set"),
            (r#"set k """#, "set"),
            ("set k 'v'", "set k v"),
        ] {
            let (mut inline, mut spans) = (Inline::default(), Vec::new());
            let mut bytes = format!("{line}\r\n").into_bytes();
            let len = inline.poll(&mut bytes, &mut spans, 100).unwrap().unwrap();
            inline.hide(&mut bytes[..len], &spans);
            assert_eq!(String::from_utf8(bytes).unwrap().trim_end(), left, "{line}");
        }
    }

    #[test]
    fn an_open_quote_or_a_line_without_end_is_an_error() {
        for line in [r#"set "k"#, r#"set "k"v"#, "set 'k", r#"set "k\""#] {
            assert_eq!(words(line), Err("unbalanced quotes in request"), "{line}");
        }
        let (mut inline, mut spans) = (Inline::default(), Vec::new());
        assert_eq!(inline.poll(&mut [b'x'; 99], &mut spans, 100), Ok(None));
        let found = inline.poll(&mut [b'x'; 100], &mut spans, 100);
        assert_eq!(found, Err("too big inline request"));
    }
}
