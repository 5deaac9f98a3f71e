//! The prompt: a line is completed by Tab, its missing arguments stand behind it, and the history
//! lasts, but for lines with passwords.

use std::borrow::Cow;
use std::io::stdout;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anstream::{AutoStream, ColorChoice};
use nodesync_protocol::split_words;
use rustyline::completion::Completer;
use rustyline::error::ReadlineError;
use rustyline::highlight::Highlighter;
use rustyline::hint::Hinter;
use rustyline::history::FileHistory;
use rustyline::validate::Validator;
use rustyline::{ColorMode, CompletionType, Config, Context, Editor, Helper};

use super::catalogue::Catalogue;
use super::print::Format;
use super::session::{Held, Session};
use super::{UNBALANCED, live, shown, write};
use crate::tools::exit::{IO, ToolError};

const WELCOME: &str = "`help` lists what you can do here, Tab completes, Ctrl-D exits.";

const HELP: &str = "\
  help COMMAND     what a command does, and its arguments
  help @GROUP      the commands of a group, such as @hash; `help @` lists the groups
  changes          shows the changes of keys as they happen; `changes match user:*` some of them
  subscribe NAME   shows the messages of a channel
  monitor          shows the commands that the node receives
  quit             exits, as Ctrl-D does; Ctrl-C stops a running command
All other lines are commands for the cluster, such as: set greeting hello ex 60
";

/// The exit code of a process that SIGTERM has ended.
const TERMINATED: i32 = 128 + 15;

/// A command that takes longer shows its time.
const SLOW: Duration = Duration::from_millis(500);

/// Reads and executes lines until the user has enough.
pub fn run(
    mut session: Session,
    format: Format,
    interrupted: Arc<AtomicBool>,
) -> Result<(), ToolError> {
    let failed = |error: &dyn std::fmt::Display| (IO, error.to_string());
    let is_typing = Arc::new(AtomicBool::new(false));
    let is_idle = Arc::clone(&is_typing);
    // At the prompt Ctrl-C is a key like others, so a signal there is one that ends the program.
    let signalled = move || match is_idle.load(Ordering::Relaxed) {
        true => std::process::exit(TERMINATED),
        false => interrupted.store(true, Ordering::Relaxed),
    };
    ctrlc::set_handler(signalled).map_err(|error| failed(&error))?;
    let has_colours = AutoStream::choice(&stdout()) != ColorChoice::Never;
    let config = Config::builder()
        .completion_type(CompletionType::List)
        .color_mode(if has_colours { ColorMode::Enabled } else { ColorMode::Disabled })
        .history_ignore_space(true)
        .build();
    let mut editor: Editor<Assistant, FileHistory> =
        Editor::with_config(config).map_err(|error| failed(&error))?;
    editor.set_helper(Some(Assistant::default()));
    let history = history_file();
    if let Some(file) = &history {
        // There is none at the first time.
        let _ = editor.load_history(file);
    }
    say(WELCOME);
    loop {
        let prompt = prompt(&mut session, editor.helper_mut());
        is_typing.store(true, Ordering::Relaxed);
        let line = editor.readline(&prompt);
        is_typing.store(false, Ordering::Relaxed);
        match line {
            Ok(line) if matches!(line.trim(), "quit" | "exit") => break,
            Ok(line) => {
                if !has_secret(&line) {
                    editor.add_history_entry(&line).map_err(|error| failed(&error))?;
                }
                let catalogue = editor.helper().map(|assistant| &assistant.catalogue);
                execute(&mut session, &line, format, catalogue);
            }
            Err(ReadlineError::Interrupted) => {}
            Err(ReadlineError::Eof) => break,
            Err(error) => return Err(failed(&error)),
        }
    }
    match history.map(|file| editor.save_history(&file)) {
        Some(Err(error)) => Err((IO, format!("cannot save the history: {error}"))),
        _ => Ok(()),
    }
}

/// Where the history is kept: NODESYNC_HISTORY, or a file at home. An empty name keeps none.
fn history_file() -> Option<PathBuf> {
    let file = match std::env::var_os("NODESYNC_HISTORY") {
        Some(file) => PathBuf::from(file),
        None => std::env::home_dir()?.join(".nodesync_history"),
    };
    Some(file).filter(|file| !file.as_os_str().is_empty())
}

