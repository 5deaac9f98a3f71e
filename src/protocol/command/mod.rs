//! The one table of commands, which serves both protocols and answers COMMAND.
//!
//! A new command is one row in [`table`] and one function. The function belongs into `strings`,
//! `bits`, `hashes`, `lists`, `sets`, `sorted_sets`, `streams` or `keys` if it needs the store,
//! `blocking` if it also waits, `connection` or `client` if it concerns the session or asks the
//! node, `pubsub` for channels, `tracking` for caching, `scripting` for scripts, `admin` for tools
//! and operators, `catalog` if it describes the table, and `acl` for users. `rights` decides which
//! user may call what; `reach` tells a tool which keys a request concerns.
//!
//! Imports go one way: `key_spec`, `spec` and `errors` know no command, the handlers use them, and
//! `table` names the handlers. Only `catalog` and `acl` need the finished table; they get it as an
//! argument.

mod acl;
mod admin;
mod bits;
mod blocking;
mod catalog;
mod client;
mod collections;
mod connection;
mod counter;
mod databases;
mod errors;
mod expiry;
mod fields;
mod functions;
mod geo;
mod hashes;
mod hot_keys;
mod hyperloglog;
mod key_range;
mod key_spec;
mod keys;
mod lists;
mod member;
mod pubsub;
mod reach;
mod rights;
mod scripting;
mod sets;
mod slots;
mod sort;
mod sorted_sets;
mod spec;
mod streams;
mod strings;
mod syntax;
mod table;
mod tracking;

pub(super) use blocking::question;
pub(super) use connection::{authenticate, parse_consistency};
pub(super) use databases::{destination, existing, named as database_named};
pub use errors::not_allowed_yet;
pub(super) use errors::{
    level_is_unknown, not_in_transactions_yet, unknown_command, users_are_unknown,
};
pub(super) use pubsub::check_listener;
pub use reach::Reach;
pub(super) use rights::{Denied, check, check_patterns};
pub(super) use spec::{CommandSpec, Handler, ParsedCommand, Response, TransactionStep, WITH_WORDS};
pub(super) use table::{TABLE, find};

#[cfg(test)]
mod tests;
