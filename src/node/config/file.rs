//! `--config FILE`: the settings of a node in TOML. Each key has the name of its flag, so that a
//! setting has one name wherever it stands:
//!
//! ```toml
//! port = 5000
//! peers = ["10.0.0.2:5000", "10.0.0.3:5000"]
//! election-timeout = 500
//! ```
//!
//! The settings become words of a command line, so that one parser checks all values and reports
//! all mistakes. The command line wins over the environment, and both win over the file. The reader
//! of a redis.conf (`redis/`) shares that rule ([`is_overruled`]) and the result type,
//! [`Completed`].

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command, CommandFactory};
use nodesync_client::tls::as_utf8;
use toml::{Table, Value};

use super::NodeArgs;
use super::given::SeenFiles;
use super::names::{foreign, nearest};
use super::place::has_words;
use super::problems::Problems;

/// The flag that names the file. The file cannot name another one.
const FLAG: &str = "config";

/// A command line together with the settings of its file.
#[derive(Debug, Default)]
pub struct Completed {
    /// The words, without the program's name.
    pub words: Vec<OsString>,
    /// The file, if one is named.
    pub file: Option<PathBuf>,
    /// The settings that come from the file.
    pub from_file: BTreeSet<String>,
    /// The origin of each setting that comes from a redis.conf, or from Redis's defaults.
    pub origins: BTreeMap<String, String>,
    /// Warnings for the operator, such as directives that have no effect.
    pub notes: Vec<String>,
    #[doc(hidden)]
    pub seen: SeenFiles,
}

impl Completed {
    /// A note to append to an error about a wrong setting, which may be in the file.
    pub fn note(&self) -> Option<String> {
        let file = self.file.as_ref().filter(|_| !self.from_file.is_empty())?;
        Some(format!("Some settings come from {}.", file.display()))
    }
}

/// Adds the settings of the file that `words` or the environment name. `command` has the flags of a
/// node. `words` are the command line after the program's name.
///
/// # Errors
/// A message for the operator, with the file's name.
pub fn complete(command: &Command, words: &[OsString]) -> Result<Completed, String> {
    let mut problems = Problems::default();
    let completed = add_file(command, words, &mut problems);
    problems.into_result(completed)
}

/// Adds the valid settings of the file to `words`, and a problem for each invalid setting.
pub(super) fn add_file(
    command: &Command,
    words: &[OsString],
    problems: &mut Problems,
) -> Completed {
    let mut completed = Completed { words: words.to_vec(), ..Completed::default() };
    // Ignore mistakes here: the parser of the complete command line reports them. `--help` counts
    // as an error too.
    let lenient = command.clone().ignore_errors(true).no_binary_name(true);
    let Ok(typed) = lenient.try_get_matches_from(words) else { return completed };
    let Some(file) = typed.get_one::<PathBuf>(FLAG) else { return completed };
    let mut node = NodeArgs::command();
    node.build();
    let table = problems.check(read(file));
    let mut flags = Vec::new();
    for (name, value) in &table {
        let entry = entry(&node, name, value).map_err(|text| format!("{}: {text}", file.display()));
        let Some((arg, texts)) = problems.check(entry.map(Some)) else { continue };
        if is_overruled(command, &typed, arg) {
            continue;
        }
        completed.from_file.insert(name.clone());
        flags.extend(texts.iter().map(|text| OsString::from(format!("--{name}={text}"))));
    }
    completed.words.splice(0..0, flags);
    completed.file = Some(file.clone());
    completed
}

/// The flags of a node that a file may set, in the order of `--help`.
pub fn settings(node: &Command) -> impl Iterator<Item = &Arg> {
    let is_setting = |arg: &&Arg| !arg.is_positional() && arg.get_action().takes_values();
    node.get_arguments().filter(is_setting).filter(|arg| name(arg) != FLAG)
}

/// The name of a setting: that of its flag.
pub fn name(arg: &Arg) -> &str {
    arg.get_long().unwrap_or(arg.get_id().as_str())
}

