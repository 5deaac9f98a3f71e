//! `--join`: a new node asks a member of the cluster to add it.
//!
//! It speaks as a client, because the peers would refuse a node that is not a member. First it asks
//! for the founders of the cluster, because every directory records them. Then it asks to become a
//! member, with the number of its own new directory. Both requests may be repeated. Once the change
//! is committed, the new node starts like any other.
//!
//! # The path of a join
//!
//! 1. `founders` and `join` send the two requests.
//! 2. The asked node passes `MEMBER JOIN` to its thread `sweep`
//!    (`src/node/server_commands/members.rs:change_members`), which proposes the next list of
//!    members (`src/base/types/members.rs:after`). `src/service/driver/events.rs:change_members`
//!    waits until it is committed.
//! 3. The leader appends the list unless `src/raft/replica/dispatch/members.rs:members_refusal` has
//!    a reason. Every replica uses the list in its log
//!    (`src/raft/replica/dispatch/members.rs:meet_members`), and `src/node/peers/roster.rs:follow`
//!    makes the links.
//! 4. The newcomer finds its directory in the list
//!    (`src/raft/replica/dispatch/members.rs:join_by_list`) and learns the log. When it has caught
//!    up, the leader proposes its vote (`src/raft/replica/dispatch/members.rs:propose_own_change`).

use std::net::TcpStream;
use std::time::{Duration, Instant};

use nodesync_base::codec::Reader;
use nodesync_base::types::{Level, Members, NodeId, Unchangeable, join_host_port};
use nodesync_client::Reply;
use nodesync_client::tls::Certificates;

use crate::config::{Config, PeerAddress};
use crate::peers::group_handshake::connect_as_client;
use crate::threading::stop::Fatal;

/// Within this time, a connected node learns of a change of the members.
const NEWS_TIMEOUT: Duration = Duration::from_secs(2);

/// The longest time that a cluster needs to add a node.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(300);

/// The founders of the cluster that `at` is a member of.
///
/// # Errors
/// [`Fatal`] if `at` does not answer, or belongs to a cluster with another name.
pub fn founders(
    config: &Config,
    certificates: &Certificates,
    at: &PeerAddress,
) -> Result<Vec<NodeId>, Fatal> {
    let reply = ask(config, certificates, at, &["MEMBER", "FOUNDERS"])?;
    let Reply::Array(items) = reply else { return Err(unexpected(at, &reply)) };
    let (mut cluster, mut founders) = (None, Vec::new());
    for item in items {
        match item {
            Reply::Bulk(name) => cluster = Some(String::from_utf8_lossy(&name).into_owned()),
            Reply::Integer(id) => founders.push(NodeId(u32::try_from(id).unwrap_or_default())),
            other => return Err(unexpected(at, &other)),
        }
    }
    match cluster {
        Some(cluster) if cluster == config.cluster => Ok(founders),
        Some(cluster) => Err(Fatal::Config(format!(
            "{} belongs to cluster \"{cluster}\", and this node is started for \"{}\": see \
             --cluster",
            at.address(),
            config.cluster
        ))),
        None => Err(unexpected(at, &Reply::Nil)),
    }
}

/// Lets the cluster add this node, whose directory has this number. Returns the members after that.
///
/// # Errors
/// [`Fatal`] if the cluster refuses, or does not answer.
pub fn join(
    config: &Config,
    certificates: &Certificates,
    at: &PeerAddress,
    directory: u64,
) -> Result<Members, Fatal> {
    let (id, directory) = (config.id.to_string(), directory.to_string());
    let address = own_address(config, at)?;
    log::info!(target: "NodeSync", "Asking {} to let this node in as {address}", at.address());
    let verb = if config.joins_as_standby { "JOINSTANDBY" } else { "JOIN" };
    let reply = ask(config, certificates, at, &["MEMBER", verb, &id, &directory, &address])?;
    let Reply::Bulk(bytes) = &reply else { return Err(unexpected(at, &reply)) };
    Members::decode(&mut Reader::new(bytes)).map_err(|_| unexpected(at, &reply))
}

/// Repeats a request until it has an answer. An error that will pass does not count as one.
fn ask(
    config: &Config,
    certificates: &Certificates,
    at: &PeerAddress,
    words: &[&str],
) -> Result<Reply, Fatal> {
    let begun = Instant::now();
    let deadline = begun + JOIN_TIMEOUT;
    loop {
        let reply = connect_as_client(config, certificates, at).and_then(|mut at| at.call(words));
        let why = match reply {
            // The node was removed a moment ago, and this member may not know that yet.
            Ok(Reply::Error(text))
                if text.contains("is a member already") && begun.elapsed() < NEWS_TIMEOUT =>
            {
                text
            }
            // An older release does not know JOINSTANDBY.
            Ok(Reply::Error(text)) if text.starts_with("ERR unknown subcommand") => {
                let reason = Unchangeable::NeedsLevel(Level::STANDBY);
                return Err(Fatal::Config(format!("{} refuses: {reason}", at.address())));
            }
            Ok(Reply::Error(text)) if text.starts_with("ERR ") || text.starts_with("NOAUTH") => {
                let text = text.trim_start_matches("ERR ");
                return Err(Fatal::Config(format!("{} refuses: {text}", at.address())));
            }
            Ok(Reply::Error(text)) => text,
            Ok(reply) => return Ok(reply),
            Err(error) => error.to_string(),
        };
        if Instant::now() >= deadline {
            return Err(Fatal::Io(format!("{} does not let this node in: {why}", at.address())));
        }
        std::thread::sleep(PAUSE);
    }
}

/// The address at which the other nodes reach this one.
fn own_address(config: &Config, at: &PeerAddress) -> Result<String, Fatal> {
    let advertised = config.advertise.as_ref();
    let port = advertised.and_then(|address| address.port).unwrap_or(config.port);
    let host = match advertised {
        Some(address) => address.host.clone(),
        None if !config.bind.is_unspecified() => config.bind.to_string(),
        // The local address of the connection to them.
        None => {
            let failed = |error| Fatal::Io(format!("{}: {error}", at.address()));
            let stream = TcpStream::connect(at.address()).map_err(failed)?;
            stream.local_addr().map_err(failed)?.ip().to_string()
        }
    };
    Ok(join_host_port(&host, port))
}

fn unexpected(at: &PeerAddress, reply: &Reply) -> Fatal {
    Fatal::Io(format!("{} gives an unexpected answer: {reply:?}", at.address()))
}
