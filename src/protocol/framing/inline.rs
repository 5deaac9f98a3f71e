//! Parses Redis's inline commands: a RESP client may send a plain line in place of an array.
//!
//! Blanks separate words, and quotes keep them together, also within a word: `set k a"b c"`.
//! [`split_words`] applies the same rules to configuration files and to lines typed into the tools.

use nodesync_commands::table::Span;

use crate::framing::quotes::{OriginalLine, is_quote, unquote_at};

/// Reads one inline command from the front of the unread bytes.
#[derive(Debug, Default)]
pub struct InlineParser {
    /// The number of bytes that were searched for the line feed.
    scanned: usize,
    /// The line's length or its error, cached because the line is unquoted in place and must not be
    /// unquoted twice.
    found: Option<Result<usize, &'static str>>,
    original: OriginalLine,
}

impl InlineParser {
    /// Parses the line at the front of `unread`, and puts its words into `spans`.
    ///
    /// Returns the length of the line with its line end, or `None` if it is incomplete. Without new
    /// bytes the result stays the same.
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
        self.original.keep(line);
        let found = unquote(line, spans).map(|()| end + 1).ok_or("unbalanced quotes in request");
        self.found = Some(found);
        found.map(Some)
    }

    /// Prepares for the next line. Call it before the line at the front of `unread` is consumed.
    ///
    /// It restores the line's quotes, because SLOWLOG and MONITOR parse consumed requests again,
    /// and could otherwise show a part of a password.
    #[inline]
    pub fn reset(&mut self, unread: &mut [u8]) {
        self.original.restore(unread);
        (self.scanned, self.found) = (0, None);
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
        let start = from;
        let mut to = start;
        while from < line.len() && !is_blank(line[from]) {
            if !is_quote(line[from]) {
                line[to] = line[from];
                (from, to) = (from + 1, to + 1);
                continue;
            }
            (from, to) = unquote_at(line, from, to)?;
            if line.get(from).is_some_and(|&byte| !is_blank(byte)) {
                return None;
            }
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    /// The words of `line`, or the error. Polls twice, as a connection does while earlier commands
    /// are unanswered.
    fn words(line: &str) -> Result<Vec<String>, &'static str> {
        let (mut inline, mut spans) = (InlineParser::default(), Vec::new());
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
    fn a_consumed_line_is_as_it_came() {
        for line in [r#"auth me "my pass""#, r#"set k "v\nflushall""#, "set k 'v'", "get k"] {
            let (mut inline, mut spans) = (InlineParser::default(), Vec::new());
            let mut bytes = format!("{line}\r\nnext").into_bytes();
            inline.poll(&mut bytes, &mut spans, 100).unwrap();
            inline.reset(&mut bytes);
            assert_eq!(String::from_utf8(bytes).unwrap(), format!("{line}\r\nnext"));
        }
    }

    #[test]
    fn an_open_quote_or_a_line_without_end_is_an_error() {
        for line in [r#"set "k"#, r#"set "k"v"#, "set 'k", r#"set "k\""#] {
            assert_eq!(words(line), Err("unbalanced quotes in request"), "{line}");
        }
        let (mut inline, mut spans) = (InlineParser::default(), Vec::new());
        assert_eq!(inline.poll(&mut [b'x'; 99], &mut spans, 100), Ok(None));
        let found = inline.poll(&mut [b'x'; 100], &mut spans, 100);
        assert_eq!(found, Err("too big inline request"));
    }
}
