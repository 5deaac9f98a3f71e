//! A command to measure, such as `HSET {key} {random:10} {value}`: its words, and the placeholders
//! in them.
//!
//! Its keys must be placeholders, so that a load on a live cluster writes keys of its own alone,
//! and can remove them.

use std::str::FromStr;

use nodesync_commands::table::Args;
use nodesync_protocol::command::{Handler, find};
use nodesync_protocol::{RequestKeys, split_words};

/// What other load generators call the placeholders.
const FOREIGN: [(&str, &str); 3] =
    [("__key__", "{key}"), ("__data__", "{value}"), ("__rand_int__", "{random:1000000}")];

/// A command with placeholders.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandTemplate {
    /// As it was typed.
    pub text: String,
    /// Its words.
    pub words: Vec<Vec<Piece>>,
    /// True if it can change its keys.
    pub writes: bool,
}

/// A part of a word.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Piece {
    /// These bytes.
    Text(Vec<u8>),
    /// A key of the run.
    Key,
    /// A value of the size that the plan says.
    Value,
    /// A random number below this one.
    Random(u64),
    /// The number of the request.
    Count,
}

impl CommandTemplate {
    /// Sets a key to a value.
    pub fn set() -> CommandTemplate {
        "SET {key} {value}".parse().expect("the table has SET")
    }

    /// Sets this many keys.
    pub fn mset(keys: usize) -> CommandTemplate {
        let text = format!("MSET{}", " {key} {value}".repeat(keys));
        text.parse().expect("the table has MSET")
    }

    /// Returns the value of a key.
    pub fn get() -> CommandTemplate {
        "GET {key}".parse().expect("the table has GET")
    }

    /// The name of the command, in upper case.
    pub fn name(&self) -> String {
        match self.words.first().map(Vec::as_slice) {
            Some([Piece::Text(name)]) => String::from_utf8_lossy(name).to_ascii_uppercase(),
            _ => String::new(),
        }
    }

    /// True for a write that goes through the log in an eventual session too: all but blind ones.
    pub fn is_always_strong(&self) -> bool {
        self.writes && self.is_blind_write() != Some(true)
    }

    /// True if its result does not depend on stored values. `None` unless it is a store command.
    fn is_blind_write(&self) -> Option<bool> {
        let sample = |piece: &Piece| match piece {
            Piece::Text(text) => text.clone(),
            _ => b"1".to_vec(),
        };
        let words: Vec<Vec<u8>> =
            self.words.iter().map(|word| word.iter().flat_map(sample).collect()).collect();
        let (request, spans) = Args::join(&words)?;
        let Handler::Store(parse) = find(words.first()?)?.handler else { return None };
        Some(parse(Args::new(&request, &spans)).ok()?.command.is_blind_write())
    }

    /// Number of pieces of this kind.
    pub fn count(&self, kind: &Piece) -> usize {
        self.words.iter().flatten().filter(|piece| *piece == kind).count()
    }
}

impl FromStr for CommandTemplate {
    type Err = String;

    fn from_str(text: &str) -> Result<CommandTemplate, String> {
        if let Some((foreign, own)) = FOREIGN.iter().find(|(foreign, _)| text.contains(foreign)) {
            return Err(format!("write {own} for {foreign}"));
        }
        let typed = split_words(text).ok_or("a quote is not closed, or stands within a word")?;
        let words = typed.iter().map(|word| pieces(word)).collect::<Result<_, String>>()?;
        let reach = RequestKeys::of(&typed)?;
        if let Some(key) = reach.keys.iter().find(|key| **key != b"{key}") {
            let key = String::from_utf8_lossy(key);
            return Err(format!(
                "write {{key}} for the key '{key}': a load has keys of its own (--keys 1: just one)"
            ));
        }
        Ok(CommandTemplate { text: text.trim().into(), words, writes: reach.writes })
    }
}

