//! One replica of three, with an immediate disk, for tests of a few steps.

use nodesync::clock::Now;
use nodesync::replica::{
    Alarm, Apply, Effects, Envelope, Event, Input, Message, ReadId, Recovered, Replica, Settings,
    Unusable, VoteReply, WalRecord,
};
use nodesync::rng::Rng;
use nodesync::service::CommandClassifier;
use nodesync::types::{Index, NodeId, Proposal, RequestId, Unserved, Version};

pub const VOTER: NodeId = NodeId(1);
pub const PEER: NodeId = NodeId(2);
pub const LEADER: NodeId = NodeId(3);

/// Replica with an immediate disk: each record is durable as soon as it is written.
pub struct TestReplica {
    pub replica: Replica,
    pub now: Now,
    pub sent: Vec<Envelope>,
    pub apply: Vec<Apply>,
    pub persisted: Vec<WalRecord>,
    /// Clock that recovery would find on the disk.
    pub clock: Version,
    pub events: Vec<Event>,
    /// Requests that were refused.
    pub refused: Vec<Unserved>,
    /// Reads that were granted.
    pub reads: Vec<(ReadId, Index)>,
    /// Own claims that were granted.
    pub claimed: Vec<Proposal>,
    /// Proposals that went to the node's scripts.
    pub delegated: Vec<RequestId>,
    /// Reason for which the node must stop.
    pub unusable: Option<Unusable>,
}

impl TestReplica {
    pub fn new(id: NodeId, recovered: Recovered) -> TestReplica {
        TestReplica::start(id, &[1], recovered)
    }

    /// Replica whose directory lists these starts; the last one is the replica itself.
    pub fn start(id: NodeId, boots: &[u64], recovered: Recovered) -> TestReplica {
        let (incarnation, directory) = (7, 5);
        let (boot, boots) = (boots[boots.len() - 1], boots.to_vec());
        let members = vec![VOTER, PEER, LEADER];
        let mut settings =
            Settings { incarnation, directory, boot, boots, ..Settings::new(id, members) };
        // A broadcast shares its alarm with the drain, which these tests mean when they raise it.
        settings.commit_broadcast_delay = std::time::Duration::from_secs(u32::MAX.into());
        TestReplica::with_settings(settings, recovered)
    }

    pub fn with_settings(settings: Settings, recovered: Recovered) -> TestReplica {
        let (now, clock) = (Now(10_000_000), recovered.clock);
        let replica = Replica::new(now, settings, recovered, Rng::new(1), &CommandClassifier);
        TestReplica {
            replica,
            now,
            sent: Vec::new(),
            apply: Vec::new(),
            persisted: Vec::new(),
            clock,
            events: Vec::new(),
            refused: Vec::new(),
            reads: Vec::new(),
            claimed: Vec::new(),
            delegated: Vec::new(),
            unusable: None,
        }
    }

    /// Leader in the term after the one that it has recovered.
    pub fn leader(recovered: Recovered) -> TestReplica {
        TestReplica::elected(TestReplica::new(LEADER, recovered))
    }

    /// The node as the leader of its next term.
    pub fn elected(mut node: TestReplica) -> TestReplica {
        let term = node.replica.status().term;
        node.raise(Alarm::Election);
        node.hear(VOTER, term, Message::VoteReply(VoteReply { pre: true, granted: true }));
        node.hear(VOTER, term + 1, Message::VoteReply(VoteReply { pre: false, granted: true }));
        assert!(node.replica.is_leader());
        node
    }

    pub fn step(&mut self, input: Input) {
        let mut effects = Effects::default();
        self.replica.step(self.now, input, &mut effects);
        self.sent.extend(effects.send.into_iter().chain(effects.after_persist));
        self.apply.extend(effects.apply);
        self.events.extend(effects.events);
        self.refused.extend(effects.refuse.into_iter().map(|(_, reason)| reason));
        self.reads.extend(effects.reads);
        self.claimed.extend(effects.claimed);
        self.delegated.extend(effects.delegated.iter().map(|(_, proposal)| proposal.id));
        for record in effects.persist {
            if let WalRecord::Clock(clock) = record {
                self.clock = self.clock.max(clock);
            }
            self.persisted.push(record);
        }
        self.unusable = self.unusable.take().or(effects.unusable);
        if effects.job > 0 {
            self.step(Input::Persisted(effects.job));
        }
    }

    pub fn hear(&mut self, from: NodeId, term: u64, message: Message) {
        let to = self.replica.status().id;
        self.step(Input::Message(Envelope { from, to, term, message }));
    }

    pub fn raise(&mut self, alarm: Alarm) {
        self.now = self.now.max(self.replica.deadline(alarm));
        self.step(Input::Alarm(alarm));
    }

    pub fn progress(&self) -> Option<(u64, &'static str)> {
        let status = self.replica.status();
        status.peers.into_iter().find(|peer| peer.id == PEER)?.progress
    }
}
