//! The handlers of the basic commands that touch no key: AUTH, HELLO, PING, RESET, INFO, ROLE, WAIT
//! and others.
//!
//! A command about the connection changes its [`ConnState`] and replies at once. A command that
//! only the node can answer returns a [`NodeRequest`]. The other handler files share [`reply_now`]
//! and [`submit`] for these two cases.
//!
//! Users are replicated, so a starting node does not know them yet (`knows_users`). The node's own
//! password (`--requirepass`) is not replicated; the *effective* user includes it.

use std::sync::Arc;

use nodesync_base::types::error_replies::AUTH_WITHOUT_PASSWORD;
use nodesync_base::types::groups::{self, SLOTS};
use nodesync_base::types::{Consistency, Database, Metadata, User, Users, parse_integer};
use nodesync_commands::table::{
    Args, Reply, ReplyShape, excerpt, integer, syntax_error, users_are_unknown, wrong_count,
};

use crate::command::node_request::NodeRequest;
use crate::command::spec::{CommandSpec, HandlerResponse, HandlerResult};
use crate::command::{modules, slot_rules};
use crate::connection::state::{AclUser, ConnState, MoveNotice, ReplyMode};
use crate::connection::topics::SubscriptionChange;
use crate::framing::Protocol;
use crate::server::access::DenialReason;
use crate::server::info::Password;
use crate::server::setting;
use crate::server::shard::ShardQuery;

/// Longest client name, library name or library version, in bytes. Redis has no such limit.
const NAME_BYTES_MAX: usize = 1024;

/// Answers the command at once.
pub(super) fn reply_now(reply: Reply) -> HandlerResult {
    Ok(HandlerResponse::Now(reply, ReplyShape::Plain))
}

/// A reply in the form that health checks of proxies expect.
fn status(reply: Reply) -> HandlerResult {
    Ok(HandlerResponse::Now(reply, ReplyShape::Status))
}

/// Hands the command to the node, whose answer is the reply.
pub(super) fn submit(request: NodeRequest) -> HandlerResult {
    Ok(HandlerResponse::Submit(request, ReplyShape::Plain))
}

/// The consistency mode with this name, in upper or lower case; an error is the reply.
pub fn parse_consistency(name: &[u8]) -> Result<Consistency, Reply> {
    [Consistency::Strong, Consistency::Eventual]
        .into_iter()
        .find(|&mode| name.eq_ignore_ascii_case(mode.as_str().as_bytes()))
        .ok_or_else(|| Reply::error("ERR invalid consistency mode"))
}

/// `CONSISTENCY [strong|eventual]`: shows or sets whether the connection's commands go through the
/// Raft leader, or use this node's copy at once. It does not end READONLY.
pub fn consistency(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    match args.count() {
        1 => reply_now(Reply::text(conn.profile.consistency.as_str())),
        2 => {
            conn.set_consistency(parse_consistency(args.at(1))?);
            Ok(HandlerResponse::Now(Reply::OK, ReplyShape::Chosen(conn.profile.consistency)))
        }
        _ => Err(wrong_count("consistency")),
    }
}

/// `READONLY`: lets the connection's reads use this node's copy, which may be stale.
pub fn readonly(_: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    // Redis ignores READONLY at a master. So some clients send it to every node and still expect
    // the latest data; `ignore-readonly` serves them.
    conn.set_readonly(!conn.server_info.config.read(setting::IGNORE_READONLY));
    reply_now(Reply::OK)
}

/// `READWRITE`
pub fn readwrite(_: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    conn.set_readonly(false);
    reply_now(Reply::OK)
}

/// `PING [message]`
pub fn ping(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    match args.count() {
        // A subscriber in RESP2 expects only arrays.
        count @ (1 | 2) if conn.is_resp2_subscriber() => {
            let message = if count == 2 { Reply::bulk(args.at(1)) } else { Reply::text("") };
            reply_now(Reply::Array(vec![Reply::text("pong"), message]))
        }
        1 => status(Reply::Simple("PONG")),
        2 => reply_now(Reply::bulk(args.at(1))),
        _ => Err(wrong_count("ping")),
    }
}

/// `ECHO message`
pub fn echo(args: Args<'_>, _: &mut ConnState) -> HandlerResult {
    reply_now(Reply::bulk(args.at(1)))
}

