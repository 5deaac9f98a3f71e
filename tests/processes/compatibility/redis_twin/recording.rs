//! A conversation with Redis as a file of text.
//!
//! ```text
//! Redis 8.8.0 at 1798329000       the version, and the seconds since 1970
//!
//! pipeline                        the manner of an exchange
//! > RPUSH l 1..130 "" x{64}       a command
//! < :132                          its reply, with each type's character from RESP
//! > LRANGE l 0 3
//! < *4 $1..4
//! ```
//!
//! `1..130` stands for 130 words, and `x{64}` for 64 equal bytes. A word that is empty or has a
//! blank stands in quotes. Other unclear bytes are written as `\x0a`. `nil$` is RESP2's `$-1`, and
//! `nil*` its `*-1`.

use std::fmt::Write as _;

use super::connection::Manner;
use super::language::Words;
use super::recorder::Exchange;
use super::reply::Reply;

const MANNERS: [(Manner, &str); 7] = [
    (Manner::Pipeline, "pipeline"),
    (Manner::Scripts, "pipeline of scripts"),
    (Manner::Inspection, "inspection"),
    (Manner::Draw, "draw"),
    (Manner::Walk, "walk"),
    (Manner::Copy, "copy"),
    (Manner::Notified, "notified"),
];

/// The fewest successive numbers, and the fewest equal bytes, that are abbreviated.
const NUMBERS_MIN: usize = 4;
const BYTES_MIN: usize = 10;

#[derive(Debug, PartialEq)]
pub struct Recording {
    /// The version of the Redis that has replied.
    pub version: String,
    /// When it has replied, in seconds since 1970.
    pub time: i64,
    pub exchanges: Vec<Exchange>,
}

impl Recording {
    /// The file of the conversation in this version of RESP that is mostly about this group.
    pub fn path(group: &str, resp: u64) -> String {
        let folder = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/tests/processes/compatibility/redis_twin/recorded"
        );
        format!("{folder}/{group}.resp{resp}.txt")
    }

    pub fn read(path: &str) -> Recording {
        let text = std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{path}: {error}"));
        let mut blocks = text.split("\n\n");
        let head = blocks.next().and_then(|head| head.strip_prefix("Redis ")?.split_once(" at "));
        let (version, time) = head.expect("the first line names the version and the time");
        let exchanges = blocks.map(read_exchange).collect();
        Recording { version: version.into(), time: time.parse().unwrap(), exchanges }
    }

    pub fn write(mut self, path: &str) {
        self.exchanges.retain(|exchange| !exchange.commands.is_empty());
        let mut text = format!("Redis {} at {}\n", self.version, self.time);
        for Exchange { manner, commands, replies } in &self.exchanges {
            let (_, heading) = MANNERS.iter().find(|(it, _)| it == manner).expect("all are listed");
            writeln!(text, "\n{heading}").unwrap();
            for (command, reply) in commands.iter().zip(replies) {
                writeln!(text, "> {}\n< {}", line(command), line(&reply_words(reply))).unwrap();
            }
        }
        std::fs::write(path, text).unwrap();
        assert!(Recording::read(path) == self, "{path} does not hold what was recorded");
    }
}

fn read_exchange(block: &str) -> Exchange {
    let mut lines = block.lines();
    let heading = lines.next().expect("a heading");
    let (manner, _) = *MANNERS.iter().find(|(_, it)| *it == heading).expect("a known heading");
    let (mut commands, mut replies) = (Vec::new(), Vec::new());
    while let Some(command) = lines.next() {
        commands.push(read_line(command.strip_prefix("> ").expect("a command")));
        let reply = lines.next().and_then(|line| line.strip_prefix("< ")).expect("its reply");
        let mut words = read_line(reply).into_iter();
        replies.push(read_reply(&mut words));
        assert!(words.next().is_none(), "more than one reply: {reply}");
    }
    Exchange { manner, commands, replies }
}

/// A word for each string and number of a reply, and one with the length of each collection.
fn reply_words(reply: &Reply) -> Words {
    match reply {
        Reply::One(kind, text) => vec![[&[*kind as u8], &text[..]].concat()],
        Reply::Nil(kind) => vec![format!("nil{kind}").into()],
        Reply::Many(kind, items) => {
            let len = if *kind == '%' { items.len() / 2 } else { items.len() };
            let head = format!("{kind}{len}").into();
            [head].into_iter().chain(items.iter().flat_map(reply_words)).collect()
        }
    }
}

