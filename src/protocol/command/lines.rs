//! The line protocol, for telnet and netcat, needs two things from the command table: whether a
//! command takes the rest of its line as one value, and the texts for HELP.

use std::collections::BTreeSet;

use nodesync_commands::table::Reply;

use crate::command::spec::{Handler, WITH_WORDS};
use crate::command::table::{TABLE, find};
use crate::framing::line::LineTail;

/// What the command with this name takes at the end of its line.
pub fn tail_of(name: &[u8]) -> LineTail {
    match find(name) {
        Some(spec) if matches!(spec.handler, Handler::With) => LineTail::Command(WITH_WORDS),
        Some(spec) if spec.rest_at > 0 => LineTail::Value(spec.rest_at),
        _ => LineTail::Words,
    }
}

/// The reply to HELP, which Redis does not have.
///
/// Without a topic it lists the first commands to try and the families. `@family` lists a family's
/// commands, and a command's name shows its arguments.
pub fn help(topic: Option<&[u8]>) -> Reply {
    let text = match topic {
        None => format!(
            "SET key value | GET key | DEL key | INCR key | KEYS * | LEADER | NODES | INFO | \
             QUIT | HELP command | HELP @family: {}",
            families()
        ),
        Some([b'@', family @ ..]) => {
            // redis-cli writes `sorted-set` as `sorted_set`.
            let family = String::from_utf8_lossy(family).to_lowercase().replace('_', "-");
            let rows = TABLE.iter().filter(|spec| spec.group == family);
            let names = sorted(rows.map(|spec| spec.name));
            if names.is_empty() {
                return Reply::error(format!("ERR no such family; there are {}", families()));
            }
            names.join(" ").to_ascii_uppercase()
        }
        Some(name) => {
            let Some(spec) = find(name) else { return Reply::error("ERR Invalid command") };
            let name = spec.name.to_ascii_uppercase();
            let arguments = if spec.syntax.is_empty() { "" } else { " " };
            format!("{name}{arguments}{} | {}", spec.syntax, spec.summary)
        }
    };
    Reply::Status(format!("HELP: {text}"))
}

/// The names of all families, which Redis calls groups.
fn families() -> String {
    format!("@{}", sorted(TABLE.iter().map(|spec| spec.group)).join(" @"))
}

/// Sorts `names`, and removes duplicates.
fn sorted<'a>(names: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    names.collect::<BTreeSet<_>>().into_iter().collect()
}
