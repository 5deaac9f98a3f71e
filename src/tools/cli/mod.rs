//! `nodesync cli`: commands from the command line, from a pipe, or from a person at a prompt.
//!
//! | file | content |
//! |---|---|
//! | `args` | the flags, which are those of redis-cli |
//! | `session` | a session that goes on at another node when its own one dies |
//! | `shell` | the prompt: history, completion, hints |
//! | `catalogue` | what the node says of its commands |
//! | `live` | commands that go on until Ctrl-C |
//! | `print` | the forms of a reply |
//!
//! Left out: mass insertion, which is [`import`](crate::admin)'s, and scripts.

mod args;
mod catalogue;
mod live;
mod print;
mod session;
mod shell;

use std::io::{IsTerminal, Read, stdin, stdout};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::thread;

use nodesync_client::Reply;
use nodesync_node::config::CallError;
use nodesync_protocol::split_words;

use crate::stdio;
use crate::tools::exit::{IO, ToolError, USAGE, VIOLATION};
pub use args::CliArgs;
use print::{Format, is_page, printed};
use session::Session;

/// What is wrong with a line that has no words.
const UNBALANCED: &str = "a quote is not closed, or no space follows it";

/// Runs the tool. Returns the exit code of the process.
pub fn run(args: CliArgs) -> Result<u8, ToolError> {
    act(args).map(|()| 0)
}

fn act(args: CliArgs) -> Result<(), ToolError> {
    let info = args.connection_info().map_err(|error| (USAGE, error))?;
    let format = args.format(stdout().is_terminal());
    let interrupted = Arc::new(AtomicBool::new(false));
    let mut session = Session::new(info, Arc::clone(&interrupted));
    let mut words = args.words();
    // Sent as a command, a URL would come back in the error, with its password.
    if words.first().is_some_and(|word| word.windows(3).any(|part| part == b"://")) {
        return Err((USAGE, "a URL is not a command: write --node before it".into()));
    }
    if let Some(flag) = words.first().filter(|word| word.starts_with(b"-")) {
        // The value of `--flag=value` may be a password.
        let name = flag.split(|byte| *byte == b'=').next().unwrap_or_default();
        let text = format!("there is no flag {} (see --help)", String::from_utf8_lossy(name));
        return Err((USAGE, text));
    }
    if !words.is_empty() {
        if args.has_last_from_input {
            let mut last = Vec::new();
            stdin().read_to_end(&mut last).map_err(|error| (IO, error.to_string()))?;
            words.push(last);
        }
        return repeat(&args, || execute(&mut session, &words, format));
    }
    match stdin().is_terminal() {
        true => shell::run(session, format, interrupted),
        false => execute_lines(&mut session, format),
    }
}

/// Does it as often as the flags say, and stops at the first error.
fn repeat(args: &CliArgs, mut act: impl FnMut() -> Result<(), ToolError>) -> Result<(), ToolError> {
    let mut done = 0;
    loop {
        act()?;
        done += 1;
        if args.repeat == Some(done) {
            return Ok(());
        }
        thread::sleep(args.interval);
    }
}

/// Executes the lines of standard input. An error's text does not end them, as in redis-cli; a lost
/// connection does.
fn execute_lines(session: &mut Session, format: Format) -> Result<(), ToolError> {
    let mut failed = 0;
    for (at, line) in stdin().lines().enumerate() {
        let line = line.map_err(|error| (IO, error.to_string()))?;
        let words = split_words(&line).ok_or((VIOLATION, UNBALANCED.to_owned()));
        match words.and_then(|words| execute(session, &words, format)) {
            Err((VIOLATION, text)) => {
                eprintln!("line {}: {text}", at + 1);
                failed += 1;
            }
            result => result?,
        }
    }
    match failed {
        0 => Ok(()),
        1 => Err((VIOLATION, "a command has failed".into())),
        _ => Err((VIOLATION, format!("{failed} commands have failed"))),
    }
}

/// Executes a command and prints its reply.
fn execute(session: &mut Session, words: &[Vec<u8>], format: Format) -> Result<(), ToolError> {
    if words.is_empty() {
        return Ok(());
    }
    if live::kind(words).is_some() {
        return live::run(session, words, format, write).map_err(|text| (VIOLATION, text));
    }
    match session.call(words)? {
        Reply::Error(text) => Err((VIOLATION, CallError::reply(&text).to_string())),
        reply => {
            write(&shown(words, &reply, format));
            Ok(())
        }
    }
}

/// The reply to these words as it is printed: a page of text as it is.
fn shown(words: &[Vec<u8>], reply: &Reply, format: Format) -> Vec<u8> {
    match reply {
        Reply::Bulk(page) if is_page(words) && matches!(format, Format::Typed | Format::Raw) => {
            [page.trim_ascii_end(), b"\n"].concat()
        }
        _ => printed(reply, format),
    }
}

/// Writes to standard output. Ends the process if nobody reads it any more.
fn write(bytes: &[u8]) {
    if !stdio::print(bytes) {
        std::process::exit(stdio::exit_code(IO).into());
    }
}
