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

use std::io::{BufRead, IsTerminal, Read, stdin, stdout};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::thread;

use nodesync_client::Reply;
use nodesync_node::config::CallError;
use nodesync_protocol::framing::inline::unquote;

use crate::stdio;
use crate::tools::exit::{IO, ToolError, USAGE, VIOLATION};
pub use args::CliArgs;
use print::{Format, is_page, printed};
use session::{Held, Session};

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
    for (at, line) in stdin().lock().split(b'\n').enumerate() {
        let line = line.map_err(|error| (IO, error.to_string()));
        let words = line.and_then(|line| words_of(line).ok_or((VIOLATION, UNBALANCED.to_owned())));
        match words.and_then(|words| execute(session, &words, format)) {
            Err((VIOLATION, text)) => {
                eprintln!("line {}: {text}", at + 1);
                failed += 1;
            }
            result => result.map_err(|(code, text)| (code, format!("line {}: {text}", at + 1)))?,
        }
    }
    if session.held() == Some(Held::Transaction) {
        return Err((VIOLATION, "the input ends before EXEC: the transaction was not done".into()));
    }
    match failed {
        0 => Ok(()),
        1 => Err((VIOLATION, "a command has failed".into())),
        _ => Err((VIOLATION, format!("{failed} commands have failed"))),
    }
}

/// The words of a line, which may hold any bytes. `None` if its quotes are unbalanced.
fn words_of(mut line: Vec<u8>) -> Option<Vec<Vec<u8>>> {
    let mut spans = Vec::new();
    unquote(&mut line, &mut spans)?;
    Some(spans.into_iter().map(|span| span.of(&line).to_vec()).collect())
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
            match reply {
                Reply::Array(replies) if words[0].eq_ignore_ascii_case(b"EXEC") => {
                    check_transaction(&replies)
                }
                _ => Ok(()),
            }
        }
    }
}

/// Fails if a command of a transaction has failed. EXEC itself succeeds then, and undoes nothing.
fn check_transaction(replies: &[Reply]) -> Result<(), ToolError> {
    let errors = (1..).zip(replies).filter_map(|(number, reply)| {
        Some(format!("command {number} of the transaction: {}", reply.error()?))
    });
    let errors: Vec<String> = errors.collect();
    if errors.is_empty() { Ok(()) } else { Err((VIOLATION, errors.join("; "))) }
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
