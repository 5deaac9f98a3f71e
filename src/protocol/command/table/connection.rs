//! The command table's rows for commands about the connection itself, such as AUTH, HELLO and PING.
//!
//! A row is `spec(name, arity, flags, keys, handler, group, summary)`, as COMMAND shows it.
//! `table.rs` joins the rows of all files. With `rest_at(n)`, the line protocol takes the rest of
//! the line as word `n`.

use Handler::{Access, Catalog, Connection};
use nodesync_commands::table::spec;

use super::{LOCAL, NO_AUTH, NO_KEY};
use crate::command::spec::{CommandSpec, Handler};
use crate::command::{catalog as cat, connection as con, databases};

#[rustfmt::skip]
pub static CONNECTION: &[CommandSpec] = &[
    spec("auth", -2, NO_AUTH, NO_KEY, Access(con::auth), "connection",
        "Authenticates the connection with a user's password.").syntax("[username] password"),
    spec("client", -2, "", NO_KEY, Catalog(cat::help), "connection",
        "Groups the commands about client connections.").categories(""),
    spec("consistency", -1, LOCAL, NO_KEY, Connection(con::consistency), "connection",
        "Returns or sets the consistency mode of the connection.").syntax("[strong|eventual]"),
    spec("echo", 2, LOCAL, NO_KEY, Connection(con::echo), "connection",
        "Returns the given string.").rest_at(1).syntax("message"),
    spec("hello", -1, NO_AUTH, NO_KEY, Access(con::hello), "connection",
        "Handshakes with the node and sets the version of the protocol.")
        .syntax("[protover [AUTH username password] [SETNAME clientname]]"),
    spec("ping", -1, "fast", NO_KEY, Connection(con::ping), "connection",
        "Returns PONG, or the given string.").rest_at(1).syntax("[message]"),
    spec("quit", -1, NO_AUTH, NO_KEY, Connection(con::quit), "connection",
        "Closes the connection."),
    spec("reset", 1, NO_AUTH, NO_KEY, Connection(con::reset), "connection",
        "Resets the connection."),
    spec("select", 2, LOCAL, NO_KEY, Connection(databases::select), "connection",
        "Changes the selected database.").syntax("index"),
];
