//! Delivers a request (a *call*) to a Raft group, although any of its members may be down or slow.
//!
//! A call goes to one member after the other until one has a result. Each transmission is a *copy*,
//! with its own number. The next member gets a copy only if the last one has refused or is silent.
//! Before that, a *probe* asks a silent member whether it still executes the copy, so a slow call
//! runs once. A call never goes to another group: only the group that may have done it can say that
//! it has not.
//!
//! A call without a result is `Unserved`. It is *not done* (`Rejected`) if each copy was refused or
//! never left. Otherwise its result is `Unknown`.
//!
//! A member does not send a long response, but *offers* it. The call then stays open while
//! `routing/fetches.rs` fetches the response.
//!
//! The file also has [`Context`], through which all other parts of the crate make their calls.
//!
//! # Rules
//!
//! - A write takes effect once. It has a unique id, and members keep its result for retries, within
//!   a bound. A retry whose result was dropped gets `UNKNOWN`.
//! - A redirect is a result too, and is decided when the entry is applied. The connection's later
//!   commands in that entry are refused with it, so none overtakes.
//! - A read waits for a ReadIndex, so a lagging member never redirects by an outdated layout.

pub(crate) mod long_calls;
pub(crate) mod offers;
mod progress;
pub(crate) mod streams;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::groups::ForeignId;
use nodesync_base::types::{
    GroupId, Index, Outcome, QueuePlace, Rejected, RemoteReply, ReplyId, RequestId, Reserved,
    Shortage, UnixTime, Unknown, Unserved,
};
use nodesync_raft::replica::latency::RoundTrip;
use nodesync_raft::replica::timeouts::commit_timeout;
use nodesync_service::Answers;
use nodesync_store::Merges;

use self::offers::Offers;
use self::progress::ProgressReports;
use crate::compat::{older_calls, slow_calls};
use crate::node::{GroupNode, GroupSettings};
use crate::topology::hints::Hints;
use crate::wire::listen_calls::ListenCall;
use crate::wire::message::{Addressed, BackupStep, Body, Call, Response};

/// The address of this node itself.
pub(crate) const OWN: &str = "";

/// After this silence, the next member of a fast group gets a copy. An election fits into this
/// time.
const SILENCE_MAX: Duration = Duration::from_millis(500);

/// A long reply stays at one member (`gateway/kept_replies.rs`), so the call for its next piece
/// waits this much longer.
const WINDOW_WAIT_MS: u64 = 1_500;

/// A long call gets extra time, as if it travelled at this many bytes per microsecond.
pub(crate) const BYTES_PER_MICRO: u64 = 20;

/// The pause after all members have refused.
const PAUSE: Duration = Duration::from_millis(20);

/// A call that is certainly not done ends once all members have refused it for this long.
const REFUSALS_MAX: Duration = Duration::from_secs(1);

/// The most superseded copies whose addresses are kept. An offered response to an older copy is not
/// dismissed, and times out at its member.
const SUPERSEDED_MAX: usize = 1_024;

/// The part of [`Groups`](crate::Groups) that gets a call's result, with that part's id for the
/// call.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Purpose {
    Route(u64),
    Fetch(u64),
    Window(ReplyId),
    Probe,
    Move(u64),
    Poll(GroupId),
    Gossip(GossipPurpose),
    Wait(GroupId, u64),
    Scripts(u64),
    CachedKeys(GroupId),
    ScriptHandover(u64),
    Search(u64),
    Relay(u64),
    Listen(ListenPurpose),
    Backup(u64, GroupId),
    Discovery,
    Transaction(TransactionCall),
    /// No part waits for the result.
    Unawaited,
}

/// The purpose of a call for transactions.
#[derive(Clone, Copy, Debug)]
pub(crate) enum TransactionCall {
    /// A batch of log steps, by its number.
    Steps(u64),
    /// A call to this group for the attempt with this number.
    Branch(u64, GroupId),
}

/// The purpose of a call for listeners.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ListenPurpose {
    /// A page of this group for the reader with this number.
    Page(u64, GroupId),
    /// The wait for this group's next change after this index.
    Change(GroupId, Index),
    /// The call with this number for this group's events.
    Events(GroupId, u64),
    /// One node's part of the PUBSUB command with this number.
    Subscribers(u64),
}

/// The purpose of a gossip call.
#[derive(Clone, Copy, Debug)]
pub(crate) enum GossipPurpose {
    Ask(GroupId),
    /// Asks the leader of this node's own group for the details that only it has.
    AskOwn,
    Learn(GroupId),
    Enter,
}

/// The response to a call, or why there is none: the call is not done, or its result is unknown.
pub(crate) type CallResult = Result<Body, Unserved>;

