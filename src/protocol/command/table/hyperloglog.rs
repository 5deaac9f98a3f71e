//! Rows of the commands on HyperLogLogs.

use super::{NO_KEY, WRITE};
use crate::protocol::command::hyperloglog;
use crate::protocol::command::key_spec::{key, keys_from};
use crate::protocol::command::spec::{CommandSpec, Handler, spec};
use Handler::{Session, Store};

#[rustfmt::skip]
pub static HYPERLOGLOG: &[CommandSpec] = &[
    spec("pfadd", -2, WRITE, &[key(1, "RW insert")], Store(hyperloglog::pfadd), "hyperloglog",
        "Adds elements to a HyperLogLog.").syntax("key [element...]"),
    spec("pfcount", -2, "readonly", &[keys_from(1, "RW access")], Store(hyperloglog::pfcount),
        "hyperloglog", "Estimates the number of distinct elements in HyperLogLogs.")
        .syntax("key..."),
    spec("pfdebug", 3, "write denyoom admin", &[key(2, "RW access")], Store(hyperloglog::pfdebug),
        "hyperloglog", "Shows the inside of a HyperLogLog, or makes it dense.")
        .syntax("<ENCODING|GETREG|DECODE|TODENSE> key"),
    spec("pfmerge", -2, "write denyoom", &[key(1, "RW access insert"), keys_from(2, "RO access")],
        Store(hyperloglog::pfmerge), "hyperloglog", "Merges HyperLogLogs into the first one.")
        .syntax("destkey [sourcekey=key...]"),
    spec("pfselftest", 1, "admin", NO_KEY, Session(hyperloglog::pfselftest), "hyperloglog",
        "Checks that both encodings of HyperLogLogs count correctly."),
];