fn read(file: &Path) -> Result<Table, String> {
    let name = file.display();
    let bytes = std::fs::read(file).map_err(|error| format!("cannot read {name}: {error}"))?;
    let Ok(text) = String::from_utf8(as_utf8(bytes)) else {
        return Err(format!("{name} is not UTF-8 text: save it as UTF-8"));
    };
    text.parse().map_err(|error: toml::de::Error| {
        // The parser's own message would quote the line, which may hold a password.
        let begin = error.span().map_or(0, |span| span.start);
        let line = text[..begin].matches('\n').count();
        let hint = text.lines().nth(line).and_then(remedy);
        let why = hint.unwrap_or_else(|| error.message().to_owned());
        let is_conf = file.extension().is_some_and(|extension| extension == "conf");
        let other = if is_conf { "; a redis.conf comes first, without --config" } else { "" };
        format!("{name}, line {}: {why}{other}", line + 1)
    })
}

/// A hint for a line that is not TOML, but looks like a setting in another format. The hint never
/// quotes the value, and quotes the name only if that is a setting: the line may be just a
/// password.
fn remedy(line: &str) -> Option<String> {
    let line = line.trim();
    let end = line.find(|c: char| !c.is_ascii_alphanumeric() && !['-', '_'].contains(&c))?;
    let (name, rest) = line.split_at(end);
    let is_setting = name.starts_with(|c: char| c.is_ascii_alphabetic());
    let is_known = settings(&NodeArgs::command()).any(|arg| self::name(arg) == name);
    let name = if is_known { name } else { "NAME" };
    let value = match rest.trim_start().strip_prefix('=') {
        Some(value) => value.trim(),
        // As in redis.conf, or in YAML.
        None if is_setting => {
            return Some(format!("a setting has the form `{name} = 5` or `{name} = \"text\"`"));
        }
        None => return None,
    };
    let is_complete = value.parse::<i64>().is_ok() || ["true", "false"].contains(&value);
    let is_bare = !value.is_empty() && !is_complete && !value.starts_with(['"', '\'', '[', '{']);
    (is_setting && is_bare).then(|| format!("a string needs quotes: `{name} = \"…\"`"))
}

/// The flag and the values for a key of the file.
fn entry<'a>(
    node: &'a Command,
    name: &str,
    value: &Value,
) -> Result<(&'a Arg, Vec<String>), String> {
    if value.is_table() {
        return Err(format!("a file has no sections: write settings without [{name}]"));
    }
    let arg = setting(node, name)?;
    Ok((arg, texts(value).ok_or_else(|| format!("{name} takes a string or an integer"))?))
}

/// The setting with this name.
fn setting<'a>(node: &'a Command, wanted: &str) -> Result<&'a Arg, String> {
    if let Some(arg) = settings(node).find(|arg| name(arg) == wanted) {
        return Ok(arg);
    }
    let hint = match (foreign(wanted), nearest(wanted, settings(node).map(name))) {
        (Some(instead), _) => format!(": {instead}"),
        (None, Some(name)) => format!(": did you mean `{name}`?"),
        (None, None) => "; `nodesync --help` lists them, without the dashes in front".into(),
    };
    Err(format!("there is no setting `{wanted}`{hint}"))
}

/// A value as the words of a command line.
fn texts(value: &Value) -> Option<Vec<String>> {
    match value {
        Value::String(text) => Some(vec![text.clone()]),
        Value::Integer(number) => Some(vec![number.to_string()]),
        Value::Boolean(is_on) => Some(vec![if *is_on { "yes" } else { "no" }.into()]),
        Value::Array(items) => {
            let texts: Option<Vec<Vec<String>>> = items.iter().map(texts).collect();
            texts.map(|texts| texts.concat())
        }
        Value::Float(_) | Value::Datetime(_) | Value::Table(_) => None,
    }
}

