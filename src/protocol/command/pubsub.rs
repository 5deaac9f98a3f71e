//! The handlers of Pub/Sub, and of CHANGES, which reads the feed of changed keys.
//!
//! A handler updates the connection's own set of subscriptions, and submits a [`NodeRequest`],
//! because only the node knows all subscribers. A *topic* is a channel, a pattern or a shard
//! channel.
//!
//! A subscriber in RESP2 may call only a few other commands ([`check_subscriber_mode`]), because it
//! could not tell a message from a reply. RESP3 marks messages with a type of their own.

use nodesync_base::types::{Publication, TopicKind, Value};
use nodesync_commands::table::{Args, Reply, check_len, misused, parse_u64, syntax_error};

use crate::command::connection::{parse_timeout, submit};
use crate::command::node_request::NodeRequest;
use crate::command::position::{ClusterPosition, FeedPosition};
use crate::command::sentinel::check_open_topics;
use crate::command::spec::{CommandSpec, HandlerResult};
use crate::connection::state::ConnState;
use crate::connection::topics::SubscriptionChange;

const NO_MEMORY: &str = "OOM the process has no memory for the message";

/// The memory per topic of an UNSUBSCRIBE: for its reply, and for the change of the node's table.
const CONFIRMATION_BYTES: usize = 208;

/// Redis's text for PUBSUB HELP, line by line.
#[rustfmt::skip]
const HELP: [&str; 14] = [
    "PUBSUB <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "CHANNELS [<pattern>]",
    "    Return the currently active channels matching a <pattern> (default: '*').",
    "NUMPAT",
    "    Return number of subscriptions to patterns.",
    "NUMSUB [<channel> ...]",
    "    Return the number of subscribers for the specified channels, excluding",
    "    pattern subscriptions(default: no channels).",
    "SHARDCHANNELS [<pattern>]",
    "    Return the currently active shard level channels matching a <pattern> (default: '*').",
    "SHARDNUMSUB [<shardchannel> ...]",
    "    Return the number of subscribers for the specified shard level channel(s)",
    "HELP",
    "    Prints this help.",
];

/// `SUBSCRIBE channel …`
pub fn subscribe(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    add_topics(args, conn, TopicKind::Channel, "subscribe")
}

/// `PSUBSCRIBE pattern …`
pub fn psubscribe(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    add_topics(args, conn, TopicKind::Pattern, "psubscribe")
}

/// `SSUBSCRIBE shardchannel …`
pub fn ssubscribe(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    add_topics(args, conn, TopicKind::Shard, "ssubscribe")
}

/// `UNSUBSCRIBE [channel …]`
pub fn unsubscribe(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    remove_topics(args, conn, TopicKind::Channel, "unsubscribe")
}

/// `PUNSUBSCRIBE [pattern …]`
pub fn punsubscribe(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    remove_topics(args, conn, TopicKind::Pattern, "punsubscribe")
}

/// `SUNSUBSCRIBE [shardchannel …]`
pub fn sunsubscribe(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    remove_topics(args, conn, TopicKind::Shard, "sunsubscribe")
}

/// Subscribes to each topic in `args`. Each topic gets a reply, even if the client was subscribed
/// already.
fn add_topics(
    args: Args<'_>,
    conn: &mut ConnState,
    kind: TopicKind,
    word: &'static str,
) -> HandlerResult {
    let limits = &conn.server_info.limits;
    let (what, bytes_max) = match kind {
        TopicKind::Pattern => ("pattern", limits.pattern_bytes_max),
        TopicKind::Channel | TopicKind::Shard | TopicKind::Commands => {
            ("channel", limits.key_bytes_max)
        }
    };
    // Check all names before any subscription takes effect.
    args.rest(1).try_for_each(|name| check_len(what, name, bytes_max))?;
    let is_sentinel_only = !conn.profile.is_authenticated || conn.profile.is_at_sentinel_port;
    if !conn.profile.is_authenticated {
        check_open_topics(args, conn, kind)?;
    }
    let (mut topics, mut replies) = (Vec::new(), Vec::new());
    for name in args.rest(1).map(Value::from) {
        if conn.topics.add(kind, &name) {
            topics.push((kind, name.clone()));
        }
        replies.push(confirm(word, Reply::Bulk(name), conn.topics.count(kind)));
    }
    conn.note_topics();
    let (begins, ends_tracking, is_slot_aware) = (true, false, conn.profile.is_slot_aware());
    submit_change(
        SubscriptionChange { begins, topics, ends_tracking, is_sentinel_only, is_slot_aware },
        replies,
    )
}

