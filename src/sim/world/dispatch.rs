//! Gives each event to its handler.
//!
//! An event of a process is dropped if that process is gone. While the process is stopped (SIGSTOP)
//! its events wait.

use super::World;
use crate::faults::Struck;
use crate::features::Feature;
use crate::nemesis::operators::operate;
use crate::nemesis::strikes::{fault_step, strike};
use crate::oracle::cold_values::check_blocking_reads;
use crate::stage::Stage;
use crate::state::nemesis::Strike;
use crate::state::{SimEvent, Timer};
use crate::workloads::pipeliners::Pipeliners;
use crate::workloads::samplers::Samplers;
use crate::workloads::temporary::TemporaryUser;

impl World {
    /// Returns the event if it can happen now.
    fn admit(&mut self, event: SimEvent) -> Option<SimEvent> {
        let owner = match &event {
            // A message to a process that is gone reaches the machine: its link must learn of that.
            SimEvent::Arrive(packet) if self.group.nodes[packet.to].life() == Some(packet.life) => {
                Some((packet.to, packet.life))
            }
            event => event.owner(),
        };
        if let Some((node, life)) = owner {
            // The thread that would handle the event has died with its process.
            if self.group.nodes[node].life() != Some(life) {
                return None;
            }
            // SIGSTOP: no thread runs until the process goes on.
            if self.group.nodes[node].paused {
                self.group.nodes[node].deferred.push(event);
                return None;
            }
        }
        Some(event)
    }

    /// Gives an event to its handler.
    pub(super) fn happen(&mut self, event: SimEvent) {
        let Some(event) = self.admit(event) else { return };
        match event {
            SimEvent::Start(node) => self.node(node).start(),
            SimEvent::Timer { node, timer, .. } => self.fire_timer(node, timer),
            SimEvent::Arrive(packet) => self.arrive(packet),
            SimEvent::Connect { from, to, .. } => self.connect(from, to),
            SimEvent::DetectorNews { node, peer, refused, .. } => {
                self.node(node).detector_news(peer, refused)
            }
            SimEvent::LinkBroken { from, to, generation } => {
                self.links(from).link_broken(to, generation)
            }
            SimEvent::Pull { from, to, .. } => self.node(from).pull(to),
            SimEvent::Synced { node, .. } | SimEvent::SyncAgain { node, .. } => {
                self.node(node).synced()
            }
            SimEvent::MakeSpare { node, .. } => self.node(node).make_spare(),
            SimEvent::Complete { node, after, .. } => self.threads(node).complete(*after),
            SimEvent::Apply { node, .. } => self.node(node).apply_next(),
            SimEvent::SnapshotWritten { node, .. } => self.node(node).snapshot_written(),
            SimEvent::SendChunk { from, to, generation, .. } => {
                self.node(from).send_chunk(to, generation)
            }
            SimEvent::ChunkArrives(packet) => self.node(packet.to).chunk_arrives(&packet),
            SimEvent::SnapshotVerified { node, .. } => self.node(node).snapshot_verified(),
            SimEvent::Repair { node, life, message } => self.node(node).run_repair(life, message),
            SimEvent::StopCheck { node, checks_left, .. } => {
                self.node(node).stop_check(checks_left)
            }
            SimEvent::ClientBytes { node, connection, bytes, .. } => {
                self.threads(node).client_bytes(connection, bytes)
            }
            SimEvent::Sweep { node, .. } => self.node(node).sweep(),
            SimEvent::Follow { node, .. } => self.node(node).follow(),
            SimEvent::Archive { node, .. } => self.node(node).work_for_archive(),
            SimEvent::Source => self.run_source(),
            SimEvent::Script { node, .. } => self.node(node).run_scripts(),
            SimEvent::Pop { node, .. } => self.node(node).pop_for_clients(),
            SimEvent::Groups { node, .. } => self.node(node).work_for_groups(),
            SimEvent::Search { node, .. } => self.threads(node).run_searches(),
            SimEvent::Index { node, .. } => self.threads(node).run_indexer(),
            SimEvent::ColdRead { node, job, owner, .. } => self.threads(node).run_read(job, owner),
            SimEvent::LoopTurn { node, client_loop, .. } => self.node(node).loop_turn(client_loop),
            SimEvent::RepliesTaken { node, connection, .. } => {
                self.threads(node).replies_taken(connection)
            }
            SimEvent::Replies { connection, bytes } => self.take_replies(connection, &bytes),
            SimEvent::Talk => self.talkers().talk(),
            SimEvent::ReadFeed => self.read_feed(),
            SimEvent::SearcherTurn => self.searcher_turn(),
            SimEvent::TemporaryTurn => self.take_turn(|it| &mut it.temporary, TemporaryUser::turn),
            SimEvent::PipelinerTurn => self.lend(|it| &mut it.pipeliners, Pipeliners::turn),
            SimEvent::SamplerTurn => self.take_turn(|it| &mut it.samplers, Samplers::turn),
            SimEvent::Relayed(packet) => self.talkers().relayed(packet),
            SimEvent::ClientTurn(client) => self.clients().client_turn(client),
            SimEvent::HangUp { connection, request } => {
                self.hang_up_unanswered(connection, request)
            }
            SimEvent::Operate => operate(self),
            SimEvent::Fault => self.fault(),
            SimEvent::FaultStep(step) => fault_step(self, step),
        }
    }

    /// The checks that follow every event.
    pub(super) fn check_event(&mut self) {
        if self.env.plan.has(Feature::Tiering) {
            self.env.journal.check(check_blocking_reads(&self.group.nodes));
        }
        if self.env.plan.features.has_pipeliners() {
            self.hear_pipeliners();
        }
    }

    /// A deadline of a node is due. Its heartbeats also drive the work that has no timer here.
    fn fire_timer(&mut self, node: usize, timer: Timer) {
        if !self.node(node).timer(timer) {
            return;
        }
        let has_bound =
            self.env.plan.settings.memory_max > 0 || self.env.plan.has(Feature::FullDisks);
        let is_pressed = has_bound
            || self.env.plan.has(Feature::HeavyTransactions)
            || self.env.plan.has(Feature::ValueFiles)
            || self.env.plan.has(Feature::Suggestions);
        if is_pressed {
            self.press_memory(node);
        }
        self.threads(node).trim_flushes();
        self.node(node).tend_at_heartbeat();
        self.node(node).defragment();
        self.node(node).measure_space();
    }

    /// One fault strikes, and the next one is scheduled.
    fn fault(&mut self) {
        let age_micros = self.env.scheduler.age_micros();
        let drawn = self.env.nemesis.draw(
            &self.env.plan.faults,
            self.env.plan.fault_every_micros,
            age_micros,
        );
        let Some(Strike { struck, rng, pause }) = drawn else { return };
        self.env.scheduler.after(pause, SimEvent::Fault);
        if let Some(Struck { number, fault, .. }) = struck {
            // The fault draws from its own generator, so it uses up no number of the world's.
            let usual = std::mem::replace(&mut self.env.rng, rng);
            strike(self, number, fault);
            self.env.rng = usual;
        }
    }
}
