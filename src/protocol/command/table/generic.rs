//! Rows of the commands on keys of any type.

use super::{LOCAL, NO_KEY, READ};
use crate::protocol::command::key_spec::{OptionValue, behind, key, keys_from};
use crate::protocol::command::spec::{CommandSpec, Handler, Shown, spec};
use crate::protocol::command::{
    catalog as cat, connection as con, databases, key_range, keys, sort,
};
use Handler::{Catalog, Session, Store, With};

const SORTS: &str = "@set @sortedset @list @dangerous";

const STORE: OptionValue = OptionValue {
    name: "store",
    from: 2,
    values: &[("by", 1), ("get", 1), ("limit", 2), ("store", 1)],
};

#[rustfmt::skip]
pub static GENERIC: &[CommandSpec] = &[
    spec("copy", -3, "write denyoom", &[key(1, "RO access"), key(2, "OW update")],
        Store(databases::copy), "generic",
        "Copies the value of a key to a new key.")
        .syntax("source destination [DB destination-db] [REPLACE]"),
    spec("del", -2, "write", &[keys_from(1, "RM delete")], Store(keys::del), "generic",
        "Deletes one or more keys.")
        .syntax("key..."),
    spec("dump", 2, "readonly", &[key(1, "RO access")], Store(keys::dump), "generic",
        "Returns a serialized representation of the value stored at a key.")
        .syntax("key"),
    spec("exists", -2, READ, &[keys_from(1, "RO")], Store(keys::exists), "generic",
        "Counts how many of the given keys exist.")
        .syntax("key..."),
    spec("expire", -3, "write fast", &[key(1, "RW update")], Store(keys::expire), "generic",
        "Sets the expiration time of a key in seconds.")
        .syntax("key seconds [NX|XX|GT|LT]"),
    spec("expireat", -3, "write fast", &[key(1, "RW update")], Store(keys::expireat), "generic",
        "Sets the expiration time of a key to a Unix timestamp.")
        .syntax("key unix-time-seconds [NX|XX|GT|LT]"),
    spec("expiretime", 2, READ, &[key(1, "RO access")], Store(keys::expiretime), "generic",
        "Returns the expiration time of a key as a Unix timestamp.")
        .syntax("key"),
    spec("keyrange", -3, "readonly", NO_KEY, Store(key_range::keyrange), "generic",
        "Returns a page of the keys between two bounds, in order.")
        .categories("@keyspace @dangerous").shows(Shown::Range)
        .syntax("min max [PREFIX prefix] [REV] [LIMIT count] [WITHVALUES]"),
    spec("sort", -2, "write denyoom movablekeys",
        &[key(1, "RO access"), behind(STORE, "OW update")], Store(sort::sort), "generic",
        "Sorts the elements of a list, a set or a sorted set.")
        .categories(SORTS)
        .syntax("key [BY pattern] [LIMIT offset count] [GET pattern]... [ASC|DESC] [ALPHA] \
            [STORE destination]"),
    spec("sort_ro", -2, "readonly movablekeys", &[key(1, "RO access")], Store(sort::sort_ro),
        "generic", "Returns the sorted elements of a list, a set or a sorted set.")
        .categories(SORTS)
        .syntax("key [BY pattern] [LIMIT offset count] [GET pattern]... [ASC|DESC] [ALPHA]"),
    spec("keys", 2, "readonly", NO_KEY, Store(keys::keys), "generic",
        "Returns all key names that match a pattern.")
        .categories("@keyspace @dangerous").syntax("pattern"),
    spec("move", 3, "write fast", &[key(1, "RW access update")], Store(databases::move_key),
        "generic", "Moves a key to another database.")
        .syntax("key db"),
    spec("object", -2, "", NO_KEY, Catalog(cat::help), "generic",
        "A container for object introspection commands.").family(OBJECT),
    spec("persist", 2, "write fast", &[key(1, "RW update")], Store(keys::persist), "generic",
        "Removes the expiration time of a key.")
        .syntax("key"),
    spec("pexpire", -3, "write fast", &[key(1, "RW update")], Store(keys::pexpire), "generic",
        "Sets the expiration time of a key in milliseconds.")
        .syntax("key milliseconds [NX|XX|GT|LT]"),
    spec("pexpireat", -3, "write fast", &[key(1, "RW update")], Store(keys::pexpireat), "generic",
        "Sets the expiration time of a key to a Unix milliseconds timestamp.")
        .syntax("key unix-time-milliseconds [NX|XX|GT|LT]"),
    spec("pexpiretime", 2, READ, &[key(1, "RO access")], Store(keys::pexpiretime), "generic",
        "Returns the expiration time of a key as a Unix milliseconds timestamp.")
        .syntax("key"),
    spec("pttl", 2, READ, &[key(1, "RO access")], Store(keys::pttl), "generic",
        "Returns the expiration time in milliseconds of a key.")
        .syntax("key"),
    spec("randomkey", 1, "readonly", NO_KEY, Store(keys::randomkey), "generic",
        "Returns a random key name from the database."),
    spec("rename", 3, "write", &[key(1, "RW access delete"), key(2, "OW update")],
        Store(keys::rename), "generic",
        "Renames a key and overwrites the destination.")
        .syntax("key newkey"),
    spec("renamenx", 3, "write fast", &[key(1, "RW access delete"), key(2, "OW insert")],
        Store(keys::renamenx), "generic",
        "Renames a key only when the target key name doesn't exist.")
        .syntax("key newkey"),
    spec("restore", -4, "write denyoom", &[key(1, "OW update")], Store(keys::restore), "generic",
        "Creates a key from the serialized representation of a value.")
        .categories("@keyspace @dangerous")
        .syntax("key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] \
            [FREQ frequency]"),
    spec("scan", -2, "readonly", NO_KEY, Store(keys::scan), "generic",
        "Iterates over the key names in the database.")
        .syntax("cursor [MATCH pattern] [COUNT count] [TYPE type]"),
    spec("touch", -2, READ, &[keys_from(1, "RO")], Store(keys::touch), "generic",
        "Returns the number of existing keys out of those specified.")
        .syntax("key..."),
    spec("ttl", 2, READ, &[key(1, "RO access")], Store(keys::ttl), "generic",
        "Returns the expiration time in seconds of a key.")
        .syntax("key"),
    spec("type", 2, READ, &[key(1, "RO")], Store(keys::kind), "generic",
        "Determines the type of value stored at a key.")
        .syntax("key"),
    spec("unlink", -2, "write fast", &[keys_from(1, "RM delete")], Store(keys::del), "generic",
        "Deletes one or more keys.")
        .syntax("key..."),
    spec("wait", 3, "noscript", NO_KEY, Session(con::wait), "generic",
        "Returns the number of other nodes that hold everything committed when it arrived.")
        .categories("@connection @blocking").syntax("numreplicas timeout"),
    spec("with", -3, "movablekeys", NO_KEY, With, "generic",
        "Executes one store command in the given consistency mode.")
        .syntax("<strong|eventual> command [arg...]"),
];

#[rustfmt::skip]
static OBJECT: &[CommandSpec] = &[
    spec("object|encoding", 3, "readonly", &[key(2, "RO")], Store(keys::object_encoding), "generic",
        "Returns the internal encoding of a Redis object.")
        .syntax("key"),
    spec("object|freq", 3, "readonly", &[key(2, "RO")], Store(keys::object_freq), "generic",
        "Returns the logarithmic access frequency counter of a Redis object.")
        .syntax("key"),
    spec("object|help", 2, LOCAL, NO_KEY, Catalog(cat::help), "generic",
        "Returns helpful text about the different subcommands."),
    spec("object|idletime", 3, "readonly", &[key(2, "RO")], Store(keys::object_idletime), "generic",
        "Returns the time since the last access to a Redis object.")
        .syntax("key"),
    spec("object|refcount", 3, "readonly", &[key(2, "RO")], Store(keys::object_refcount), "generic",
        "Returns the reference count of a value of a key.")
        .syntax("key"),
];
