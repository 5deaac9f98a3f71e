//! Parses the filters of CLIENT LIST and CLIENT KILL, including those of Valkey 9, into a
//! [`ClientFilter`]. The node then tests each of its connections against the filter.

use nodesync_base::types::parse_integer;
use nodesync_commands::table::{Args, Reply, excerpt, parse_u64, syntax_error};

use crate::connection::state::ConnState;

/// The filters that compare a text.
const FIELDS: [&str; 8] = ["addr", "laddr", "ip", "name", "lib-name", "lib-ver", "user", "db"];

/// The flags that a connection can have in Valkey.
const FLAGS: &[u8] = b"OSMPxbtRBdcuAUreTIiEN";

/// The most conditions of a request. Each condition is tested on each connection.
const TESTS_MAX: usize = 64;

/// The types of client connections, as in the TYPE filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientKind {
    /// A client that sends commands.
    Normal,
    /// A subscriber.
    PubSub,
    /// A client that has sent PSYNC.
    Replica,
    /// The node's master. No connection has this type, because the link of REPLICAOF is not a
    /// client.
    Master,
}

/// A condition on a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientCondition {
    /// The connection has one of these ids, which are sorted.
    Id(Vec<u64>),
    /// The connection is of this type.
    Kind(ClientKind),
    /// The named field of CLIENT LIST, or `ip`, has this value.
    Field(&'static str, String),
    /// The connection has been open for at least this many seconds.
    Age(u64),
    /// The connection has been idle for at least this many seconds.
    Idle(u64),
    /// The connection has all these flags.
    Flags(String),
    /// The connection has all these capabilities.
    Capa(String),
}

/// The conditions that select connections for CLIENT LIST or CLIENT KILL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientFilter {
    /// The conditions, each with the result that it must have.
    pub tests: Vec<(ClientCondition, bool)>,
    /// SKIPME: true to leave out the calling client.
    pub skip_self: bool,
}

impl ClientFilter {
    /// Reads the words after `CLIENT KILL`, or after `CLIENT LIST`.
    pub(super) fn parse(args: Args<'_>, kills: bool, conn: &ConnState) -> Result<Self, Reply> {
        let mut filter = ClientFilter { tests: Vec::new(), skip_self: kills };
        let (mut options, mut at) = (Vec::new(), 2);
        while at < args.count() {
            let option = excerpt(args.at(at)).to_ascii_lowercase();
            let value = args.rest(at + 1).next().ok_or_else(syntax_error)?;
            at += 2;
            if option == "skipme" && (args.is(at - 1, "yes") || args.is(at - 1, "no")) {
                filter.skip_self = args.is(at - 1, "yes");
                continue;
            }
            let test = if option == "id" || option == "not-id" {
                let ids = parse_ids(args, at - 1, !kills && option == "id")?;
                at += ids.len() - 1;
                ClientCondition::Id(ids)
            } else {
                parse_test(&option, value, conn)?
            };
            let holds = !option.starts_with("not-");
            // As in Redis, a repeated filter replaces the earlier one. NOT- filters add up instead,
            // so that no client is killed that one of them spares.
            match options.iter().position(|earlier| *earlier == option) {
                Some(earlier) if holds => filter.tests[earlier].0 = test,
                _ if options.len() == TESTS_MAX => {
                    return Err(Reply::error("ERR too many filters"));
                }
                _ => {
                    filter.tests.push((test, holds));
                    options.push(option);
                }
            }
        }
        Ok(filter)
    }
}

/// Parses one or more client ids, from word `first` on.
///
/// With `is_list_id`, the errors are those of Redis's `CLIENT LIST ID`, which also accepts 0.
fn parse_ids(args: Args<'_>, first: usize, is_list_id: bool) -> Result<Vec<u64>, Reply> {
    let mut ids: Vec<u64> = args.rest(first).map_while(parse_u64).collect();
    ids.sort_unstable();
    match ids.first() {
        None | Some(0) if !is_list_id => {
            Err(Reply::error("ERR client-id should be greater than 0"))
        }
        // A single word after the ids cannot be a filter, so it is a bad id.
        lowest if lowest.is_none() || is_list_id && first + ids.len() + 1 == args.count() => {
            Err(Reply::error("ERR Invalid client ID"))
        }
        _ => Ok(ids),
    }
}

fn parse_test(option: &str, value: &[u8], conn: &ConnState) -> Result<ClientCondition, Reply> {
    let (name, upper) = (option.strip_prefix("not-").unwrap_or(option), option.to_uppercase());
    let error = |text: String| Reply::error(format!("ERR {text}"));
    let number = |subject: &str| {
        parse_integer(value)
            .ok_or_else(|| error(format!("{subject} is not an integer or out of range")))
    };
    let seconds = || match number(name)? {
        seconds @ 1.. => Ok(seconds.cast_unsigned()),
        _ => Err(error(format!("{name} should be greater than 0"))),
    };
    let letters = |known: &[u8]| {
        if value.iter().all(|letter| known.contains(letter)) {
            return Ok(known
                .iter()
                .filter(|letter| value.contains(letter))
                .map(|letter| *letter as char)
                .collect());
        }
        let filter = if name == option { "provided" } else { upper.as_str() };
        Err(error(format!("Unknown {name} found in the {filter} filter: {}", excerpt(value))))
    };
    let (text, info) = (String::from_utf8_lossy(value), &conn.server_info);
    match name {
        "type" => parse_kind(value).map(ClientCondition::Kind),
        "maxage" if name == option => seconds().map(ClientCondition::Age),
        "idle" if name == option => seconds().map(ClientCondition::Idle),
        "flags" => letters(FLAGS).map(ClientCondition::Flags),
        "capa" => letters(b"r").map(ClientCondition::Capa),
        "user" if info.access.users.get().get(&text).is_none() => {
            Err(error(format!("No such user '{}'", excerpt(value))))
        }
        "db" if !(0..info.limits.databases as i64).contains(&number(&upper)?) => Err(error(
            format!("{upper} number should be between 0 and {}", info.limits.databases - 1),
        )),
        _ => {
            let field = FIELDS.into_iter().find(|field| *field == name).ok_or_else(syntax_error)?;
            Ok(ClientCondition::Field(field, text.into_owned()))
        }
    }
}

fn parse_kind(name: &[u8]) -> Result<ClientKind, Reply> {
    match excerpt(name).to_ascii_lowercase().as_str() {
        "normal" => Ok(ClientKind::Normal),
        "pubsub" => Ok(ClientKind::PubSub),
        "replica" | "slave" => Ok(ClientKind::Replica),
        "master" | "primary" => Ok(ClientKind::Master),
        _ => Err(Reply::error(format!("ERR Unknown client type '{}'", excerpt(name)))),
    }
}
