//! Client-side caching (CLIENT TRACKING): the node must invalidate each key that a client has read.
//!
//! The connection collects the keys of each *run*, a stretch of pipelined commands that are
//! executed together. It registers them with the node before the run executes. Otherwise the node
//! would miss a change right after the read. The invalidation follows the reply to the read.

use std::collections::BTreeSet;

use nodesync_base::types::{Database, Key, Value};
use nodesync_commands::Command;
use nodesync_commands::table::Reply;

use super::topics::name_bytes;

/// The tracking options of a client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tracking {
    /// REDIRECT: the id of the client that gets the invalidations instead.
    pub redirect: Option<u64>,
    /// BCAST: the client tracks all keys with one of these prefixes. `None`: it tracks the keys
    /// that it reads.
    pub prefixes: Option<BTreeSet<Value>>,
    /// The reads whose keys are tracked.
    pub choice: TrackingMode,
    /// NOLOOP: no messages about the client's own changes.
    pub no_loop: bool,
}

/// The reads whose keys a client tracks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TrackingMode {
    /// All reads.
    #[default]
    All,
    /// OPTIN: only the reads after CLIENT CACHING YES.
    OptIn,
    /// OPTOUT: all reads but those after CLIENT CACHING NO.
    OptOut,
}

impl Tracking {
    /// True if these options cause every invalidation that the `earlier` options would cause.
    pub fn covers(&self, earlier: &Tracking) -> bool {
        let has_keys = match (&self.prefixes, &earlier.prefixes) {
            (Some(own), Some(earlier)) => own.is_superset(earlier),
            (own, earlier) => own == earlier,
        };
        has_keys && self.redirect == earlier.redirect
    }

    /// The reply to CLIENT TRACKINGINFO.
    ///
    /// `has_caching_call` means that CLIENT CACHING applies to the next command. `is_broken` means
    /// that the REDIRECT client has disconnected.
    pub fn describe(tracking: Option<&Tracking>, has_caching_call: bool, is_broken: bool) -> Reply {
        let choice = tracking.map_or(TrackingMode::All, |tracking| tracking.choice);
        let prefixes = tracking.and_then(|tracking| tracking.prefixes.as_ref());
        let flags = [
            (tracking.is_none(), "off"),
            (tracking.is_some(), "on"),
            (prefixes.is_some(), "bcast"),
            (choice == TrackingMode::OptIn, "optin"),
            (choice == TrackingMode::OptIn && has_caching_call, "caching-yes"),
            (choice == TrackingMode::OptOut, "optout"),
            (choice == TrackingMode::OptOut && has_caching_call, "caching-no"),
            (tracking.is_some_and(|tracking| tracking.no_loop), "noloop"),
            (is_broken, "broken_redirect"),
        ];
        let flags = flags.into_iter().filter(|(is_set, _)| *is_set);
        let prefixes = prefixes.into_iter().flatten();
        Reply::fields([
            ("flags", Reply::Set(flags.map(|(_, flag)| Reply::text(flag)).collect())),
            ("redirect", Reply::Integer(Tracking::redirect_number(tracking))),
            ("prefixes", Reply::Array(prefixes.cloned().map(Reply::Bulk).collect())),
        ])
    }

    /// The REDIRECT id as Redis reports it: 0 without a redirection, -1 without tracking.
    pub fn redirect_number(tracking: Option<&Tracking>) -> i64 {
        tracking.map_or(-1, |tracking| tracking.redirect.unwrap_or(0).cast_signed())
    }
}

/// A connection's state of client-side caching.
#[derive(Debug, Default)]
pub struct TrackingState {
    /// The tracking options of the client.
    pub tracking: Option<Tracking>,
    /// True if CLIENT CACHING applies to the next command.
    pub has_caching_call: bool,
    /// The keys of the commands that have not joined a run yet.
    pub keys: RunKeys,
    /// The memory of `keys`. There may be millions of keys, so it is summed as they are added.
    key_bytes: usize,
    prefix_bytes: usize,
}

/// The memory of a key besides its name.
const KEY_BYTES: usize = 48;

/// The keys of a run, as far as the client's tracking needs them.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RunKeys {
    /// Keys that the run reads and the client may cache.
    pub read: Vec<Key>,
    /// Keys that the run writes, if the client does not want messages about its own changes.
    pub written: Vec<Key>,
    /// A number that is higher for each later run of the connection.
    pub number: u64,
    /// True if a read also touches keys that its own key's value names, as TS.GET LATEST does. Its
    /// reply may then change without a write to its own key.
    pub has_linked_read: bool,
}

impl RunKeys {
    /// True if there is no key to register with the node.
    pub fn are_none(&self) -> bool {
        self.read.is_empty() && self.written.is_empty()
    }

    /// Adds a key that a script declares, and may write. Returns its memory.
    pub fn add_declared(&mut self, key: &[u8]) -> usize {
        self.written.push(key.into());
        key.len() + KEY_BYTES
    }
}

impl TrackingState {
    /// The caching state of a client with these options.
    pub fn new(tracking: Option<Tracking>) -> TrackingState {
        let prefixes = tracking.iter().filter_map(|tracking| tracking.prefixes.as_ref()).flatten();
        let prefix_bytes = prefixes.map(name_bytes).sum();
        TrackingState { tracking, prefix_bytes, ..TrackingState::default() }
    }

    /// True if the client may cache what its next command reads.
    pub fn tracks_reads(&self) -> bool {
        self.tracking.as_ref().is_some_and(|tracking| match tracking.choice {
            TrackingMode::All => tracking.prefixes.is_none(),
            TrackingMode::OptIn => self.has_caching_call,
            TrackingMode::OptOut => !self.has_caching_call,
        })
    }

    /// Adds the keys of a command that is about to be executed.
    pub fn note(&mut self, command: &Command<'_>) {
        let Some(tracking) = &self.tracking else { return };
        let keys = if command.is_write() {
            tracking.no_loop.then_some(&mut self.keys.written)
        } else {
            // WATCH returns no value that the client could cache.
            let is_read = !matches!(command, Command::Watch(_));
            self.keys.has_linked_read |= command.follows_links();
            (self.tracks_reads() && is_read).then_some(&mut self.keys.read)
        };
        if let Some(keys) = keys {
            command.for_each_key(&mut |key| {
                // As in Redis, a key is tracked by its name in all databases.
                let (_, key) = Database::split(key);
                self.key_bytes += key.len() + KEY_BYTES;
                keys.push(Key::from(key));
            });
        }
    }

    /// Moves the keys to the run that their commands have joined. Returns their memory.
    pub fn move_keys(&mut self, run: &mut RunKeys) -> usize {
        let RunKeys { read, written, has_linked_read, .. } = std::mem::take(&mut self.keys);
        run.has_linked_read |= has_linked_read;
        run.read.extend(read);
        run.written.extend(written);
        std::mem::take(&mut self.key_bytes)
    }

    /// Removes the keys of a transaction that is not executed.
    pub fn forget_keys(&mut self) {
        if !self.keys.are_none() {
            (self.keys, self.key_bytes) = (RunKeys::default(), 0);
        }
    }

    /// The memory of the keys and prefixes.
    pub fn own_bytes(&self) -> usize {
        self.key_bytes + self.prefix_bytes
    }
}
