//! Rows of the commands on strings.

use super::{READ, WRITE};
use crate::protocol::command::key_spec::{KeySpec, counted_pairs, key, keys_from, range, usage};
use crate::protocol::command::spec::{CommandSpec, Handler, spec};
use crate::protocol::command::{counter, keys, strings};
use Handler::Store;

const COMPARISONS: &[&str] = &["ifeq", "ifne", "ifdeq", "ifdne"];

/// SET overwrites its key, unless an option asks for the old value.
const SET_KEY: &[KeySpec] = &[key(1, "RW access update").by_option(
    3,
    &[
        (&["get"], usage("RW access update")),
        (COMPARISONS, usage("RW update").comparing()),
        (&[], usage("OW update")),
    ],
)];

const DELEX_KEY: &[KeySpec] = &[key(1, "RW delete")
    .by_option(2, &[(COMPARISONS, usage("RW delete").comparing()), (&[], usage("RM delete"))])];

#[rustfmt::skip]
pub static STRING: &[CommandSpec] = &[
    spec("append", 3, WRITE, &[key(1, "RW insert")], Store(strings::append), "string",
        "Appends a string to the value of a key. Creates the key if it doesn't exist.").rest_at(2)
        .syntax("key value"),
    spec("decr", 2, WRITE, &[key(1, "RW access update")], Store(strings::decr), "string",
        "Decrements the integer value of a key by one. Uses 0 if the key doesn't exist.")
        .syntax("key"),
    spec("decrby", 3, WRITE, &[key(1, "RW access update")], Store(strings::decrby), "string",
        "Decrements the integer value of a key by a number. Uses 0 if the key doesn't exist.")
        .syntax("key decrement"),
    spec("delex", -2, "write fast", DELEX_KEY, Store(keys::delex), "string",
        "Deletes a key, on request only if it has a given value or another one.")
        .syntax("key [IFEQ value|IFNE value|IFDEQ digest|IFDNE digest]"),
    spec("delifeq", 3, "write fast", &[key(1, "RM delete").comparing()],
        Store(keys::delifeq), "string", "Deletes a key if it has a given value.").rest_at(2)
        .syntax("key value"),
    spec("digest", 2, READ, &[key(1, "RO access")], Store(strings::digest), "string",
        "Returns the XXH3 hash of a string value.")
        .syntax("key"),
    spec("get", 2, READ, &[key(1, "RO access")], Store(strings::get), "string",
        "Returns the string value of a key.")
        .syntax("key"),
    spec("getdel", 2, "write fast", &[key(1, "RW access delete")], Store(strings::getdel), "string",
        "Returns the string value of a key after deleting the key.")
        .syntax("key"),
    spec("getex", -2, "write fast", &[key(1, "RW access update")], Store(strings::getex), "string",
        "Returns the string value of a key after setting its expiration time.")
        .syntax("key [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT \
            unix-time-milliseconds|PERSIST]"),
    spec("getrange", 4, "readonly", &[key(1, "RO access")], Store(strings::getrange), "string",
        "Returns a substring of the string stored at a key.")
        .syntax("key start end"),
    spec("getset", 3, WRITE, &[key(1, "RW access update")], Store(strings::getset), "string",
        "Returns the previous string value of a key after setting it to a new value.").rest_at(2)
        .syntax("key value"),
    spec("incr", 2, WRITE, &[key(1, "RW access update")], Store(strings::incr), "string",
        "Increments the integer value of a key by one. Uses 0 if the key doesn't exist.")
        .syntax("key"),
    spec("incrby", 3, WRITE, &[key(1, "RW access update")], Store(strings::incrby), "string",
        "Increments the integer value of a key by a number. Uses 0 if the key doesn't exist.")
        .syntax("key increment"),
    spec("incrbyfloat", 3, WRITE, &[key(1, "RW access update")],
        Store(strings::incrbyfloat), "string",
        "Adds to the floating point value of a key. Uses 0 if the key doesn't exist.")
        .syntax("key increment"),
    spec("increx", -2, WRITE, &[key(1, "RW access update")], Store(counter::increx), "string",
        "Increments the value of a key within bounds, and sets its expiration time.")
        .syntax("key [BYFLOAT float=double|BYINT integer=integer] [SATURATE] [LBOUND lowerbound] \
            [UBOUND upperbound] [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT \
            unix-time-milliseconds|PERSIST] [ENX]"),
    spec("lcs", -3, "readonly", &[range(1, 1, 1, "RO access")], Store(strings::lcs), "string",
        "Finds the longest common substring.")
        .syntax("key1 key2 [LEN] [IDX] [MINMATCHLEN min-match-len] [WITHMATCHLEN]"),
    spec("mget", -2, READ, &[keys_from(1, "RO access")], Store(strings::mget), "string",
        "Returns the string values of one or more keys.")
        .syntax("key..."),
    spec("mset", -3, "write denyoom", &[range(1, -1, 2, "OW update")],
        Store(strings::mset), "string", "Sets the string values of one or more keys.")
        .syntax("(key value)..."),
    spec("msetex", -4, "write denyoom movablekeys", &[counted_pairs(1, "OW update")],
        Store(strings::msetex), "string",
        "Sets the string values of one or more keys, with one expiration time.")
        .syntax("numkeys (key value)... [NX|XX] [EX seconds|PX milliseconds|EXAT \
            unix-time-seconds|PXAT unix-time-milliseconds|KEEPTTL]"),
    spec("msetnx", -3, "write denyoom", &[range(1, -1, 2, "OW insert")],
        Store(strings::msetnx), "string",
        "Sets the string values of one or more keys only when all of them don't exist.")
        .syntax("(key value)..."),
    spec("psetex", 4, "write denyoom", &[key(1, "OW update")], Store(strings::psetex), "string",
        "Sets the string value of a key with an expiration time in milliseconds.").rest_at(3)
        .syntax("key milliseconds value"),
    spec("set", -3, "write denyoom", SET_KEY, Store(strings::set), "string",
        "Sets the string value of a key, on request with a condition and an expiration time.")
        .rest_at(2)
        .syntax("key value [NX|XX|IFEQ value|IFNE value|IFDEQ digest|IFDNE digest] [GET] [EX \
            seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|KEEPTTL]"),
    spec("setex", 4, "write denyoom", &[key(1, "OW update")], Store(strings::setex), "string",
        "Sets the string value of a key with an expiration time.").rest_at(3)
        .syntax("key seconds value"),
    spec("setnx", 3, WRITE, &[key(1, "OW insert")], Store(strings::setnx), "string",
        "Sets the string value of a key only when the key doesn't exist.").rest_at(2)
        .syntax("key value"),
    spec("setrange", 4, "write denyoom", &[key(1, "RW update")], Store(strings::setrange), "string",
        "Overwrites a part of a string value. Creates the key if it doesn't exist.")
        .rest_at(3)
        .syntax("key offset value"),
    spec("strlen", 2, READ, &[key(1, "RO")], Store(strings::strlen), "string",
        "Returns the length of a string value.")
        .syntax("key"),
    spec("substr", 4, "readonly", &[key(1, "RO access")], Store(strings::getrange), "string",
        "Returns a substring from a string value.")
        .syntax("key start end"),
];