/// True if the command line or the environment has this setting, or a setting that conflicts with
/// it.
pub fn is_overruled(command: &Command, typed: &ArgMatches, arg: &Arg) -> bool {
    let is_set = |arg: &Arg| {
        let source = typed.value_source(arg.get_id().as_str());
        matches!(source, Some(ValueSource::CommandLine | ValueSource::EnvVariable))
    };
    let excludes = |one: &Arg, other: &Arg| {
        command.get_arg_conflicts_with(one).iter().any(|arg| arg.get_id() == other.get_id())
    };
    let mut set = command.get_arguments().filter(|arg| is_set(arg));
    has_words(typed, name(arg))
        || set.any(|other| {
            other.get_id() == arg.get_id() || excludes(arg, other) || excludes(other, arg)
        })
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use clap::FromArgMatches;

    use super::*;

    /// The settings of a node that starts with this file and these words.
    fn node(file: &str, line: &str) -> Result<NodeArgs, String> {
        let mut written = tempfile::NamedTempFile::new().unwrap();
        written.write_all(file.as_bytes()).unwrap();
        let mut words: Vec<OsString> = line.split_whitespace().map(OsString::from).collect();
        words.extend(["--config".into(), written.path().into()]);
        let command = NodeArgs::command();
        let completed = complete(&command, &words)?;
        let matches = command.no_binary_name(true).try_get_matches_from(completed.words);
        let args = matches.and_then(|matches| NodeArgs::from_arg_matches(&matches));
        args.map_err(|error| error.to_string())
    }

    #[test]
    fn a_file_sets_what_the_command_line_leaves_open() {
        let file = "port = 5000\npeers = [\"h:5001\", \"h:5002\"]\nmaxmemory = \"1gb\"\n\
                    lab = true\nadvertise-internal = [\"h:5000\", \"h:5001\"]\n\
                    max-backlog = 4096\nrequirepass-file = \"/etc/secret\"";
        let args = node(file, "--max-backlog 5kb").unwrap();
        assert_eq!(
            (args.place.port, args.place.peers.len(), args.max_backlog.0),
            (5000, 2, 5 << 10)
        );
        assert_eq!(args.maxmemory.map(|size| size.0), Some(1 << 30));
        assert_eq!(args.lab, super::super::Switch::Yes);
        let listed = args.advertise_internal.iter().flat_map(|list| &list.0);
        assert_eq!(listed.count(), 2);
        // The password replaces the password file, and `--join` replaces the peers.
        let args = node(file, "7000 --requirepass x --join h:1").unwrap();
        assert_eq!((args.place.port, args.place.peers.len()), (7000, 0));
        assert_eq!((args.requirepass.as_deref(), args.requirepass_file), (Some("x"), None));
    }

    #[test]
    fn a_file_may_be_saved_on_windows() {
        let args = node("\u{FEFF}port = 5000\r\nmaxclients = 7\r\n", "").unwrap();
        assert_eq!((args.place.port, args.maxclients), (5000, 7));
    }

    #[test]
    fn mistakes_in_a_file_are_named() {
        let cases = [
            ("port = 5000\nhartbeat-interval = 5", "did you mean `heartbeat-interval`?"),
            ("port = 5000\nheartbeat_interval = 5", "did you mean `heartbeat-interval`?"),
            ("port = 5000\ncolour = 5", "no setting `colour`; `nodesync --help`"),
            ("port = 5000\nconfig = \"other\"", "no setting `config`"),
            ("port = 5000\nmaxclients = 1.5", "maxclients takes a string or an integer"),
            ("port = 5000\nmaxclients = \"many\"", "--maxclients"),
            ("port = ", "line 1"),
            ("port = 5000\nrequirepass = hunter2", "line 2: a string needs quotes: `requirepass"),
            ("bind = 127.0.0.1", "line 1: a string needs quotes: `bind = \"…\"`"),
            ("port = 5000\nrequirepass hunter2", "line 2: a setting has the form `requirepass ="),
            ("port: 5000", "the form `port = 5`"),
            ("hunter2!", "the form `NAME = 5`"),
            ("hunter2==", "a string needs quotes: `NAME ="),
            ("port = 5000\nport = 6000", "line 2: duplicate key"),
            ("[node]\nport = 5000", "without [node]"),
            ("port = 5000\nappendonly = true", "no setting `appendonly`: leave it out"),
            ("port = 5000\nhelp = true", "no setting `help`"),
            ("peers = []", "<PORT>"),
        ];
        for (file, wanted) in cases {
            let error = node(file, "").unwrap_err();
            assert!(error.contains(wanted) && !error.contains("hunter"), "{file:?}: {error}");
        }
    }
}
