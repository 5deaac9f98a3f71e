//! Finds the words of a command line that a clap error is about. Clap stops at its first mistake,
//! so the caller removes those words and parses again to find the next.

use std::ffi::OsString;
use std::ops::Range;

use clap::error::ContextKind;

/// The long name of the refused flag, whose value may also come from a variable.
pub fn flag_name(error: &clap::Error) -> Option<String> {
    // In a conflict of the peers with `--join`, the flag may be on either side.
    [ContextKind::InvalidArg, ContextKind::PriorArg].into_iter().find_map(|kind| {
        let usage = error.get(kind)?.to_string();
        Some(usage.split(' ').next()?.strip_prefix("--")?.to_owned())
    })
}

/// The words of the first flag with this name, and of its value.
pub fn find_flag(words: &[OsString], name: &str) -> Option<Range<usize>> {
    let flag = format!("--{name}");
    let is_flag = |word: &str| {
        word.split('=').next() == Some(&*flag) || name == "port" && word.starts_with("-p")
    };
    let at = words.iter().position(|word| is_flag(&word.to_string_lossy()))?;
    let value_follows = (words[at] == *flag || words[at] == "-p")
        && words.get(at + 1).is_some_and(|next| !starts_with(next, "--"));
    Some(at..at + 1 + usize::from(value_follows))
}

/// The words of a refused positional argument, or of an unknown short flag.
pub fn find_stray(words: &[OsString], error: &clap::Error) -> Option<Range<usize>> {
    let at = if let Some(value) = error.get(ContextKind::InvalidValue) {
        let value = value.to_string();
        words.iter().position(|word| *word == *value)?
    } else {
        let flag = error.get(ContextKind::InvalidArg)?.to_string();
        words.iter().position(|word| starts_with(word, &flag))?
    };
    // After a flag, the next words may be parts of a password, which further errors would quote.
    let follows_flag = words[..=at].iter().any(|word| starts_with(word, "-"));
    let rest = words[at + 1..].iter().take_while(|word| follows_flag && !starts_with(word, "--"));
    Some(at..at + 1 + rest.count())
}

fn starts_with(word: &OsString, prefix: &str) -> bool {
    word.as_encoded_bytes().starts_with(prefix.as_bytes())
}
