//! The handlers of the CLIENT subcommands, except those of client-side caching (`tracking.rs`).
//!
//! A subcommand about the calling connection changes its [`ConnState`] and replies at once. A
//! subcommand about other connections submits a [`NodeRequest`], because only the node knows them.

use nodesync_base::types::EndpointKind;
use nodesync_commands::table::{Args, Reply, excerpt, integer, misused, syntax_error};

use crate::command::client_filter::{ClientCondition, ClientFilter};
use crate::command::connection::{parse_timeout, printable_name, reply_now, submit};
use crate::command::node_request::{NodeRequest, UnblockMode};
use crate::command::spec::HandlerResult;
use crate::connection::state::{ConnState, MoveNotice, ReplyMode};
use crate::framing::Protocol;

/// `CLIENT ID`
pub fn id(_: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    reply_now(Reply::Integer(conn.id_number()))
}

/// `CLIENT GETNAME`
pub fn getname(_: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    match conn.profile.name.as_str() {
        "" => reply_now(Reply::Null),
        name => reply_now(Reply::text(name.to_owned())),
    }
}

/// `CLIENT SETNAME name`: an empty name removes it.
pub fn setname(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    // The Sentinels of a Redis that this cluster once replicated may know this node as a replica.
    // They would promote it, or send it REPLICAOF and kill its clients. So close their connections:
    // they leave alone a server that they cannot reach.
    if is_name_of_sentinel(args.at(2)) {
        conn.closing = true;
        return Err(Reply::error("ERR Redis Sentinel may not manage a NodeSync node"));
    }
    conn.profile.name = printable_name(args.at(2), "Client names")?;
    conn.profile.revision += 1;
    reply_now(Reply::OK)
}

/// True for the name that a Sentinel sets right after AUTH (`sentinelSetClientName`). The name
/// holds the first eight hexadecimal digits of the Sentinel's id.
fn is_name_of_sentinel(name: &[u8]) -> bool {
    let parts = name.strip_prefix(b"sentinel-").and_then(|rest| rest.split_at_checked(8));
    matches!(parts, Some((id, b"-cmd" | b"-pubsub")) if id.iter().all(u8::is_ascii_hexdigit))
}

/// `CLIENT SETINFO LIB-NAME|LIB-VER value` (Redis 7.2)
pub fn setinfo(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    if args.is(2, "lib-name") {
        conn.profile.library = printable_name(args.at(3), "lib-name")?;
    } else if args.is(2, "lib-ver") {
        conn.profile.library_version = printable_name(args.at(3), "lib-ver")?;
    } else {
        let option = excerpt(args.at(2));
        return Err(Reply::error(format!("ERR Unrecognized option '{option}'")));
    }
    conn.profile.revision += 1;
    reply_now(Reply::OK)
}

/// Reads ON (true) or OFF (false).
fn parse_switch(args: Args<'_>) -> Result<bool, Reply> {
    match args.is(2, "on") {
        false if !args.is(2, "off") => Err(syntax_error()),
        is_on => Ok(is_on),
    }
}

/// `CLIENT NO-TOUCH ON|OFF` (Redis 7.2)
pub fn no_touch(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    conn.profile.no_touch = parse_switch(args)?;
    conn.profile.revision += 1;
    reply_now(Reply::OK)
}

/// `CLIENT NO-EVICT ON|OFF`
pub fn no_evict(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    conn.profile.is_kept = parse_switch(args)?;
    conn.profile.revision += 1;
    reply_now(Reply::OK)
}

