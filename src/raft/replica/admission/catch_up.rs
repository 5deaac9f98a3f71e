//! Whether this member has caught up with its group.
//!
//! A member that has been away holds an old state, and soon a second one or a long log beside it.
//! Its measurements then say nothing about the data that it can hold, and must not make the others
//! evict keys or refuse writes (`memory/budget.rs`).
//!
//! Under steady writes a follower never has the leader's latest entry. So it works in rounds, as a
//! new member does in thesis §4.2.1. The goal of a round is the leader's commit index at its
//! beginning, and a short round proves that the store is near the leader's.

use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::Index;

/// The position of this member's store beside that of its leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Lag {
    /// It has started, stood still or lost its peers, and has not caught up since.
    #[default]
    CatchingUp,
    /// It has stayed in touch, but its store is behind.
    Behind,
    /// Its store is at most a heartbeat behind.
    InStep,
}

/// One attempt to reach the leader's commit index.
#[derive(Clone, Copy, Debug)]
struct Round {
    goal: Index,
    began: Now,
}

/// Follows the rounds of this member.
///
/// Invariant: only a round that began after the latest absence ends [`Lag::CatchingUp`].
#[derive(Debug, Default)]
pub(in crate::replica) struct CatchUp {
    lag: Lag,
    round: Option<Round>,
    /// Until then the leader's heartbeats may be old ones that have waited in a socket.
    stale_until: Now,
}

impl CatchUp {
    pub fn lag(&self) -> Lag {
        self.lag
    }

    /// Takes in that the group may have gone on without this member.
    pub fn note_absence(&mut self, now: Now, timeout: Duration) {
        *self = CatchUp { stale_until: now + timeout, ..CatchUp::default() };
    }

    /// At each heartbeat: ends the round if the store has `applied` its goal, and begins the next.
    pub fn watch(
        &mut self,
        now: Now,
        applied: Index,
        leader_commit: Option<Index>,
        timeout: Duration,
    ) {
        match self.round {
            Some(round) if applied >= round.goal && now.since(round.began) <= timeout => {
                self.lag = Lag::InStep;
            }
            Some(_) if self.lag == Lag::InStep => self.lag = Lag::Behind,
            _ => {}
        }
        if self.round.is_none_or(|round| applied >= round.goal) {
            let goal = leader_commit.filter(|_| now >= self.stale_until);
            self.round = goal.map(|goal| Round { goal, began: now });
            // An idle group has nothing more to catch up with.
            if goal.is_some_and(|goal| applied >= goal) {
                self.lag = Lag::InStep;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(300);

    /// The lag after a heartbeat at this millisecond.
    fn watch(catch_up: &mut CatchUp, millis: u64, applied: Index, commit: Index) -> Lag {
        catch_up.watch(Now(millis * 1_000), applied, Some(commit), TIMEOUT);
        catch_up.lag()
    }

    #[test]
    fn only_a_short_round_ends_a_catch_up_under_steady_writes() {
        let catch_up = &mut CatchUp::default();
        assert_eq!(watch(catch_up, 0, 0, 100), Lag::CatchingUp);
        assert_eq!(watch(catch_up, 900, 100, 150), Lag::CatchingUp);
        assert_eq!(watch(catch_up, 1_000, 150, 160), Lag::InStep);
        assert_eq!(watch(catch_up, 1_050, 155, 170), Lag::Behind);
        assert_eq!(watch(catch_up, 2_000, 160, 300), Lag::Behind);
        assert_eq!(watch(catch_up, 2_050, 300, 310), Lag::InStep);
    }

    #[test]
    fn heartbeats_from_before_a_pause_prove_nothing() {
        let catch_up = &mut CatchUp::default();
        assert_eq!(watch(catch_up, 0, 100, 100), Lag::InStep);
        catch_up.note_absence(Now(5_000_000), TIMEOUT);
        assert_eq!(watch(catch_up, 5_000, 100, 100), Lag::CatchingUp);
        assert_eq!(watch(catch_up, 5_300, 100, 900), Lag::CatchingUp);
        assert_eq!(watch(catch_up, 9_000, 900, 900), Lag::InStep);
    }
}
