//! The handlers of SENTINEL, by which clients of Redis Sentinel find the Raft leader.
//!
//! This file also lists the commands that two kinds of restricted clients may call: clients on
//! `--sentinel-port`, and unauthenticated clients under *open discovery*
//! (`--sentinel-open-discovery yes`), which lets them find the leader without a password.

use nodesync_base::types::TopicKind;
use nodesync_commands::table::{Args, Reply, unknown_command};

use crate::command::connection::{reply_now, submit};
use crate::command::node_request::NodeRequest;
use crate::command::spec::{CommandSpec, HandlerResult};
use crate::connection::state::ConnState;
use crate::server::sentinel::SentinelQuery;

/// The most subscriptions of an unauthenticated client. node-redis makes six.
const OPEN_TOPICS_MAX: usize = 16;

/// The longest channel or pattern of an unauthenticated client, in bytes.
const OPEN_TOPIC_BYTES_MAX: usize = 64;

/// Refuses the commands that do not exist on `--sentinel-port`, if the client has connected there.
pub fn check_port(conn: &ConnState, spec: &CommandSpec, args: Args<'_>) -> Result<(), Reply> {
    const SERVED: [&str; 19] = [
        "auth",
        "echo",
        "hello",
        "info",
        "ping",
        "psubscribe",
        "punsubscribe",
        "quit",
        "reset",
        "role",
        "subscribe",
        "unsubscribe",
        // Clients set up all their connections alike. MAINT_NOTIFICATIONS is left out, because its
        // message would send a client to a main port.
        "client|getname",
        "client|id",
        "client|no-evict",
        "client|no-touch",
        "client|setinfo",
        "client|setname",
        "client|tracking",
    ];
    let is_served = !conn.profile.is_at_sentinel_port
        || spec.name.starts_with("sentinel|")
        || SERVED.contains(&spec.name);
    if is_served { Ok(()) } else { Err(unknown_command(args)) }
}

/// With `--sentinel-on-main-port no`, refuses SENTINEL on the main port, as a plain Redis does.
fn check_enabled(args: Args<'_>, conn: &ConnState) -> Result<(), Reply> {
    if conn.has_sentinel() { Ok(()) } else { Err(unknown_command(args)) }
}

/// `SENTINEL MYID`
pub fn my_id(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    check_enabled(args, conn)?;
    submit(NodeRequest::Sentinel(SentinelQuery::MyId))
}

/// `SENTINEL MASTERS`
pub fn masters(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    check_enabled(args, conn)?;
    // StackExchange.Redis sends this probe to every server whenever it reads the roles. After a
    // successful reply, version 2 takes the node for a Sentinel, and sends it no commands until
    // INFO is answered.
    if conn.profile.is_stack_exchange() {
        return Err(Reply::error("ERR StackExchange.Redis needs --sentinel-port for Sentinel"));
    }
    submit(NodeRequest::Sentinel(SentinelQuery::Masters))
}

/// Submits the query to the node, if the request has the master name of this node's Raft group.
pub fn submit_by_name(args: Args<'_>, conn: &ConnState, query: SentinelQuery) -> HandlerResult {
    check_name(args, conn)?;
    submit(NodeRequest::Sentinel(query))
}

fn check_name(args: Args<'_>, conn: &ConnState) -> Result<(), Reply> {
    check_enabled(args, conn)?;
    let is_known = args.at(2) == conn.server_info.sentinel.master_name.as_bytes();
    if is_known { Ok(()) } else { Err(Reply::error("ERR No such master with that name")) }
}

/// `SENTINEL GET-MASTER-ADDR-BY-NAME name`
pub fn master_address(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    check_enabled(args, conn)?;
    if check_name(args, conn).is_err() {
        return reply_now(Reply::NullArray);
    }
    // Without a master, no single reply sends all clients to the next sentinel: Predis gives up
    // after null, and redis-rb 4 after an error. Only redis-rb writes the command in lower case.
    let prefers_null = args.at(0) == b"sentinel";
    submit(NodeRequest::Sentinel(SentinelQuery::MasterAddress { prefers_null }))
}

/// `SENTINEL FAILOVER name`: always refused. The live node with the highest id leads, and would
/// take the leadership back at once.
pub fn failover(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    check_name(args, conn)?;
    Err(Reply::error(
        "NOGOODSLAVE the live node with the highest id leads, and would take the leadership back: \
         stop that node, which hands over first",
    ))
}

/// True if open discovery lets an unauthenticated client call this command.
pub fn is_open_for_discovery(conn: &ConnState, spec: &CommandSpec) -> bool {
    const OPEN: [&str; 14] = [
        "sentinel|get-master-addr-by-name",
        "sentinel|master",
        "sentinel|masters",
        "sentinel|replicas",
        "sentinel|sentinels",
        "sentinel|slaves",
        // Clients send these to every server, and give up after NOAUTH.
        "client|maint_notifications",
        "client|setinfo",
        "client|setname",
        "ping",
        // Such subscriptions get only the events of Sentinel: see
        // `SubscriptionChange::is_sentinel_only`.
        "psubscribe",
        "punsubscribe",
        "subscribe",
        "unsubscribe",
    ];
    conn.has_open_discovery() && OPEN.contains(&spec.name)
}

/// Checks the subscriptions that an unauthenticated client asks for.
pub fn check_open_topics(args: Args<'_>, conn: &ConnState, kind: TopicKind) -> Result<(), Reply> {
    // The Sentinel channels that clients use begin with `+` or `-`. A subscriber to any other
    // channel has forgotten its password, and would wait in vain.
    let may_match = |name: &[u8]| kind == TopicKind::Pattern || matches!(name, [b'+' | b'-', ..]);
    let is_allowed = |name: &[u8]| name.len() <= OPEN_TOPIC_BYTES_MAX && may_match(name);
    let count = conn.profile.topics.iter().sum::<usize>() + args.count() - 1;
    if count <= OPEN_TOPICS_MAX && args.rest(1).all(is_allowed) {
        return Ok(());
    }
    Err(Reply::error("NOAUTH Authentication required."))
}
