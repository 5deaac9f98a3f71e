//! The MEMBER commands by which an empty node joins a cluster.
//!
//! The node is no peer yet, so it connects to a member as an ordinary client. Each function makes
//! one attempt, and classifies a failure so that the caller knows whether to retry.
//!
//! - MEMBER FOUNDERS returns the cluster's name and the ids of its first members.
//! - MEMBER LIST returns the id, role and address of each member.
//! - MEMBER JOIN adds this node, and JOINSTANDBY adds it as a standby, which gets no vote.

use std::net::{SocketAddr, TcpStream, ToSocketAddrs};

use nodesync_base::codec::Reader;
use nodesync_base::types::{Level, Members, NodeId, Unchangeable, join_host_port};
use nodesync_client::tls::Certificates;
use nodesync_client::{Options, Reply};

use crate::config::{Config, PeerAddress};
use crate::peers::group_handshake::connect_as_client;

/// Why a request has failed, as a clause that names the asked node.
pub enum JoinError {
    /// The cause is transient, such as an election or a node that is down.
    Passing(String),
    /// This node's id belongs to a member. The asked node may not know of its removal yet.
    IdIsTaken(String),
    /// Only an operator can remove the cause.
    Refused(String),
}

impl JoinError {
    pub fn into_text(self) -> String {
        let (JoinError::Passing(text) | JoinError::IdIsTaken(text) | JoinError::Refused(text)) =
            self;
        text
    }
}

/// The settings with which this node calls a member.
pub struct JoinClient<'a> {
    pub config: &'a Config,
    pub certificates: &'a Certificates,
}

impl JoinClient<'_> {
    /// The founders of the cluster that `at` belongs to.
    pub fn founders(&self, at: &PeerAddress) -> Result<Vec<NodeId>, JoinError> {
        let reply = self.call(at, &["MEMBER", "FOUNDERS"])?;
        let Reply::Array(items) = &reply else { return Err(unexpected(at, &reply)) };
        let [Reply::Bulk(cluster), ids @ ..] = &items[..] else {
            return Err(unexpected(at, &reply));
        };
        let (cluster, own) = (String::from_utf8_lossy(cluster), &self.config.cluster);
        if cluster != *own {
            return Err(JoinError::Refused(format!(
                "{} belongs to cluster \"{cluster}\", and this node is started for \"{own}\": see \
                 --cluster",
                at.address()
            )));
        }
        ids.iter().map(node_id).collect::<Option<_>>().ok_or_else(|| unexpected(at, &reply))
    }

    /// The members that `at` knows. Before its cluster is founded, these are the founders.
    pub fn members(&self, at: &PeerAddress) -> Result<Vec<PeerAddress>, JoinError> {
        let reply = self.call(at, &["MEMBER", "LIST"])?;
        let member = |row: &Reply| {
            let Reply::Array(cells) = row else { return None };
            let [id, _role, Reply::Bulk(address)] = &cells[..] else { return None };
            let listed: PeerAddress = str::from_utf8(address).ok()?.parse().ok()?;
            // Until a peer has called it, the asked node knows itself only by its `--bind`.
            let address = listed.address();
            let is_asked =
                address.parse().is_ok_and(|socket: SocketAddr| socket.ip().is_unspecified())
                    || is_same_place(&address, &at.address());
            Some(PeerAddress { id: node_id(id)?, ..if is_asked { at.clone() } else { listed } })
        };
        let Reply::Array(rows) = &reply else { return Err(unexpected(at, &reply)) };
        rows.iter().map(member).collect::<Option<_>>().ok_or_else(|| unexpected(at, &reply))
    }

    /// Asks the cluster to add this node, whose data directory has this number. Returns the new
    /// members.
    pub fn request_membership(
        &self,
        at: &PeerAddress,
        directory: u64,
    ) -> Result<Members, JoinError> {
        let (id, directory) = (self.config.id.to_string(), directory.to_string());
        let verb = if self.config.joins_as_standby { "JOINSTANDBY" } else { "JOIN" };
        let reply = self.call(at, &["MEMBER", verb, &id, &directory, &self.own_address(at)?])?;
        let Reply::Bulk(bytes) = &reply else { return Err(unexpected(at, &reply)) };
        Members::decode(&mut Reader::new(bytes)).map_err(|_| unexpected(at, &reply))
    }

    /// The address at which the other nodes reach this one.
    pub fn own_address(&self, at: &PeerAddress) -> Result<String, JoinError> {
        let config = self.config;
        let advertised = config.advertise.as_ref();
        let port = advertised.and_then(|address| address.port).unwrap_or(config.port);
        let host = match advertised {
            Some(address) => address.host.clone(),
            None if !config.bind.is_unspecified() => config.bind.to_string(),
            // Use the local address of a connection to the member.
            None => {
                let timeout = Options::default().connect_timeout;
                let stream = nodesync_client::dial(&at.address(), timeout);
                let local = stream.and_then(|socket: TcpStream| socket.local_addr());
                local.map_err(|error| passing(at, &error.to_string()))?.ip().to_string()
            }
        };
        Ok(join_host_port(&host, port))
    }

    fn call(&self, at: &PeerAddress, words: &[&str]) -> Result<Reply, JoinError> {
        let connected = connect_as_client(self.config, self.certificates, at);
        let reply = connected.and_then(|mut member| member.call(words));
        let text = match reply {
            Ok(Reply::Error(text)) => text,
            Ok(reply) => return Ok(reply),
            Err(error) => return Err(passing(at, &error.to_string())),
        };
        let refusal = |why: &str| format!("{} refuses: {why}", at.address());
        Err(match text.strip_prefix("ERR ") {
            Some(why) if why.contains("is a member already") => JoinError::IdIsTaken(refusal(why)),
            // An older release does not know JOINSTANDBY.
            Some(why) if why.starts_with("unknown subcommand") => {
                JoinError::Refused(refusal(&Unchangeable::NeedsLevel(Level::STANDBY).to_string()))
            }
            Some(why) => JoinError::Refused(refusal(why)),
            None if text.starts_with("NOAUTH") => JoinError::Refused(refusal(&text)),
            None => passing(at, &text),
        })
    }
}

/// True if two `HOST:PORT` are equal, or resolve to a common address.
pub fn is_same_place(one: &str, other: &str) -> bool {
    let resolved = |address: &str| Vec::from_iter(address.to_socket_addrs().into_iter().flatten());
    one == other || {
        let others = resolved(other);
        resolved(one).iter().any(|address| others.contains(address))
    }
}

fn node_id(reply: &Reply) -> Option<NodeId> {
    let Reply::Integer(id) = reply else { return None };
    u32::try_from(*id).ok().map(NodeId)
}

fn passing(at: &PeerAddress, why: &str) -> JoinError {
    JoinError::Passing(format!("{} does not let this node in: {why}", at.address()))
}

fn unexpected(at: &PeerAddress, reply: &Reply) -> JoinError {
    passing(at, &format!("it gives an unexpected answer, {reply:?}"))
}
