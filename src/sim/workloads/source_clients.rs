//! The clients of a cluster that follows a source. They read, try to write, and name the source.

use nodesync_base::rng::Rng;

use super::cluster::Cluster;
use crate::features::Feature;
use crate::journal::Checked;
use crate::linearizability::Seen;
use crate::report::Coverage;
use crate::resp::{encoded, parse};
use crate::state::source::SourceCall;

const CALLERS: usize = 3;

/// Each client, with its call under way.
///
/// Invariant: a client has one call at a time, and calls only REPLICAOF until that has had its OK.
#[derive(Debug, Default)]
pub struct SourceClients {
    callers: Vec<(usize, Option<SourceCall>)>,
    is_followed: bool,
}

impl SourceClients {
    /// Adds the clients.
    pub fn begin(&mut self, cluster: &mut impl Cluster) {
        self.callers = (0..CALLERS).map(|_| (cluster.new_client(0), None)).collect();
    }

    /// True if the run has a source, and REPLICAOF has not had its OK yet.
    pub fn await_link(&self) -> bool {
        !self.callers.is_empty() && !self.is_followed
    }

    /// A client looks for its reply, and then makes its next call, perhaps at another node.
    /// The random numbers of the source choose the client and the call.
    pub fn turn(&mut self, cluster: &mut impl Cluster, rng: &mut Rng) -> Checked {
        let at = rng.below(CALLERS as u64) as usize;
        let (client, call) = self.callers[at];
        if let Some(call) = call
            && cluster.is_connected(client)
        {
            let Some((reply, _)) = parse(cluster.received(client)) else { return Ok(()) };
            cluster.received(client).clear();
            self.judge(call, reply, cluster.coverage())?;
            if cluster.rng().chance(1, 4) {
                cluster.hang_up(client);
            }
        }
        if !cluster.is_connected(client) {
            cluster.move_to_any_node(client);
        }
        let (call, line) = match rng.below(100) {
            _ if !self.is_followed => (SourceCall::ReplicaOf, "REPLICAOF source 6379"),
            0 => (SourceCall::ReplicaOf, "REPLICAOF source 6379"),
            1 => (SourceCall::ReplicaOf, "REPLICAOF promoted 6379"),
            2..10 => (SourceCall::StrongWrite, "INCR count"),
            10..20 => (SourceCall::StrongWrite, "EVAL return(redis.call('INCR','count')) 0"),
            20..30 => (SourceCall::EventualWrite, "WITH eventual SET intruder 1"),
            30..45 if cluster.plan().has(Feature::Functions) => {
                (SourceCall::Function, "FCALL_RO pair 0")
            }
            30..60 => (SourceCall::StrongRead, "MGET a-first z-last"),
            _ => (SourceCall::EventualRead, "WITH eventual MGET a-first z-last"),
        };
        self.callers[at].1 = Some(call);
        if cluster.dial(client) {
            cluster.write(client, &encoded(line), false);
        }
        Ok(())
    }

    fn judge(
        &mut self,
        call: SourceCall,
        reply: Result<Seen, String>,
        coverage: &mut Coverage,
    ) -> Checked {
        match (call, reply) {
            (_, Err(error)) => {
                coverage.read_only += u64::from(error.starts_with("READONLY"));
                coverage.loading += u64::from(error.contains("full copy"));
            }
            (SourceCall::ReplicaOf, Ok(_)) => self.is_followed = true,
            // A node that does not know of the source yet takes it, and the log must drop it.
            (SourceCall::EventualWrite, Ok(_)) => {}
            (SourceCall::StrongWrite, Ok(reply)) => {
                return Err(("only the source writes", format!("{reply:?}")));
            }
            // Such a node may also show the empty store.
            (_, Ok(Seen::List(pair)))
                if pair[0] == pair[1]
                    && (pair[0] != Seen::Nil || call == SourceCall::EventualRead) =>
            {
                if call == SourceCall::Function {
                    coverage.exercise(Feature::Functions);
                }
            }
            (_, Ok(reply)) => {
                return Err(("a reader sees whole copies and transactions", format!("{reply:?}")));
            }
        }
        Ok(())
    }
}