/// The parts of a word. Braces around anything but a name stand for themselves, as in JSON.
fn pieces(word: &[u8]) -> Result<Vec<Piece>, String> {
    let (mut pieces, mut text, mut rest) = (Vec::new(), Vec::new(), word);
    while let Some((first, behind)) = rest.split_first() {
        let end = behind.iter().position(|byte| !is_of_name(*byte)).filter(|end| *end > 0);
        let name = end.filter(|end| *first == b'{' && behind[*end] == b'}');
        let Some(end) = name else {
            text.push(*first);
            rest = behind;
            continue;
        };
        if !text.is_empty() {
            pieces.push(Piece::Text(std::mem::take(&mut text)));
        }
        pieces.push(placeholder(&String::from_utf8_lossy(&behind[..end]))?);
        rest = &behind[end + 1..];
    }
    if !text.is_empty() {
        pieces.push(Piece::Text(text));
    }
    Ok(pieces)
}

fn is_of_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b':' | b'_' | b'-')
}

fn placeholder(name: &str) -> Result<Piece, String> {
    let limit = name.strip_prefix("random:").and_then(|limit| limit.parse().ok());
    match name {
        "key" => Ok(Piece::Key),
        "value" => Ok(Piece::Value),
        "count" => Ok(Piece::Count),
        _ => limit.filter(|limit| *limit > 0).map(Piece::Random).ok_or_else(|| {
            format!("{{{name}}} is none of {{key}}, {{value}}, {{count}} and {{random:1000}}")
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_have_texts_and_placeholders() {
        let line = "zadd {key} {count} \"a {random:9}{value}\" '{\"b\":{count}}'";
        let template: CommandTemplate = line.parse().unwrap();
        let text = |text: &str| Piece::Text(text.into());
        let words = [
            vec![text("zadd")],
            vec![Piece::Key],
            vec![Piece::Count],
            vec![text("a "), Piece::Random(9), Piece::Value],
            vec![text("{\"b\":"), Piece::Count, text("}")],
        ];
        assert_eq!((&*template.name(), &template.words[..]), ("ZADD", &words[..]));
        assert!(template.writes && !CommandTemplate::get().writes);
        assert_eq!((template.count(&Piece::Key), template.count(&Piece::Count)), (1, 2));
        let script: CommandTemplate = "EVAL 'return {KEYS[1]}' 1 {key}".parse().unwrap();
        assert!(script.writes && script.words[1] == [text("return {KEYS[1]}")]);
        let empty: CommandTemplate = "SET {key} ''".parse().unwrap();
        assert_eq!(empty.words[2], []);
    }

    #[test]
    fn only_blind_writes_can_be_eventual() {
        let is_always_strong =
            |line: &str| line.parse::<CommandTemplate>().unwrap().is_always_strong();
        for line in ["INCR {key}", "SET {key} {value} NX", "EVAL 'return 1' 1 {key}"] {
            assert!(is_always_strong(line), "{line}");
        }
        for line in ["set {key} {value} EX 1{random:9}", "DEL {key}", "HGET {key} field"] {
            assert!(!is_always_strong(line), "{line}");
        }
    }

    #[test]
    fn mistakes_are_named() {
        for (line, wanted) in [
            ("", "no command"),
            ("HSETT {key} f v", "no command 'HSETT'"),
            ("HSET {key} f", "wrong number of arguments"),
            ("HSET {key} f 'v", "quote"),
            ("HSET {kye} f v", "{kye} is none of {key}"),
            ("HSET {key} f {random}", "{random} is none of"),
            ("HSET {key} f {random:0}", "{random:0} is none of"),
            ("HSET theirs f v", "write {key} for the key 'theirs'"),
            ("RENAME {key} {key}:new", "write {key} for the key '{key}:new'"),
            ("LPUSH {key} __rand_int__", "write {random:1000000} for __rand_int__"),
            ("LMPOP {random:2} a b LEFT", "number of keys"),
            ("FLUSHALL", "more than the keys"),
        ] {
            let error = line.parse::<CommandTemplate>().expect_err(line);
            assert!(error.contains(wanted), "{line}: {error}");
        }
    }
}
