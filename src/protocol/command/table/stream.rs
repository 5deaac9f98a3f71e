//! Rows of the commands on streams.

use super::{ABOUT, NO_KEY, READ, WRITE};
use crate::protocol::command::catalog;
use crate::protocol::command::key_spec::{Begin, KeySpec, OptionValue, half_behind, key};
use crate::protocol::command::spec::{CommandSpec, Handler, spec};
use crate::protocol::command::streams::{self, groups, read};
use Handler::{Catalog, Store};

const UPDATED: &[KeySpec] = &[key(1, "RW update")];
/// Redis asks only for the right to write, although the reply has entries.
const CLAIMED: &[KeySpec] = &[key(1, "RW update").comparing()];
const DELETED: &[KeySpec] = &[key(1, "RW delete")];
const SHOWN: &[KeySpec] = &[key(1, "RO access")];

/// An option of XREAD and XREADGROUP. Behind STREAMS there is none.
const fn of_read(name: &'static str) -> OptionValue {
    let values = &[("block", 1), ("count", 1), ("group", 2), ("streams", u32::MAX as usize / 2)];
    OptionValue { name, from: 1, values }
}

const BLOCK: &Begin = &Begin::Behind(of_read("block"));
const STREAMS: &[KeySpec] = &[half_behind(of_read("streams"), "RO access")];

#[rustfmt::skip]
pub static STREAM: &[CommandSpec] = &[
    spec("xack", -4, "write fast", UPDATED, Store(groups::xack), "stream",
        "Acknowledges entries for a group.").syntax("key group id..."),
    spec("xackdel", -6, "write fast", &[key(1, "RW update delete")], Store(streams::xackdel),
        "stream", "Acknowledges entries for a group, and deletes them.")
        .syntax("key group [KEEPREF|DELREF|ACKED] (IDS numids=integer id...)"),
    spec("xadd", -5, WRITE, UPDATED, Store(streams::xadd), "stream",
        "Appends an entry to a stream, and makes the key if it is missing.")
        .syntax("key [NOMKSTREAM] [KEEPREF|DELREF|ACKED] [IDMPAUTO pid|IDMP pid iid] \
                 [<MAXLEN|MINID> [operator] threshold [LIMIT count]] id (field value)..."),
    spec("xautoclaim", -6, "write fast", &[key(1, "RW delete").comparing()],
        Store(groups::xautoclaim), "stream",
        "Gives a consumer the pending entries that have been idle for a time.")
        .syntax("key group consumer min-idle-time start=string [COUNT count] [JUSTID]"),
    spec("xcfgset", -2, "write fast", UPDATED, Store(streams::xcfgset), "stream",
        "Sets how long and how many names of messages a stream remembers.")
        .syntax("key [IDMP-DURATION seconds] [IDMP-MAXSIZE count]"),
    spec("xclaim", -6, "write fast", CLAIMED, Store(groups::xclaim), "stream",
        "Gives pending entries to a consumer.")
        .syntax("key group consumer min-idle-time id... [IDLE milliseconds] \
                 [TIME unix-time-milliseconds] [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID id]"),
    spec("xdel", -3, "write fast", DELETED, Store(streams::xdel), "stream",
        "Deletes entries of a stream.").syntax("key id..."),
    spec("xdelex", -5, "write fast", DELETED, Store(streams::xdelex), "stream",
        "Deletes entries of a stream, with regard to its groups.")
        .syntax("key [KEEPREF|DELREF|ACKED] (IDS numids=integer id...)"),
    spec("xgroup", -2, "", NO_KEY, Catalog(catalog::help), "stream",
        "A container for the commands on consumer groups.").categories("").family(XGROUP),
    spec("xinfo", -2, "", NO_KEY, Catalog(catalog::help), "stream",
        "A container for the commands that describe a stream.").categories("").family(XINFO),
    spec("xlen", 2, READ, &[key(1, "RO")], Store(streams::xlen), "stream",
        "Returns the number of entries of a stream.").syntax("key"),
    spec("xnack", -7, "write fast", UPDATED, Store(groups::xnack), "stream",
        "Takes pending entries from their consumers, so that any other may claim them.")
        .syntax("key group <SILENT|FAIL|FATAL> (IDS numids=integer id...) \
                 [RETRYCOUNT count] [FORCE]"),
    spec("xpending", -3, "readonly", SHOWN, Store(groups::xpending), "stream",
        "Returns the pending entries of a group, or a summary of them.")
        .syntax("key group [[IDLE milliseconds] start=string end=string count [consumer]]"),
    spec("xrange", -4, "readonly", SHOWN, Store(streams::xrange), "stream",
        "Returns the entries from one id to another.")
        .syntax("key start=string end=string [COUNT count]"),
    spec("xread", -4, "readonly blocking movablekeys", STREAMS, Store(read::xread), "stream",
        "Returns the entries behind an id of each stream. May wait until there is one.")
        .syntax("[COUNT count] [BLOCK milliseconds] (STREAMS key... id...)").waits_with(BLOCK),
    spec("xreadgroup", -7, "write blocking movablekeys", STREAMS, Store(read::xreadgroup), "stream",
        "Delivers new entries to a consumer, or its pending ones. May wait until there is one.")
        .syntax("(GROUP group consumer) [COUNT count] [BLOCK milliseconds] [NOACK] \
                 (STREAMS key... id...)").waits_with(BLOCK),
    spec("xrevrange", -4, "readonly", SHOWN, Store(streams::xrevrange), "stream",
        "Returns the entries from one id to another, the newest first.")
        .syntax("key end=string start=string [COUNT count]"),
    spec("xsetid", -3, WRITE, UPDATED, Store(streams::xsetid), "stream",
        "Sets the last id of a stream.")
        .syntax("key last-id [ENTRIESADDED count] [MAXDELETEDID max-deleted-id]"),
    spec("xtrim", -4, "write", DELETED, Store(streams::xtrim), "stream",
        "Deletes the oldest entries of a stream.")
        .syntax("key <MAXLEN|MINID> [operator] threshold [LIMIT count] [KEEPREF|DELREF|ACKED]"),
];

