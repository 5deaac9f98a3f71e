//! Parses the lines of a redis.conf and the flags of `redis-server` into directives: a name, its
//! values, and its origin for error messages. This file knows only the syntax, not the meanings.

use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};

use nodesync_client::tls::as_utf8;
use nodesync_protocol::{parse_bytes, split_words};

use crate::config::values::millis;

/// Where a directive was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A file, and a line from 1.
    File(PathBuf, usize),
    CommandLine,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::File(file, line) => write!(f, "{}, line {line}", file.display()),
            Origin::CommandLine => f.write_str("the command line"),
        }
    }
}

/// A setting in Redis's words.
#[derive(Clone)]
pub struct Directive {
    /// The name, in lower case.
    pub name: String,
    pub values: Vec<String>,
    pub origin: Origin,
}

impl Directive {
    /// The value of a directive that takes one.
    pub fn value(&self) -> Result<&str, String> {
        match &self.values[..] {
            [value] => Ok(value),
            [] => Err("the value is missing".into()),
            _ => Err("it takes one value: quote blanks, and give a comment its own line".into()),
        }
    }

    /// The single value, or a size or time whose unit is a word of its own, such as `7 days`.
    pub fn quantity(&self) -> Result<String, String> {
        let text = self.values.join(" ");
        let is_quantity = parse_bytes(&text).is_some() || millis(&text).is_ok();
        if is_quantity { Ok(text) } else { self.value().map(String::from) }
    }

    /// A message about this directive. It does not quote the values, which may be secrets.
    pub fn problem(&self, text: &str) -> String {
        format!("{}: {}: {text}", self.origin, self.name)
    }
}

/// The directive or the mistake in each line of a file, in any encoding that an editor saves.
pub fn lines(file: &Path, bytes: Vec<u8>) -> Vec<Result<Directive, String>> {
    let text = as_utf8(bytes);
    // UTF-16 without its byte order mark, or a file of data.
    if text.contains(&0) {
        return vec![Err(format!("{} is not UTF-8 text: save it as UTF-8", file.display()))];
    }
    // Comments may be in any encoding. If a lone CR ended no line, one comment would hide the file.
    let text = String::from_utf8_lossy(&text);
    let lines = text.lines().flat_map(|line| line.split('\r'));
    // A file that was concatenated from several files has all their byte order marks.
    let lines = lines.map(|line| line.trim_start_matches('\u{FEFF}').trim_ascii());
    let active = (1..).zip(lines).filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    active.map(|(number, text)| line(text, Origin::File(file.to_owned(), number))).collect()
}

fn line(text: &str, origin: Origin) -> Result<Directive, String> {
    let Some(words) = split_words(text) else {
        return Err(format!("{origin}: a quote is not closed, or no blank follows it"));
    };
    let words: Result<Vec<String>, _> = words.into_iter().map(String::from_utf8).collect();
    let words = words.ok().filter(|_| !text.contains(char::REPLACEMENT_CHARACTER));
    let mut words = words.ok_or_else(|| not_utf8(&origin))?.into_iter();
    let name = words.next().unwrap_or_default().to_ascii_lowercase();
    Ok(Directive { name, values: words.collect(), origin })
}

fn not_utf8(origin: &Origin) -> String {
    format!("{origin}: a value is not UTF-8 text")
}

/// Splits a command line before each flag. A value may begin with one dash: `-1`, `-::1`, `-@all`.
pub fn flags(words: &[OsString]) -> impl Iterator<Item = &[OsString]> {
    words.chunk_by(|_, next| {
        let next = next.as_encoded_bytes();
        !next.starts_with(b"--") && !matches!(next, b"-h" | b"-p" | b"-V")
    })
}

/// The name of one of the [`flags`], in lower case.
pub fn flag_name(flag: &[OsString]) -> Option<String> {
    let word = flag[0].to_string_lossy();
    word.strip_prefix("--")?.split(['=', ' ']).next().map(str::to_ascii_lowercase)
}

/// The directive of one of the [`flags`].
pub fn flag(flag: &[OsString]) -> Result<Directive, String> {
    let origin = Origin::CommandLine;
    let words: Option<Vec<&str>> = flag.iter().map(|word| word.to_str()).collect();
    let words = words.ok_or_else(|| not_utf8(&origin))?;
    let first = words[0].trim_start_matches('-');
    let mut directive = match first.split_once('=') {
        Some((name, value)) if !name.contains(' ') => {
            Directive { name: name.to_ascii_lowercase(), values: vec![value.into()], origin }
        }
        // Compose files often have a name and its values in one word: "--save 60 1".
        _ => line(first, origin)?,
    };
    directive.values.extend(words[1..].iter().map(|word| String::from(*word)));
    Ok(directive)
}
