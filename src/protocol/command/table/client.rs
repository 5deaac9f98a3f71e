//! The command table's rows for the subcommands of CLIENT.
//!
//! A row is `spec(name, arity, flags, keys, handler, group, summary)`, as COMMAND shows it.
//! `table.rs` joins the rows of all files.

use Handler::{Catalog, Connection};
use nodesync_commands::table::spec;

use super::{ABOUT, ADMIN, NO_KEY, OWN};
use crate::command::spec::{CommandSpec, Handler};
use crate::command::{catalog as cat, client, tracking};

/// The syntax of the filters of CLIENT KILL and LIST.
macro_rules! filters {
    () => {
        "<ID client-id...|TYPE <NORMAL|MASTER|PRIMARY|SLAVE|REPLICA|PUBSUB>|USER username|\
         ADDR ip:port|LADDR ip:port|SKIPME <YES|NO>|MAXAGE seconds|IDLE seconds|NAME name|\
         FLAGS flags|LIB-NAME name|LIB-VER libver|DB db|CAPA capa|IP ip|NOT-ID client-id...|\
         NOT-TYPE type|NOT-USER username|NOT-ADDR ip:port|NOT-LADDR ip:port|NOT-NAME name|\
         NOT-FLAGS flags|NOT-LIB-NAME name|NOT-LIB-VER libver|NOT-DB db|NOT-CAPA capa|\
         NOT-IP ip>..."
    };
}

#[rustfmt::skip]
pub static CLIENT: &[CommandSpec] = &[
    spec("client|caching", 3, OWN, NO_KEY, Connection(tracking::caching), "connection",
        "Sets whether the keys of the next request are tracked.").syntax("<YES|NO>"),
    spec("client|capa", -3, OWN, NO_KEY, Connection(client::capa), "connection",
        "Notes what the client is capable of.").syntax("capability..."),
    spec("client|getname", 2, OWN, NO_KEY, Connection(client::getname), "connection",
        "Returns the name of the connection."),
    spec("client|getredir", 2, OWN, NO_KEY, Connection(tracking::getredir), "connection",
        "Returns the client ID to which the connection's tracking notifications are redirected."),
    spec("client|help", 2, ABOUT, NO_KEY, Catalog(cat::help), "connection",
        "Returns helpful text about the different subcommands."),
    spec("client|id", 2, OWN, NO_KEY, Connection(client::id), "connection",
        "Returns the unique client ID of the connection."),
    spec("client|info", 2, OWN, NO_KEY, Connection(client::info), "connection",
        "Returns information about the connection."),
    spec("client|kill", -3, ADMIN, NO_KEY, Connection(client::kill), "connection",
        "Closes connections.")
        .syntax(concat!("<ip:port|", filters!(), ">")),
    spec("client|list", -2, ADMIN, NO_KEY, Connection(client::list), "connection",
        "Lists open connections.")
        .syntax(concat!("[", filters!(), "]")),
    spec("client|maint_notifications", -3, OWN, NO_KEY, Connection(client::maint_notifications),
        "connection", "Sets whether the connection is told before the node stops.")
        .syntax("<ON|OFF> [moving-endpoint-type type]"),
    spec("client|no-evict", 3, ADMIN, NO_KEY, Connection(client::no_evict), "connection",
        "Sets whether the connection may be closed because of its memory.").syntax("<ON|OFF>"),
    spec("client|no-touch", 3, OWN, NO_KEY, Connection(client::no_touch), "connection",
        "Sets whether the connection's reads count as a use of keys for eviction.")
        .syntax("<ON|OFF>"),
    spec("client|pause", -3, ADMIN, NO_KEY, Connection(client::pause), "connection",
        "Holds back the commands of all connections for some milliseconds.")
        .syntax("timeout [WRITE|ALL]"),
    spec("client|reply", 3, OWN, NO_KEY, Connection(client::reply), "connection",
        "Sets whether the connection gets replies.").syntax("<ON|OFF|SKIP>"),
    spec("client|setinfo", 4, OWN, NO_KEY, Connection(client::setinfo), "connection",
        "Sets information specific to the client or connection.")
        .syntax("<LIB-NAME libname|LIB-VER libver>"),
    spec("client|setname", 3, OWN, NO_KEY, Connection(client::setname), "connection",
        "Sets the connection name.").syntax("connection-name"),
    spec("client|tracking", -3, OWN, NO_KEY, Connection(tracking::tracking), "connection",
        "Controls server-assisted client-side caching for the connection.")
        .syntax("<ON|OFF> [REDIRECT client-id] [PREFIX prefix...] [BCAST] [OPTIN] [OPTOUT] \
                 [NOLOOP]"),
    spec("client|trackinginfo", 2, OWN, NO_KEY, Connection(tracking::trackinginfo), "connection",
        "Returns information about server-assisted client-side caching for the connection."),
    spec("client|unblock", -3, ADMIN, NO_KEY, Connection(client::unblock), "connection",
        "Unblocks a client blocked by a blocking command from a different connection.")
        .syntax("client-id [TIMEOUT|ERROR]"),
    spec("client|unpause", 2, ADMIN, NO_KEY, Connection(client::unpause), "connection",
        "Resumes the connections that CLIENT PAUSE holds back."),
];
