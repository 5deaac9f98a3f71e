//! The forms in which a reply is printed.

use nodesync_client::Reply;
use serde_json::{Map, Value};

/// A form of the output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// For people: each value with its type.
    Typed,
    /// The bytes of each value.
    Raw,
    /// Values between commas, texts in quotes.
    Csv,
    /// One line of JSON. A byte that is no part of a letter becomes `\u00HH`.
    Json,
}

/// Commands whose reply is a page of text.
const PAGES: [&[&str]; 9] = [
    &["INFO"],
    &["LOLWUT"],
    &["CLIENT", "LIST"],
    &["CLIENT", "INFO"],
    &["CLUSTER", "INFO"],
    &["CLUSTER", "NODES"],
    &["LATENCY", "DOCTOR"],
    &["LATENCY", "GRAPH"],
    &["MEMORY", "DOCTOR"],
];

/// True if a person wants to read the reply to this command as it is.
pub fn is_page(words: &[Vec<u8>]) -> bool {
    let is_named = |name: &&[&str]| {
        words.len() >= name.len()
            && name.iter().zip(words).all(|(name, word)| word.eq_ignore_ascii_case(name.as_bytes()))
    };
    PAGES.iter().any(is_named)
}

/// A reply with a line's end behind it.
pub fn printed(reply: &Reply, format: Format) -> Vec<u8> {
    let mut out = match format {
        Format::Typed => typed(reply, 0).into_bytes(),
        Format::Raw => raw(reply),
        Format::Csv => csv(reply).into_bytes(),
        Format::Json => json(reply).to_string().into_bytes(),
    };
    out.push(b'\n');
    out
}

/// A reply as redis-cli shows it on a terminal; `indent` is the width of what stands before it.
fn typed(reply: &Reply, indent: usize) -> String {
    let item = |at: usize, count: usize, mark: char, text: &dyn Fn(usize) -> String| {
        let width = count.to_string().len();
        let blanks = if at == 0 { 0 } else { indent };
        format!("{:blanks$}{:>width$}{mark} {}", "", at + 1, text(indent + width + 2))
    };
    match reply {
        Reply::Simple(text) | Reply::BigNumber(text) => text.clone(),
        Reply::Error(text) => format!("(error) {text}"),
        Reply::Integer(number) => format!("(integer) {number}"),
        Reply::Double(number) => format!("(double) {number}"),
        Reply::Boolean(is_true) => format!("({is_true})"),
        Reply::Bulk(bytes) => quoted(bytes),
        Reply::Nil => "(nil)".into(),
        Reply::Array(items) if items.is_empty() => "(empty array)".into(),
        Reply::Map(pairs) if pairs.is_empty() => "(empty map)".into(),
        Reply::Array(items) => {
            let lines = items
                .iter()
                .enumerate()
                .map(|(at, value)| item(at, items.len(), ')', &|indent| typed(value, indent)));
            lines.collect::<Vec<_>>().join("\n")
        }
        Reply::Map(pairs) => {
            let lines = pairs.iter().enumerate().map(|(at, (key, value))| {
                item(at, pairs.len(), '#', &|indent| {
                    format!("{} => {}", typed(key, indent), typed(value, indent))
                })
            });
            lines.collect::<Vec<_>>().join("\n")
        }
    }
}

/// Bytes in double quotes: letters as they are, all else in the escapes that a typed line has.
pub fn quoted(bytes: &[u8]) -> String {
    let mut out = String::from("\"");
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            match letter {
                '"' | '\\' => out.extend(['\\', letter]),
                '\n' => out.push_str("\\n"),
                '\r' => out.push_str("\\r"),
                '\t' => out.push_str("\\t"),
                _ if letter.is_control() => {
                    let bytes = letter.to_string().into_bytes();
                    out.extend(bytes.iter().map(|byte| format!("\\x{byte:02x}")));
                }
                _ => out.push(letter),
            }
        }
        out.extend(chunk.invalid().iter().map(|byte| format!("\\x{byte:02x}")));
    }
    out + "\""
}

