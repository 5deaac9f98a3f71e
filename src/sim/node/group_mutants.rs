//! Deliberate bugs of a cluster with several groups. They change the calls that reach a node, and
//! the entries that its [`Groups`](nodesync_groups::Groups) propose.

use std::collections::BTreeMap;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::codec::{ByteForm, Reader};
use nodesync_base::types::groups::{
    Action, Arriving, GossipReport, GroupStep, Layout, Leaving, Owner, Ownership, SlotRange, Stage,
    TransactionId, TransactionStep,
};
use nodesync_base::types::{
    ExpireWhen, Expiry, GroupId, Index, KeyState, Level, Outcome, UnixTime,
};
use nodesync_commands::{Command, Expire, Foreign, GroupStepExt};
use nodesync_groups::{Addressed, Body, Call, GroupInput, GroupNode, ListenReply, Response};
use nodesync_service::{Answer, Request, Ticket};
use nodesync_store::Store;
use nodesync_store::slot::slot_number;

use crate::mutant::Mutant;
use crate::state::{CONSTANTS, constants};

/// The time after which a mutant group takes its slots back, or aborts a transaction.
const TIME_OUT: Duration = Duration::from_millis(200);

/// The request that a mutant makes instead of this one.
pub fn spoil_request(mutant: Option<Mutant>, store: &Store, request: Request) -> Request {
    let (Some(mutant), Request::Write(encoded)) = (mutant, &request) else { return request };
    let Ok(Command::Foreign(Foreign { id, commands })) = Command::decode(&mut Reader::new(encoded))
    else {
        return request;
    };
    if mutant == Mutant::StaleCatalogTrusted
        && let Ok(Command::ChangeCatalog(mut change)) = Command::decode(&mut Reader::new(commands))
    {
        change.allowed = None;
        let commands = &Command::from(change).to_vec();
        return Request::Write(Command::Foreign(Foreign { id, commands }).to_vec().into());
    }
    let Ok(Command::Group(group)) = Command::decode(&mut Reader::new(commands)) else {
        return request;
    };
    let Some(spoilt) = store.layout().and_then(|it| spoil_step(mutant, store, &it, *group.step))
    else {
        return request;
    };
    Request::Write(Command::Foreign(Foreign { id, commands: &spoilt }).to_vec().into())
}

/// The encoded commands that a mutant proposes instead of a step.
fn spoil_step(mutant: Mutant, store: &Store, layout: &Layout, step: GroupStep) -> Option<Vec<u8>> {
    let has_given = layout.held().len() < SlotRange::ALL.slots().len();
    let behind = match (mutant, &step) {
        (Mutant::OwnBeforeGive, GroupStep::Ready { .. }) => {
            let Arriving { from, slots, epoch, .. } = layout.arriving?;
            forged(layout, from, slots, epoch)?.command().to_vec()
        }
        // The `give` of an earlier attempt comes late, and counts for the present one.
        (Mutant::OldAttempt, GroupStep::Freeze(attempt)) if has_given => {
            GroupStep::Give(*attempt).command().to_vec()
        }
        (Mutant::DeadlineDropped, GroupStep::Learn(_)) => {
            let slots = layout.arriving.filter(|arriving| arriving.ready.is_some())?.slots;
            let keys = constants().map(|key| CONSTANTS.qualify(key.as_bytes()));
            let expiry = Expiry::Never;
            let when = ExpireWhen::Always;
            let persist = |key: Vec<u8>| {
                Command::Expire(Expire { key: &key, expiry, when, get: false }).to_vec()
            };
            keys.filter(|key| slots.contains(slot_number(key))).flat_map(persist).collect()
        }
        // A restored group hears the confirmation, and not the later epochs.
        (Mutant::RestoredOwner, GroupStep::Learn(report))
            if layout.ownership != Ownership::Valid =>
        {
            let mut report = report.clone();
            report.layout.owners = layout.owners.clone();
            return Some(GroupStep::Learn(report).command().to_vec());
        }
        (Mutant::MetadataLeftBehind, GroupStep::Learn(report))
            if layout.lacks_removals_of(&report.layout) =>
        {
            let metadata = Some(store.metadata().snapshot().encode_copy(Level::NEWEST));
            let report = GossipReport { metadata, ..GossipReport::clone(report) };
            return Some(GroupStep::Learn(Box::new(report)).command().to_vec());
        }
        _ => return None,
    };
    Some([&step.command()[..], &behind].concat())
}

/// The step by which a group learns that `teller` has given it slots. The teller has not.
fn forged(layout: &Layout, teller: GroupId, slots: SlotRange, epoch: u64) -> Option<GroupStep> {
    let mut theirs = Layout { own: teller, ..layout.clone() };
    theirs.owners.set(slots, Owner { group: layout.own, epoch });
    let group = layout.groups.get(&teller)?.clone();
    Some(GroupStep::Learn(Box::new(GossipReport {
        layout: theirs,
        applied: 0,
        group,
        metadata: None,
    })))
}

/// The mutant's leader takes back the slots that it gave at `since`, unless their destination has
/// answered in time.
pub fn take_back(mutant: Option<Mutant>, node: &mut dyn GroupNode, since: &mut Now) {
    let is_due = node.now().since(*since) >= TIME_OUT && node.is_leader();
    if mutant == Some(Mutant::ServedByTimeOut)
        && is_due
        && let Some(layout) = node.store().layout()
        && let Some(Leaving { stage: Stage::Given, slots, to, .. }) = layout.leaving
        && let Some(step) = forged(&layout, to.group, slots, to.epoch + 1)
    {
        *since = node.now();
        node.ask(Request::Write(step.command()), Ticket::MAX, Now(u64::MAX));
    }
}

