//! The command table's rows for Pub/Sub, and for CHANGES, the feed of changed keys.
//!
//! A row is `spec(name, arity, flags, keys, handler, group, summary)`, as COMMAND shows it.
//! `table.rs` joins the rows of all files. `channels` and `shows` tell the ACL check which channels
//! and keys a command reaches. With `rest_at(n)`, the line protocol takes the rest of the line as
//! word `n`.

use Handler::{Catalog, Connection};
use nodesync_commands::table::{Begin, Channels, OptionValue, ShownKeys, key, keys_from, spec};

use super::NO_KEY;
use crate::command::spec::{CommandSpec, Handler};
use crate::command::{catalog as cat, pubsub as ps};

/// The pattern of CHANGES.
const MATCH: OptionValue =
    OptionValue { name: "match", from: 3, values: &[("match", 1), ("count", 1), ("block", 1)] };

const LISTEN: &str = "pubsub noscript loading stale";
const QUERY: &str = "pubsub loading stale";
const PUBLISH: &str = "pubsub loading stale fast";

#[rustfmt::skip]
pub static PUBSUB: &[CommandSpec] = &[
    spec("changes", -3, "readonly blocking", NO_KEY, Connection(ps::changes), "pubsub",
        "Returns the changes of keys after an index of the log.")
        .shows(ShownKeys::Matching(Begin::Behind(MATCH)))
        .syntax("SINCE index [MATCH pattern] [COUNT count] [BLOCK milliseconds] [COMMANDS] \
            [CLUSTER]"),
    spec("psubscribe", -2, LISTEN, NO_KEY, Connection(ps::psubscribe), "pubsub",
        "Listens for messages published to channels that match one or more patterns.")
        .channels(Channels::Patterns).syntax("pattern..."),
    spec("publish", 3, PUBLISH, NO_KEY, Connection(ps::publish), "pubsub",
        "Posts a message to a channel.").rest_at(2)
        .channels(Channels::First).syntax("channel message"),
    spec("pubsub", -2, "", NO_KEY, Catalog(cat::help), "pubsub",
        "Groups the commands about channels and their subscribers."),
    spec("punsubscribe", -1, LISTEN, NO_KEY, Connection(ps::punsubscribe), "pubsub",
        "Stops listening to messages published to channels that match one or more patterns.")
        .channels(Channels::Left).syntax("[pattern...]"),
    spec("spublish", 3, PUBLISH, &[key(1, "RO access")], Connection(ps::spublish), "pubsub",
        "Posts a message to a shard channel.").rest_at(2)
        .channels(Channels::First).syntax("shardchannel message"),
    spec("ssubscribe", -2, LISTEN, &[keys_from(1, "RO access")], Connection(ps::ssubscribe),
        "pubsub", "Listens for messages published to shard channels.")
        .channels(Channels::All).syntax("shardchannel..."),
    spec("subscribe", -2, LISTEN, NO_KEY, Connection(ps::subscribe), "pubsub",
        "Listens for messages published to channels.")
        .channels(Channels::All).syntax("channel..."),
    spec("sunsubscribe", -1, LISTEN, &[keys_from(1, "RO access")],
        Connection(ps::sunsubscribe), "pubsub",
        "Stops listening to messages posted to shard channels.")
        .channels(Channels::Left).syntax("[shardchannel...]"),
    spec("unsubscribe", -1, LISTEN, NO_KEY, Connection(ps::unsubscribe), "pubsub",
        "Stops listening to messages posted to channels.")
        .channels(Channels::Left).syntax("[channel...]"),
];

#[rustfmt::skip]
pub static FAMILY: &[CommandSpec] = &[
    spec("pubsub|channels", -2, QUERY, NO_KEY, Connection(ps::channels), "pubsub",
        "Returns the active channels.")
        .syntax("[pattern]"),
    spec("pubsub|help", 2, "loading stale", NO_KEY, Catalog(ps::help), "pubsub",
        "Returns helpful text about the different subcommands."),
    spec("pubsub|numpat", 2, QUERY, NO_KEY, Connection(ps::numpat), "pubsub",
        "Returns a count of unique pattern subscriptions."),
    spec("pubsub|numsub", -2, QUERY, NO_KEY, Connection(ps::numsub), "pubsub",
        "Returns a count of subscribers to channels.")
        .syntax("[channel...]"),
    spec("pubsub|shardchannels", -2, QUERY, NO_KEY, Connection(ps::shard_channels), "pubsub",
        "Returns the active shard channels.")
        .syntax("[pattern]"),
    spec("pubsub|shardnumsub", -2, QUERY, NO_KEY, Connection(ps::shard_numsub), "pubsub",
        "Returns the count of subscribers of shard channels.")
        .syntax("[shardchannel...]"),
];