/// The state that all parts of [`Groups`](crate::Groups) share during one turn.
pub(crate) struct Context<'a> {
    pub node: &'a mut dyn GroupNode,
    pub settings: &'a GroupSettings,
    pub calls: &'a mut Calls,
    pub offers: &'a mut Offers,
    pub hints: &'a mut Hints,
    pub answers: &'a mut Answers,
}

impl Context<'_> {
    /// Calls a group, in a form that its feature level (the newest format that all its members
    /// understand) knows. This node itself answers for its own group.
    pub fn call(&mut self, group: GroupId, call: Call, purpose: Purpose, deadline: Now) {
        let call = older_calls::downgrade(call, || self.hints.reached_rules(group));
        let (to, addresses) = if group == self.hints.own() {
            (self.own_log(), vec![OWN.to_owned()])
        } else {
            self.hints.members(self.node.now(), group).unwrap_or_default()
        };
        self.call_at(addresses, Addressed { to, call }, purpose, deadline);
    }

    /// Queues for working memory. This thread is woken when the returned place has its turn.
    pub fn queue_for_memory(&self, shortage: Shortage) -> QueuePlace {
        let mut place = QueuePlace::default();
        self.node.store().working_memory().wait(shortage, &mut place, &self.node.waker());
        place
    }

    /// Admits and [encodes](Merges::encode_before) merges in front of encoded commands.
    pub fn encode_merges(
        &self,
        merges: Merges,
        commands: &[u8],
    ) -> Result<(Bytes, Reserved), Rejected> {
        if !merges.is_empty() {
            self.node.admit_merges(merges.newest(), merges.encoded_len())?;
        }
        merges.encode_before(commands, self.node.store().working_memory())
    }

    /// Calls the nodes at these addresses, in their order.
    pub fn call_at(
        &mut self,
        addresses: Vec<String>,
        call: Addressed,
        purpose: Purpose,
        until: Now,
    ) {
        // This node answers its own probes, whatever the level of its group is.
        let reports_progress =
            addresses == [OWN] || self.hints.rules_of_log(call.to).has_call_progress;
        let callee = Callee { addresses, reports_progress };
        self.calls.begin(self.node.now(), callee, &call, purpose, until);
    }

    /// Makes a long-polling call: the group may delay its response until it has news.
    pub fn listen(&mut self, group: GroupId, call: ListenCall, purpose: ListenPurpose) {
        let deadline = self.deadline() + Duration::from_millis(call.wait_ms());
        self.call(group, Call::Listen(call), Purpose::Listen(purpose), deadline);
    }

    /// Applies encoded commands through a group's log, at most once.
    pub fn write(&mut self, group: GroupId, commands: Bytes, purpose: Purpose, deadline: Now) {
        let id = self.next_id();
        self.call(group, Call::Write { id, commands }, purpose, deadline);
    }

    /// True if this node knows a leader of its own group.
    pub fn has_leader(&self) -> bool {
        self.node.is_leader() || self.node.facts().leader.is_some()
    }

    /// True if writes may cause keyspace notifications on this node.
    pub fn notifies_keyspace(&self) -> bool {
        self.node.server_info().config.notifies_keyspace()
    }

    /// True if a transaction can take pub/sub messages into the log of this node's group.
    pub fn can_log_messages(&self) -> bool {
        let own = self.hints.own();
        self.hints.has_several_owners()
            && self.hints.home(None) == own
            && self.hints.has_transactions(own) == Some(true)
            && self.has_leader()
    }

    /// A unique id for a write, by which the called group's log drops further copies. It must be
    /// used for the very next call.
    pub fn next_id(&mut self) -> ForeignId {
        self.calls.last_seq += 1;
        let GroupSettings { id, boot, .. } = self.settings;
        let seq = self.calls.last_seq;
        let floor = self.calls.open_seqs.first().copied().unwrap_or(seq);
        ForeignId {
            group: self.own_log(),
            request: RequestId { node: *id, boot: *boot, seq },
            floor,
        }
    }

    /// The id of this group's log; 0 before the group has a layout, its record of the cluster's
    /// groups.
    pub fn own_log(&self) -> u64 {
        self.hints.layout().and_then(|layout| layout.id_of(layout.own)).unwrap_or(0)
    }

    /// This node's wall clock, or the time of its log if that is ahead.
    pub fn group_time(&self) -> UnixTime {
        self.node.store().time().max(self.node.clock())
    }

    /// The time-out for a step in any group: `least`, or more if a group is slow or distant.
    pub fn timeout(&self, least: Duration) -> Duration {
        let slowest = self.calls.latencies.values().map(GroupLatency::write_time).max();
        commit_timeout(least, slowest.unwrap_or_default())
    }

    /// The end of [`Context::timeout`], if it begins now.
    pub fn after(&self, least: Duration) -> Now {
        self.node.now() + self.timeout(least)
    }

    /// The time at which a call that begins now is overdue.
    pub fn deadline(&self) -> Now {
        self.node.now() + self.settings.request_timeout
    }
}

