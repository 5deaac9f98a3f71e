//! Parses a node's port and its peers.
//!
//! Both can be positional arguments, as in `nodesync 5000 node2:5000 node3:5000`. They are also
//! settings like all others, with a flag, a variable and a key in the file: `--port`,
//! `NODESYNC_PORT`, `port`. Clap's derive cannot express that, so this file implements its traits.
//! For the same reason the text of any setting must be read through [`values`], which knows both
//! forms.

use std::num::IntErrorKind;
use std::str::FromStr;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches, value_parser};

use super::address::{PeerAddress, PeerList, split};
use super::foreign_variables::is_service_link;
use super::heading;

/// The ids of the flags, and of the positional arguments that can replace them.
const PORT: &str = "port";
const PEERS: &str = "peers";
const FIRST_WORD: &str = "PORT";
const OTHER_WORDS: &str = "PEER";

/// A node's port and its peers.
#[derive(Clone, Debug)]
pub struct Place {
    /// The port for clients and peers. It is also the node's id, unless `--id` sets another one.
    pub port: u16,
    /// The other members.
    pub peers: Vec<PeerAddress>,
}

impl Place {
    /// The ids of the arguments that name peers.
    pub const PEERS: [&str; 2] = [PEERS, OTHER_WORDS];
}

/// The first word of a node's command line: its port, or a peer if the port comes from elsewhere.
#[derive(Clone, Debug)]
enum FirstWord {
    Port(u16),
    Peer(PeerAddress),
}

impl FromStr for FirstWord {
    type Err = String;

    fn from_str(text: &str) -> Result<FirstWord, String> {
        match text.parse::<u16>() {
            Ok(port) => Ok(FirstWord::Port(port)),
            Err(error) if *error.kind() == IntErrorKind::PosOverflow => {
                Err(format!("{text} is not in 0..=65535"))
            }
            Err(_) if is_file(text) => {
                Err("a TOML file is named by --config; a redis.conf comes first".into())
            }
            Err(_) if text.contains(':') => text.parse().map(FirstWord::Peer),
            Err(_) => Err("expected a whole number".into()),
        }
    }
}

/// True if a word looks like the name of a file with settings.
pub(super) fn is_file(text: &str) -> bool {
    text.contains('/') || [".conf", ".toml", ".cfg", ".ini"].iter().any(|end| text.ends_with(end))
}

impl Args for Place {
    fn augment_args(command: Command) -> Command {
        let port = Arg::new(PORT).long(PORT).short('p').value_name("PORT");
        let port = port
            .help("Port for clients and peers, instead of the argument")
            .help_heading(heading::CLUSTER);
        let port = port.value_parser(value_parser!(u16));
        // Kubernetes sets this variable too, for a Service with the name `nodesync`.
        let variable = "NODESYNC_PORT";
        let is_none = |value: String| value.is_empty() || is_service_link(variable, &value);
        let is_ours = !std::env::var(variable).is_ok_and(is_none);
        let port = if is_ours { port.env(variable) } else { port };
        let peers = Arg::new(PEERS).long(PEERS).value_name("PEER,…").env("NODESYNC_PEERS");
        let peers = peers
            .help("The other members as [ID=]HOST:PORT, instead of the arguments")
            .help_heading(heading::CLUSTER);
        let peers = peers.action(ArgAction::Append).value_parser(PeerList::from_str);
        let first = Arg::new(FIRST_WORD).value_name("PORT").required_unless_present(PORT);
        let first =
            first.help("Port for clients and peers; also the node's id, unless --id is set");
        let others = Arg::new(OTHER_WORDS).value_name("PEER").num_args(1..);
        let others = others.help("The other members of the cluster, as HOST:PORT or ID=HOST:PORT");
        command
            .arg(first.value_parser(FirstWord::from_str))
            .arg(others.action(ArgAction::Append).value_parser(PeerAddress::from_str))
            .arg(port)
            .arg(peers)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Place::augment_args(command)
    }
}

impl FromArgMatches for Place {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Place, clap::Error> {
        let first = matches.get_one::<FirstWord>(FIRST_WORD);
        let port = match first {
            Some(FirstWord::Port(port)) => Some(*port),
            _ => matches.get_one::<u16>(PORT).copied(),
        };
        let first = first.and_then(|word| match word {
            FirstWord::Port(_) => None,
            FirstWord::Peer(peer) => Some(peer),
        });
        let others = matches.get_many::<PeerAddress>(OTHER_WORDS).into_iter().flatten();
        let mut peers: Vec<PeerAddress> = first.into_iter().chain(others).cloned().collect();
        if peers.is_empty() {
            let lists = matches.get_many::<PeerList>(PEERS).into_iter().flatten();
            peers = lists.flat_map(|list| &list.0).cloned().collect();
        }
        for name in [PORT, PEERS] {
            let is_typed = matches.value_source(name) == Some(ValueSource::CommandLine);
            if is_typed && has_words(matches, name) {
                let text = format!("--{name} repeats a positional argument: leave one out");
                let mut error = clap::Error::raw(ErrorKind::ArgumentConflict, text);
                error.insert(ContextKind::InvalidArg, ContextValue::String(format!("--{name}")));
                return Err(error);
            }
        }
        let missing = || {
            let text = "the node's port is missing, such as: nodesync 5000 node2:5000 node3:5000";
            clap::Error::raw(ErrorKind::MissingRequiredArgument, text)
        };
        Ok(Place { port: port.ok_or_else(missing)?, peers })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Place::from_arg_matches(matches)?;
        Ok(())
    }
}

/// True if positional arguments replace the setting with this name.
pub(super) fn has_words(matches: &ArgMatches, name: &str) -> bool {
    !words(matches, name).is_empty()
}

/// The positional arguments that replace the setting with this name.
fn words(matches: &ArgMatches, name: &str) -> Vec<String> {
    let raw = |id| {
        let texts = matches.get_raw(id).into_iter().flatten();
        texts.map(|text| text.to_string_lossy().into_owned())
    };
    let begins_with_port =
        matches!(matches.get_one::<FirstWord>(FIRST_WORD), Some(FirstWord::Port(_)));
    match name {
        PORT if begins_with_port => raw(FIRST_WORD).collect(),
        PEERS if begins_with_port => raw(OTHER_WORDS).collect(),
        PEERS => raw(FIRST_WORD).chain(raw(OTHER_WORDS)).collect(),
        _ => Vec::new(),
    }
}

/// The values of a setting as texts, and where they come from.
pub fn values(matches: &ArgMatches, arg: &Arg) -> Option<(ValueSource, Vec<String>)> {
    let id = arg.get_id().as_str();
    let words = words(matches, id);
    if !words.is_empty() {
        return Some((ValueSource::CommandLine, words));
    }
    let texts = matches.get_raw(id)?.map(|text| text.to_string_lossy().into_owned());
    let texts: Vec<String> = if is_list(arg) && !arg.is_hide_env_values_set() {
        texts.flat_map(|text| split(&text).map(str::to_owned).collect::<Vec<_>>()).collect()
    } else {
        texts.collect()
    };
    Some((matches.value_source(id)?, texts))
}

/// True if a setting has a list of values.
pub fn is_list(arg: &Arg) -> bool {
    matches!(arg.get_action(), ArgAction::Append)
}
