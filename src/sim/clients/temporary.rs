//! A client creates a temporary index, uses it at all nodes, and leaves it alone. The index must
//! outlast each use by its idle time, and then go with its documents, except for a rewritten one.

use std::time::Duration;

use crate::features::Feature;
use crate::linearizability::Seen;
use crate::resp::{encoded, take_all};
use crate::state::temporary::TemporaryStep;
use crate::state::{SimEvent, TAGS};
use crate::world::World;

const IDLE_TIME: Duration = Duration::from_secs(1);

/// The longest pause between two turns, and the longest use of an index, in microseconds.
const PAUSE_MICROS: u64 = 40_000;
const USE_MICROS: u64 = 2_000_000;

/// The client hangs up after this time without all replies.
const PATIENCE: Duration = Duration::from_millis(1_500);

impl World {
    /// Adds the client, and schedules its first turn.
    pub fn begin_temporary_indexes(&mut self) {
        let client = self.add_client(0);
        self.load.clients[client].is_inspector = true;
        (self.searchers.temporary.client, self.searchers.temporary.is_busy) = (client, true);
        self.scheduler.at_once(SimEvent::TemporaryTurn);
    }

    /// The client looks for its replies, or sends its next pipeline.
    pub fn temporary_turn(&mut self) {
        if !self.searchers.temporary.is_busy {
            return;
        }
        let pause = Duration::from_micros(1 + self.rng.below(PAUSE_MICROS));
        self.scheduler.after(pause, SimEvent::TemporaryTurn);
        let user = &mut self.searchers.temporary;
        let (client, awaited) = (user.client, user.awaited);
        let connection = self.load.clients[client].connection;
        if awaited > 0 {
            match take_all(&mut self.load.clients[client].replies, awaited) {
                Some(replies) => self.judge_temporary(&replies),
                None if connection.is_some() && self.scheduler.now() < user.sent_at + PATIENCE => {
                    return;
                }
                None => {}
            }
        }
        if let Some(connection) = connection {
            self.close_connection(connection);
        }
        self.searchers.temporary.awaited = 0;
        // A full memory may refuse each new index.
        if self.nemesis.is_calm() && self.searchers.temporary.step == TemporaryStep::Create {
            return self.searchers.temporary.is_busy = false;
        }
        let node = self.rng.below(self.nodes.len() as u64) as usize;
        self.load.clients[client].node = node;
        let Some(connection) = self.connect_client(client) else { return };
        let lines = self.temporary_lines();
        self.note(node, [62, 0, 0], || format!("is asked {lines:?}"));
        let bytes: Vec<u8> = lines.iter().flat_map(|line| encoded(line)).collect();
        self.send_bytes(connection, &bytes, false);
        let user = &mut self.searchers.temporary;
        (user.sent_at, user.awaited) = (self.scheduler.now(), lines.len());
    }

    fn temporary_lines(&mut self) -> Vec<String> {
        let user = &mut self.searchers.temporary;
        if user.step == TemporaryStep::Create {
            let place = self.membership.as_ref().map_or(0, |membership| membership.place);
            user.name = format!("tmp{place}.{}", self.scheduler.now().0);
        }
        let name = &user.name;
        let [kept, old @ ..] = TAGS.map(|tag| format!("{name}:{tag}"));
        let mut lines = match user.step {
            TemporaryStep::Create => {
                let keys = [name, &kept].into_iter().chain(&old);
                let create = format!("FT.CREATE {name} TEMPORARY 1 PREFIX 1 {name}: SCHEMA t TAG");
                keys.map(|key| format!("HSET {key} t old")).chain([create]).collect()
            }
            TemporaryStep::Use(_) => vec![format!("FT.SEARCH {name} * LIMIT 0 0")],
            // It tells whether the index exists, and does not count as a use.
            TemporaryStep::Idle => vec![format!("FT.ALTER {name} SCHEMA ADD t TAG")],
            TemporaryStep::Rewrite => vec![format!("HSET {kept} t new")],
            TemporaryStep::AwaitDeletion => {
                vec![format!("EXISTS {}", old.join(" ")), format!("EXISTS {kept}")]
            }
        };
        // This key is no document. It tells of a flush, which drops the index too.
        lines.push(format!("EXISTS {name}"));
        lines
    }

    fn judge_temporary(&mut self, replies: &[Result<Seen, String>]) {
        let user = &mut self.searchers.temporary;
        let replies = match replies {
            [replies @ .., Ok(Seen::Integer(1))] => replies,
            [.., Ok(_)] => return user.step = TemporaryStep::Create,
            _ => return,
        };
        let has_groups = self.membership.is_some();
        let how = format!("{user:?}: {replies:?}");
        match (user.step, replies) {
            (TemporaryStep::Create, [.., Ok(Seen::Done)]) if replies.iter().all(Result::is_ok) => {
                let until =
                    self.scheduler.now() + Duration::from_micros(self.rng.below(USE_MICROS));
                (user.step, user.used_at) = (TemporaryStep::Use(until), user.sent_at);
            }
            (TemporaryStep::Use(_) | TemporaryStep::Idle, [Err(error)])
                if error.ends_with("no such index") || error == "Unknown index name" =>
            {
                user.step = TemporaryStep::Rewrite;
                if self.scheduler.now() < user.used_at + IDLE_TIME {
                    self.fail("a temporary index outlasts each use", how);
                }
            }
            (TemporaryStep::Use(until), [reply]) => {
                if reply.is_ok() {
                    user.used_at = user.sent_at;
                }
                if self.nemesis.is_calm() || self.scheduler.now() >= until {
                    user.step = TemporaryStep::Idle;
                }
            }
            (TemporaryStep::Rewrite, [Ok(_)]) => user.step = TemporaryStep::AwaitDeletion,
            (TemporaryStep::Idle | TemporaryStep::Rewrite, [Err(error)])
                if error.starts_with("OOM") =>
            {
                user.step = TemporaryStep::Create;
            }
            // A document that moves to another group after the drop counts as written.
            (TemporaryStep::AwaitDeletion, [Ok(Seen::Integer(1..)), _])
                if has_groups && self.scheduler.now() > user.used_at + 4 * IDLE_TIME =>
            {
                user.step = TemporaryStep::Create;
            }
            (TemporaryStep::AwaitDeletion, [_, Ok(Seen::Integer(0))]) => {
                self.fail("a document that is newer than the drop stays", how);
            }
            (TemporaryStep::AwaitDeletion, [Ok(Seen::Integer(0)), _]) => {
                user.step = TemporaryStep::Create;
                self.coverage.exercise(Feature::TemporaryIndexes);
            }
            _ => {}
        }
    }
}
