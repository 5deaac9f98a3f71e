//! Computes at the start how many connections a node admits, after it has raised the system's limit
//! on open files (`ulimit -n`) as far as needed and allowed.
//!
//! A node without a free file descriptor could not begin the next segment of its log, and would
//! have to stop. So the descriptors that the log, the snapshots and the peer links may need at a
//! time are set aside, and `--maxclients` is lowered to the rest.
//!
//! A limit on the address space (`ulimit -v`, `process/address_space.rs`) also lowers the number of
//! connections that may have a thread.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::config::{Config, PeerAddress};
use crate::process::{address_space, tiering};

/// Connections that are served beyond `maxclients`. Only the first byte tells a peer from a client,
/// and only the login shows an operator, so the node must accept first.
pub const RESERVED: usize = 64;

/// Descriptors for the files of the node itself: the directory's locks, the current segment and the
/// next one, a spare, a snapshot that is written and one that is read, directories that are synced,
/// the system's statistics, a refused connection. About twenty at a time; twice that is set aside.
const FILES: usize = 40;

/// Descriptors for each peer: the two links, a predecessor of each that is not closed yet, a probe,
/// and a snapshot in each direction, one of which is being verified.
const PER_PEER: usize = 8;

/// Descriptors for each event loop: one for epoll, one for its waker.
const PER_LOOP: usize = 2;

/// The numbers of connections and threads that a node admits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// The most clients at a time: `--maxclients`, or fewer if the system allows no more.
    pub clients: usize,
    /// The share of unauthenticated connections. Beyond it, silent ones are closed early.
    pub unauthenticated: usize,
    /// The most threads of the connection thread pool.
    pub threads: usize,
    /// With `--io threads`, the most connections that get a thread. An event loop serves the rest.
    pub client_threads: usize,
    /// The limit on open files, if it is the reason for fewer clients than `--maxclients`.
    pub limit: Option<u64>,
}

impl ConnectionLimits {
    /// Raises the limit on open files as far as needed and allowed, and computes the clients'
    /// share.
    ///
    /// `taken` descriptors are already in use. They count because new descriptors get higher
    /// numbers, and the system's limit applies to the number.
    ///
    /// # Errors
    /// A sentence for the operator, if no descriptor is left for even one client.
    pub fn make(config: &Config, loops: usize, taken: u64) -> Result<ConnectionLimits, String> {
        let own = own_descriptors(&config.peers, loops) + tiering::open_files(config).unwrap_or(0);
        let own = own + config.bind_also.len();
        let needed = taken + (own + config.maxclients) as u64;
        let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
        if current.is_some_and(|current| current < needed) {
            let wanted = maximum.map_or(needed, |maximum| maximum.min(needed));
            // The system may refuse this; the next line reads the limit that holds.
            let _ = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum });
        }
        let files = getrlimit(Resource::Nofile).current;
        let limits = ConnectionLimits::within(files, taken, own, config.maxclients)?;
        Ok(address_space::limit().map_or(limits, |bytes| limits.with_addresses(bytes)))
    }

    /// Lowers these limits to fit an address space of `bytes`.
    fn with_addresses(mut self, bytes: u64) -> ConnectionLimits {
        self.threads = address_space::threads_max(bytes);
        // With threads or with event loops, an unauthenticated connection that claims to be a peer
        // gets a thread.
        self.unauthenticated = self.unauthenticated.min(self.threads / 4);
        self.client_threads = address_space::client_threads_max(bytes);
        self
    }

    fn within(
        limit: Option<u64>,
        taken: u64,
        own: usize,
        maxclients: usize,
    ) -> Result<ConnectionLimits, String> {
        let for_clients = match limit {
            Some(limit) => limit.saturating_sub(taken + own as u64),
            None => maxclients as u64,
        };
        let clients = maxclients.min(usize::try_from(for_clients).unwrap_or(usize::MAX));
        if clients == 0 {
            let (limit, least) = (limit.unwrap_or(0), taken + own as u64 + 1);
            return Err(format!(
                "the limit on open files is {limit}, and this node needs {least} for itself and \
                 one client: raise it (ulimit -n)"
            ));
        }
        // Only a crowd needs more than a quarter of the slots for its logins. On a small node, 16
        // slots also suffice for the handshakes of its peers.
        let unauthenticated = (clients / 4).max(16);
        let limit = limit.filter(|_| clients < maxclients);
        Ok(ConnectionLimits {
            clients,
            unauthenticated,
            threads: usize::MAX,
            client_threads: usize::MAX,
            limit,
        })
    }
}

/// Descriptors that a node needs besides those of its clients.
fn own_descriptors(peers: &[PeerAddress], loops: usize) -> usize {
    RESERVED + FILES + PER_PEER * peers.len() + PER_LOOP * loops
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_what_the_limit_leaves_and_no_more_than_asked_for() {
        let limits = |limit, maxclients| ConnectionLimits::within(limit, 5, 130, maxclients);
        let (threads, client_threads) = (usize::MAX, usize::MAX);
        let all = ConnectionLimits {
            clients: 10_000,
            unauthenticated: 2_500,
            threads,
            client_threads,
            limit: None,
        };
        assert_eq!(limits(None, 10_000), Ok(all));
        assert_eq!(limits(Some(10_135), 10_000), Ok(all));
        let limit = Some(1024);
        assert_eq!(
            limits(limit, 10_000),
            Ok(ConnectionLimits { clients: 889, unauthenticated: 222, limit, ..all })
        );
        assert_eq!(
            limits(limit, 20),
            Ok(ConnectionLimits { clients: 20, unauthenticated: 16, ..all })
        );
        assert_eq!(limits(Some(136), 20).map(|limits| limits.clients), Ok(1));
        let refusal = limits(Some(135), 20).unwrap_err();
        assert!(refusal.contains("is 135") && refusal.contains("needs 136"), "{refusal}");
    }
}