/// `QUIT`
pub fn quit(_: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    conn.closing = true;
    status(Reply::OK)
}

/// `RESET`: back to RESP2, database 0 and the node's consistency, without a name, channels and
/// tracking. If there is a password, the client must authenticate again.
pub fn reset(_: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    conn.log_out();
    conn.is_reset = true;
    conn.set_consistency(conn.server_info.consistency);
    conn.set_readonly(false);
    (conn.has_lost_database, conn.replies) = (false, ReplyMode::On);
    conn.select(Database::ZERO);
    conn.profile.name.clear();
    conn.profile.no_touch = false;
    conn.profile.move_notice = MoveNotice::None;
    if conn.profile.protocol == Protocol::Resp3 {
        conn.profile.protocol = Protocol::Resp2;
    }
    let reply = Reply::Simple("RESET");
    match conn.unsubscribe_all() {
        SubscriptionChange { topics, ends_tracking: false, .. } if topics.is_empty() => {
            reply_now(reply)
        }
        listening => submit(NodeRequest::Listen(listening, reply)),
    }
}

/// `CLUSTER KEYSLOT key`
pub fn key_slot(args: Args<'_>, _: &mut ConnState) -> HandlerResult {
    reply_now(Reply::Integer(groups::key_slot(args.at(2)).into()))
}

/// `CLUSTER COUNTKEYSINSLOT slot`
pub fn count_keys_in_slot(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    let slot = as_slot(integer(args.at(2))?).ok_or_else(|| Reply::error("ERR Invalid slot"))?;
    submit(NodeRequest::KeysInSlot { database: conn.profile.database, slot, listed: None })
}

/// `CLUSTER GETKEYSINSLOT slot count`
pub fn get_keys_in_slot(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    let (Some(slot), Ok(count)) = (as_slot(integer(args.at(2))?), integer(args.at(3))?.try_into())
    else {
        return Err(Reply::error("ERR Invalid slot or number of keys"));
    };
    submit(NodeRequest::KeysInSlot { database: conn.profile.database, slot, listed: Some(count) })
}

fn as_slot(number: i64) -> Option<u16> {
    (0..SLOTS.into()).contains(&number).then_some(number as u16)
}

/// `ASKING`: does nothing, because a slot always has one owner and no node replies with ASK.
pub fn asking(_: Args<'_>, _: &mut ConnState) -> HandlerResult {
    reply_now(Reply::OK)
}

/// `AUTH [username] password`; without a name the user is `default`.
pub fn auth(args: Args<'_>, conn: &mut ConnState, table: &'static [CommandSpec]) -> HandlerResult {
    let (user, password) = match args.count() {
        2 if is_open(conn) => return Err(Reply::error(AUTH_WITHOUT_PASSWORD)),
        2 => (Users::DEFAULT.as_bytes(), args.at(1)),
        3 => (args.at(1), args.at(2)),
        _ => return Err(syntax_error()),
    };
    let user = authenticate(user, password, conn)?;
    slot_rules::log_in(conn, user, table)?;
    status(Reply::OK)
}

/// True if the user `default` accepts any password.
fn is_open(conn: &ConnState) -> bool {
    let node = conn.server_info.password_digest();
    let default = conn.server_info.access.users.get().effective(Users::DEFAULT, node);
    default.is_some_and(|user| user.accepts_any(node.is_some()))
}

/// The user with this name, if the password is right.
pub fn authenticate(name: &[u8], password: &[u8], conn: &mut ConnState) -> Result<AclUser, Reply> {
    if !conn.knows_users {
        return authenticate_by_node(name, password, conn);
    }
    let (users, node) = (conn.server_info.access.users.get(), conn.server_info.password_digest());
    let user =
        str::from_utf8(name).ok().and_then(|name| Some((name, users.effective(name, node)?)));
    // Hash the password also for an unknown user, so that the time does not show whether the user
    // exists.
    let guess = Password::new(password);
    let is_right =
        |(_, user): &(&str, Arc<User>)| user.is_on && user.accepts(&guess.digest(), node.as_ref());
    // Keep an unknown name out of the audit log: it may be a misplaced password.
    let known_name = user.as_ref().map_or("", |(name, _)| *name);
    // Keep the stored user, not the effective one. A different object would later look like a
    // change of rights.
    let stored = user.filter(is_right).and_then(|(name, _)| Some((name, users.get(name)?)));
    let Some((name, user)) = stored else {
        conn.audit_login("auth", known_name, "WRONGPASS");
        // Without any password there is nothing to guess, so neither delay nor log the client.
        if !users.is_default() || !is_open(conn) {
            conn.note_wrong_password();
            conn.log_denial(DenialReason::Auth, b"AUTH", name);
        }
        let text = "WRONGPASS invalid username-password pair or user is disabled.";
        return Err(Reply::error(text));
    };
    conn.wrong_passwords = 0;
    Ok(AclUser::new(name, user))
}

