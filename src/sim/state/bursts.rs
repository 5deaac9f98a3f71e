//! A burst is one pipeline of short commands that let a new string outgrow the free memory. Its
//! node must propose parts of it again. Each reply is the string's length, so it shows which of the
//! earlier commands were done, and how often.

use super::workload::is_unserved;
use crate::linearizability::Seen;

/// No other client uses this database, and it never evicts.
pub const SELECT: &str = "SELECT 11";

/// The number of times that a burst extends its string.
const ROUNDS: u64 = 8;

/// A burst first deletes the strings of this many earlier ones, which may have been broken off.
const LEFTOVERS: u64 = 4;

/// The commands of one burst.
#[derive(Debug)]
pub struct Burst(Vec<(String, Expected)>);

/// The right reply to a command that is done.
#[derive(Clone, Copy, Debug)]
enum Expected {
    /// The command has extended the string to this length.
    ExtendedTo(u64),
    /// The string has one byte more than before.
    OneMore,
    /// The string has its former length.
    Unchanged,
    /// The reply is no length.
    Any,
}

impl Burst {
    /// The burst with this number (from 1), whose string grows by `step_len` bytes at a time.
    pub fn new(number: u64, tag: &str, step_len: u64) -> Burst {
        let key = format!("burst{tag}{number}");
        let earlier = number.saturating_sub(LEFTOVERS)..number;
        let leftovers: String = earlier.map(|it| format!(" burst{tag}{it}")).collect();
        let mut commands =
            vec![(SELECT.to_owned(), Expected::Any), (format!("DEL{leftovers}"), Expected::Any)];
        for offset in (1..=ROUNDS).map(|round| round * step_len) {
            commands.extend([
                (format!("SETRANGE {key} {offset} x"), Expected::ExtendedTo(offset + 1)),
                (format!("APPEND {key} y"), Expected::OneMore),
                (format!("STRLEN {key}"), Expected::Unchanged),
            ]);
        }
        commands.push((format!("DEL {key}"), Expected::Any));
        Burst(commands)
    }

    /// Its commands in words.
    pub fn lines(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(line, _)| line.as_str())
    }

    /// The invariant that these replies break, if any.
    pub fn broken_by(&self, replies: &[Result<Seen, String>]) -> Option<&'static str> {
        let mut len = 0;
        for ((line, expected), reply) in self.0.iter().zip(replies) {
            len = match (expected, reply) {
                (Expected::Unchanged | Expected::Any, Err(text)) if text.starts_with("OOM") => {
                    return Some("reads and deletions get no OOM");
                }
                // The command may take effect at any later time, and database 0 may be flushed.
                (_, Err(text)) if text.starts_with("UNKNOWN") || line == SELECT => return None,
                (_, Err(text)) if is_unserved(text) => continue,
                (Expected::Any, Ok(_)) => continue,
                (Expected::ExtendedTo(end), _) => *end,
                (Expected::OneMore, _) => len + 1,
                (Expected::Unchanged | Expected::Any, _) => len,
            };
            if *reply != Ok(Seen::Integer(len.cast_signed())) {
                return Some("a pipeline does each write once, and in order");
            }
        }
        None
    }
}
