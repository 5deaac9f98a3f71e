//! Rows of the commands on the node.

use super::acl::ACL;
use super::families::{COMMAND, CONFIG, HOTKEYS, LATENCY, MEMORY, SLOWLOG};
use super::{ADMIN, LOCAL, NO_KEY, READ};
use crate::protocol::command::spec::{CommandSpec, Handler, Shown, spec};
use crate::protocol::command::{admin, catalog as cat, connection as con, databases, keys};
use Handler::{Catalog, Session, Store};

#[rustfmt::skip]
pub static SERVER: &[CommandSpec] = &[
    spec("acl", -2, "", NO_KEY, Catalog(cat::help), "server",
        "Groups the commands about users and their rights.").family(ACL),
    spec("backup", -1, "admin noscript no_multi", NO_KEY, Session(admin::backup), "server",
        "Prepares a snapshot of the node's state, and returns it piece by piece.")
        .shows(Shown::All).syntax("[READ]"),
    spec("bgsave", -1, "admin noscript", NO_KEY, Session(admin::bgsave), "server",
        "Has no effect: writes go to the log on disk as they come.").syntax("[SCHEDULE]"),
    spec("command", -1, "loading stale", NO_KEY, Catalog(cat::command), "server",
        "Returns detailed information about all commands.").categories("@connection")
        .family(COMMAND),
    spec("config", -2, "", NO_KEY, Catalog(cat::help), "server",
        "Groups the commands about the node's configuration.").family(CONFIG),
    spec("dbsize", 1, READ, NO_KEY, Store(keys::dbsize), "server",
        "Returns the number of keys in the database.").categories("@keyspace"),
    spec("debug", -2, ADMIN, NO_KEY, Session(admin::debug), "server",
        "Helps to test clients.").syntax("<SLEEP seconds|ERROR string|LINK <CUT|HEAL> [id]|HELP>"),
    spec("flushall", -1, "write", NO_KEY, Store(keys::flushall), "server",
        "Removes all keys from all databases.")
        .categories("@keyspace @dangerous").syntax("[ASYNC|SYNC]"),
    spec("flushdb", -1, "write", NO_KEY, Store(databases::flushdb), "server",
        "Removes all keys from the current database.")
        .categories("@keyspace @dangerous").syntax("[ASYNC|SYNC]"),
    spec("hotkeys", -2, "", NO_KEY, Catalog(cat::help), "server",
        "Groups the commands about the most used keys.").family(HOTKEYS),
    spec("info", -1, "loading stale", NO_KEY, Session(con::info), "server",
        "Returns information and statistics about the node.").categories("@dangerous")
        .syntax("[section...]"),
    spec("lastsave", 1, LOCAL, NO_KEY, Session(admin::lastsave), "server",
        "Returns the present time: writes go to the log on disk as they come.")
        .categories("@admin @dangerous"),
    spec("latency", -2, "", NO_KEY, Catalog(cat::help), "server",
        "Groups the commands about the time that commands take.").family(LATENCY),
    spec("lolwut", -1, "fast", NO_KEY, Session(admin::lolwut), "server",
        "Displays computer art and the version of Redis that the node is compatible with.")
        .syntax("[VERSION version]"),
    spec("memory", -2, "", NO_KEY, Catalog(cat::help), "server",
        "Groups the commands about memory.").family(MEMORY),
    spec("monitor", 1, ADMIN, NO_KEY, Session(admin::monitor), "server",
        "Shows the commands that the clients of this node call.").shows(Shown::All),
    spec("role", 1, "noscript loading stale fast", NO_KEY, Session(con::role), "server",
        "Returns the replication role.").categories("@admin @dangerous"),
    spec("save", 1, "admin noscript no_multi", NO_KEY, Session(admin::save), "server",
        "Has no effect: writes go to the log on disk as they come."),
    spec("shutdown", -1, "admin noscript loading stale no_multi allow_busy", NO_KEY,
        Session(admin::shutdown), "server", "Stops this node in order.")
        .syntax("[NOSAVE|SAVE] [NOW] [FORCE] [ABORT]"),
    spec("slowlog", -2, "", NO_KEY, Catalog(cat::help), "server",
        "Groups the commands about the log of slow commands.").family(SLOWLOG),
    spec("swapdb", 3, "write fast", NO_KEY, Store(databases::swapdb), "server",
        "Swaps two databases.").categories("@keyspace @dangerous").syntax("index1 index2"),
    spec("time", 1, LOCAL, NO_KEY, Session(con::time), "server",
        "Returns the node's time."),
];
