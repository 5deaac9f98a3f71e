//! The command table's rows for commands about the node as a whole, such as INFO, SAVE and
//! REPLICAOF. MIGRATE, WAIT and the prefix WITH are here too.
//!
//! A row is `spec(name, arity, flags, keys, handler, group, summary)`, as COMMAND shows it.
//! `table.rs` joins the rows of all files. A command with `shows` reveals keys without naming them,
//! so ACL requires the right to read them.

use Handler::{Catalog, Connection, With};
use nodesync_commands::table::{ShownKeys, spec};

use super::{ADMIN, LOCAL, NO_KEY};
use crate::command::spec::{CommandSpec, Handler};
use crate::command::{
    admin, catalog as cat, connection as con, migrate, replicaof, search_config, sync,
};

#[rustfmt::skip]
pub static SERVER: &[CommandSpec] = &[
    spec("acl", -2, "", NO_KEY, Catalog(cat::help), "server",
        "Groups the commands about users and their rights."),
    spec("backup", -1, "admin noscript no_multi", NO_KEY, Connection(admin::backup), "server",
        "Prepares a snapshot of the node's state, and returns it piece by piece.")
        .shows(ShownKeys::All).syntax("[CLUSTER|READ]"),
    spec("bgrewriteaof", 1, "admin noscript", NO_KEY, Connection(admin::bgrewriteaof), "server",
        "Lets this node write a snapshot, which shortens its log."),
    spec("bgsave", -1, "admin noscript", NO_KEY, Connection(admin::bgsave), "server",
        "Begins to write the RDB file of --dump-file, if there is one.").syntax("[SCHEDULE]"),
    spec("command", -1, "loading stale", NO_KEY, Catalog(cat::command), "server",
        "Returns detailed information about all commands.").categories("@connection"),
    spec("commandlog", -2, "", NO_KEY, Catalog(cat::help), "server",
        "Groups the commands about the logs of slow and of large commands."),
    spec("config", -2, "", NO_KEY, Catalog(cat::help), "server",
        "Groups the commands about the node's configuration."),
    spec("debug", -2, ADMIN, NO_KEY, Connection(admin::debug), "server",
        "Helps to test clients.").syntax("<SLEEP seconds|ERROR string|LINK <CUT|HEAL> [id]|HELP>"),
    spec("ft.config", -3, "admin noscript", NO_KEY, Connection(search_config::ft_config), "server",
        "Returns or changes this node's settings of search.")
        .syntax("<GET option|HELP option|SET option value>"),
    spec("hotkeys", -2, "", NO_KEY, Catalog(cat::help), "server",
        "Groups the commands about the most used keys."),
    spec("info", -1, "loading stale", NO_KEY, Connection(con::info), "server",
        "Returns information and statistics about the node.").categories("@dangerous")
        .syntax("[section...]"),
    spec("lastsave", 1, LOCAL, NO_KEY, Connection(admin::lastsave), "server",
        "Returns the time of the last SAVE, or the present time without --dump-file.")
        .categories("@admin @dangerous"),
    spec("latency", -2, "", NO_KEY, Catalog(cat::help), "server",
        "Groups the commands about the time that commands take."),
    spec("lolwut", -1, "fast", NO_KEY, Connection(admin::lolwut), "server",
        "Displays computer art and the version of Redis that the node is compatible with.")
        .syntax("[VERSION version]"),
    spec("memory", -2, "", NO_KEY, Catalog(cat::help), "server",
        "Groups the commands about memory."),
    spec("module", -2, "", NO_KEY, Catalog(cat::help), "server",
        "Groups the commands about modules."),
    spec("monitor", 1, ADMIN, NO_KEY, Connection(admin::monitor), "server",
        "Shows the commands that the clients of this node call.").shows(ShownKeys::All),
    spec("replicaof", -3, "admin noscript stale", NO_KEY, Connection(replicaof::replicaof),
        "server", "Makes the cluster follow a Redis or Valkey server, or ends that.")
        .syntax(replicaof::SYNTAX),
    spec("role", 1, "noscript loading stale fast", NO_KEY, Connection(con::role), "server",
        "Returns the replication role.").categories("@admin @dangerous"),
    spec("save", 1, "admin noscript no_multi", NO_KEY, Connection(admin::save), "server",
        "Writes the RDB file of --dump-file, if there is one."),
    spec("shutdown", -1, "admin noscript loading stale no_multi allow_busy", NO_KEY,
        Connection(admin::shutdown), "server", "Shuts this node down cleanly.")
        .syntax("[NOSAVE|SAVE] [NOW] [FORCE] [ABORT]"),
    spec("slaveof", -3, "admin noscript stale", NO_KEY, Connection(replicaof::replicaof), "server",
        "Is the former name of REPLICAOF.").syntax(replicaof::SYNTAX),
    spec("slowlog", -2, "", NO_KEY, Catalog(cat::help), "server",
        "Groups the commands about the log of slow commands."),
    spec("sync", 1, "admin noscript no_multi", NO_KEY, Connection(sync::sync), "server",
        "Returns all data as an RDB file, for redis-cli --rdb.").shows(ShownKeys::All),
    spec("psync", -3, "admin noscript no_multi", NO_KEY, Connection(sync::psync), "server",
        "Sends all data and all later writes to a replica of Redis.")
        .syntax("replicationid offset=integer").shows(ShownKeys::All),
    spec("replconf", -1, "admin noscript loading stale", NO_KEY, Connection(sync::replconf),
        "server", "Describes a replica, or chooses what SYNC returns.").syntax("[option value...]"),
    spec("time", 1, LOCAL, NO_KEY, Connection(con::time), "server",
        "Returns the node's time."),
    spec("pfselftest", 1, "admin", NO_KEY, Connection(admin::pfselftest), "hyperloglog",
        "Checks that both encodings of HyperLogLogs count correctly."),
    spec("migrate", -6, "write noscript no_multi movablekeys", migrate::MIGRATED_KEYS,
        Connection(migrate::migrate), "generic", "Transfers keys to another server.")
        .categories("@keyspace @dangerous")
        .syntax("host port key destination-db timeout [COPY] [REPLACE] \
            [AUTH password|AUTH2 username password] [KEYS key...]"),
    spec("wait", 3, "noscript", NO_KEY, Connection(con::wait), "generic",
        "Returns the number of other nodes that hold everything committed when it arrived.")
        .categories("@connection @blocking").syntax("numreplicas timeout"),
    spec("waitaof", 4, "noscript", NO_KEY, Connection(con::waitaof), "generic",
        "Returns whether this node has synced the connection's writes, and how many others have.")
        .categories("@connection @blocking").syntax("numlocal=integer numreplicas timeout"),
    spec("with", -3, "movablekeys", NO_KEY, With, "generic",
        "Executes one store command in the given consistency mode.")
        .syntax("<strong|eventual> command [arg...]"),
];
