//! The command line of `nodesync`: the flags of a node, and every other command beside them.
//!
//! `clap` makes all texts of it: help, errors, completions and manual pages. What a command does is
//! elsewhere: in [`admin`](nodesync::admin) and [`tools`](nodesync::tools).

use std::ffi::OsString;
#[cfg(feature = "tools")]
use std::path::{Path, PathBuf};

use clap::builder::Resettable;
use clap::{Arg, CommandFactory, FromArgMatches, Subcommand};
use nodesync::admin::{AdminCommand, check_all, fill_omitted_file};
use nodesync::config::{
    GivenSettings, NodeArgs, complete, complete_redis, explained, is_redis_server,
    without_empty_variables, without_secrets,
};
use nodesync::node::full_version;
use nodesync::stdio::{self, complain};
#[cfg(feature = "console")]
use nodesync::tools::Tool;
use nodesync::types::RedisVersion;

/// The flags that `-h` shows; `--help` shows all.
const FIRST_FLAGS: [&str; 8] =
    ["PORT", "PEER", "config", "join", "dir", "bind", "advertise", "requirepass_file"];

/// The commands in the order of the help: everyday use, then data, then tests.
const COMMAND_ORDER: [&str; 25] = [
    "up",
    "cli",
    "status",
    "top",
    "doctor",
    "cluster",
    "config",
    "member",
    "slots",
    "backup",
    "restore",
    "archive",
    "check",
    "recover",
    "export",
    "import",
    "migrate",
    "compare",
    "fixture",
    "bench",
    "verify",
    "sim",
    "lab",
    "completions",
    "man",
];

const AFTER_HELP: &str = "\
A node also takes each setting of CONFIG SET as a flag, Redis's flags, and a redis.conf first.
Each flag is also a variable, NODESYNC_<FLAG>, and a key in the file of --config.
-h shows the first flags, --help all, and `nodesync help COMMAND` those of a command.";

/// The commands that only the feature `tools` has.
#[cfg(not(feature = "tools"))]
const LEFT_OUT: [&str; 7] = ["bench", "completions", "fixture", "lab", "man", "sim", "verify"];

/// The wish of a command line.
pub enum Wish {
    /// To run a node, which first logs these warnings about its settings.
    Node(Box<NodeArgs>, Vec<String>),
    /// Another command.
    Command(Box<Command>),
}

/// The commands beside a node.
#[derive(Debug, Subcommand)]
pub enum Command {
    #[command(flatten)]
    Admin(AdminCommand),

    #[cfg(feature = "console")]
    #[command(flatten)]
    Tool(Tool),

    /// Prints the completion script for a shell
    #[cfg(feature = "tools")]
    #[command(after_help = "Examples (create the directory first):
  nodesync completions bash > ~/.local/share/bash-completion/completions/nodesync
  nodesync completions fish > ~/.config/fish/completions/nodesync.fish
  nodesync completions zsh > ~/.zfunc/_nodesync    # a directory in $fpath")]
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },

    /// Writes the manual pages into a directory
    #[cfg(feature = "tools")]
    #[command(after_help = "Example:\n  nodesync man ~/.local/share/man/man1")]
    Man {
        /// An existing directory
        dir: PathBuf,
    },
}

/// Reads a command line; `words` begin with the program's name. Help and mistakes end the process,
/// with the exit codes of clap.
///
/// # Errors
/// A file with settings or a flag of Redis is no good: a message for the operator.
pub fn read(mut words: Vec<OsString>) -> Result<Wish, String> {
    let is_redis = words.first().is_some_and(|program| is_redis_server(program));
    if is_redis && words.get(1).is_some_and(|word| word == "-v" || word == "--version") {
        // Test fixtures read the version from this form.
        let (redis, own) = (RedisVersion::DEFAULT, full_version());
        stdio::print(format!("Redis server v={redis} is nodesync {own}\n"));
        std::process::exit(stdio::exit_code(0).into());
    }
    // Clap's own short help would make `--help` spread each flag over several lines.
    let is_brief = words.len() <= 1 || words[1] == "-h";
    let line = if is_brief { with_first_flags_only(whole()) } else { whole() };
    fill_omitted_file(&line, &mut words);
    let (named, at) = named_by(&line, &words);
    let name = words.get(1).filter(|_| at == 1).map(|word| word.to_string_lossy());
    #[cfg(not(feature = "tools"))]
    if let Some(name) = name.as_ref().filter(|name| LEFT_OUT.contains(&&***name)) {
        let text = format!("this quick build has no `{name}`: `cargo install --path .` adds it\n");
        clap::Error::raw(clap::error::ErrorKind::InvalidSubcommand, text).exit();
    }
    if !is_redis && name.is_some_and(|name| is_name(&name)) {
        // Neither a port nor a flag. Without the place of a port, clap suggests a command.
        let commands = Command::augment_subcommands(clap::Command::new("nodesync"));
        commands.subcommand_required(true).get_matches_from(&words);
    }
    let (mut note, mut warnings, mut given) = (None, Vec::new(), None);
    let is_node = named.get_arguments().any(|arg| arg.get_id() == "config");
    if is_node {
        let rest = &words[at.min(words.len())..];
        let completed = if at == 1 {
            complete_redis(named, rest, is_redis, check_all)?
        } else {
            complete(named, rest)?
        };
        given = GivenSettings::new(rest, is_redis, &completed);
        (note, warnings) = (completed.note(), completed.notes);
        words.truncate(at);
        words.extend(completed.words);
    }
    let read = parse(&line, &words).map(|wish| match wish {
        Wish::Node(mut args, _) => {
            args.further.given = given.unwrap_or_default().into();
            Wish::Node(args, warnings)
        }
        command => command,
    });
    read.or_else(|error| {
        if let Some(note) = note.filter(|_| error.use_stderr()) {
            complain(note);
        }
        explained(without_secrets(error, &words), &mut line.clone(), is_node).exit()
    })
}