/// The calls that this node has under way.
///
/// Invariants: each open call has one time in the agenda, and each unanswered copy belongs to an
/// open call. A call that must not be done twice never has two copies that may have arrived.
#[derive(Debug, Default)]
pub(crate) struct Calls {
    /// The open calls by id, which is the number of a call's first copy.
    open: BTreeMap<u64, OpenCall>,
    /// For the number of each unanswered copy: the id of its call, and the index of its member.
    copies: BTreeMap<u64, (u64, usize)>,
    /// The next time at which each call has work.
    agenda: BTreeSet<(Now, u64)>,
    last_number: u64,
    last_seq: u64,
    /// The sequence numbers of the open writes. The lowest one is the `floor` of the next id.
    open_seqs: BTreeSet<u64>,
    /// Copies to send: address, number, bytes.
    pub outbox: Vec<(String, u64, Bytes)>,
    pub ended: Vec<(Purpose, CallResult)>,
    /// The long responses to fetch, by the number of their copy.
    pub offered: Vec<(u64, Offered)>,
    /// The handles of kept replies that responses have brought, each with its keeper's address.
    pub remote_replies: Vec<(String, RemoteReply)>,
    /// The addresses of copies whose responses are no longer awaited.
    superseded: BTreeMap<u64, String>,
    reports: ProgressReports,
    /// The latencies of the groups that answer, by the ids of their logs.
    pub latencies: BTreeMap<u64, GroupLatency>,
}

/// The round trip to a group, and the time that its commits take.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct GroupLatency {
    pub round_trip: RoundTrip,
    pub commit: Duration,
}

impl GroupLatency {
    fn write_time(&self) -> Duration {
        self.round_trip.get() + self.commit
    }
}

/// A long response that waits at another node until this node fetches it.
#[derive(Debug)]
pub(crate) struct Offered {
    pub address: String,
    /// The approximate length of the response.
    pub len: usize,
    /// The purpose of its call; `None` if the copy is superseded.
    pub purpose: Option<Purpose>,
}

/// The members that a call may go to, in their order.
struct Callee {
    addresses: Vec<String>,
    reports_progress: bool,
}

#[derive(Debug)]
struct OpenCall {
    purpose: Purpose,
    /// The id of the called group's log.
    log: u64,
    bytes: Bytes,
    addresses: Vec<String>,
    /// The number of copies so far.
    sent: usize,
    /// The numbers of the copies without a response.
    unanswered: Vec<u64>,
    seq: Option<u64>,
    repetition: Repetition,
    /// True if a member that may still execute a copy gets no second one.
    goes_once_to_each_member: bool,
    /// The silence after which the next member gets a copy.
    silence_max: Duration,
    /// A probe is sent this long before the next copy. `None` if the group reports no progress.
    probe_lead: Option<Duration>,
    /// The time of the next copy.
    send_at: Now,
    /// The call's time in the agenda: that of a probe, of the next copy, or its deadline.
    next_at: Now,
    deadline: Now,
    /// The deadline without the time that progress reports have added.
    plain_deadline: Now,
    /// The number of the latest copy that was sent before `plain_deadline`.
    last_timely_copy: u64,
    /// The time from the call's beginning to its first deadline.
    timeout: Duration,
    /// Why a copy may have been done.
    doubt: Option<Unknown>,
    /// The time of the first refusal, and the reason of the latest.
    refused: Option<(Now, Rejected)>,
    /// The indexes of the members that have refused the call for lack of disk space.
    without_space: Vec<usize>,
    /// The outcomes to use if an offered response never arrives.
    fallback: Option<Vec<Outcome>>,
    /// The copy whose offered response waits for the working memory of this node.
    unfetched: Option<u64>,
}

/// When a call may be sent again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Repetition {
    /// After a refusal or a silence, because a second copy does no harm.
    Always,
    /// Only after a refusal, because a second copy would take effect a second time.
    AfterRefusal,
    /// Never: the call builds on earlier calls to its only member. Any failure ends it.
    Never,
}

impl Repetition {
    fn of(call: &Call) -> Repetition {
        match call {
            Call::AwaitElements { .. }
            | Call::Fetch { .. }
            | Call::Dismiss(_)
            | Call::Backup(_, BackupStep::Cut)
            | Call::Pause { .. }
            | Call::RenewReplies(_)
            | Call::Progress => Repetition::Never,
            Call::Publish(_) | Call::Deliver(_) => Repetition::AfterRefusal,
            _ => Repetition::Always,
        }
    }
}

