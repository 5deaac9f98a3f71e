//! The wire formats: parses bytes into the words of a request, and encodes replies into bytes.
//!
//! This module knows no commands and no users.
//!
//! | file | idea |
//! |---|---|
//! | `input`, `output` | the buffers of a connection |
//! | `resp`, `inline` | RESP, and Redis's inline commands |
//! | `line` | the line protocol, for telnet and netcat |
//! | `quotes` | quoted arguments of both kinds of lines |
//! | `number`, `scalars` | the pieces of replies |
//! | `elements`, `entry_sink`, `parts` | long replies, written as the client reads them |
//! | `windows` | a long reply for the client of another node |
//! | `push` | messages that no request has asked for |

mod elements;
mod entry_sink;
pub mod inline;
pub mod input;
pub mod line;
mod number;
pub mod output;
pub mod parts;
pub mod push;
mod quotes;
pub mod resp;
mod scalars;
pub mod windows;

/// The protocol of a connection, chosen by its first byte and by HELLO.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    /// No byte has arrived yet.
    #[default]
    Undecided,
    /// The line protocol.
    Line,
    /// RESP, version 2.
    Resp2,
    /// RESP, version 3.
    Resp3,
}
