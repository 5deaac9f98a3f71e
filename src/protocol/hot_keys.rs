//! HOTKEYS as a session sees it: what a client asks for, and the uses of keys that it reports.

use std::time::Duration;

use crate::commands::table::Args;
use crate::protocol::command;

/// A longer key is counted under its first bytes. This bounds the memory of the node's tables.
const NAME_BYTES_MAX: usize = 1 << 10;

/// A subcommand of HOTKEYS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HotKeysQuestion {
    /// Begins a new count.
    Start(HotKeysOptions),
    /// Ends the count, and keeps its results.
    Stop,
    /// Asks for the results so far.
    Get,
    /// Drops the results.
    Reset,
}

/// The options of HOTKEYS START.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HotKeysOptions {
    /// True to rank keys by the time of their commands.
    pub by_time: bool,
    /// True to rank keys by the bytes of their requests and replies.
    pub by_bytes: bool,
    /// The number of keys in each ranking.
    pub count: usize,
    /// The time after which the count ends by itself.
    pub duration: Option<Duration>,
    /// One command of this many counts for its keys.
    pub ratio: u32,
}

/// An answered request, while the node counts hot keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyUse {
    /// The keys that it names, as the client knows them.
    pub keys: Vec<Box<[u8]>>,
    /// Its share of the time of its run.
    pub micros: u64,
    /// The length of the request and of its reply.
    pub bytes: u64,
}

impl KeyUse {
    /// The use by a request that has taken this long, and whose reply has this length.
    pub(super) fn new(request: Args<'_>, took: Duration, reply_bytes: usize) -> Option<KeyUse> {
        let (spec, args) = match command::find(request.at(0))?.named(request) {
            spec if spec.name == "with" && request.count() > command::WITH_WORDS => {
                let args = request.behind(command::WITH_WORDS);
                (command::find(args.at(0))?.named(args), args)
            }
            spec => (spec, request),
        };
        // The "keys" of SPUBLISH and its relatives are channels.
        if !spec.takes(args.count()) || spec.names_channels() {
            return None;
        }
        let name = |key: &[u8]| key[..key.len().min(NAME_BYTES_MAX)].into();
        let keys = spec.key_words(args, args.count()).map(|(word, _)| name(args.at(word)));
        // A client that waits for an element is no load.
        let took = if spec.may_block() { Duration::ZERO } else { took };
        Some(KeyUse {
            keys: keys.collect(),
            // Most reads are too short for the clock of a turn, and must still count.
            micros: u64::try_from(took.as_micros()).unwrap_or(u64::MAX).max(1),
            bytes: (request.end() + "\r\n".len() + reply_bytes) as u64,
        })
    }
}