impl OpenCall {
    /// True if the call may have another copy although an earlier one may be done.
    fn may_repeat(&self) -> bool {
        self.repetition == Repetition::Always
    }

    /// The result of the call if it ends without a response.
    fn unserved(&self) -> Unserved {
        let silence = (!self.unanswered.is_empty()).then_some(Unknown::TimedOut);
        match (silence.or(self.doubt), self.refused) {
            // A snapshot has replaced the result of a copy, which may have been a redirect.
            (Some(Unknown::ResultLost), _) => Unknown::Forgotten.into(),
            (Some(unknown), _) => unknown.into(),
            // A client would mistake these errors for the state of its own node.
            (
                None,
                None | Some((_, Rejected::Loading | Rejected::Joining | Rejected::Stopping)),
            ) => Rejected::NoOwner.into(),
            (None, Some((_, rejected))) => rejected.into(),
        }
    }
}

impl Calls {
    fn begin(
        &mut self,
        now: Now,
        callee: Callee,
        addressed: &Addressed,
        purpose: Purpose,
        deadline: Now,
    ) {
        let Callee { addresses, reports_progress } = callee;
        if addresses.is_empty() {
            return self.ended.push((purpose, Err(Rejected::NoOwner.into())));
        }
        let Some(bytes) = addressed.to_frame() else {
            return self.ended.push((purpose, Err(Rejected::OutOfMemory.into())));
        };
        let seq = match addressed.call {
            Call::Write { id, .. }
            | Call::RenderedWrite { id, .. }
            | Call::Job { id: Some(id), .. } => Some(id.request.seq),
            _ => None,
        };
        // The time for which the member holds the call back on purpose.
        let wait_ms = match &addressed.call {
            Call::Window { .. } => WINDOW_WAIT_MS,
            Call::Watch { millis, .. } => *millis,
            Call::Listen(call) => call.wait_ms(),
            _ if reports_progress => 0,
            call => slow_calls::further_wait_ms(call),
        };
        if let Some(seq) = seq {
            let is_new = self.open_seqs.insert(seq);
            debug_assert!(is_new, "the log would drop a second call with this id as a copy");
        }
        let micros = wait_ms * 1_000 + bytes.len() as u64 / BYTES_PER_MICRO;
        let latency = self.latencies.get(&addressed.to).copied().unwrap_or_default();
        let commits = seq.is_some() || matches!(addressed.call, Call::Backup(..));
        let expected = if commits { latency.write_time() } else { latency.round_trip.get() };
        let silence_max = commit_timeout(SILENCE_MAX, expected);
        let call = OpenCall {
            purpose,
            log: addressed.to,
            bytes,
            addresses,
            sent: 0,
            unanswered: Vec::new(),
            seq,
            repetition: Repetition::of(&addressed.call),
            goes_once_to_each_member: reports_progress
                || slow_calls::goes_once_to_each_member(&addressed.call),
            silence_max: silence_max + Duration::from_micros(micros),
            probe_lead: reports_progress.then_some(silence_max / 2),
            send_at: now,
            next_at: now,
            deadline,
            plain_deadline: deadline,
            last_timely_copy: 0,
            timeout: deadline.since(now),
            doubt: None,
            refused: None,
            without_space: Vec::new(),
            fallback: None,
            unfetched: None,
        };
        let call_id = self.last_number + 1;
        self.open.insert(call_id, call);
        self.send(now, call_id);
    }

    /// Sends a copy to the next member.
    fn send(&mut self, now: Now, call_id: u64) {
        let Some(call) = self.open.get_mut(&call_id) else { return };
        debug_assert!(
            call.may_repeat() || call.unanswered.is_empty() && call.doubt.is_none(),
            "an earlier copy may be done"
        );
        let member = call.sent % call.addresses.len();
        let round = call.sent / call.addresses.len();
        let address = &call.addresses[member];
        call.sent += 1;

        let may_execute = |copy: &u64| {
            self.copies.get(copy) == Some(&(call_id, member))
                && self.reports.may_execute(address, *copy)
        };
        if call.goes_once_to_each_member && call.unanswered.iter().any(may_execute) {
            return self.await_response(now, call_id, 1);
        }
        self.last_number += 1;
        if now < call.plain_deadline {
            call.last_timely_copy = self.last_number;
        }
        call.unanswered.push(self.last_number);
        self.copies.insert(self.last_number, (call_id, member));
        self.outbox.push((address.clone(), self.last_number, call.bytes.clone()));

        // The wait grows with each round, so that copies do not pile up at a silent group.
        let back_off = call.unanswered.len().min(round + 1).min(8);
        self.await_response(now, call_id, back_off as u32);
    }

