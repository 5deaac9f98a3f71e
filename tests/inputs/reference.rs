//! Reference reader of the two client protocols. From all bytes of a connection at once it derives
//! the number of replies that a connection must give, and whether it must close; it also checks
//! that output is well formed. It assumes the default limits, and inputs that stay below them.

use std::collections::BTreeSet;
use std::iter::Peekable;

use nodesync::types::parse_integer;

/// Result that the bytes of a connection must have.
#[derive(Debug, Default)]
pub struct Expected {
    /// True if the bytes select the line protocol.
    pub line: bool,
    pub replies: usize,
    pub closed: bool,
    /// True if the client may have requested RESP3.
    pub three: bool,
}

/// Channels, patterns and shard channels that the client listens to.
#[derive(Default)]
struct Topics {
    lists: [BTreeSet<Vec<u8>>; 3],
    /// A SELECT was refused: since then the client is refused nearly everything.
    is_refused: bool,
}

impl Topics {
    /// Executes a request, and returns the number of its replies.
    fn replies(&mut self, words: &[impl AsRef<[u8]>]) -> usize {
        const NAMES: [&[u8]; 3] = [b"subscribe", b"psubscribe", b"ssubscribe"];
        const ENDS: [&[u8]; 3] = [b"unsubscribe", b"punsubscribe", b"sunsubscribe"];
        let (name, args) = (words[0].as_ref().to_ascii_lowercase(), &words[1..]);
        if name == b"reset" && args.is_empty() {
            *self = Topics::default();
        }
        if name == b"select" && args.len() == 1 {
            let index = parse_integer(args[0].as_ref());
            self.is_refused = index.map_or(self.is_refused, |index| !(0..16).contains(&index));
        }
        if self.is_refused {
            return 1;
        }
        if let Some(kind) = NAMES.iter().position(|begin| **begin == *name) {
            self.lists[kind].extend(args.iter().map(|topic| topic.as_ref().to_vec()));
            return args.len().max(1);
        }
        let Some(kind) = ENDS.iter().position(|end| **end == *name) else { return 1 };
        if args.is_empty() {
            return std::mem::take(&mut self.lists[kind]).len().max(1);
        }
        args.iter().for_each(|topic| _ = self.lists[kind].remove(topic.as_ref()));
        args.len()
    }
}

/// Derives the expected result of the whole input.
pub fn expected(input: &[u8]) -> Expected {
    let start = input.iter().position(|byte| !matches!(byte, b'\r' | b'\n'));
    let Some(start) = start else { return Expected::default() };
    let mut expected = Expected { line: input[start] != b'*', ..Expected::default() };
    if expected.line {
        read_lines(&input[start..], &mut expected);
    } else {
        read_requests(&input[start..], &mut expected);
    }
    expected
}

fn read_lines(input: &[u8], expected: &mut Expected) {
    let mut topics = Topics::default();
    for (number, line) in input.split_inclusive(|byte| *byte == b'\n').enumerate() {
        let Some(line) = line.strip_suffix(b"\n") else { return };
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        let first = line.split(|byte| matches!(byte, b' ' | b'\t')).find(|word| !word.is_empty());
        let first = first.unwrap_or_default().to_ascii_lowercase();
        let http_line = line.len() >= 9
            && line[..line.len() - 1].ends_with(b" HTTP/1.")
            && line[line.len() - 1].is_ascii_digit();
        expected.closed = number == 0 && http_line || first == b"post" || first == b"host:";
        if expected.closed {
            return;
        }
        // One reply also comes if the quote stands in a value that is the rest of the line.
        let Some(words) = words_of_line(line) else {
            expected.replies += 1;
            continue;
        };
        expected.replies += if words.is_empty() { 0 } else { topics.replies(&words) };
        expected.closed = first == b"quit";
        if expected.closed {
            return;
        }
    }
}

