//! JSON documents as registers and queues: the commands of an action, and the result in a reply.
//!
//! A document holds each value several times, and paths with wildcards change all copies at once.
//! A reply whose copies differ makes no sense, so the models of plain keys can judge the rest.
//!
//! Two long registers or two long elements make a document a tree. It becomes short again when
//! they go, and no single request needs to be long for that.

use nodesync_base::types::{Database, parse_integer};

use crate::linearizability::queue::QueueStep;
use crate::linearizability::{Action, Condition, Seen};

/// The beginning of the names of all documents. `document/member` is a register in one.
pub const DOCUMENT: &str = "json";

/// Two documents that JSON.MSET writes and JSON.MGET reads. To their clients they are one key.
pub const DOCUMENT_PAIR: &[u8] = b"json-pair";

/// The numbers of rows in a short register and in a long one. Each row holds the value.
const ROWS: [usize; 2] = [2, 24];

/// The lengths of a short element of a queue and of a long one.
const ELEMENT_LENS: [usize; 2] = [0, 1_500];

/// A new queue. Both arrays get every element.
const EMPTY_QUEUE: &str = r#"{"queues":[{"jobs":[]},{"jobs":[]}]}"#;
const JOBS: &str = "$.queues[*].jobs";

/// True if this stored name is that of a document, or of a register in one.
pub fn is_document(key: &[u8]) -> bool {
    Database::split(key).1.starts_with(DOCUMENT.as_bytes())
}

/// The commands of an action. The last one has the result.
pub fn commands(key: &[u8], action: &Action) -> Vec<Vec<Vec<u8>>> {
    let name = String::from_utf8_lossy(key);
    let lines = match (action, name.split_once('/')) {
        (Action::Queue(_, step), _) => on_queue(&name, step),
        (_, Some((key, member))) => vec![on_register(key, member, action)],
        (Action::Set { value, .. }, None) => {
            let text = register(number(value), ROWS[0]);
            vec![format!("JSON.MSET {name}{{a}} $ {text} {name}{{b}} $ {text}")]
        }
        (_, None) => vec![format!("JSON.MGET {name}{{a}} {name}{{b}} $")],
    };
    lines.iter().map(|line| line.split(' ').map(Vec::from).collect()).collect()
}

fn on_register(key: &str, member: &str, action: &Action) -> String {
    match action {
        Action::Set { value, when, .. } => {
            let (value, choice) = (number(value), choice(value));
            let text = register(value, ROWS[choice % 2]);
            match (when, choice % 3) {
                (Condition::Present, _) => {
                    format!("JSON.SET {key} $.{member}.rows[*].n {value} XX")
                }
                (Condition::Absent, _) => format!("JSON.SET {key} $.{member} {text} NX"),
                (Condition::Always, 0) => format!("JSON.SET {key} $.{member} {text}"),
                // Only this one creates the document.
                (Condition::Always, _) => format!(r#"JSON.MERGE {key} $ {{"{member}":{text}}}"#),
            }
        }
        Action::Increment(by) => format!("JSON.NUMINCRBY {key} $.{member}..n {by}"),
        Action::Delete => format!("JSON.DEL {key} $.{member}"),
        _ => format!("JSON.GET {key} $.{member}"),
    }
}

fn on_queue(key: &str, step: &QueueStep) -> Vec<String> {
    match step {
        QueueStep::Put(names) => {
            let element = |name: &Vec<u8>| {
                format!(" \"{:-<len$}\"", number(name), len = ELEMENT_LENS[choice(name) % 2])
            };
            let elements: String = names.iter().map(element).collect();
            let create = format!("JSON.SET {key} $ {EMPTY_QUEUE} NX");
            vec![create, format!("JSON.ARRAPPEND {key} {JOBS}{elements}")]
        }
        QueueStep::Look => vec![format!("JSON.GET {key} {JOBS}")],
        _ => vec![format!("JSON.ARRPOP {key} {JOBS} 0")],
    }
}

fn number(value: &[u8]) -> i64 {
    parse_integer(value).expect("clients write numbers")
}

/// Chooses among the ways to write a value. Values are a hundred apart.
fn choice(value: &[u8]) -> usize {
    number(value) as usize / 100
}

/// The text of a register with this value.
fn register(value: i64, rows: usize) -> String {
    let row = |at: usize| format!(r#"{{"n":{value},"row":"{at:-<80}"}}"#);
    format!(r#"{{"rows":[{}]}}"#, (0..rows).map(row).collect::<Vec<_>>().join(","))
}

/// True if the reply says that a write has found no document, or nothing to change in it.
pub fn has_missed(action: &Action, reply: &Result<Seen, String>) -> bool {
    match reply {
        Ok(Seen::Value(sums)) => matches!(action, Action::Increment(_)) && sums == b"[]",
        Ok(_) => false,
        Err(error) => {
            ["created at the root", "key that doesn't exist"].iter().any(|it| error.contains(it))
        }
    }
}

/// The result that a reply carries, as a plain key or a list would have it. `None` if the action
/// must not get such a reply.
pub fn result(action: &Action, reply: Seen) -> Option<Seen> {
    // JSON.MGET has a result for each document, and a wildcard one for each array.
    let reply = match reply {
        Seen::List(both) if both.len() == 2 && both[0] == both[1] => both.into_iter().next()?,
        Seen::List(_) => return None,
        reply => reply,
    };
    let text = match &reply {
        Seen::Value(text) => Some(str::from_utf8(text).ok()?),
        _ => None,
    };
    match (action, text) {
        (Action::Get, Some("[]")) => Some(Seen::Nil),
        (Action::Get, Some(text)) => {
            let value = text.split([':', ',']).nth(2)?.parse().ok()?;
            let is_whole = ROWS.iter().any(|rows| text == format!("[{}]", register(value, *rows)));
            is_whole.then(|| Seen::Value(value.to_string().into_bytes()))
        }
        (Action::Increment(_), Some(text)) => {
            let sums: Vec<&str> = text.trim_matches(['[', ']']).split(',').collect();
            let is_whole = ROWS.contains(&sums.len()) && sums.iter().all(|sum| *sum == sums[0]);
            sums[0].parse().ok().filter(|_| is_whole).map(Seen::Integer)
        }
        (Action::Queue(_, QueueStep::Put(_)), _) => {
            matches!(reply, Seen::Integer(_)).then_some(Seen::Done)
        }
        (Action::Queue(_, QueueStep::Look), text) => {
            let (first, second) = text.unwrap_or("[[],[]]").split_once("],[")?;
            let first = first.strip_prefix("[[")?;
            let second = second.strip_suffix("]]")?;
            (first == second).then(|| Seen::List(vec![elements(first)]))
        }
        (Action::Queue(..), text) => Some(elements(text.unwrap_or_default())),
        (_, Some(_)) => None,
        (_, None) => Some(reply),
    }
}

/// The names in JSON strings with commas between them.
fn elements(text: &str) -> Seen {
    let names = text.split_terminator(',').map(|element| element.trim_matches(['"', '-']));
    Seen::List(names.map(|name| Seen::Value(name.into())).collect())
}
