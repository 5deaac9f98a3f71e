//! A script whose keys others keep changing may never commit at its own node. This file decides
//! where the next run of a *unit* (a script or a MULTI) takes place: here, at the leader, or here
//! under a *claim*, for which the leader delays other writes. The first row that fits decides.
//!
//! | event | condition | placement |
//! |---|---|---|
//! | its turn | its client's earlier scripts are at the leader, and it may go | `Leader` |
//! | its turn | it may write while many keys are contended, and it may go | `Leader` |
//! | its turn | | `Here` |
//! | a contended key | it may go | `Leader` |
//! | a contended key | | `SharedClaim` |
//! | a conflict | it has lost little, or cannot get a long claim now | `Here` |
//! | a conflict | it has had a long claim, or a field has expired | `ClaimOfAll` |
//! | a conflict | | `ClaimOfOwnKeys` |
//!
//! A script *may go* if the leader can run it, has not declined it, and has not run it in vain too
//! often. A script has *lost little* until it has had several conflicts, or a long run that did not
//! count.
//!
//! A key is *contended* after repeated conflicts. A shared claim covers all contended keys for one
//! *round* (a batch of units with one log entry). A *long claim* serves one unit alone.

use std::time::Duration;

/// A unit gets a long claim after this many conflicts.
const CONFLICTS_BEFORE_LONG_CLAIM: u32 = 4;

/// A unit also gets a long claim once its lost runs have taken this long, because it would hardly
/// fit into a short claim.
const LOST_BEFORE_LONG_CLAIM: Duration = Duration::from_millis(20);

/// After this many failed delegations a unit stays at its node, where it can get a long claim.
const FAILURES_MAX: u32 = 4;

/// The runs of one unit that have not counted.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LostRuns {
    pub conflicts: u32,
    /// The time of these runs in the interpreter.
    pub time: Duration,
    /// The number of long claims that the unit has asked for.
    pub long_claims: u32,
    /// The number of delegations of the unit that have failed.
    pub failed_delegations: u32,
    /// True from the leader's refusal to run the unit until the unit has run to its end at this
    /// node.
    pub was_declined: bool,
}

impl LostRuns {
    /// Forgets a long claim under which the unit could not run, so that its next one is no wider.
    pub fn take_back_long_claim(&mut self) {
        self.long_claims = self.long_claims.saturating_sub(1);
    }
}

/// The event that asks for a placement, with the facts that matter at that event.
#[derive(Clone, Copy, Debug)]
pub(super) enum PlacementEvent {
    /// The unit is about to run.
    Turn {
        /// True if earlier units of the same client are at the leader.
        follows_delegated: bool,
        /// True if the unit may write, while many keys are contended and none is claimed.
        is_at_risk: bool,
    },
    /// The unit's run has stopped at a contended key.
    ContendedKey,
    /// The unit's run has not counted, because a key had changed.
    Conflict {
        /// False if the cluster's feature level (the version that all members understand) has no
        /// long claims, or another loser of the same round gets one.
        may_claim: bool,
        /// True if the unit reads only this node's state.
        is_local: bool,
        /// True if a hash field that the run has seen has expired since.
        has_expired_field: bool,
    },
}

/// Whether the leader can run a unit for this node.
#[derive(Clone, Copy, Debug)]
pub(super) enum Delegable {
    No,
    Yes,
    /// The leader can run the unit, and should: this node is a standby (a member that never votes),
    /// which gets no claims.
    Required,
}

/// The place of a unit's next run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Placement {
    /// In an ordinary round of this node.
    Here,
    /// In a round of the leader.
    Leader,
    /// In a round of this node, once the node has claimed all contended keys.
    SharedClaim,
    /// In a round of its own, under a long claim of the keys of its latest run.
    ClaimOfOwnKeys,
    /// In a round of its own, under a long claim of all keys.
    ClaimOfAll,
}

/// Decides by the table of this module. `delegable` inspects each step of the unit, so it is called
/// only if its answer matters.
pub(super) fn place(
    event: PlacementEvent,
    losses: &LostRuns,
    delegable: impl FnOnce() -> Delegable,
) -> Placement {
    let may_go = || {
        !losses.was_declined
            && match delegable() {
                Delegable::No => false,
                Delegable::Yes => losses.failed_delegations < FAILURES_MAX,
                Delegable::Required => true,
            }
    };
    match event {
        PlacementEvent::Turn { follows_delegated, is_at_risk } => {
            // At this node the unit would wait for the commit of its client's earlier units. And
            // with many busy keys, most rounds would fail before conflicts had revealed each key.
            if (follows_delegated || is_at_risk) && may_go() {
                Placement::Leader
            } else {
                Placement::Here
            }
        }
        PlacementEvent::ContendedKey => {
            if may_go() {
                Placement::Leader
            } else {
                Placement::SharedClaim
            }
        }
        PlacementEvent::Conflict { may_claim, is_local, has_expired_field } => {
            // A local job runs again at once, so it has many conflicts within one entry of the log.
            let loses_often = !is_local && losses.conflicts >= CONFLICTS_BEFORE_LONG_CLAIM;
            let keeps_losing = loses_often || losses.time >= LOST_BEFORE_LONG_CLAIM;
            if !may_claim || !keeps_losing {
                Placement::Here
            } else if losses.long_claims > 0 || has_expired_field {
                // The unit's keys differ from run to run, or it needs the log's time to stand
                // still.
                Placement::ClaimOfAll
            } else {
                Placement::ClaimOfOwnKeys
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Delegable::*;
    use super::Placement::*;
    use super::PlacementEvent::*;
    use super::*;

    #[test]
    fn each_row_of_the_table_holds() {
        let turn = |follows_delegated, is_at_risk| Turn { follows_delegated, is_at_risk };
        let conflict = |may_claim, is_local, has_expired_field| Conflict {
            may_claim,
            is_local,
            has_expired_field,
        };
        let none = LostRuns::default();
        let in_vain = LostRuns { failed_delegations: FAILURES_MAX, ..none };
        let many = LostRuns { conflicts: CONFLICTS_BEFORE_LONG_CLAIM, ..none };
        let long = LostRuns { time: LOST_BEFORE_LONG_CLAIM, ..none };
        for (event, losses, delegable, expected) in [
            (turn(true, false), none, Yes, Leader),
            (turn(false, true), none, Yes, Leader),
            (turn(true, true), none, No, Here),
            (turn(false, false), none, Yes, Here),
            (ContendedKey, none, Yes, Leader),
            (ContendedKey, in_vain, Yes, SharedClaim),
            (ContendedKey, in_vain, Required, Leader),
            (ContendedKey, LostRuns { was_declined: true, ..none }, Required, SharedClaim),
            (conflict(true, false, true), none, No, Here),
            (conflict(false, false, false), many, No, Here),
            (conflict(true, true, false), many, No, Here),
            (conflict(true, true, false), long, No, ClaimOfOwnKeys),
            (conflict(true, false, false), many, No, ClaimOfOwnKeys),
            (conflict(true, false, true), many, No, ClaimOfAll),
            (conflict(true, false, false), LostRuns { long_claims: 1, ..many }, No, ClaimOfAll),
        ] {
            assert_eq!(place(event, &losses, || delegable), expected, "{event:?} {losses:?}");
        }
    }
}
