//! During a rolling upgrade, a node of another Raft group may be unable to read newer errors, stop
//! reasons (why a command was sent back undone) or forms of response. Its request (*call*) does not
//! name its *feature level*, the newest format that its group understands. So this file chooses the
//! form of each response by the oldest group of the cluster.

use nodesync_base::codec::ByteForm;
use nodesync_base::types::{Failure, Metadata, Outcome, Rejected, Rules, StopReason, Unserved};
use nodesync_protocol::{ForwardedEnd, Reply};
use nodesync_store::Store;

use crate::topology::hints::Hints;
use crate::wire::message::Body;

/// The features that every group is known to have.
fn common_rules(hints: &Hints) -> Rules {
    let groups = hints.layout().into_iter().flat_map(|layout| layout.groups.keys());
    Rules::if_known(groups.map(|group| hints.reached_level(*group)).min().flatten())
}

/// True if every group is known to handle packed names in a KEYS response. An older group would
/// drop some names.
pub fn may_pack(hints: &Hints) -> bool {
    common_rules(hints).has_long_responses
}

/// True unless the caller may be too old to fetch a long response in pieces. A group that this node
/// has not heard does not count: it may be down for days, and an old caller only asks again. This
/// test also decides whether the caller gets the newer errors.
pub fn may_offer(hints: &Hints) -> bool {
    rules_of_heard(hints).has_long_responses
}

/// The features of every group that this node has heard.
fn rules_of_heard(hints: &Hints) -> Rules {
    let groups = hints.layout().into_iter().flat_map(|layout| layout.groups.keys());
    Rules::if_known(groups.filter_map(|group| hints.reached_level(*group)).min())
}

/// Replaces the failures and the stop reasons that an older caller cannot read.
pub fn downgrade(hints: &Hints, store: &Store, body: &mut Body) {
    // Decoding copies the replies of a job, so only a cluster with quotas searches them for those.
    let may_name_quota = || !rules_of_heard(hints).has_quotas && !store.quotas().get().is_default();
    match body {
        Body::Unserved(why) => downgrade_reason(hints, why),
        Body::Job(end) if !may_offer(hints) || may_name_quota() => {
            let Ok(ForwardedEnd::Done(mut replies)) = ForwardedEnd::from_bytes(end) else { return };
            for reply in &mut replies {
                if let Reply::Unserved(why) = reply {
                    downgrade_reason(hints, why);
                }
            }
            *end = ForwardedEnd::Done(replies).to_bytes();
        }
        Body::Stopped(StopReason::Failed(failure)) => downgrade_failure(hints, failure),
        Body::Stopped(reason) => downgrade_wait(hints, reason),
        Body::Outcomes(outcomes) => downgrade_outcomes(hints, outcomes),
        Body::Surveyed { outcome, .. } => downgrade_outcomes(hints, std::slice::from_mut(outcome)),
        _ => {}
    }
}

fn downgrade_outcomes(hints: &Hints, outcomes: &mut [Outcome]) {
    for outcome in outcomes {
        match outcome {
            Outcome::Failed(failure) => downgrade_failure(hints, failure),
            Outcome::Elsewhere(sent_back) if !common_rules(hints).has_stop_reasons => {
                sent_back.reason = StopReason::Unstated;
            }
            Outcome::Elsewhere(sent_back) => downgrade_wait(hints, &mut sent_back.reason),
            Outcome::All(inner) => downgrade_outcomes(hints, inner),
            _ => {}
        }
    }
}

fn downgrade_wait(hints: &Hints, reason: &mut StopReason) {
    if matches!(reason, StopReason::AwaitsQuota(_)) && !rules_of_heard(hints).has_quotas {
        *reason = StopReason::AwaitsEviction;
    }
}

fn downgrade_failure(hints: &Hints, failure: &mut Failure) {
    let older = match failure {
        Failure::Unserved(why) => return downgrade_reason(hints, why),
        Failure::TooMuchToRead => Rejected::OutOfMemory,
        Failure::Unreadable => Rejected::DiskStalled,
        _ => return,
    };
    if !may_offer(hints) {
        *failure = Failure::Unserved(older.into());
    }
}

fn downgrade_reason(hints: &Hints, why: &mut Unserved) {
    if matches!(why, Unserved::Rejected(Rejected::OverQuota(_)))
        && !rules_of_heard(hints).has_quotas
    {
        *why = Rejected::OutOfMemory.into();
    }
    if (why.is_oom() || *why == Rejected::Unreadable.into()) && !may_offer(hints) {
        *why = if why.is_oom() { Rejected::OutOfMemory } else { Rejected::DiskStalled }.into();
    }
}

/// The refusal of a call that has met a lock. A caller whose group lacks transactions cannot read
/// `Locked`, so that needs all groups to have them.
pub fn refusal_for_lock(hints: &Hints) -> Rejected {
    let mut groups = hints.layout().into_iter().flat_map(|layout| layout.groups.keys());
    let is_known_to_all = groups.all(|group| hints.has_transactions(*group) == Some(true));
    if is_known_to_all { Rejected::Locked } else { Rejected::Busy }
}