    /// Schedules the next copy after `back_off` times the usual silence, and a probe before that
    /// copy.
    fn await_response(&mut self, now: Now, call_id: u64, back_off: u32) {
        let Some(call) = self.open.get_mut(&call_id) else { return };
        if !call.may_repeat() {
            let deadline = call.deadline;
            return self.schedule(call_id, deadline);
        }
        // This node loses no call to itself. It probes itself only to postpone the deadline.
        let is_own = call.addresses == [OWN];
        let wait = call.silence_max * back_off;
        call.send_at = if is_own { call.deadline } else { now + wait };
        let until_due = call.send_at.min(call.deadline).since(now);
        let lead = call.probe_lead.unwrap_or_default().min(until_due / 2);
        self.put_on_agenda(call_id, now + (until_due - lead));
    }

    /// Asks the members with unanswered copies of a call for their progress.
    fn probe(&mut self, now: Now, call_id: u64) {
        let call = &self.open[&call_id];
        let probe = Addressed { to: call.log, call: Call::Progress };
        let deadline = now + call.silence_max;
        let address_of = |copy| call.addresses[self.copies[copy].1].clone();
        let addresses: Vec<String> = call.unanswered.iter().map(address_of).collect();
        // If this thread is late itself, the members still get their time to answer.
        let lateness = now.since(call.next_at);
        self.schedule(call_id, call.send_at + lateness);
        for address in addresses {
            if self.reports.begin_probe(now, &address) {
                let callee = Callee { addresses: vec![address], reports_progress: true };
                self.begin(now, callee, &probe, Purpose::Probe, deadline);
            }
        }
    }

    /// Restarts the wait of this copy's call, because the member still executes the copy.
    fn note_progress(&mut self, now: Now, copy: u64) {
        let Some(&(call_id, _)) = self.copies.get(&copy) else { return };
        let call = self.open.get_mut(&call_id).expect("a call that ends takes its copies along");
        // A client waits for a slow command as long as it would at the owner. Other callers may
        // hold locks or leases, and keep their deadlines.
        let is_for_client = matches!(call.purpose, Purpose::Route(_));
        // A late copy gains no time, or the members could take turns at a stuck lock for ever.
        if is_for_client && copy <= call.last_timely_copy {
            call.deadline = call.deadline.max(now + call.timeout);
        }
        self.await_response(now, call_id, 1);
    }

    /// Schedules the next copy, without a probe.
    fn schedule(&mut self, call_id: u64, at: Now) {
        if let Some(call) = self.open.get_mut(&call_id) {
            call.send_at = at;
        }
        self.put_on_agenda(call_id, at);
    }

    fn put_on_agenda(&mut self, call_id: u64, at: Now) {
        if let Some(call) = self.open.get_mut(&call_id) {
            self.agenda.remove(&(call.next_at, call_id));
            call.next_at = at.min(call.deadline);
            self.agenda.insert((call.next_at, call_id));
        }
    }

    fn end(&mut self, call_id: u64, body: Option<Body>) {
        let Some(mut call) = self.open.remove(&call_id) else { return };
        let body = body.or_else(|| call.fallback.take().map(Body::Outcomes));
        self.agenda.remove(&(call.next_at, call_id));
        self.supersede(&call.unanswered, &call.addresses);
        if let Some(seq) = call.seq {
            self.open_seqs.remove(&seq);
        }
        self.ended.push((call.purpose, body.ok_or_else(|| call.unserved())));
    }

    /// Stops waiting for these copies. `addresses` are the members of their call.
    fn supersede(&mut self, numbers: &[u64], addresses: &[String]) {
        for number in numbers {
            if let Some((_, member)) = self.copies.remove(number) {
                self.superseded.insert(*number, addresses[member].clone());
            }
            if self.superseded.len() > SUPERSEDED_MAX {
                self.superseded.pop_first();
            }
        }
    }

    /// Takes the offer of a long response. The call then waits for this copy alone.
    fn take_offer(&mut self, number: u64, len: usize, fallback: Option<Vec<Outcome>>) {
        let Some(&(call_id, member)) = self.copies.get(&number) else {
            let address = self.superseded.remove(&number);
            let offered = address.map(|address| Offered { address, len, purpose: None });
            return self.offered.extend(offered.map(|offered| (number, offered)));
        };
        let call = self.open.get_mut(&call_id).expect("a call that ends takes its copies along");
        call.fallback = fallback;
        call.unfetched = Some(number);
        let others: Vec<u64> = call.unanswered.extract_if(.., |copy| *copy != number).collect();
        let addresses = call.addresses.clone();
        let deadline = call.deadline;
        let offered =
            Offered { address: addresses[member].clone(), len, purpose: Some(call.purpose) };
        self.supersede(&others, &addresses);
        self.schedule(call_id, deadline);
        self.offered.push((number, offered));
    }