/// The words of a line of the line protocol; `None` if their quotes are not balanced.
fn words_of_line(line: &[u8]) -> Option<Vec<Vec<u8>>> {
    let is_blank = |byte: &u8| matches!(byte, b' ' | b'\t');
    let (mut line, mut words) = (line.iter().copied().peekable(), Vec::new());
    while let Some(first) = line.find(|byte| !is_blank(byte)) {
        let mut word = Vec::new();
        if matches!(first, b'"' | b'\'') && !words.is_empty() {
            read_quoted(&mut line, first, &mut word)?;
            line.peek().is_none_or(is_blank).then_some(())?;
        } else {
            word.push(first);
            word.extend(line.by_ref().take_while(|byte| !is_blank(byte)));
        }
        words.push(word);
    }
    Some(words)
}

/// Reads on after an opening quote, up to and including the closing one.
fn read_quoted(
    line: &mut Peekable<impl Iterator<Item = u8>>,
    quote: u8,
    word: &mut Vec<u8>,
) -> Option<()> {
    while let Some(inner) = line.next_if(|inner| *inner != quote) {
        let escapes = quote == b'"' || line.peek() == Some(&b'\'');
        word.push(if inner == b'\\' && escapes { line.next()? } else { inner });
    }
    line.next().map(drop)
}

fn read_requests(mut input: &[u8], expected: &mut Expected) {
    let mut topics = Topics::default();
    while !expected.closed {
        while let [b'\r' | b'\n', rest @ ..] = input {
            input = rest;
        }
        let request = if matches!(input, [] | [b'*', ..]) {
            read_request(&mut input)
        } else {
            read_inline(&mut input)
        };
        match request {
            Ok(None) => return,
            Ok(Some(words)) => {
                let Some(name) = words.first() else { continue };
                expected.replies += topics.replies(&words);
                expected.closed = name.eq_ignore_ascii_case(b"quit");
                expected.three |= name.eq_ignore_ascii_case(b"hello");
            }
            Err(()) => {
                // The protocol error is a reply, too.
                expected.replies += 1;
                expected.closed = true;
            }
        }
    }
}

/// Reads one inline command and advances `input` behind it; `None` if its line has no end, an error
/// if its quotes are not balanced.
fn read_inline(input: &mut &[u8]) -> Result<Option<Vec<Vec<u8>>>, ()> {
    let Some(end) = input.iter().position(|byte| *byte == b'\n') else { return Ok(None) };
    let mut line = input[..end].iter().copied().peekable();
    *input = &input[end + 1..];
    let is_blank = |byte: &u8| byte.is_ascii_whitespace() || matches!(byte, 0 | 0x0b);
    let mut words: Vec<Vec<u8>> = Vec::new();
    while let Some(first) = line.next() {
        if is_blank(&first) {
            continue;
        }
        let (mut word, mut byte) = (Vec::new(), first);
        loop {
            if matches!(byte, b'"' | b'\'') {
                read_quoted(&mut line, byte, &mut word).ok_or(())?;
                if line.peek().is_some_and(|next| !is_blank(next)) {
                    return Err(());
                }
            } else {
                word.push(byte);
            }
            match line.next_if(|next| !is_blank(next)) {
                Some(next) => byte = next,
                None => break,
            }
        }
        words.push(word);
    }
    Ok(Some(words))
}

/// Reads one request and advances `input` behind it; `None` if the request is incomplete, an error
/// if it can never become valid.
fn read_request(input: &mut &[u8]) -> Result<Option<Vec<Vec<u8>>>, ()> {
    const ARGUMENTS_MAX: i64 = 1 << 20;
    const VALUE_BYTES_MAX: i64 = 512 << 20;
    let mut rest = *input;
    let Some(count) = length(&mut rest, b'*', ARGUMENTS_MAX)? else { return Ok(None) };
    let mut words = Vec::new();
    for _ in 0..count.max(0) {
        let Some(len) = length(&mut rest, b'$', VALUE_BYTES_MAX)? else { return Ok(None) };
        let len = usize::try_from(len).map_err(|_| ())?;
        if rest.len() < len + 2 {
            return Ok(None);
        }
        if rest[len..len + 2] != *b"\r\n" {
            return Err(());
        }
        words.push(rest[..len].to_vec());
        rest = &rest[len + 2..];
    }
    *input = rest;
    Ok(Some(words))
}