const HELP: &str = "Returns helpful text about the different subcommands.";

#[rustfmt::skip]
static XGROUP: &[CommandSpec] = &[
    spec("xgroup|create", -5, "write denyoom", &[key(2, "RW insert")], Store(groups::create),
        "stream", "Makes a consumer group.").syntax("key group id [MKSTREAM] [ENTRIESREAD count]"),
    spec("xgroup|createconsumer", 5, "write denyoom", &[key(2, "RW insert")],
        Store(groups::createconsumer), "stream", "Makes a consumer.").syntax("key group consumer"),
    spec("xgroup|delconsumer", 5, "write", &[key(2, "RW delete")], Store(groups::delconsumer),
        "stream", "Deletes a consumer. Its entries are pending no more.")
        .syntax("key group consumer"),
    spec("xgroup|destroy", 4, "write", &[key(2, "RW delete")], Store(groups::destroy), "stream",
        "Deletes a consumer group.").syntax("key group"),
    spec("xgroup|help", 2, ABOUT, NO_KEY, Catalog(catalog::help), "stream", HELP),
    spec("xgroup|setid", -5, "write", &[key(2, "RW update")], Store(groups::setid), "stream",
        "Sets the id behind which a group delivers.").syntax("key group id [ENTRIESREAD count]"),
];

const DESCRIBED: &[KeySpec] = &[key(2, "RO access")];

#[rustfmt::skip]
static XINFO: &[CommandSpec] = &[
    spec("xinfo|consumers", 4, "readonly", DESCRIBED, Store(groups::consumers), "stream",
        "Describes the consumers of a group.").syntax("key group"),
    spec("xinfo|groups", 3, "readonly", DESCRIBED, Store(groups::groups), "stream",
        "Describes the groups of a stream.").syntax("key"),
    spec("xinfo|help", 2, ABOUT, NO_KEY, Catalog(catalog::help), "stream", HELP),
    spec("xinfo|stream", -3, "readonly", DESCRIBED, Store(streams::describe), "stream",
        "Describes a stream.").syntax("key [FULL [COUNT count]]"),
];
