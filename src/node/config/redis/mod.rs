//! Lets a node start like Redis: with Redis's flags, with a redis.conf, or under the name
//! `redis-server`. Redis's settings, its *directives*, are translated into the node's own flags.
//!
//! | file | content |
//! |---|---|
//! | `syntax` | lines and flags to directives |
//! | `includes`, `input` | the files, and standard input |
//! | `translation` | directives to the flags of a node, by the table in `../directives.rs` |
//! | `defaults` | Redis's port, addresses and data |
//! | `image` | the variables of the container image |
//! | `line` | all sources of settings as one command line |
//! | `refused` | the words of a command line that clap has refused |
//!
//! With a redis.conf or under Redis's name, the node *stands in* for Redis: all flags are
//! directives, and Redis's defaults hold. Otherwise the node's own flags keep their meaning, so
//! that an added `--appendonly yes` neither moves the data nor opens the port.

mod defaults;
mod image;
mod includes;
mod input;
mod line;
mod refused;
mod syntax;
#[cfg(test)]
mod tests;
mod translation;

use std::ffi::{OsStr, OsString};
use std::path::Path;

use clap::Command;

use super::directives::rule;
use super::file::{self, Completed, complete, settings};
use super::place::is_file;
use super::values::BindAddress;
pub use image::password_variable;
use includes::ConfReader;
pub use input::standard_input;
pub use line::DEFAULT_ORIGIN;
use line::{CommandLineBuilder, StartCheck};
use syntax::{Directive, flag, flag_name, flags, lines};
use translation::Translation;

/// True if the program has been called by the name of Redis or Valkey.
pub fn is_redis_server(program: &OsStr) -> bool {
    let name = Path::new(program).file_name().unwrap_or_default();
    name == "redis-server" || name == "valkey-server"
}

/// Like [`complete`], for a command line that may also have Redis's flags and name a redis.conf.
///
/// # Errors
/// All problems, one on each line. If there is any, `check_start` adds the problems of a start.
#[doc(hidden)]
pub fn complete_redis<T>(
    command: &Command,
    words: &[OsString],
    is_redis_server: bool,
    check_start: StartCheck<T>,
) -> Result<Completed, String> {
    let first = words.first().map(|word| word.to_string_lossy()).unwrap_or_default();
    // NodeSync's tools start nodes by running their own executable, which may be named
    // `redis-server`. They put the port first, which Redis never has.
    let is_redis_server = is_redis_server && first.parse::<u16>().is_err();
    let has_file = names_file(&first, is_redis_server);
    let stands_in = is_redis_server || has_file || first == "-";
    // As in Redis, a dash is the first or the last word. It may also be the value of `--audit-log`.
    let (rest, has_input) = match &words[usize::from(has_file)..] {
        rest @ [.., flag, _] if flag == "--audit-log" && rest[0] != "-" => (rest, false),
        [dash, rest @ ..] | [rest @ .., dash] if stands_in && dash == "-" => (rest, true),
        rest => (rest, false),
    };
    let (theirs, own) = split(command, rest, stands_in);
    if theirs.is_empty() && !stands_in {
        return complete(command, &own);
    }
    let mut reader = ConfReader::default();
    if has_file && let Err(problem) = reader.read(Path::new(&words[0])) {
        reader.problems.push(problem);
    }
    if has_input {
        let lines = lines(Path::new("standard input"), input::read()?.into_bytes());
        lines.into_iter().for_each(|line| reader.add(line));
    }
    theirs.into_iter().for_each(|words| reader.add(flag(words)));
    let mut translation = Translation::new(command, &reader.directives);
    translation.problems.splice(0..0, reader.problems);
    let mut line = CommandLineBuilder::new(command, own, &translation);
    if stands_in {
        line.add_defaults(&translation);
    }
    line.add_data(&translation, stands_in);
    line.check(&translation, check_start);
    line.finish(reader.files)
}

/// For the fuzzer: the flags for the text of one redis.conf, without its includes.
///
/// # Errors
/// The problems.
#[doc(hidden)]
pub fn translate_redis_conf(command: &Command, text: &[u8]) -> Result<Vec<String>, Vec<String>> {
    let (mut directives, mut problems) = (Vec::new(), Vec::new());
    for line in lines(Path::new("redis.conf"), text.to_vec()) {
        match line {
            Ok(directive) => directives.push(directive),
            Err(problem) => problems.push(problem),
        }
    }
    let mut translation = Translation::new(command, &directives);
    problems.append(&mut translation.problems);
    let flags =
        translation.settings.iter().flat_map(|(name, setting)| line::words(name, &setting.values));
    if problems.is_empty() { Ok(flags.collect()) } else { Err(problems) }
}

/// True if the first word of a command line names a redis.conf.
fn names_file(word: &str, is_redis_server: bool) -> bool {
    // A URL may hold a password, which the message about a missing file would quote.
    let is_address = word.contains([':', '@']) && !Path::new(word).exists();
    let is_other = word.is_empty() || word.starts_with('-') || word.ends_with(".toml");
    (is_redis_server || is_file(word)) && !is_address && !is_other
}

/// Splits a command line into the flags that are Redis's directives, and all other words.
fn split<'a>(
    command: &Command,
    words: &'a [OsString],
    stands_in: bool,
) -> (Vec<&'a [OsString]>, Vec<OsString>) {
    let is_own = |name: &str| settings(command).any(|arg| file::name(arg) == name);
    let names: Vec<String> = flags(words).filter_map(flag_name).collect();
    let has_theirs = names.iter().any(|name| !is_own(name) && rule(name).is_some());
    let is_address = |word: &OsString| word.to_string_lossy().parse::<BindAddress>().is_ok();
    let is_list = |word: &OsString| word.to_string_lossy().trim().contains(' ');
    let is_directive = |flag: &&[OsString]| match flag_name(flag).as_deref() {
        None | Some("" | "config" | "help" | "version") => false,
        Some(_) if stands_in => true,
        Some("bind") if flag.get(2).is_some_and(is_address) => true,
        Some("bind") if flag.get(1).is_some_and(is_list) => true,
        Some("rename-command") if flag.len() > 2 => true,
        Some("aof-load-truncated" | "tls-protocols") => true,
        Some("latency-tracking-info-percentiles") if has_theirs => true,
        // "--requirepass a --save 1 1" in one word must not become a long password.
        Some(_) if syntax::flag(&flag[..1]).is_ok_and(|parsed| parsed.values.len() > 1) => true,
        Some("port") if names.iter().any(|name| name == "tls-port") => true,
        Some(name) if is_own(name) => false,
        // An unknown name among Redis's flags is reported together with their problems.
        Some(_) => has_theirs,
    };
    let (theirs, own): (Vec<_>, Vec<_>) = flags(words).partition(is_directive);
    (theirs, own.into_iter().flat_map(with_separate_value).collect())
}

/// Rewrites the single word "--maxmemory 1gb", which Redis accepts, into the form that clap needs.
fn with_separate_value(words: &[OsString]) -> Vec<OsString> {
    let is_flag = flag_name(words).is_some_and(|name| name.starts_with(char::is_alphabetic));
    let is_joined = is_flag && words[0].as_encoded_bytes().contains(&b' ');
    match flag(words) {
        Ok(Directive { name, values, .. }) if is_joined && words.len() == 1 => {
            vec![format!("--{name}={}", values.join(" ")).into()]
        }
        _ => words.to_vec(),
    }
}