/// Reads words that no file completes. `line` is [`whole`].
pub fn parse(line: &clap::Command, words: &[OsString]) -> Result<Wish, clap::Error> {
    // The variables are settings of a node: one that is wrong, or contradicts another one, must not
    // stop a tool that has no use for it.
    let whole = match named_by(line, words) {
        (_, 1) => line.clone(),
        // Those for passwords and certificates are for tools, too.
        _ => line.clone().mut_args(|arg| match arg.is_global_set() {
            true => arg,
            false => arg.env(Resettable::Reset),
        }),
    };
    let mut words = words.to_vec();
    fill_omitted_file(line, &mut words);
    let matches = whole.try_get_matches_from(words)?;
    Ok(match matches.subcommand_name() {
        Some(_) => Wish::Command(Box::new(Command::from_arg_matches(&matches)?)),
        None => Wish::Node(Box::new(NodeArgs::from_arg_matches(&matches)?), Vec::new()),
    })
}

/// True if a word can only be the name of a command. A peer has a colon in it, and the name of a
/// file a dot or a slash: what is wrong with these, the parser of a node says.
fn is_name(word: &str) -> bool {
    word.starts_with(|c: char| c.is_ascii_alphabetic()) && !word.contains([':', '.', '/'])
}

/// The flags of a node with all other commands.
pub fn whole() -> clap::Command {
    let node = NodeArgs::command()
        .args_conflicts_with_subcommands(true)
        .subcommand_negates_reqs(true)
        .arg_required_else_help(true);
    let globals: Vec<Arg> = node.get_arguments().filter(|it| it.is_global_set()).cloned().collect();
    let whole = Command::augment_subcommands(node).mut_subcommands(|command| {
        let place = COMMAND_ORDER.iter().position(|name| *name == command.get_name());
        without_unused(command, &globals).display_order(place.unwrap_or(COMMAND_ORDER.len()))
    });
    without_empty_variables(whole.about(env!("CARGO_PKG_DESCRIPTION")).after_help(AFTER_HELP))
}

/// Hides the node's global flags, those of TLS, from the help of a command that only inherits them.
fn without_unused(command: clap::Command, globals: &[Arg]) -> clap::Command {
    let is_own = |arg: &Arg| command.get_arguments().any(|own| own.get_id() == arg.get_id());
    let inherited: Vec<Arg> = globals.iter().filter(|arg| !is_own(arg)).cloned().collect();
    command.args(inherited.into_iter().map(|arg| arg.hide(true)))
}

/// The command line whose help shows only [`FIRST_FLAGS`], under one heading.
fn with_first_flags_only(line: clap::Command) -> clap::Command {
    line.mut_args(|arg| {
        let is_first = FIRST_FLAGS.contains(&arg.get_id().as_str());
        arg.hide(!is_first).help_heading(None)
    })
}

/// The command that the words name, and the place of the first word after its name.
fn named_by<'a>(line: &'a clap::Command, words: &[OsString]) -> (&'a clap::Command, usize) {
    let (mut named, mut at) = (line, 1);
    while let Some(next) = words.get(at).and_then(|word| named.find_subcommand(word)) {
        (named, at) = (next, at + 1);
    }
    (named, at)
}

/// Writes the completions for a shell to standard output.
#[cfg(feature = "tools")]
pub fn print_completions(shell: clap_complete::Shell) {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut whole(), "nodesync", &mut script);
    stdio::print(script);
}

/// Writes a manual page for each command.
#[cfg(feature = "tools")]
pub fn write_manual(dir: &Path) -> std::io::Result<()> {
    clap_mangen::generate_to(whole(), dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        whole().debug_assert();
    }
}
