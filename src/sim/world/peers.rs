//! The events that concern two machines: a connection begins with their greetings, and a message
//! arrives.

use std::time::Duration;

use nodesync_raft::replica::Input;
use nodesync_raft::replica::greeting::Objection;

use super::World;
use crate::stage::Stage;
use crate::state::{Packet, SimEvent};
use crate::words;

impl World {
    /// A node tries to connect to a peer.
    pub(super) fn connect(&mut self, from: usize, to: usize) {
        if self.group.network.peer_life(from, to).is_some() {
            return;
        }
        let life = self.group.nodes[from].life().unwrap_or(0);
        let retry = Duration::from_micros(20_000 + self.env.rng.below(80_000));
        // The attempt times out: that is no sign that the peer is gone.
        if self.group.network.is_blocked(from, to) || self.group.network.is_blocked(to, from) {
            self.env.scheduler.after(retry, SimEvent::Connect { from, to, life });
            return;
        }
        let peer = self.group.nodes[to].id;
        // The port refuses: the machine is up, and no process listens.
        let Some(peer_life) = self.group.nodes[to].life() else {
            self.env.scheduler.after(retry, SimEvent::Connect { from, to, life });
            self.note(from, [11, to as u64, 0], || format!("is refused by {peer}"));
            self.threads(from).send_to_detector(to, true);
            return;
        };
        if !self.greet(from, to) {
            self.env.scheduler.after(retry, SimEvent::Connect { from, to, life });
            return;
        }
        let generation = self.group.network.connect(from, to, peer_life, self.env.scheduler.now());
        self.note(from, [12, to as u64, generation], || format!("is connected to {peer}"));
        self.node(from).step(vec![Input::LinkUp(peer)]);
    }

    /// Two nodes greet each other over a new connection. True if neither turns the other away.
    fn greet(&mut self, dialer: usize, acceptor: usize) -> bool {
        // The acceptor proves itself first, so the dialer judges first.
        let turned_away = self.meet(dialer, acceptor);
        if let Some(objection) = turned_away {
            self.note(dialer, [27, acceptor as u64, 0], || {
                format!("turns #{acceptor} away: {objection}")
            });
        }
        // The dialer asks for the acceptor's verdict all the same: if both are older copies, each
        // must learn of it.
        let Some(objection) = self.meet(acceptor, dialer) else { return turned_away.is_none() };
        let peer = self.group.nodes[acceptor].id;
        self.note(dialer, [28, acceptor as u64, 0], || {
            format!("is turned away by #{acceptor}: {objection}")
        });
        match objection {
            Objection::RolledBack(_) => self.node(dialer).step(vec![Input::RolledBack(peer)]),
            Objection::Removed => self.node(dialer).step(vec![Input::Removed(peer)]),
            _ => {}
        }
        false
    }

    /// A node judges the greeting of another one, and takes it in.
    fn meet(&mut self, node: usize, peer: usize) -> Option<Objection> {
        let greeting = self.group.nodes[peer].process.as_ref()?.shell.replica().greeting();
        let peer = self.group.nodes[peer].id;
        let process = self.group.nodes[node].process.as_ref()?;
        let objection = process.shell.replica().objection(peer, &greeting);
        let objection = self.threads(node).spoil_objection(objection);
        let counted = greeting.members.get(self.group.nodes[node].id).is_some();
        match objection {
            None => self.node(node).step(vec![Input::Greeted { peer, greeting }]),
            Some(Objection::Foreign { theirs: founding, .. }) => {
                let counts_on_us = counted;
                self.node(node).step(vec![Input::Foreign { peer, founding, counts_on_us }]);
            }
            Some(_) => {}
        }
        objection
    }

    /// A message comes to the end of its link.
    pub(super) fn arrive(&mut self, packet: Packet) {
        self.group.network.arrive(&packet);
        let Packet { from, to, life, generation, envelope, recorded } = packet;
        let is_current = self.group.network.generation(from, to) == generation;
        // The process that the link was connected to is gone. The peer's system resets the link.
        if self.group.nodes[to].life() != Some(life) {
            if is_current {
                self.links(from).link_broken(to, generation);
            }
            return;
        }
        // The link has broken behind this message.
        if !is_current && self.env.rng.chance(1, 2) {
            return;
        }
        let age = self.env.scheduler.age_micros();
        if let (Some(recording), Some(place)) = (self.env.journal.recording(), recorded) {
            recording.arrived(age, place);
        }
        self.note(to, [10, from as u64, envelope.term], || {
            format!("hears {}", words::envelope(envelope.from, &envelope))
        });
        let now = self.view().local(to);
        if let Some(process) = &mut self.group.nodes[to].process {
            // As in a node, the reader itself notes a peer that counts as alive. Only the
            // detector's thread may declare a peer alive again.
            if process.detector.counts_as_alive(envelope.from) {
                process.detector.heard(now, envelope.from);
            } else {
                self.threads(to).send_to_detector(from, false);
            }
        }
        self.node(to).step(vec![Input::Message(envelope)]);
    }
}