    /// True while a call waits for the response to this copy.
    pub fn is_awaited(&self, number: u64) -> bool {
        self.copies.contains_key(&number)
    }

    /// Notes that the offered response to this copy has got its memory.
    pub fn begin_fetch(&mut self, number: u64) {
        if let Some(call) =
            self.copies.get(&number).and_then(|(call_id, _)| self.open.get_mut(call_id))
        {
            call.unfetched = None;
        }
    }

    /// Postpones the deadline of an offered response's call to at least `deadline`.
    pub fn prolong(&mut self, number: u64, deadline: Now) {
        if let Some(&(call_id, _)) = self.copies.get(&number)
            && let Some(call) = self.open.get_mut(&call_id).filter(|call| call.deadline < deadline)
        {
            call.deadline = deadline;
            call.plain_deadline = deadline;
            self.schedule(call_id, deadline);
        }
    }

    /// Ends a call whose offered response gets no memory. The call keeps the short outcomes that
    /// came with the offer.
    pub fn decline(&mut self, number: u64) {
        if let Some((call_id, _)) = self.copies.remove(&number)
            && let Some(call) = self.open.get_mut(&call_id)
        {
            call.unanswered.clear();
            call.doubt = Some(Unknown::Dropped);
            self.end(call_id, None);
        }
    }

    /// Repeats the calls that are due, and ends those that are overdue.
    pub fn tick(&mut self, now: Now, hints: &mut Hints) {
        while let Some(&(_, call_id)) = self.agenda.first().filter(|(at, _)| *at <= now) {
            let call = &self.open[&call_id];
            if call.next_at < call.send_at.min(call.deadline) {
                self.probe(now, call_id);
                continue;
            }
            // The member has answered, so the client must not take this time-out for an outage.
            if let Some(number) = call.unfetched
                && now >= call.deadline
                && self.is_awaited(number)
            {
                self.decline(number);
                continue;
            }
            if let Some(number) = call.unanswered.last() {
                hints.shun(now, &call.addresses[self.copies[number].1]);
            }
            if now >= call.deadline { self.end(call_id, None) } else { self.send(now, call_id) }
        }
        debug_assert_eq!(self.agenda.len(), self.open.len(), "a call without a time never ends");
        debug_assert!(
            self.copies.is_empty() || !self.open.is_empty(),
            "a copy has outlived its call"
        );
    }

    /// The time at which [`Calls::tick`] has work.
    pub fn next_at(&self) -> Option<Now> {
        self.agenda.first().map(|(at, _)| *at)
    }

    /// Takes the response to a copy; `None` if it cannot be read.
    pub fn responded(&mut self, now: Now, hints: &mut Hints, number: u64, got: Option<Response>) {
        if let Some(Body::Outcomes(all) | Body::Offered { fallback: Some(all), .. }) =
            got.as_ref().map(|response| &response.body)
        {
            self.note_handles(number, all);
        }
        if let Some(Response { body: Body::Offered { len, fallback }, .. }) = got {
            return self.take_offer(number, len as usize, fallback);
        }
        let Some(&(call_id, member)) = self.copies.get(&number) else { return };
        if let Some(Response { owners: Some(owners), .. }) = &got {
            hints.correct(owners);
        }
        if let Some(Response { body: Body::Progress { executing, has_leader }, .. }) = &got {
            self.reports.take(&self.open[&call_id].addresses[member], number, executing);
            // Without a leader the member may be cut off from its group, so another one must try.
            if *has_leader {
                executing.iter().for_each(|copy| self.note_progress(now, *copy));
            }
        }
        match got.map(|response| response.body) {
            None => self.failed(now, hints, number, Unknown::TimedOut.into()),
            Some(Body::Unserved(unserved)) => self.failed(now, hints, number, unserved),
            Some(body) => {
                self.copies.remove(&number);
                self.end(call_id, Some(body));
            }
        }
    }

    /// Records the handles of kept replies in the response to a copy. The handles of a superseded
    /// copy reach no connection, so the next renewal drops their replies.
    fn note_handles(&mut self, number: u64, outcomes: &[Outcome]) {
        for outcome in outcomes {
            match outcome {
                Outcome::All(queued) => self.note_handles(number, queued),
                Outcome::Remote(handle) => {
                    let address = match self.copies.get(&number) {
                        Some((call_id, member)) => self.open[call_id].addresses.get(*member),
                        None => self.superseded.get(&number),
                    };
                    self.remote_replies
                        .extend(address.map(|keeper| (keeper.clone(), handle.clone())));
                }
                _ => {}
            }
        }
    }