/// Unsubscribes from each topic in `args`, or without arguments from all topics of this kind.
fn remove_topics(
    args: Args<'_>,
    conn: &mut ConnState,
    kind: TopicKind,
    word: &'static str,
) -> HandlerResult {
    let names: Vec<Value> = match args.count() {
        1 => conn.topics.of(kind).iter().cloned().collect(),
        _ => args.rest(1).map(Value::from).collect(),
    };
    // A request without arguments is short, so no memory was reserved for these lists.
    let _scratch = conn.count_scratch(names.len() * CONFIRMATION_BYTES);
    let (mut topics, mut replies) = (Vec::new(), Vec::new());
    if names.is_empty() {
        replies.push(confirm(word, Reply::Null, conn.topics.count(kind)));
    }
    for name in names {
        if conn.topics.remove(kind, &name) {
            topics.push((kind, name.clone()));
        }
        replies.push(confirm(word, Reply::Bulk(name), conn.topics.count(kind)));
    }
    conn.note_topics();
    submit_change(
        SubscriptionChange { begins: false, topics, ..SubscriptionChange::default() },
        replies,
    )
}

fn confirm(word: &'static str, name: Reply, count: i64) -> Reply {
    Reply::Push(vec![Reply::text(word), name, Reply::Integer(count)])
}

/// Submits a change of subscriptions. The `replies` are sent once the node has applied it.
fn submit_change(listening: SubscriptionChange, replies: Vec<Reply>) -> HandlerResult {
    submit(NodeRequest::Listen(listening, Reply::Several(replies)))
}

/// `CHANGES SINCE index|$ [MATCH pattern] [COUNT count] [BLOCK milliseconds] [COMMANDS] [CLUSTER]`
///
/// Returns the changes after a Raft log index; `$` is the present one. COMMANDS returns commands
/// that replay the changes, instead of values. CLUSTER reads the feeds of all Raft groups, from one
/// position in each.
pub fn changes(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    /// The default COUNT. XREAD in Redis has no limit by default; this many changes take less than
    /// a millisecond.
    const COUNT: usize = 1000;
    // Copying the changes blocks other work of the node, so limit it.
    const COUNT_MAX: usize = 10_000;
    let (mut pattern, mut in_commands, mut count, mut block_ms) = (None, false, COUNT, 0);
    if !args.is(1, "since") {
        return Err(syntax_error());
    }
    let (mut index, mut is_cluster) = (3, false);
    while index < args.count() {
        if args.is(index, "commands") || args.is(index, "cluster") {
            in_commands |= args.is(index, "commands");
            is_cluster |= args.is(index, "cluster");
            index += 1;
            continue;
        }
        if index + 1 == args.count() {
            return Err(syntax_error());
        }
        let value = args.at(index + 1);
        if args.is(index, "match") {
            check_len("pattern", value, conn.server_info.limits.pattern_bytes_max)?;
            pattern = Some(Value::from(value));
        } else if args.is(index, "count") {
            let number = parse_u64(value).filter(|&number| number > 0).ok_or_else(syntax_error)?;
            count = usize::try_from(number).unwrap_or(COUNT_MAX).min(COUNT_MAX);
        } else if args.is(index, "block") {
            block_ms = parse_timeout(value)?;
        } else {
            return Err(syntax_error());
        }
        index += 2;
    }
    // A position within a log entry is valid only with COMMANDS, which can return a change in
    // parts.
    let is_known =
        |since: &FeedPosition| in_commands || *since == FeedPosition::behind(since.index);
    let (since, cluster) = match args.at(2) {
        b"$" => (None, is_cluster.then(ClusterPosition::default)),
        text if is_cluster => {
            let since = ClusterPosition::parse(text).filter(|since| since.0.values().all(is_known));
            let invalid =
                "ERR invalid position: it is a text such as 1:412,2:97 from CHANGES, or $";
            (None, Some(since.ok_or(Reply::error(invalid))?))
        }
        text => {
            let invalid = "ERR invalid index: it is a number from CHANGES, or $";
            (Some(FeedPosition::parse(text).filter(is_known).ok_or(Reply::error(invalid))?), None)
        }
    };
    let database = conn.profile.database;
    submit(NodeRequest::Changes { database, since, cluster, pattern, in_commands, count, block_ms })
}

