//! The command table's rows for the subcommands of COMMAND, COMMANDLOG, CONFIG, HOTKEYS, LATENCY,
//! MEMORY, MODULE and SLOWLOG.
//!
//! A row is `spec(name, arity, flags, keys, handler, group, summary)`, as COMMAND shows it.
//! `table.rs` joins the rows of all files.

use Handler::{Catalog, Connection};
use nodesync_commands::table::{ShownKeys, spec};

use super::{ABOUT, ADMIN, NO_KEY};
use crate::command::spec::{CommandSpec, Handler};
use crate::command::{admin, catalog as cat, hot_keys, modules};

const HELP: &str = "Returns helpful text about the different subcommands.";
const CONNECTION: &str = "@connection";

#[rustfmt::skip]
pub static COMMAND: &[CommandSpec] = &[
    spec("command|count", 2, ABOUT, NO_KEY, Catalog(cat::command_count), "server",
        "Returns a count of commands.").categories(CONNECTION),
    spec("command|docs", -2, ABOUT, NO_KEY, Catalog(cat::command_docs), "server",
        "Returns documentary information about one, multiple or all commands.")
        .categories(CONNECTION).syntax("[command-name...]"),
    spec("command|getkeys", -4, ABOUT, NO_KEY, Catalog(cat::command_getkeys), "server",
        "Returns the keys of a full command.").categories(CONNECTION).syntax("command arg..."),
    spec("command|getkeysandflags", -4, ABOUT, NO_KEY, Catalog(cat::command_getkeysandflags),
        "server", "Returns the keys of a full command, and its access to them.")
        .categories(CONNECTION).syntax("command arg..."),
    spec("command|help", 2, ABOUT, NO_KEY, Catalog(cat::help), "server", HELP)
        .categories(CONNECTION),
    spec("command|info", -2, ABOUT, NO_KEY, Catalog(cat::command_info), "server",
        "Returns information about one, multiple or all commands.")
        .categories(CONNECTION).syntax("[command-name...]"),
    spec("command|list", -2, ABOUT, NO_KEY, Catalog(cat::command_list), "server",
        "Returns a list of command names.")
        .categories(CONNECTION)
        .syntax("[FILTERBY <MODULE module-name|ACLCAT category|PATTERN pattern>]"),
];

#[rustfmt::skip]
pub static COMMANDLOG: &[CommandSpec] = &[
    spec("commandlog|get", 4, ADMIN, NO_KEY, Connection(admin::commandlog_get), "server",
        "Returns the latest commands of a log.").syntax("count <SLOW|LARGE-REQUEST|LARGE-REPLY>"),
    spec("commandlog|help", 2, ABOUT, NO_KEY, Catalog(cat::help), "server", HELP),
    spec("commandlog|len", 3, ADMIN, NO_KEY, Connection(admin::commandlog_len), "server",
        "Returns the number of commands in a log.").syntax("<SLOW|LARGE-REQUEST|LARGE-REPLY>"),
    spec("commandlog|reset", 3, ADMIN, NO_KEY, Connection(admin::commandlog_reset), "server",
        "Empties a log.").syntax("<SLOW|LARGE-REQUEST|LARGE-REPLY>"),
];

#[rustfmt::skip]
pub static CONFIG: &[CommandSpec] = &[
    spec("config|get", -3, ADMIN, NO_KEY, Connection(admin::config_get), "server",
        "Returns the effective values of configuration parameters.").syntax("parameter..."),
    spec("config|help", 2, ABOUT, NO_KEY, Catalog(cat::help), "server", HELP),
    spec("config|resetstat", 2, ADMIN, NO_KEY, Connection(admin::config_resetstat), "server",
        "Resets the node's statistics."),
    spec("config|rewrite", 2, ADMIN, NO_KEY, Connection(admin::config_rewrite), "server",
        "Is refused: a node never writes its settings."),
    spec("config|set", -4, ADMIN, NO_KEY, Connection(admin::config_set), "server",
        "Sets configuration parameters while the node runs.").syntax("(parameter value)..."),
];

#[rustfmt::skip]
pub static HOTKEYS: &[CommandSpec] = &[
    spec("hotkeys|get", 2, "admin noscript", NO_KEY, Connection(hot_keys::get), "server",
        "Returns the keys that this node's clients use most.").shows(ShownKeys::All),
    spec("hotkeys|help", 2, ABOUT, NO_KEY, Catalog(cat::help), "server", HELP),
    spec("hotkeys|reset", 2, "admin noscript", NO_KEY, Connection(hot_keys::reset), "server",
        "Forgets the hot keys, once their tracking has stopped."),
    spec("hotkeys|start", -2, "admin noscript", NO_KEY, Connection(hot_keys::start), "server",
        "Starts to track hot keys at this node.")
        .syntax("[METRICS count [CPU] [NET]] [COUNT k=integer] [DURATION seconds] \
            [SAMPLE ratio=integer]"),
    spec("hotkeys|stop", 2, "admin noscript", NO_KEY, Connection(hot_keys::stop), "server",
        "Stops tracking hot keys. HOTKEYS GET still returns them."),
];

