//! What the line protocol needs from the table: where the words of a command end, and HELP.

use crate::commands::table::Reply;
use crate::protocol::command::spec::{Handler, WITH_WORDS};
use crate::protocol::command::table::find;
use crate::protocol::framing::line::Tail;

/// What the command with this name takes at the end of its line.
pub fn tail_of(name: &[u8]) -> Tail {
    match find(name) {
        Some(spec) if matches!(spec.handler, Handler::With) => Tail::Command(WITH_WORDS),
        Some(spec) if spec.rest_at > 0 => Tail::Value(spec.rest_at),
        _ => Tail::Words,
    }
}

/// The reply to HELP, which Redis does not have: the first steps, or the arguments of a command.
pub fn help(name: Option<&[u8]>) -> Reply {
    match name.map(find) {
        None => Reply::Status(
            "HELP: SET key value | GET key | DEL key | INCR key | KEYS * | LEADER | NODES | INFO | \
             QUIT | HELP command"
                .into(),
        ),
        Some(Some(spec)) => {
            let name = spec.name.to_ascii_uppercase();
            let arguments = if spec.syntax.is_empty() { "" } else { " " };
            Reply::Status(format!("HELP: {name}{arguments}{} | {}", spec.syntax, spec.summary))
        }
        Some(None) => Reply::error("ERR Invalid command"),
    }
}