/// `CLIENT MAINT_NOTIFICATIONS ON|OFF [moving-endpoint-type type]` (Redis Enterprise): before the
/// node stops, it tells the client to reconnect, and where.
pub fn maint_notifications(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    // Only open discovery lets an unauthenticated client get here. Reply with ERR: redis-py ignores
    // that, but fails after NOAUTH.
    if !conn.profile.is_authenticated {
        return Err(Reply::error("ERR only an authenticated client can be notified"));
    }
    let is_on = parse_switch(args)?;
    let notice = match args.count() {
        // `none` needs no configured address: the client reconnects to the address that it already
        // has, which may be a load balancer's. A client that names no type accepts this too.
        3 => MoveNotice::WithoutAddress,
        5 if args.is(3, "moving-endpoint-type") && args.is(4, "none") => MoveNotice::WithoutAddress,
        5 if args.is(3, "moving-endpoint-type") => {
            let kind = EndpointKind::ALL.into_iter().find(|kind| args.is(4, kind.as_str()));
            MoveNotice::Address(kind.ok_or_else(syntax_error)?)
        }
        _ => return Err(syntax_error()),
    };
    if is_on && conn.profile.protocol != Protocol::Resp3 {
        return Err(Reply::error("ERR only a client of RESP3 can be notified: see HELLO"));
    }
    let info = &conn.server_info;
    // A client that is promised an address no longer looks for one itself. So refuse if the node
    // knows no address; the client then reconnects in its usual way.
    if let MoveNotice::Address(kind) = notice
        && is_on
        && !info.endpoints.lead_away(info.node, kind)
    {
        let side = if kind.is_external() { "external" } else { "internal" };
        return Err(Reply::error(format!(
            "ERR this node knows no {} for clients: see --advertise-{side}",
            kind.as_str()
        )));
    }
    conn.profile.move_notice = if is_on { notice } else { MoveNotice::None };
    conn.profile.revision += 1;
    reply_now(Reply::OK)
}

/// `CLIENT REPLY ON|OFF|SKIP`; only ON has a reply itself.
pub fn reply(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    conn.replies = match conn.replies {
        _ if args.is(2, "on") => ReplyMode::On,
        _ if args.is(2, "off") => ReplyMode::Off,
        ReplyMode::Off if args.is(2, "skip") => ReplyMode::Off,
        // Skip this command's own reply, and the next reply.
        _ if args.is(2, "skip") => ReplyMode::Skip(2),
        _ => return Err(syntax_error()),
    };
    reply_now(Reply::OK)
}

/// `CLIENT PAUSE timeout [WRITE|ALL]`, the timeout in milliseconds
pub fn pause(args: Args<'_>, _: &mut ConnState) -> HandlerResult {
    let only_writes = match args.count() {
        3 => false,
        4 if args.is(3, "write") => true,
        4 if args.is(3, "all") => false,
        4 => return Err(Reply::error("ERR CLIENT PAUSE mode must be WRITE or ALL")),
        _ => return Err(misused(args)),
    };
    submit(NodeRequest::Pause { timeout_ms: parse_timeout(args.at(2))?, only_writes })
}

/// `CLIENT UNPAUSE`
pub fn unpause(_: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::Unpause)
}

/// `CLIENT UNBLOCK id [TIMEOUT|ERROR]`
pub fn unblock(args: Args<'_>, _: &mut ConnState) -> HandlerResult {
    let how = match args.count() {
        3 => UnblockMode::AsTimedOut,
        4 if args.is(3, "timeout") => UnblockMode::AsTimedOut,
        4 if args.is(3, "error") => UnblockMode::WithError,
        4 => return Err(Reply::error("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR")),
        _ => return Err(misused(args)),
    };
    let id = integer(args.at(2))?;
    // No client has a negative id.
    u64::try_from(id)
        .map_or_else(|_| reply_now(Reply::Integer(0)), |id| submit(NodeRequest::Unblock(id, how)))
}

/// `CLIENT KILL address`, or `CLIENT KILL` with filters
pub fn kill(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    if args.count() == 3 {
        let address =
            ClientCondition::Field("addr", String::from_utf8_lossy(args.at(2)).into_owned());
        let victims = ClientFilter { tests: vec![(address, true)], skip_self: false };
        return submit(NodeRequest::Kill { victims, is_one: true });
    }
    submit(NodeRequest::Kill { victims: ClientFilter::parse(args, true, conn)?, is_one: false })
}

/// `CLIENT CAPA capability …` (Valkey 8). As in Valkey, an unknown capability is no error.
///
/// Every node takes writes, so no client has to follow a redirect. `cancel-on-close` is NodeSync's
/// own capability: closing the connection cancels its commands that no leader has yet
/// (`service/shell/cancellation.rs`).
pub fn capa(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    let names = |capability| (2..args.count()).any(|at| args.is(at, capability));
    conn.profile.follows_redirects |= names("redirect");
    conn.profile.cancels_on_close |= names("cancel-on-close");
    conn.profile.revision += 1;
    reply_now(Reply::OK)
}

/// `CLIENT INFO`
pub fn info(_: Args<'_>, _: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::ClientInfo)
}

/// `CLIENT LIST`, perhaps with filters
pub fn list(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    submit(NodeRequest::ClientList(ClientFilter::parse(args, false, conn)?))
}