#[rustfmt::skip]
pub static LATENCY: &[CommandSpec] = &[
    spec("latency|doctor", 2, ADMIN, NO_KEY, Connection(admin::latency_doctor), "server",
        "Returns a human-readable report about slow commands."),
    spec("latency|help", 2, ABOUT, NO_KEY, Catalog(cat::help), "server", HELP),
    spec("latency|histogram", -2, ADMIN, NO_KEY, Connection(admin::latency_histogram), "server",
        "Returns the distribution of latencies of some or all commands.").syntax("[command...]"),
    spec("latency|history", 3, ADMIN, NO_KEY, Connection(admin::latency_history), "server",
        "Returns the latencies of an event with their times.").syntax("event"),
    spec("latency|latest", 2, ADMIN, NO_KEY, Connection(admin::latency_latest), "server",
        "Returns the latest latency of each event."),
    spec("latency|reset", -2, ADMIN, NO_KEY, Connection(admin::latency_reset), "server",
        "Forgets the latencies of some or all events.").syntax("[event...]"),
];

#[rustfmt::skip]
pub static MEMORY: &[CommandSpec] = &[
    spec("memory|doctor", 2, "", NO_KEY, Connection(admin::memory_doctor), "server",
        "Returns a human-readable report about memory."),
    spec("memory|help", 2, ABOUT, NO_KEY, Catalog(cat::help), "server", HELP),
    spec("memory|malloc-stats", 2, "", NO_KEY, Connection(admin::memory_malloc_stats), "server",
        "Returns the allocator's statistics: there are none."),
    spec("memory|purge", 2, "", NO_KEY, Connection(admin::memory_purge), "server",
        "Defragments in the background, and returns free memory to the system."),
    spec("memory|stats", 2, "", NO_KEY, Connection(admin::memory_stats), "server",
        "Returns details about memory usage."),
];

const BUILT_IN: &str = "Is refused: all modules are built in.";

#[rustfmt::skip]
pub static MODULE: &[CommandSpec] = &[
    spec("module|help", 2, ABOUT, NO_KEY, Catalog(cat::help), "server", HELP),
    spec("module|list", 2, "admin noscript", NO_KEY, Connection(modules::list), "server",
        "Returns the modules of Redis whose commands are built in."),
    spec("module|load", -3, "admin noscript", NO_KEY, Connection(modules::refuse), "server",
        BUILT_IN).syntax("path [arg...]"),
    spec("module|loadex", -3, "admin noscript", NO_KEY, Connection(modules::refuse), "server",
        BUILT_IN).syntax("path [arg...]"),
    spec("module|unload", 3, "admin noscript", NO_KEY, Connection(modules::refuse), "server",
        BUILT_IN).syntax("name"),
];

#[rustfmt::skip]
pub static SLOWLOG: &[CommandSpec] = &[
    spec("slowlog|execution", -2, "admin loading stale", NO_KEY,
        Connection(admin::slowlog_execution),
        "server", "Returns the slow commands with their execution times, the causes first.")
        .syntax("[count]"),
    spec("slowlog|get", -2, "admin loading stale", NO_KEY, Connection(admin::slowlog_get), "server",
        "Returns the latest slow commands.").syntax("[count]"),
    spec("slowlog|help", 2, ABOUT, NO_KEY, Catalog(cat::help), "server", HELP),
    spec("slowlog|len", 2, "admin loading stale", NO_KEY, Connection(admin::slowlog_len), "server",
        "Returns the number of slow commands that are kept."),
    spec("slowlog|reset", 2, "admin loading stale", NO_KEY, Connection(admin::slowlog_reset),
        "server", "Forgets all slow commands."),
    spec("slowlog|stages", -2, "admin loading stale", NO_KEY, Connection(admin::slowlog_stages),
        "server", "Returns where the latest slow writes have waited: queue, log, quorum, apply.")
        .syntax("[count]"),
    spec("slowlog|transactions", -2, "admin loading stale", NO_KEY,
        Connection(admin::slowlog_transactions), "server",
        "Returns the slow and the latest transactions across groups, with their keys.")
        .syntax("[count]"),
];