/// The bytes of a reply, each value on a line of its own.
fn raw(reply: &Reply) -> Vec<u8> {
    let number = |text: String| text.into_bytes();
    match reply {
        Reply::Simple(text) | Reply::Error(text) | Reply::BigNumber(text) => text.clone().into(),
        Reply::Integer(value) => number(value.to_string()),
        Reply::Double(value) => number(value.to_string()),
        Reply::Boolean(value) => number(value.to_string()),
        Reply::Bulk(bytes) => bytes.clone(),
        Reply::Nil => Vec::new(),
        Reply::Array(items) => items.iter().map(raw).collect::<Vec<_>>().join(&b'\n'),
        Reply::Map(pairs) => {
            let lines = pairs.iter().map(|(key, value)| [raw(key), raw(value)].join(&b' '));
            lines.collect::<Vec<_>>().join(&b'\n')
        }
    }
}

fn csv(reply: &Reply) -> String {
    match reply {
        Reply::Simple(text) | Reply::Error(text) => quoted(text.as_bytes()),
        Reply::Bulk(bytes) => quoted(bytes),
        Reply::Nil => "NULL".into(),
        Reply::Array(items) => items.iter().map(csv).collect::<Vec<_>>().join(","),
        Reply::Map(pairs) => {
            let cells = pairs.iter().flat_map(|(key, value)| [csv(key), csv(value)]);
            cells.collect::<Vec<_>>().join(",")
        }
        _ => String::from_utf8_lossy(&raw(reply)).into_owned(),
    }
}

fn json(reply: &Reply) -> Value {
    match reply {
        Reply::Simple(text) | Reply::BigNumber(text) => text.as_str().into(),
        Reply::Error(text) => Map::from_iter([("error".into(), text.as_str().into())]).into(),
        Reply::Integer(number) => (*number).into(),
        Reply::Double(number) => (*number).into(),
        Reply::Boolean(is_true) => (*is_true).into(),
        Reply::Bulk(bytes) => letters(bytes).into(),
        Reply::Nil => Value::Null,
        Reply::Array(items) => items.iter().map(json).collect(),
        Reply::Map(pairs) => {
            let name = |key: &Reply| {
                String::from_utf8(raw(key)).unwrap_or_else(|text| letters(text.as_bytes()))
            };
            let fields = pairs.iter().map(|(key, value)| (name(key), json(value)));
            fields.collect::<Map<_, _>>().into()
        }
    }
}

/// A text; a byte that is no part of a letter is the letter with its number.
fn letters(bytes: &[u8]) -> String {
    let chunks = bytes.utf8_chunks();
    chunks.fold(String::new(), |mut text, chunk| {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|byte| char::from(*byte)));
        text
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_format_shows_nested_replies() {
        let text = |text: &str| Reply::Bulk(text.into());
        let nested = Reply::Array(vec![Reply::Integer(1), Reply::Nil, text("a\n\"é\"\x01")]);
        let pairs = Reply::Map(vec![(text("k"), Reply::Double(1.5))]);
        let reply = Reply::Array(vec![text("x"), nested, pairs, Reply::Bulk(vec![255])]);
        let cases = [
            (
                Format::Typed,
                "1) \"x\"\n2) 1) (integer) 1\n   2) (nil)\n   3) \"a\\n\\\"é\\\"\\x01\"\n\
                 3) 1# \"k\" => (double) 1.5\n4) \"\\xff\"\n",
            ),
            (Format::Csv, "\"x\",1,NULL,\"a\\n\\\"é\\\"\\x01\",\"k\",1.5,\"\\xff\"\n"),
            (Format::Json, "[\"x\",[1,null,\"a\\n\\\"é\\\"\\u0001\"],{\"k\":1.5},\"ÿ\"]\n"),
        ];
        for (format, expected) in cases {
            assert_eq!(String::from_utf8(printed(&reply, format)).unwrap(), expected);
        }
        assert_eq!(printed(&reply, Format::Raw), b"x\n1\n\na\n\"\xc3\xa9\"\x01\nk 1.5\n\xff\n");
    }

    #[test]
    fn pages_are_known_by_their_commands() {
        let is_page = |line: &str| is_page(&nodesync_protocol::split_words(line).unwrap());
        assert!(is_page("info server") && is_page("Client list TYPE normal"));
        assert!(!is_page("client") && !is_page("get info") && !is_page("client id"));
    }
}