fn read_reply(words: &mut impl Iterator<Item = Vec<u8>>) -> Reply {
    let mut word = words.next().expect("the rest of the reply");
    if let [b'n', b'i', b'l', kind] = word[..] {
        return Reply::Nil(kind.into());
    }
    let kind = char::from(word.remove(0));
    let len = || str::from_utf8(&word).unwrap().parse::<usize>().expect("a length");
    let count = match kind {
        '*' | '~' | '>' => len(),
        '%' => 2 * len(),
        _ => return Reply::One(kind, word),
    };
    Reply::Many(kind, (0..count).map(|_| read_reply(words)).collect())
}

/// The number in `17` or `$17`, with the sign in front of it.
fn number(word: &[u8]) -> Option<(&'static str, u32)> {
    let word = str::from_utf8(word).ok()?;
    let (sign, digits) = word.strip_prefix('$').map_or(("", word), |digits| ("$", digits));
    let number: u32 = digits.parse().ok()?;
    // `01` and `+1` would come back as `1`.
    (number.to_string() == digits).then_some((sign, number))
}

fn line(words: &Words) -> String {
    let are_successive = |a: &Vec<u8>, b: &Vec<u8>| {
        number(a).zip(number(b)).is_some_and(|(a, b)| a.0 == b.0 && a.1.checked_add(1) == Some(b.1))
    };
    let mut parts = Vec::new();
    for run in words.chunk_by(are_successive) {
        match number(&run[0]).filter(|_| run.len() >= NUMBERS_MIN) {
            Some((sign, first)) => {
                parts.push(format!("{sign}{first}..{}", first as usize + run.len() - 1));
            }
            None => parts.extend(run.iter().map(|word| escaped(word))),
        }
    }
    parts.join(" ")
}

fn escaped(word: &[u8]) -> String {
    // Without quotes, two dots would be read as a range of numbers.
    let has_range = word.windows(2).any(|pair| pair == b"..");
    let needs_quotes = matches!(word, [] | [b'"', ..]) || word.contains(&b' ') || has_range;
    let (mut text, mut rest) = (String::new(), word);
    for run in word.chunk_by(|a, b| a == b) {
        rest = &rest[run.len()..];
        let is_plain = match run[0] {
            b'"' => !needs_quotes,
            b'{' => !rest.first().is_some_and(u8::is_ascii_digit),
            byte => matches!(byte, b' '..=b'~') && byte != b'\\',
        };
        let byte = if is_plain { char::from(run[0]).into() } else { format!("\\x{:02x}", run[0]) };
        text += &match run.len() {
            len @ BYTES_MIN.. => format!("{byte}{{{len}}}"),
            len => byte.repeat(len),
        };
    }
    if needs_quotes { format!("\"{text}\"") } else { text }
}

fn read_line(mut line: &str) -> Words {
    let mut words = Words::new();
    while !line.is_empty() {
        let quoted = line.strip_prefix('"').and_then(|rest| rest.split_once('"'));
        let (word, rest) = quoted.or(line.split_once(' ')).unwrap_or((line, ""));
        match word.split_once("..").filter(|_| quoted.is_none()) {
            Some((first, last)) => {
                let (sign, first) = number(first.as_bytes()).expect("the start of a range");
                let last: u32 = last.parse().expect("the end of a range");
                words.extend((first..=last).map(|number| format!("{sign}{number}").into()));
            }
            None => words.push(unescaped(word)),
        }
        line = rest.trim_start();
    }
    words
}

fn unescaped(mut text: &str) -> Vec<u8> {
    let mut word = Vec::new();
    while let Some(at) = text.find(['\\', '{']) {
        word.extend_from_slice(&text.as_bytes()[..at]);
        if let Some(rest) = text[at..].strip_prefix("\\x") {
            word.push(u8::from_str_radix(&rest[..2], 16).expect("two hexadecimal digits"));
            text = &rest[2..];
        } else if !text[at + 1..].starts_with(|next: char| next.is_ascii_digit()) {
            word.push(b'{');
            text = &text[at + 1..];
        } else {
            let (count, rest) = text[at + 1..].split_once('}').expect("a closing brace");
            let byte = word.pop().expect("a byte to repeat");
            word.extend(std::iter::repeat_n(byte, count.parse().expect("a count")));
            text = rest;
        }
    }
    word.extend_from_slice(text.as_bytes());
    word
}
