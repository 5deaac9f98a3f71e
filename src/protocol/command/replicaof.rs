//! Parses REPLICAOF, which makes the whole cluster replicate a Redis or Valkey, or stop doing so.
//! The change goes through the Raft log.
//!
//! The forms beyond Redis's serve a migration (`nodesync migrate`), and the way back from it:
//!
//! - `host port` replicates that server. With `COPY`, the cluster takes a new full copy even if it
//!   could continue from its offset.
//! - `host port FENCE` only makes the cluster refuse writes, so that the server can take over.
//! - `host port KEEP` records that the server is to stay a replica of this cluster.
//! - `NO ONE` makes the cluster take writes again. It is refused during a full copy, or after the
//!   link has stopped for good, unless `FORCE` is given.
//! - `REVISION n` is a fencing token: the command fails unless `n` is the cluster's present
//!   revision, so a delayed command changes nothing. `NO ONE` and each command without REVISION
//!   begin a new revision.
//! - `RENEW` only begins a new revision, and returns it. `CHECK` only tests the revision.
//!
//! COPY, KEEP, RENEW and CHECK require a REVISION.

use nodesync_commands::SourceChange;
use nodesync_commands::table::{Args, Reply, not_allowed_yet, parse_u64, syntax_error};

use crate::command::connection::submit;
use crate::command::node_request::NodeRequest;
use crate::command::spec::HandlerResult;
use crate::connection::state::ConnState;

/// The arguments, for COMMAND DOCS.
pub const SYNTAX: &str = "<(host port [FENCE|COPY|KEEP] [REVISION revision])|\
    (NO ONE [FORCE] [REVISION revision])|(<RENEW|CHECK> REVISION revision)>";

/// The longest name of a host (RFC 1035 §2.3.4).
const HOST_BYTES_MAX: usize = 255;

/// `REPLICAOF`, with the arguments of [`SYNTAX`].
pub fn replicaof(args: Args<'_>, conn: &mut ConnState) -> HandlerResult {
    // Look for REVISION only from four words on: a host may have the name `revision`.
    let (count, revision) = match args.count() {
        count @ 4.. if args.is(count - 2, "revision") => {
            (count - 2, Some(parse_u64(args.at(count - 1)).ok_or_else(syntax_error)?))
        }
        count => (count, None),
    };
    let change = match (args.is(1, "no") && args.is(2, "one"), count) {
        (true, 3) => SourceChange::End { is_forced: false },
        (true, 4) if args.is(3, "force") => SourceChange::End { is_forced: true },
        (false, 2) if args.is(1, "renew") => SourceChange::Renew,
        (false, 2) if args.is(1, "check") => SourceChange::Check,
        (false, 3) => SourceChange::Start { host: host(args.at(1))?, port: port(args.at(2))? },
        (false, 4) if args.is(3, "fence") => {
            SourceChange::Fence { host: host(args.at(1))?, port: port(args.at(2))? }
        }
        (false, 4) if args.is(3, "copy") => {
            SourceChange::Copy { host: host(args.at(1))?, port: port(args.at(2))? }
        }
        (false, 4) if args.is(3, "keep") => {
            SourceChange::Keep { host: host(args.at(1))?, port: port(args.at(2))? }
        }
        _ => return Err(syntax_error()),
    };
    let command = change.step(revision).ok_or_else(syntax_error)?.command();
    if !conn.may_log(&command) {
        return Err(not_allowed_yet());
    }
    submit(NodeRequest::Follow(command.to_vec().into()))
}

fn host(word: &[u8]) -> Result<String, Reply> {
    // This also keeps a URL with a password out of the log.
    let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || b".-_:%".contains(byte);
    let is_host = (1..=HOST_BYTES_MAX).contains(&word.len()) && word.iter().all(is_allowed);
    let host = is_host.then(|| String::from_utf8_lossy(word).into_owned());
    host.ok_or_else(|| Reply::error("ERR Invalid master host: expected a name or an IP address"))
}

fn port(word: &[u8]) -> Result<u16, Reply> {
    let port = parse_u64(word).and_then(|port| u16::try_from(port).ok()).filter(|port| *port > 0);
    port.ok_or_else(|| Reply::error("ERR Invalid master port"))
}