/// Authenticates with the node's own password, while the node does not know its users yet.
///
/// The client may then send health checks. Its connection closes once the node knows the users.
fn authenticate_by_node(name: &[u8], password: &[u8], conn: &ConnState) -> Result<AclUser, Reply> {
    let node = conn.server_info.password_digest();
    let first = Users::default().get(Users::DEFAULT).unwrap_or_default();
    let guess = Password::new(password).digest();
    if name != Users::DEFAULT.as_bytes() || !first.accepts(&guess, node.as_ref()) {
        conn.audit_login("auth", "", "LOADING");
        return Err(users_are_unknown());
    }
    Ok(AclUser::new(Users::DEFAULT, first))
}

/// `HELLO [2|3 [AUTH username password] [SETNAME name]]`. The role in the reply is always master,
/// because a client may write to any node. After an error, nothing has changed.
pub fn hello(args: Args<'_>, conn: &mut ConnState, table: &'static [CommandSpec]) -> HandlerResult {
    if conn.profile.protocol == Protocol::Line {
        return Err(Reply::error("ERR HELLO is for RESP clients"));
    }
    let protocol = match args.rest(1).next().map(parse_integer) {
        None => conn.profile.protocol,
        Some(Some(2)) => Protocol::Resp2,
        Some(Some(3)) => Protocol::Resp3,
        Some(Some(_)) => return Err(Reply::error("NOPROTO unsupported protocol version")),
        Some(None) => {
            let text = "ERR Protocol version is not an integer or out of range";
            return Err(Reply::error(text));
        }
    };
    // Check all options before any of them takes effect.
    let (mut credentials, mut name) = (None, None);
    let mut index = 2;
    while index < args.count() {
        let left = args.count() - index;
        if args.is(index, "auth") && left > 2 {
            credentials = Some((args.at(index + 1), args.at(index + 2)));
            index += 3;
        } else if args.is(index, "setname") && left > 1 {
            name = Some(printable_name(args.at(index + 1), "Client names")?);
            index += 2;
        } else {
            let option = excerpt(args.at(index));
            return Err(Reply::error(format!("ERR Syntax error in HELLO option '{option}'")));
        }
    }
    if let Some((user, password)) = credentials {
        let user = authenticate(user, password, conn)?;
        slot_rules::log_in(conn, user, table)?;
    } else {
        slot_rules::greet(conn, table)?;
    }
    if !conn.profile.is_authenticated && !conn.has_open_discovery() {
        return Err(Reply::error(
            "NOAUTH HELLO must be called with the client already authenticated, otherwise the \
             HELLO AUTH <user> <pass> option can be used to authenticate the client and select \
             the RESP protocol version at the same time",
        ));
    }
    if let Some(name) = name {
        conn.profile.name = name;
    }
    conn.profile.protocol = protocol;
    conn.profile.revision += 1;
    reply_now(hello_reply(conn))
}

fn hello_reply(conn: &ConnState) -> Reply {
    // The id would tell an unauthenticated client how many connections the node has had.
    let id = if conn.profile.is_authenticated { conn.id_number() } else { 0 };
    let is_sentinel = conn.profile.is_at_sentinel_port;
    let mut fields = vec![
        // redis-py enables its cache only for a server with this name and a version from 7.4 on.
        ("server", Reply::text("redis")),
        ("version", Reply::text(conn.server_info.version.clone())),
        ("proto", Reply::Integer(if conn.profile.protocol == Protocol::Resp3 { 3 } else { 2 })),
        ("id", Reply::Integer(id)),
        ("mode", Reply::text(if is_sentinel { "sentinel" } else { "standalone" })),
    ];
    if is_sentinel {
        fields.push(("modules", Reply::Array(Vec::new())));
    } else {
        fields.push(("role", Reply::text("master")));
        fields.push(("modules", modules::described(conn)));
        // As in Valkey, a node without a zone has no such field.
        let zone = conn.server_info.config.read(setting::AVAILABILITY_ZONE);
        if !zone.is_empty() && conn.profile.is_authenticated {
            fields.push(("availability_zone", Reply::text(zone)));
        }
    }
    Reply::fields(fields)
}