/// The mutant's leader ends transactions or forgets decisions on its own. `since` has the moment at
/// which it first saw each of them, until it acts.
pub fn decide_alone(
    mutant: Option<Mutant>,
    node: &mut dyn GroupNode,
    since: &mut BTreeMap<TransactionId, Now>,
) {
    let Some(mutant) = mutant.filter(|_| node.is_leader()) else { return };
    let store = node.store();
    let now = node.now();
    let frozen = store.layout().and_then(|layout| layout.frozen());
    let prepared =
        store.groups.locks.open_transactions().into_iter().filter(|open| open.is_prepared);
    let (mut ids, abort): (Vec<_>, _) =
        (prepared.map(|open| open.id).collect(), Action::Finish { is_committed: false });
    let (action, delay) = match mutant {
        Mutant::CommitBeforeDecision => (Action::Finish { is_committed: true }, Duration::ZERO),
        Mutant::AbortByTimeOut => (abort, TIME_OUT),
        Mutant::PreparedKeyMoves
            if frozen.is_some_and(|it| store.groups.locks.read().any_in(it)) =>
        {
            (abort, Duration::ZERO)
        }
        Mutant::DecisionForgotten => {
            ids = store.groups.locks.decisions().into_iter().map(|(id, _)| id).collect();
            (Action::Forget, Duration::ZERO)
        }
        _ => return,
    };
    for id in ids {
        let since = since.entry(id).or_insert(now);
        if *since <= now && now.since(*since) >= delay {
            *since = Now(u64::MAX);
            let step = TransactionStep { id, floor: id.request.seq, action: action.clone() };
            let command = GroupStep::Transaction(Box::new(step)).command();
            node.ask(Request::Write(command), Ticket::MAX, Now(u64::MAX));
        }
    }
}

/// Lets the mutant take the release of a backup's hold for the next entry after the hold.
pub fn hide_lapse(
    mutant: Option<Mutant>,
    hold: &mut Option<Index>,
    mut input: GroupInput,
) -> GroupInput {
    // The outcomes of all other writes of the thread are lists.
    if let GroupInput::Answer(_, Answer::Outcomes(outcomes, index)) = &mut input
        && mutant == Some(Mutant::LapseIgnored)
        && outcomes[..] == [Outcome::Done]
    {
        match hold.take() {
            Some(hold) => *index = hold + 1,
            None => *hold = Some(*index),
        }
    }
    input
}

/// Lets the mutant overlook the slots that a page of another group's changes brings.
pub fn hide_arrivals(mutant: Option<Mutant>, mut input: GroupInput) -> GroupInput {
    if mutant == Some(Mutant::ArrivalNotAwaited)
        && let GroupInput::Response(_, bytes) = &mut input
        && let Ok(mut response) = Response::from_bytes(bytes)
        && let Body::Listened(ListenReply::Page(page)) = &mut response.body
    {
        page.arrivals.clear();
        *bytes = response.to_bytes();
    }
    input
}

/// Lets the mutant overlook the versions that a group reports while a script is suspended.
pub fn hide_versions(mutant: Option<Mutant>, mut input: GroupInput) -> GroupInput {
    if mutant == Some(Mutant::AwaitedReadUnchecked)
        && let GroupInput::Response(_, bytes) = &mut input
        && let Ok(mut response) = Response::from_bytes(bytes)
        && let Body::BranchReport(report) = &mut response.body
    {
        for (_, state) in &mut report.read_set {
            *state = KeyState::Until(UnixTime(u64::MAX));
        }
        *bytes = response.to_bytes();
    }
    input
}

/// Returns the input, unless it is a call that the mutant answers without its log.
pub fn spoil_call(
    mutant: Option<Mutant>,
    node: &mut dyn GroupNode,
    input: GroupInput,
) -> Option<GroupInput> {
    let (Some(mutant), GroupInput::Call { link_id, number, bytes }) = (mutant, &input) else {
        return Some(input);
    };
    let store = node.store();
    // A short outcome needs no rendering.
    let call = Addressed::from_bytes(bytes).map(|it| match it.call {
        Call::RenderedWrite { id, commands, .. } => Call::Write { id, commands },
        Call::RenderedRead { commands, is_past_locks: false, .. } => {
            Call::Read { commands, is_eventual: false }
        }
        call => call,
    });
    let outcomes = match (mutant, call) {
        // An earlier copy may have been done before the slot left. The caller never hears of it.
        (Mutant::RetryAtNewOwner, Ok(Call::Write { commands, .. }))
            if !store.groups.serves(&commands) =>
        {
            let elsewhere = |_| Outcome::Elsewhere([].into());
            Command::decode_all(&commands).map(elsewhere).collect()
        }
        // The caller's map has led it here, so the keys must be here.
        (Mutant::MapBelieved, Ok(Call::Read { commands, .. }))
            if !store.groups.serves(&commands) =>
        {
            Command::decode_all(&commands).flatten().map(|read| store.read(&read)).collect()
        }
        (Mutant::ReadPastLock, Ok(Call::Read { commands, .. }))
            if store.groups.serves(&commands) && store.groups.locks.is_blocked(&commands) =>
        {
            Command::decode_all(&commands).flatten().map(|read| store.read(&read)).collect()
        }
        _ => return Some(input),
    };
    let owners = store.layout().map(|layout| layout.owners.clone());
    node.respond(*link_id, *number, Response { body: Body::Outcomes(outcomes), owners }.to_bytes());
    None
}