/// True if a password may stand in the line.
fn has_secret(line: &str) -> bool {
    let line = line.trim_start().to_ascii_lowercase();
    let first = line.split_whitespace().next().unwrap_or_default().trim_matches(['"', '\'']);
    matches!(first, "auth" | "acl" | "hello" | "migrate")
        || ["requirepass", "masterauth"].iter().any(|name| line.contains(name))
}

/// The prompt: where the session is, the node's role, and an open transaction. Connects if need be.
fn prompt(session: &mut Session, assistant: Option<&mut Assistant>) -> String {
    let is_in_transaction = session.held() == Some(Held::Transaction);
    let state = if session.has_lost_it() {
        " (transaction lost)".into()
    } else if is_in_transaction {
        " (transaction)".into()
    } else {
        session.begin();
        match session.role() {
            Ok(Some(role)) => {
                if let Some(assistant) = assistant {
                    assistant.has_warned = false;
                    if assistant.catalogue.is_empty() {
                        let docs = session.call(&["COMMAND", "DOCS"]);
                        assistant.catalogue = docs.as_ref().map(Catalogue::new).unwrap_or_default();
                    }
                }
                format!(" ({role})")
            }
            // It does not say so without a password.
            Ok(None) => String::new(),
            Err((_, text)) => {
                // A command has said so already.
                if assistant
                    .is_some_and(|assistant| !std::mem::replace(&mut assistant.has_warned, true))
                {
                    say(&text);
                }
                " (not connected)".into()
            }
        }
    };
    match session.database() {
        0 => format!("{}{state}> ", session.address()),
        database => format!("{}[{database}]{state}> ", session.address()),
    }
}

/// Writes a line. A terminal that is gone ends the process.
fn say(line: &str) {
    write(format!("{line}\n").as_bytes());
}

fn execute(session: &mut Session, line: &str, format: Format, catalogue: Option<&Catalogue>) {
    let Some(words) = split_words(line) else { return say(&format!("(error) {UNBALANCED}")) };
    let Some(name) = words.first() else { return };
    if name.eq_ignore_ascii_case(b"help") {
        let topic = words[1..].iter().map(|word| String::from_utf8_lossy(word).into_owned());
        let topic: Vec<String> = topic.collect();
        return match catalogue.filter(|_| !topic.is_empty()) {
            Some(catalogue) => write(catalogue.help(&topic).as_bytes()),
            None => write(HELP.as_bytes()),
        };
    }
    session.begin();
    if live::kind(&words).is_some() {
        if let Err(text) = live::run(session, &words, format, write) {
            say(&format!("(error) {text}"));
        }
        return;
    }
    let begun = Instant::now();
    match session.call(&words) {
        Ok(reply) => write(&shown(&words, &reply, format)),
        Err((_, text)) => say(&text),
    }
    if begun.elapsed() > SLOW {
        say(&format!("({:.2} s)", begun.elapsed().as_secs_f64()));
    }
}

/// What rustyline asks while a line is typed.
#[derive(Default)]
struct Assistant {
    catalogue: Catalogue,
    /// The user knows that no node answers.
    has_warned: bool,
}

impl Helper for Assistant {}
impl Validator for Assistant {}

impl Completer for Assistant {
    type Candidate = String;

    fn complete(
        &self,
        line: &str,
        at: usize,
        _: &Context,
    ) -> rustyline::Result<(usize, Vec<String>)> {
        Ok((0, self.catalogue.completions(&line[..at])))
    }
}

impl Hinter for Assistant {
    type Hint = String;

    fn hint(&self, line: &str, at: usize, _: &Context) -> Option<String> {
        let words: Vec<String> = line.split_whitespace().map(String::from).collect();
        let hint = self.catalogue.hint(&words).filter(|_| at == line.len())?;
        Some(if line.ends_with(' ') { hint } else { format!(" {hint}") })
    }
}

impl Highlighter for Assistant {
    fn highlight_hint<'h>(&self, hint: &'h str) -> Cow<'h, str> {
        format!("\x1b[2m{hint}\x1b[0m").into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_with_passwords_are_known() {
        for line in [
            "auth x",
            " AUTH a b",
            "hello 3 auth a b",
            "ACL SETUSER a >b",
            "config set requirepass x",
            "config set masterauth x",
        ] {
            assert!(has_secret(line), "{line}");
        }
        assert!(!has_secret("set auth x") && !has_secret(""));
    }
}
