//! The command table's rows for MULTI, EXEC, DISCARD, WATCH and UNWATCH. The connection handles
//! these commands itself, so a row has no handler function.
//!
//! A row is `spec(name, arity, flags, keys, handler, group, summary)`, as COMMAND shows it.
//! `table.rs` joins the rows of all files.

use nodesync_commands::table::{keys_from, spec};

use super::NO_KEY;
use crate::command::spec::{CommandSpec, Handler, TransactionStep as Step};
use Handler::Transaction;

const FLAGS: &str = "noscript loading stale fast allow_busy";

#[rustfmt::skip]
pub static TRANSACTIONS: &[CommandSpec] = &[
    spec("discard", 1, FLAGS, NO_KEY, Transaction(Step::Discard), "transactions",
        "Discards a transaction."),
    spec("exec", 1, "noscript loading stale skip_slowlog", NO_KEY, Transaction(Step::Exec),
        "transactions", "Executes all commands in a transaction."),
    spec("multi", 1, FLAGS, NO_KEY, Transaction(Step::Multi), "transactions",
        "Starts a transaction."),
    spec("unwatch", 1, FLAGS, NO_KEY, Transaction(Step::Unwatch), "transactions",
        "Forgets about watched keys of a transaction."),
    spec("watch", -2, FLAGS, &[keys_from(1, "RO")], Transaction(Step::Watch), "transactions",
        "Monitors changes to keys to determine the execution of a transaction.")
        .syntax("key [key ...]"),
];
