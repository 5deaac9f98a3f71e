//! Rows of the commands on the deadlines of the fields of a hash.

use super::{READ, WRITE};
use crate::protocol::command::fields;
use crate::protocol::command::key_spec::key;
use crate::protocol::command::spec::{CommandSpec, Handler, spec};
use Handler::Store;

const FIELDS: &str = "key (FIELDS numfields field...)";

#[rustfmt::skip]
pub static HASH_FIELDS: &[CommandSpec] = &[
    spec("hexpire", -6, "write fast", &[key(1, "RW update")], Store(fields::hexpire), "hash",
        "Sets the expiry of fields, in seconds from now.")
        .syntax("key seconds [NX|XX|GT|LT] (FIELDS numfields field...)"),
    spec("hexpireat", -6, "write fast", &[key(1, "RW update")], Store(fields::hexpireat), "hash",
        "Sets the expiry of fields, as a Unix time in seconds.")
        .syntax("key unix-time-seconds [NX|XX|GT|LT] (FIELDS numfields field...)"),
    spec("hpexpire", -6, "write fast", &[key(1, "RW update")], Store(fields::hpexpire), "hash",
        "Sets the expiry of fields, in milliseconds from now.")
        .syntax("key milliseconds [NX|XX|GT|LT] (FIELDS numfields field...)"),
    spec("hpexpireat", -6, "write fast", &[key(1, "RW update")], Store(fields::hpexpireat), "hash",
        "Sets the expiry of fields, as a Unix time in milliseconds.")
        .syntax("key unix-time-milliseconds [NX|XX|GT|LT] (FIELDS numfields field...)"),
    spec("httl", -5, READ, &[key(1, "RO access")], Store(fields::httl), "hash",
        "Returns the seconds until fields expire.").syntax(FIELDS),
    spec("hpttl", -5, READ, &[key(1, "RO access")], Store(fields::hpttl), "hash",
        "Returns the milliseconds until fields expire.").syntax(FIELDS),
    spec("hexpiretime", -5, READ, &[key(1, "RO access")], Store(fields::hexpiretime), "hash",
        "Returns the expiry of fields as a Unix time in seconds.").syntax(FIELDS),
    spec("hpexpiretime", -5, READ, &[key(1, "RO access")], Store(fields::hpexpiretime), "hash",
        "Returns the expiry of fields as a Unix time in milliseconds.").syntax(FIELDS),
    spec("hpersist", -5, "write fast", &[key(1, "RW update")], Store(fields::hpersist), "hash",
        "Removes the expiry of fields.").syntax(FIELDS),
    spec("hgetdel", -5, "write fast", &[key(1, "RW access delete")], Store(fields::hgetdel), "hash",
        "Returns the values of fields and deletes them.").syntax(FIELDS),
    spec("hgetex", -5, "write fast", &[key(1, "RW access update")], Store(fields::hgetex), "hash",
        "Returns the values of fields and sets their expiry.")
        .syntax("key [EX seconds|PX milliseconds|EXAT unix-time-seconds|\
                 PXAT unix-time-milliseconds|PERSIST] (FIELDS numfields field...)"),
    spec("hsetex", -6, WRITE, &[key(1, "RW update")], Store(fields::hsetex), "hash",
        "Sets the values of fields and their expiry.")
        .syntax("key [NX|XX] [FNX|FXX] [EX seconds|PX milliseconds|EXAT unix-time-seconds|\
                 PXAT unix-time-milliseconds|KEEPTTL] (FIELDS numfields (field value)...)"),
];