/// `PUBLISH channel message`
pub fn publish(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    publish_message(args, conn, false)
}

/// `SPUBLISH shardchannel message`
pub fn spublish(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    publish_message(args, conn, true)
}

fn publish_message(args: Args<'_>, conn: &mut ConnState, is_sharded: bool) -> HandlerResult {
    conn.has_direct_message = true;
    check_len("channel", args.at(1), conn.server_info.limits.key_bytes_max)?;
    let message = Value::try_copy(args.at(2)).ok_or_else(|| Reply::error(NO_MEMORY))?;
    let publication = Publication { is_sharded, channel: args.at(1).into(), message };
    // A forged `+switch-master` would send clients with their passwords to any address.
    if publication.sentinel_channel().is_some() {
        return Err(Reply::error("ERR this channel belongs to Sentinel: only nodes publish on it"));
    }
    submit(NodeRequest::Publish(publication))
}

/// `PUBSUB CHANNELS [pattern]`
pub fn channels(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    active(args, conn, TopicKind::Channel)
}

/// `PUBSUB SHARDCHANNELS [pattern]`
pub fn shard_channels(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    active(args, conn, TopicKind::Shard)
}

fn active(args: Args<'_>, conn: &ConnState, kind: TopicKind) -> HandlerResult {
    if args.count() > 3 {
        return Err(misused(args));
    }
    let pattern = args.rest(2).next();
    check_len("pattern", pattern.unwrap_or_default(), conn.server_info.limits.pattern_bytes_max)?;
    submit(NodeRequest::ActiveChannels { kind, pattern: pattern.map(Value::from) })
}

/// `PUBSUB NUMSUB [channel …]`
pub fn numsub(args: Args<'_>, _: &mut ConnState) -> HandlerResult {
    let names = args.rest(2).map(Value::from).collect();
    submit(NodeRequest::Listeners { kind: TopicKind::Channel, names })
}

/// `PUBSUB SHARDNUMSUB [shardchannel …]`
pub fn shard_numsub(args: Args<'_>, _: &mut ConnState) -> HandlerResult {
    let names = args.rest(2).map(Value::from).collect();
    submit(NodeRequest::Listeners { kind: TopicKind::Shard, names })
}

/// `PUBSUB NUMPAT`
pub fn numpat(_: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::Patterns)
}

/// `PUBSUB HELP`
pub fn help(_: Args<'_>, _: &'static [CommandSpec]) -> Result<Reply, Reply> {
    Ok(Reply::Array(HELP.into_iter().map(Reply::Simple).collect()))
}

/// Refuses a command that RESP2's subscriber mode does not allow.
#[inline]
pub fn check_subscriber_mode(conn: &ConnState, spec: &CommandSpec) -> Result<(), Reply> {
    const ALLOWED: [&str; 9] = [
        "subscribe",
        "unsubscribe",
        "psubscribe",
        "punsubscribe",
        "ssubscribe",
        "sunsubscribe",
        "ping",
        "quit",
        "reset",
    ];
    if conn.is_resp2_subscriber() && !ALLOWED.contains(&spec.name) {
        return Err(Reply::error(format!(
            "ERR Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET \
             are allowed in this context",
            spec.name
        )));
    }
    Ok(())
}
