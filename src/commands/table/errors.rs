//! Error replies that several commands share, in Redis's words.

use std::borrow::Cow;

use super::args::Args;
use super::reply::Reply;

/// The most bytes of a client's input that an error quotes, as in Redis.
const EXCERPT_BYTES_MAX: usize = 128;

/// The arity error of command `name`.
pub fn wrong_count(name: &str) -> Reply {
    Reply::error(format!("ERR wrong number of arguments for '{name}' command"))
}

/// The error for a command that an older member could not read from the log.
pub fn not_allowed_yet() -> Reply {
    Reply::error("ERR Command not allowed until all nodes are upgraded: see feature_level in INFO")
}

/// The same inside of MULTI.
pub fn not_in_transactions_yet() -> Reply {
    Reply::error(
        "ERR Command not allowed inside a transaction until all nodes are upgraded: see \
         feature_level in INFO",
    )
}

/// The error while a new cluster has not chosen its feature level yet.
pub fn level_is_unknown() -> Reply {
    Reply::error("LOADING the cluster is just being founded: the command was not done")
}

/// The error while a node does not know its users.
pub fn users_are_unknown() -> Reply {
    Reply::error("LOADING the node does not have the latest users yet: the command was not done")
}

pub const SYNTAX_ERROR: &str = "ERR syntax error";

pub fn syntax_error() -> Reply {
    Reply::error(SYNTAX_ERROR)
}

pub const NOT_AN_INTEGER: &str = "ERR value is not an integer or out of range";

pub fn not_an_integer() -> Reply {
    Reply::error(NOT_AN_INTEGER)
}

/// Refuses a key, a pattern or another name that has more than `bytes_max` bytes.
pub fn check_len(what: &str, name: &[u8], bytes_max: usize) -> Result<(), Reply> {
    if name.len() > bytes_max { Err(longer_than(what, name.len(), bytes_max)) } else { Ok(()) }
}

/// The error of [`check_len`].
pub fn longer_than(what: &str, bytes: usize, bytes_max: usize) -> Reply {
    Reply::error(format!("ERR {what} of {bytes} bytes is longer than {bytes_max}"))
}

/// The part of a client's input that an error quotes.
pub fn excerpt(word: &[u8]) -> Cow<'_, str> {
    excerpt_up_to(word, EXCERPT_BYTES_MAX)
}

fn excerpt_up_to(word: &[u8], bytes_max: usize) -> Cow<'_, str> {
    String::from_utf8_lossy(&word[..word.len().min(bytes_max)])
}

/// The error for a command that is not in the table.
pub fn unknown_command(args: Args<'_>) -> Reply {
    let mut quoted = String::new();
    for arg in args.rest(1) {
        if quoted.len() >= EXCERPT_BYTES_MAX {
            break;
        }
        let arg = excerpt_up_to(arg, EXCERPT_BYTES_MAX - quoted.len());
        quoted.extend(["'", &arg, "' "]);
    }
    let name = excerpt(args.at(0));
    Reply::error(format!("ERR unknown command '{name}', with args beginning with: {quoted}"))
}

/// The error for a subcommand whose arguments fit none of its forms.
pub fn misused(args: Args<'_>) -> Reply {
    let (name, family) = (excerpt(args.at(1)), excerpt(args.at(0)).to_ascii_uppercase());
    Reply::error(format!(
        "ERR unknown subcommand or wrong number of arguments for '{name}'. Try {family} HELP."
    ))
}

/// The error for a subcommand that `family` does not have.
pub fn unknown_subcommand(family: &str, name: &[u8]) -> Reply {
    let (name, family) = (excerpt(name), family.to_ascii_uppercase());
    Reply::error(format!("ERR unknown subcommand '{name}'. Try {family} HELP."))
}

/// The error for a database that the node does not offer.
pub fn no_such_database() -> Reply {
    Reply::error("ERR DB index is out of range")
}