    /// Notes that a copy has not left this node.
    pub fn unsent(&mut self, now: Now, hints: &mut Hints, number: u64) {
        self.failed(now, hints, number, Rejected::NoOwner.into());
    }

    /// Notes that no copy to this address will get its response.
    pub fn link_lost(&mut self, now: Now, hints: &mut Hints, address: &str) {
        self.reports.forget(address);
        let is_lost = |(_, (call_id, member)): &(&u64, &(u64, usize))| {
            self.open[call_id].addresses[*member] == address
        };
        let lost: Vec<u64> = self.copies.iter().filter(is_lost).map(|(copy, _)| *copy).collect();
        for copy in lost {
            self.failed(now, hints, copy, Unknown::TimedOut.into());
        }
    }

    fn failed(&mut self, now: Now, hints: &mut Hints, number: u64, unserved: Unserved) {
        let Some((call_id, member)) = self.copies.remove(&number) else { return };
        let call = self.open.get_mut(&call_id).expect("a call that ends takes its copies along");
        call.unanswered.retain(|other| *other != number);
        // No member executes the call any more, so it loses the time that progress reports have
        // added.
        if call.unanswered.is_empty() {
            call.deadline = call.plain_deadline;
        }
        match unserved {
            Unserved::Unknown(unknown) => call.doubt = Some(unknown),
            Unserved::Rejected(reason) => {
                call.refused = Some((call.refused.map_or(now, |(since, _)| since), reason));
            }
        }
        if unserved == Rejected::DiskFull.into() && !call.without_space.contains(&member) {
            call.without_space.push(member);
        }
        // If memory is full, all members refuse alike, and waiting does not help. Full disks count
        // only at a majority: a minority may speak only of its own disks.
        let is_full = unserved.is_oom() || 2 * call.without_space.len() > call.addresses.len();
        if !is_full {
            hints.shun(now, &call.addresses[member]);
        }
        let has_asked_all = call.sent.is_multiple_of(call.addresses.len());
        let is_hopeless = match (call.unserved(), call.refused) {
            _ if call.repetition == Repetition::Never || now >= call.deadline => true,
            (Unserved::Unknown(_), _) => !call.may_repeat(),
            // A lock ends by itself, so the call waits for as long as its client does.
            (_, Some((_, Rejected::Locked))) => false,
            (_, Some((since, _))) => is_full || has_asked_all && now.since(since) >= REFUSALS_MAX,
            (_, None) => false,
        };
        if is_hopeless {
            self.end(call_id, None);
        } else if unserved == Unknown::Dropped.into() {
            // The member has computed a long response in vain. It needs time to send its others.
            let pause = SILENCE_MAX * call.sent.min(4) as u32;
            self.schedule(call_id, now + pause);
        } else if !has_asked_all {
            self.send(now, call_id);
        } else if unserved == Rejected::Unreadable.into() {
            // Each copy may stop the group while its members vote on the damaged value.
            self.schedule(call_id, now + SILENCE_MAX);
        } else {
            self.schedule(call_id, now + PAUSE);
        }
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::codec::ByteForm;
    use nodesync_base::types::Failure;
    use nodesync_base::types::groups::SlotSet;

    use super::*;

    fn callee(reports_progress: bool) -> Callee {
        Callee { addresses: vec!["a".into(), "b".into()], reports_progress }
    }

    /// Lets 8 s pass on a call with a timeout of 5 s. Both members answer each probe with `report`.
    /// Returns the members that have got copies, and whether the call has ended.
    fn copies_beside(report: Option<Body>) -> (Vec<String>, bool) {
        let mut calls = Calls::default();
        let mut hints = Hints::default();
        let at = |millis: u64| Now(0) + Duration::from_millis(millis);
        let call = Addressed { to: 1, call: Call::Metadata };
        calls.begin(at(0), callee(true), &call, Purpose::Route(1), at(5_000));
        let mut asked = Vec::new();
        for now in (0..8_000).step_by(10).map(at) {
            calls.tick(now, &mut hints);
            for (address, number, bytes) in std::mem::take(&mut calls.outbox) {
                if bytes == call.to_bytes() {
                    asked.push(address);
                } else if let Some(body) = report.clone() {
                    calls.responded(now, &mut hints, number, Some(Response { body, owners: None }));
                }
            }
        }
        (asked, calls.ended.iter().any(|(purpose, _)| matches!(purpose, Purpose::Route(_))))
    }

    #[test]
    fn a_call_stays_with_the_member_that_executes_it() {
        let report = Body::Progress { executing: vec![1], has_leader: true };
        assert_eq!(copies_beside(Some(report)), (vec!["a".into()], false));
    }

    #[test]
    fn a_silent_member_gets_one_copy() {
        assert_eq!(copies_beside(None), (vec!["a".into(), "b".into()], true));
    }

    #[test]
    fn a_member_without_a_leader_keeps_its_copy_while_others_try() {
        let report = Body::Progress { executing: vec![1], has_leader: false };
        let (asked, has_ended) = copies_beside(Some(report));
        assert_eq!(asked[..3], ["a", "b", "b"]);
        assert!(has_ended);
    }

    #[test]
    fn a_call_at_a_stuck_lock_ends_although_one_member_stays_silent() {
        let mut calls = Calls::default();
        let mut hints = Hints::default();
        let at = |millis: u64| Now(0) + Duration::from_millis(millis);
        let response = |body| Some(Response { body, owners: None });
        let call = Addressed { to: 1, call: Call::Metadata };
        calls.begin(at(0), callee(true), &call, Purpose::Route(1), at(5_000));

        // Member b parks each copy for 5 s, reports it as progress, and then refuses it.
        let mut parked: Option<(u64, Now)> = None;
        for now in (0..20_000).step_by(10).map(at) {
            calls.tick(now, &mut hints);
            if let Some((copy, _)) = parked.take_if(|(_, until)| *until <= now) {
                let refusal = Body::Unserved(Rejected::Locked.into());
                calls.responded(now, &mut hints, copy, response(refusal));
            }
            let copies = std::mem::take(&mut calls.outbox);
            for (_, number, bytes) in copies.into_iter().filter(|copy| copy.0 == "b") {
                if bytes == call.to_bytes() {
                    parked = Some((number, now + Duration::from_secs(5)));
                } else {
                    let executing = parked.iter().map(|(copy, _)| *copy).collect();
                    let report = Body::Progress { executing, has_leader: true };
                    calls.responded(now, &mut hints, number, response(report));
                }
            }
        }
        assert!(calls.ended.iter().any(|(purpose, _)| matches!(purpose, Purpose::Route(_))));
    }

    #[test]
    fn an_older_member_gets_a_scatter_read_again_only_if_its_copy_is_lost() {
        let call = Call::Survey { slots: SlotSet::default(), command: Bytes::new() };
        let mut calls = Calls::default();
        let call = Addressed { to: 1, call };
        let mut hints = Hints::default();
        let at = |seconds: u64| Now(0) + Duration::from_secs(seconds);
        calls.begin(at(0), callee(false), &call, Purpose::Route(1), at(60));
        for second in 1..20 {
            if second == 10 {
                calls.link_lost(at(second), &mut hints, "b");
            }
            calls.tick(at(second), &mut hints);
        }
        let asked: Vec<&str> = calls.outbox.iter().map(|copy| copy.0.as_str()).collect();
        assert_eq!(asked, ["a", "b", "b"]);
    }

    #[test]
    fn a_response_that_gets_no_memory_in_time_is_no_outage() {
        for (is_fetched, expected) in [(false, Unknown::Dropped), (true, Unknown::TimedOut)] {
            let (mut calls, mut hints) = (Calls::default(), Hints::default());
            let call = Addressed { to: 1, call: Call::Metadata };
            calls.begin(Now(0), callee(false), &call, Purpose::Route(1), Now(1_000));
            let body = Body::Offered { len: 1_100, fallback: None };
            calls.responded(Now(1), &mut hints, 1, Some(Response { body, owners: None }));
            if is_fetched {
                calls.begin_fetch(1);
            }
            calls.tick(Now(1_000), &mut hints);
            assert!(matches!(calls.ended[..], [(_, Err(why))] if why == expected.into()));
        }
    }

    #[test]
    fn a_declined_response_loses_only_its_long_outcomes() {
        let mut calls = Calls::default();
        let call = Addressed { to: 1, call: Call::Metadata };
        calls.begin(Now(0), callee(false), &call, Purpose::Route(1), Now(1_000));
        let [long, short] = [900, 100].map(|len| Outcome::string(&vec![b'v'; len]));
        let whole = Body::Outcomes(vec![long, short.clone(), Outcome::Integer(7)]);
        let body = Body::Offered { len: 1_100, fallback: whole.short_outcomes(1_000) };
        calls.responded(Now(1), &mut Hints::default(), 1, Some(Response { body, owners: None }));
        calls.decline(1);
        let Some((_, Ok(Body::Outcomes(outcomes)))) = calls.ended.pop() else { panic!("unserved") };
        let dropped = Outcome::Failed(Failure::Unserved(Unknown::Dropped.into()));
        assert_eq!(outcomes, [dropped, short, Outcome::Integer(7)]);
    }
}