/// Reads a marker and the number behind it.
fn length(input: &mut &[u8], marker: u8, max: i64) -> Result<Option<i64>, ()> {
    let Some((first, line)) = input.split_first() else { return Ok(None) };
    if *first != marker {
        return Err(());
    }
    let digits = line.iter().take_while(|byte| !matches!(byte, b'\r' | b'\n')).count();
    if digits >= 32 {
        return Err(());
    }
    match line[digits..] {
        [] | [b'\r'] => return Ok(None),
        [b'\r', b'\n', ..] => *input = &line[digits + 2..],
        _ => return Err(()),
    }
    let number = integer(&line[..digits]).ok_or(())?;
    if number > max { Err(()) } else { Ok(Some(number)) }
}

/// Parses a number that has exactly this spelling.
fn integer(text: &[u8]) -> Option<i64> {
    let text = std::str::from_utf8(text).ok()?;
    text.parse::<i64>().ok().filter(|number| number.to_string() == text)
}

/// Counts the lines in the output of the line protocol.
pub fn lines(output: &[u8]) -> Result<usize, String> {
    let mut count = 0;
    for line in output.split_inclusive(|byte| *byte == b'\n') {
        // Health checks that send CRLF get these two as in RESP.
        let is_status = matches!(line, b"+PONG\r\n" | b"+OK\r\n");
        if !is_status && (line.contains(&b'\r') || !line.ends_with(b"\n")) {
            return Err("output that is not made of lines".into());
        }
        count += 1;
    }
    Ok(count)
}

/// Counts the RESP replies in the output; the types of RESP3 are valid only with `three`.
pub fn resp_replies(mut output: &[u8], three: bool) -> Result<usize, String> {
    let mut count = 0;
    while !output.is_empty() {
        output = resp_reply(output, three, 0)?;
        count += 1;
    }
    Ok(count)
}

/// Returns the output behind its first reply.
fn resp_reply(output: &[u8], three: bool, depth: usize) -> Result<&[u8], String> {
    let end = output.windows(2).position(|two| two == b"\r\n").ok_or("a line without an end")?;
    let (line, rest) = (&output[..end], &output[end + 2..]);
    let (marker, text) = line.split_first().ok_or("an empty line")?;
    if text.iter().any(|byte| matches!(byte, b'\r' | b'\n')) {
        return Err("a line break within a line".into());
    }
    // The limit of the crate's own client, which must be able to read every reply.
    if depth > 16 {
        return Err("too deep".into());
    }
    let number = || integer(text).ok_or_else(|| format!("no number: {}", text.escape_ascii()));
    let len = || number().and_then(|n| usize::try_from(n).map_err(|_| format!("a length of {n}")));
    let items = match (marker, three) {
        (b'+' | b'-', _) => return Ok(rest),
        (b':', _) => return number().map(|_| rest),
        (b'$', _) if text == b"-1" => return Ok(rest),
        (b'_', true) if text.is_empty() => return Ok(rest),
        (b'#', true) if text == b"t" || text == b"f" => return Ok(rest),
        (b'$', _) | (b'=', true) => {
            let len = len()?;
            return match rest.get(len..len + 2) {
                Some(b"\r\n") => Ok(&rest[len + 2..]),
                _ => Err(format!("no string of {len} bytes")),
            };
        }
        (b'*', _) | (b'~' | b'>', true) => len()?,
        (b'%', true) => 2 * len()?,
        _ => return Err(format!("no reply begins with {}", line.escape_ascii())),
    };
    (0..items).try_fold(rest, |rest, _| resp_reply(rest, three, depth + 1))
}
