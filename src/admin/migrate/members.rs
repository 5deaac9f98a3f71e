//! Connections to single members. Their settings, their eventual writes and their replicas of Redis
//! are not in the log.

use nodesync_base::types::size;
use nodesync_client::Reply;
use nodesync_node::config::ConnectionInfo;

use super::source::Server;
use crate::admin::failure::Failure;
use crate::admin::reply::{items, word};

/// The feed that a member gets for the way back, …
const FEED_BYTES: u64 = 256 << 20;

/// … unless `maxmemory` divided by this is less. The feed counts against that limit.
const FEED_PARTS: u64 = 8;

/// The members of a cluster.
pub struct Members {
    /// Those that answer, beginning with the first such node of `--node`.
    pub reached: Vec<Member>,
    /// The addresses of the others.
    pub unreached: Vec<String>,
}

/// A member that answers.
pub struct Member {
    /// The address under which the other members know it.
    pub advertised: String,
    pub is_standby: bool,
    pub server: Server,
}

impl Members {
    /// Connects to each member, by an address of `--node` or else by its own.
    pub fn connect(nodes: &ConnectionInfo) -> Result<Members, Failure> {
        let first = nodes.first_reachable();
        let mut server = Server::connect(first, &nodes.options).map_err(Failure::with_remedy)?;
        let cluster = server.identity.field("cluster_id").map(str::to_owned);
        let list = server.call(&["MEMBER", "LIST"]).map_err(Failure::with_remedy)?;
        let text = |reply: &Reply| String::from_utf8_lossy(&word(reply)).into_owned();
        let row =
            |row: &Reply| <[String; 3]>::try_from(Vec::from_iter(items(row).iter().map(text)));
        let mut missing: Vec<[String; 3]> = items(&list).iter().flat_map(row).collect();

        let named = nodes.addresses.iter().skip_while(|it| *it != first).cloned();
        let mut addresses: Vec<String> = named.collect();
        let own = missing.iter().map(|[_, _, address]| address);
        addresses.extend(own.filter(|it| !nodes.addresses.contains(it)).cloned());
        let mut reached = Vec::new();
        for address in addresses {
            if missing.is_empty() {
                break;
            }
            let Ok(server) = Server::connect(&address, &nodes.options) else { continue };
            // From this machine, a member's address may lead to an unrelated server.
            let info = &server.identity;
            let id =
                info.field("node_id").filter(|_| info.field("cluster_id") == cluster.as_deref());
            if let Some(at) = missing.iter().position(|[own, ..]| Some(&own[..]) == id) {
                let [_, role, advertised] = missing.remove(at);
                reached.push(Member { advertised, is_standby: role == "standby", server });
            }
        }
        if reached.is_empty() {
            return Err(Failure::refused(format!("{first} is no member of its cluster")));
        }
        Ok(Members { reached, unreached: missing.into_iter().map(|[.., it]| it).collect() })
    }

    /// Gives each member a feed that lacks one. After the loss of one, any other one may have to
    /// serve the replica.
    pub fn start_feeds(&mut self) -> Result<(), Failure> {
        for Member { server, .. } in &mut self.reached {
            if server.setting("feed-memory")? == "0" {
                let bytes = match server.setting("maxmemory")?.parse::<u64>() {
                    Ok(memory @ 1..) => FEED_BYTES.min(memory / FEED_PARTS),
                    _ => FEED_BYTES,
                };
                server.call(&["CONFIG", "SET", "feed-memory", &bytes.to_string()])?;
                eprintln!(
                    "set feed-memory of {} to {}: add that to its settings, or a restart ends it",
                    server.address,
                    size(bytes)
                );
            }
        }
        Ok(())
    }
}
