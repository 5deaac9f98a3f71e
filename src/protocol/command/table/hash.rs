//! Rows of the commands on hashes.

use super::{READ, WRITE};
use crate::protocol::command::hashes;
use crate::protocol::command::key_spec::key;
use crate::protocol::command::spec::{CommandSpec, Handler, spec};
use Handler::Store;

#[rustfmt::skip]
pub static HASH: &[CommandSpec] = &[
    spec("hdel", -3, "write fast", &[key(1, "RW delete")], Store(hashes::hdel), "hash",
        "Deletes fields of a hash, and the key with the last one.").syntax("key field..."),
    spec("hexists", 3, READ, &[key(1, "RO")], Store(hashes::hexists), "hash",
        "Tells whether a hash has a field.").syntax("key field"),
    spec("hget", 3, READ, &[key(1, "RO access")], Store(hashes::hget), "hash",
        "Returns the value of a field.").syntax("key field"),
    spec("hgetall", 2, "readonly", &[key(1, "RO access")], Store(hashes::hgetall), "hash",
        "Returns all fields and values of a hash.").syntax("key"),
    spec("hincrby", 4, WRITE, &[key(1, "RW access update")], Store(hashes::hincrby), "hash",
        "Adds a number to the integer value of a field. A missing field counts as 0.")
        .syntax("key field increment"),
    spec("hincrbyfloat", 4, WRITE, &[key(1, "RW access update")], Store(hashes::hincrbyfloat),
        "hash",
        "Adds a number to the floating point value of a field. A missing field counts as 0.")
        .syntax("key field increment=double"),
    spec("hkeys", 2, "readonly", &[key(1, "RO access")], Store(hashes::hkeys), "hash",
        "Returns all fields of a hash.").syntax("key"),
    spec("hlen", 2, READ, &[key(1, "RO")], Store(hashes::hlen), "hash",
        "Returns the number of fields of a hash.").syntax("key"),
    spec("hmget", -3, READ, &[key(1, "RO access")], Store(hashes::hmget), "hash",
        "Returns the values of several fields.").syntax("key field..."),
    spec("hmset", -4, WRITE, &[key(1, "RW update")], Store(hashes::hmset), "hash",
        "Sets the values of several fields.").syntax("key (field value)..."),
    spec("hrandfield", -2, "readonly", &[key(1, "RO access")], Store(hashes::hrandfield), "hash",
        "Returns random fields of a hash.").syntax("key [count [WITHVALUES]]"),
    spec("hscan", -3, "readonly", &[key(1, "RO access")], Store(hashes::hscan), "hash",
        "Iterates over the fields and values of a hash.")
        .syntax("key cursor [MATCH pattern] [COUNT count] [NOVALUES]"),
    spec("hset", -4, WRITE, &[key(1, "RW update")], Store(hashes::hset), "hash",
        "Sets the values of fields, and returns how many fields are new.")
        .syntax("key (field value)..."),
    spec("hsetnx", 4, WRITE, &[key(1, "RW insert")], Store(hashes::hsetnx), "hash",
        "Sets the value of a field only if the hash does not have it.")
        .syntax("key field value"),
    spec("hstrlen", 3, READ, &[key(1, "RO")], Store(hashes::hstrlen), "hash",
        "Returns the length of a field's value.").syntax("key field"),
    spec("hvals", 2, "readonly", &[key(1, "RO access")], Store(hashes::hvals), "hash",
        "Returns all values of a hash.").syntax("key"),
];