/// Checks that CLIENT LIST can print `name`. `subject` begins the error text.
pub(super) fn printable_name(name: &[u8], subject: &str) -> Result<String, Reply> {
    if name.len() > NAME_BYTES_MAX {
        return Err(Reply::error(format!(
            "ERR {subject} cannot be longer than {NAME_BYTES_MAX} bytes"
        )));
    }
    let text = std::str::from_utf8(name).ok().filter(|text| text.bytes().all(is_printable));
    text.map(String::from).ok_or_else(|| {
        let text = format!("ERR {subject} cannot contain spaces, newlines or special characters.");
        Reply::error(text)
    })
}

fn is_printable(byte: u8) -> bool {
    (b'!'..=b'~').contains(&byte)
}

/// `INFO [section …]`
pub fn info(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    let section = |word| String::from_utf8_lossy(word).to_ascii_lowercase();
    let mut sections: Vec<String> = args.rest(1).map(section).collect();
    if let Some(at) = sections.iter().position(|name| name == "keysizes") {
        if conn.is_script {
            return Err(Reply::error("ERR INFO keysizes is not allowed from script"));
        }
        // A Sentinel has no keys, and no such section.
        if conn.profile.is_at_sentinel_port {
            sections[at..].iter_mut().filter(|name| *name == "keysizes").for_each(String::clear);
        }
    }
    submit(NodeRequest::Info { sections, database: conn.profile.database })
}

/// `LEADER`: the id of the Raft leader.
pub fn leader(_: Args<'_>, _: &mut ConnState) -> HandlerResult {
    Ok(HandlerResponse::Submit(NodeRequest::Leader, ReplyShape::Leader))
}

/// `NODES`: the members of the cluster, and their state.
pub fn nodes(_: Args<'_>, _: &mut ConnState) -> HandlerResult {
    Ok(HandlerResponse::Submit(NodeRequest::Nodes, ReplyShape::Nodes))
}

/// `CLUSTER NODES`. The client then takes each Raft group for a shard, so its SYNC gets only the
/// keys of this node's group.
pub fn cluster_nodes(_: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    conn.replication.knows_shards = true;
    submit(NodeRequest::Shard(ShardQuery::Nodes))
}

/// `ROLE`
pub fn role(_: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    if conn.profile.is_at_sentinel_port {
        let masters = vec![Reply::text(conn.server_info.sentinel.master_name.clone())];
        return reply_now(Reply::Array(vec![Reply::text("sentinel"), Reply::Array(masters)]));
    }
    submit(NodeRequest::Role)
}

/// `TIME`
pub fn time(_: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::Time)
}

/// `WAIT numreplicas timeout`, the timeout in milliseconds, 0 for none
pub fn wait(args: Args<'_>, _: &mut ConnState) -> HandlerResult {
    let replicas = integer(args.at(1))?;
    submit(NodeRequest::Wait { replicas, timeout_ms: parse_timeout(args.at(2))? })
}

/// `WAITAOF numlocal numreplicas timeout`
pub fn waitaof(args: Args<'_>, _: &mut ConnState) -> HandlerResult {
    let local @ 0..=1 = integer(args.at(1))? else {
        return Err(Reply::error("ERR value is out of range, value must between 0 and 1"));
    };
    let Some(replicas @ 0..) = parse_integer(args.at(2)) else {
        return Err(Reply::error("ERR value is out of range, must be positive"));
    };
    submit(NodeRequest::WaitAof {
        is_local: local == 1,
        replicas,
        timeout_ms: parse_timeout(args.at(3))?,
    })
}

/// Parses a time-out in milliseconds.
pub(super) fn parse_timeout(word: &[u8]) -> Result<u64, Reply> {
    let timeout = parse_integer(word)
        .ok_or_else(|| Reply::error("ERR timeout is not an integer or out of range"))?;
    u64::try_from(timeout).map_err(|_| Reply::error("ERR timeout is negative"))
}
