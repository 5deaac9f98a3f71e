//! The receiving end of *calls*, the requests between Raft groups. It serves forwarded reads,
//! writes and scripts (*jobs*), and the steps of transactions, searches, backups and gossip. A call
//! comes from another node, or from this node itself.
//!
//! Most calls first wait for the local replica, through the node's *shell*: a write for its log
//! entry, a read for a ReadIndex. A *ticket* pairs that request with its answer, and a
//! [`Continuation`] says how the call goes on. Work that is slow or needs the disk goes to a reader
//! thread (`reader_calls`). A call that meets a transaction's lock waits in `parked_calls`.
//!
//! A caller sends copies of a call to several members. `Body::Unserved` lets it try the next one,
//! and `Body::Refused` is final. The gateway never refuses a write because its slot seems to be
//! elsewhere: an earlier copy may be done, or a later one may still come. Only the log can redirect
//! all copies alike.

mod kept_replies;
mod library_repeats;
mod parked_calls;
mod reader_calls;
mod reads;
mod scatter_read;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::codec::{ByteForm, Malformed, Reader, fallible};
use nodesync_base::types::groups::{
    ForeignId, GROUPS_MAX, Group, GroupStep, Ownership, SlotSet, StagedId, TransactionId,
};
use nodesync_base::types::{Failure, Key, KeyState, Level, Outcome, Rejected, StopReason, Unknown};
use nodesync_commands::{Command, Foreign, GroupStepExt, LabelScope};
use nodesync_protocol::{Job, JobEnd, Reply, SearchQuery};
use nodesync_service::{
    Answer, CutCheck, Rendering, Request, RequestHandle, SearchEnd, SearchJob, Share, Ticket,
    Withheld,
};
use nodesync_store::AppliedSizes;

use self::kept_replies::KeptReplies;
use self::library_repeats::LibraryRepeats;
use self::parked_calls::ParkedCalls;
use self::reader_calls::{ReaderCall, StoreWork};
use self::reads::ReadVisibility;
use self::scatter_read::ScatterRead;
use crate::backup::BackupMember;
use crate::blocking::watchers::Watchers;
use crate::calls::offers::response_bytes_max;
use crate::calls::{CallResult, Context, Purpose};
use crate::compat::commands::is_allowed;
use crate::compat::levels::KNOWN_TO_ALL;
use crate::compat::responses::{downgrade, may_offer, may_pack, refusal_for_lock};
use crate::compat::{compounds, watches};
use crate::gossip::details::own_details;
use crate::gossip::discovery::locate;
use crate::gossip::{Gossip, Recipient, describe, predecessor};
use crate::listening::source::ListenSource;
use crate::node::Origin;
use crate::routing::script_cache::{self, ScriptHandover};
use crate::search::scatter_search::{catalog_part, definitions};
use crate::transactions::exports::Exports;
use crate::transactions::participant;
use crate::wire::listen_calls::ListenCall;
use crate::wire::message::{Addressed, BackupStep, Body, Call, Description, Execute, Response};

/// A longer write is checked against free memory before it is copied. The check costs a lock.
const LONG_WRITE_BYTES: usize = 2 << 20;

/// The longest wait of a transaction's commands for a lock. Afterwards their coordinator lets its
/// other requests go on.
const LOCK_TIMEOUT: Duration = Duration::from_millis(250);
const NONSENSE: &str = "the call makes no sense";

/// The calls that this node serves.
#[derive(Debug, Default)]
pub(crate) struct Gateway {
    /// The calls that wait for the shell. A later ticket has a later deadline.
    asked: BTreeMap<Ticket, ShellRequest>,
    /// The scripts and search queries that other threads run.
    jobs: BTreeMap<Ticket, Origin>,
    /// The removals of this group that wait for the handover of its scripts.
    removals: BTreeMap<Ticket, (Origin, Removal, ScriptHandover)>,
    scatter_reads: VecDeque<(Origin, ScatterRead)>,
    pub watchers: Watchers,
    pub replies: KeptReplies,
    parked: ParkedCalls<(Origin, Continuation)>,
    reader_calls: Vec<ReaderCall>,
    /// The next time to drop the on-disk (*cold*) command results that no caller waits for any
    /// more.
    forget_at: Now,
    /// The calls whose next window or part a reader thread is preparing.
    streaming: Vec<(Origin, Call)>,
    pub backups: BackupMember,
    /// The standbys that have asked this node to hold all groups for their backups.
    pub wanted_cuts: Vec<Origin>,
    exports: Exports,
    pub listeners: ListenSource,
    library_repeats: LibraryRepeats,
    last_ticket: Ticket,
    /// A feature level (the newest format that all members understand) that this group has reached.
    /// Asking the node for it costs a lock.
    level: Level,
}

/// A call that waits for the shell.
#[derive(Debug)]
struct ShellRequest {
    origin: Origin,
    handle: RequestHandle,
    deadline: Now,
    then: Continuation,
    /// True if the request puts the present time into the log, so that overdue keys expire.
    is_after_tick: bool,
}

/// A write that removes this group from the cluster, and is not proposed yet.
#[derive(Debug)]
struct Removal {
    request: Bytes,
    withheld: Withheld,
    renderings: Vec<Rendering>,
}

/// How a call goes on once the shell has answered.
#[derive(Debug)]
enum Continuation {
    Outcomes(Withheld, Vec<Rendering>),
    Read(Bytes, ReadVisibility, Vec<Rendering>),
    Execute(Execute),
    Export(StagedId, Execute),
    Validate(TransactionId, Vec<(Key, KeyState)>),
    ScatterRead(SlotSet, Bytes, ReadVisibility),
    Scripts(Vec<Vec<u8>>),
    Definitions(Option<Bytes>),
    CatalogPart(Vec<Bytes>),
    Search(SearchQuery, Bytes, SlotSet, Option<CutCheck>),
    Describe(Recipient<'static>),
    Listen(ListenCall),
    Leave(Removal),
    Done,
}

impl Continuation {
    /// True if this is a strong read that may meet a key whose expiry is due but not logged yet.
    fn meets_overdue(&self, cx: &Context<'_>) -> bool {
        let store = cx.node.store();
        let clock = cx.node.clock();
        match self {
            Continuation::Read(commands, ..)
            | Continuation::ScatterRead(_, commands, ReadVisibility::Strong) => {
                store.overdue().is_read_by(commands, clock)
            }
            // A later tick, before validation, would fail each read of fields that keep expiring.
            Continuation::Execute(execute) => {
                store.overdue().is_read_by(&execute.commands, execute.time.unwrap_or(clock))
            }
            Continuation::Search(query, scope, ..) if query.is_by_labels() => {
                query.is_strong
                    && store.overdue().any_in_database(LabelScope::database_in(scope), clock)
            }
            Continuation::Search(query, ..) => {
                query.is_strong && store.index_has_overdue(query.index(), clock)
            }
            _ => false,
        }
    }
}

/// The response to a call that could not be decoded.
fn unreadable(error: Malformed) -> Body {
    match error {
        fallible::NO_MEMORY => Body::Unserved(Rejected::Busy.into()),
        _ => Body::Refused("the call cannot be read".into()),
    }
}

impl Gateway {
    /// Serves an encoded call. The response is sent now or in a later turn.
    pub fn take(
        &mut self,
        cx: &mut Context<'_>,
        gossip: &mut Gossip,
        origin: Origin,
        bytes: &Bytes,
    ) {
        let Addressed { to, call } = match fallible::decode(|| Addressed::of_frame(bytes)) {
            Ok(addressed) => addressed,
            Err(error) => return respond(cx, origin, unreadable(error)),
        };
        let is_own = matches!(origin, Origin::Own(_));
        let body = match call {
            Call::Describe(theirs) => Some(exchange_descriptions(cx, gossip, theirs.as_deref())),
            Call::DescribeInDetail(theirs) => {
                Some(match exchange_descriptions(cx, gossip, theirs.as_deref()) {
                    Body::Description(own) => Body::Detailed(own, Box::new(own_details(cx))),
                    refusal => refusal,
                })
            }
            Call::Locate(theirs) => {
                gossip.hear(cx, *theirs);
                Some(locate(cx))
            }
            Call::Dismiss(number) if let Origin::Link(link_id, _) = origin => {
                cx.offers.remove((link_id, number));
                Some(Body::Done(true))
            }
            Call::Progress => Some(Body::Progress {
                executing: self.executing(origin),
                has_leader: cx.has_leader(),
            }),
            Call::Fetch { .. } | Call::Window { .. } => self.stream(cx, origin, call),
            Call::RenewReplies(received) => {
                self.replies.renew(cx, &received);
                Some(Body::Done(true))
            }
            Call::Admit(newcomer) => self.admit(cx, origin, newcomer),
            Call::Enter { id, report } if is_own => {
                let request = Request::Write(GroupStep::Enter { id, report }.command());
                self.ask(cx, origin, request, Continuation::Done)
            }
            // `CHANGES … CLUSTER` also works before a second group brings a layout, the log's
            // record of groups and slot owners.
            Call::Listen(_) if is_own => self.serve(cx, origin, call),
            // This node has not applied its layout yet, or its address was another group's.
            _ if to == 0 || to != cx.own_log() => Some(Body::Unserved(Rejected::Loading.into())),
            call => self.serve(cx, origin, call),
        };
        if let Some(body) = body {
            respond(cx, origin, body);
        }
    }

    /// The numbers of the prober's calls that no other member would finish sooner. This omits calls
    /// that wait for this member's log or for a short disk read, because either may hang.
    fn executing(&self, probe: Origin) -> Vec<u64> {
        let jobs = self.jobs.values().copied();
        let walks = self.scatter_reads.iter().map(|(origin, _)| *origin);
        let parked = self.parked.iter().map(|(origin, _)| *origin);
        let slow_reads = self.reader_calls.iter().filter_map(ReaderCall::origin_if_slow);
        let number_on_link = |origin| match (origin, probe) {
            (Origin::Link(link_id, number), Origin::Link(probed, _)) if link_id == probed => {
                Some(number)
            }
            (Origin::Own(number), Origin::Own(_)) => Some(number),
            _ => None,
        };
        jobs.chain(walks).chain(parked).chain(slow_reads).filter_map(number_on_link).collect()
    }

    /// Begins a read of the store: after a ReadIndex if `is_fresh`, otherwise at once.
    fn read(
        &mut self,
        cx: &mut Context<'_>,
        origin: Origin,
        then: Continuation,
        is_fresh: bool,
    ) -> Option<Body> {
        if is_fresh {
            self.ask(cx, origin, Request::Read, then)
        } else if then.meets_overdue(cx) {
            self.ask(cx, origin, Request::ReadAfterTick, then)
        } else {
            self.proceed(cx, origin, then, false)
        }
    }

    /// Begins to serve a call for this group. Returns its response if there is one already.
    fn serve(&mut self, cx: &mut Context<'_>, origin: Origin, call: Call) -> Option<Body> {
        match call {
            Call::Write { id, commands } => self.propose(cx, origin, id, &commands, Vec::new()),
            Call::RenderedWrite { id, commands, renderings } => {
                self.propose(cx, origin, id, &commands, renderings)
            }
            Call::Job { id, job } => self.submit(cx, origin, id, &job),
            Call::Watch { wants, millis } => {
                let until = cx.deadline().min(cx.node.now() + Duration::from_millis(millis));
                self.watchers.add_once(cx.node, origin, watches::as_changes(wants), until);
                None
            }
            Call::AwaitElements { is_first, changes } => {
                let (answered, body) = self.watchers.change(cx.node, origin, is_first, changes)?;
                respond(cx, answered, body);
                None
            }
            Call::Listen(call) => {
                let body = self.listeners.admit(cx, &call);
                body.or_else(|| self.ask(cx, origin, Request::Read, Continuation::Listen(call)))
            }
            Call::Publish(publications) => {
                publications.iter().for_each(|publication| cx.node.publish(publication));
                Some(Body::Done(true))
            }
            Call::Deliver(publications) => {
                publications.iter().for_each(|publication| cx.node.deliver(publication));
                Some(Body::Done(true))
            }
            Call::MoveProgress => Some(Body::MoveProgress(cx.hints.meter.progress(cx.node.now()))),
            Call::Roster => Some(Body::Roster(Box::new(cx.node.facts().roster))),
            Call::Drain { freeze, slots } => Some(Body::Done(cx.node.drain(freeze, slots))),
            call => self.serve_read(cx, origin, call),
        }
    }

    /// Begins to serve a read of keys or metadata. Any other call comes from a coordinator.
    fn serve_read(&mut self, cx: &mut Context<'_>, origin: Origin, call: Call) -> Option<Body> {
        match call {
            Call::RenderedRead { commands, is_past_locks, renderings } => {
                let reading =
                    if is_past_locks { ReadVisibility::PastLocks } else { ReadVisibility::Strong };
                self.read(cx, origin, Continuation::Read(commands, reading, renderings), true)
            }
            Call::Read { commands, is_eventual: true } => self.proceed(
                cx,
                origin,
                Continuation::Read(commands, ReadVisibility::Eventual, Vec::new()),
                false,
            ),
            Call::Read { commands, .. } => self.read(
                cx,
                origin,
                Continuation::Read(commands, ReadVisibility::Strong, Vec::new()),
                true,
            ),
            Call::ReadPastLocks(commands) => self.read(
                cx,
                origin,
                Continuation::Read(commands, ReadVisibility::PastLocks, Vec::new()),
                true,
            ),
            Call::Survey { slots, command } => {
                let then = Continuation::ScatterRead(slots, command, ReadVisibility::Strong);
                self.ask(cx, origin, Request::Read, then)
            }
            Call::ScatterReadPastLocks { slots, command } => {
                let then = Continuation::ScatterRead(slots, command, ReadVisibility::PastLocks);
                self.ask(cx, origin, Request::Read, then)
            }
            Call::Scripts(names) => {
                self.ask(cx, origin, Request::Read, Continuation::Scripts(names))
            }
            Call::Definitions(index) => {
                self.ask(cx, origin, Request::Read, Continuation::Definitions(index))
            }
            Call::CatalogPart(words) => {
                self.ask(cx, origin, Request::Read, Continuation::CatalogPart(words))
            }
            Call::Metadata => {
                self.ask(cx, origin, Request::Read, Continuation::Describe(Recipient::AllGroups))
            }
            Call::WholeMetadata => {
                self.ask(cx, origin, Request::Read, Continuation::Describe(Recipient::Distributor))
            }
            call => self.serve_coordinator(cx, origin, call),
        }
    }

    /// Begins to serve a call of the coordinator of a transaction, a query or a backup.
    fn serve_coordinator(
        &mut self,
        cx: &mut Context<'_>,
        origin: Origin,
        call: Call,
    ) -> Option<Body> {
        match call {
            Call::Execute { execute, is_fresh } => {
                self.read(cx, origin, Continuation::Execute(execute), is_fresh)
            }
            Call::Validate { holder, read_set } => {
                self.ask(cx, origin, Request::Read, Continuation::Validate(holder, read_set))
            }
            Call::Export { id, execute } => {
                self.ask(cx, origin, Request::Read, Continuation::Export(id, execute))
            }
            Call::Search { query, definition, slots, .. } => {
                let is_eventual = !query.is_strong && matches!(origin, Origin::Own(_));
                self.read(
                    cx,
                    origin,
                    Continuation::Search(query, definition, slots, None),
                    !is_eventual,
                )
            }
            Call::CheckedSearch { query, definition, slots, check, .. } => self.read(
                cx,
                origin,
                Continuation::Search(query, definition, slots, Some(check)),
                true,
            ),
            Call::Pause { id, prefixes, millis } => {
                let lease = Duration::from_millis(millis).min(cx.settings.request_timeout);
                cx.hints.pauses.set(cx.node.now(), id, prefixes, lease);
                Some(Body::Done(true))
            }
            Call::Backup(_, BackupStep::Cut) => {
                self.wanted_cuts.push(origin);
                None
            }
            Call::Backup(id, step) => {
                let ticket = self.next_ticket();
                self.backups.serve(cx, origin, ticket, id, step)
            }
            Call::ReadPart { .. } => self.stream(cx, origin, call),
            Call::EndExport(id) => Some(self.exports.end(id)),
            _ => Some(Body::Refused(NONSENSE.into())),
        }
    }

    /// Serves a call for the next window of a stream.
    fn stream(&mut self, cx: &mut Context<'_>, origin: Origin, call: Call) -> Option<Body> {
        let body = match call {
            Call::Window { id, offset, protocol } => self.replies.window(cx, id, offset, protocol),
            Call::ReadPart { id, offset } => self.exports.part(cx, id, offset),
            Call::Fetch { number, offset } if let Origin::Link(link_id, _) = origin => {
                cx.offers.piece(cx.node, cx.settings, (link_id, number), offset)
            }
            _ => Some(Body::Refused(NONSENSE.into())),
        };
        if body.is_none() {
            self.streaming.push((origin, call));
        }
        body
    }

    /// Checks the encoded commands of a write, and proposes them. The caller's own checks do not
    /// count, because it may run another version of the program.
    fn propose(
        &mut self,
        cx: &mut Context<'_>,
        origin: Origin,
        id: ForeignId,
        commands: &[u8],
        renderings: Vec<Rendering>,
    ) -> Option<Body> {
        if self.level < Level::NEWEST {
            // A restored group begins at the first level, but only programs that know groups can
            // have loaded its layout.
            self.level = cx.node.facts().level.max(KNOWN_TO_ALL);
        }
        let mut decoded = Vec::new();
        for command in Command::decode_all(commands) {
            match command {
                // Refuse only this copy: this member may lag, and another may have accepted an
                // earlier copy.
                Ok(command) if !is_allowed(&command, self.level) => {
                    return Some(Body::Unserved(Rejected::Loading.into()));
                }
                // An entry that the store cannot apply would stop every member.
                Ok(Command::Foreign(_)) | Err(_) => return Some(Body::Refused(NONSENSE.into())),
                Ok(command) => decoded.push(command),
            }
        }
        // The replica would refuse this write too, but only after the copy below.
        if commands.len() > LONG_WRITE_BYTES
            && commands.len() as u64 > cx.node.facts().write_bytes_max
            && cx.node.store().eviction().evictable_bytes() == 0
            && Command::any_grows(commands)
        {
            return Some(Body::Unserved(Rejected::OutOfMemory.into()));
        }
        // A command that is too much work is replaced by one that fails in the log.
        let sizes = AppliedSizes(Some(cx.node.store()));
        let (commands, withheld) = Withheld::split(commands, &decoded, sizes);
        // The log keeps this buffer. Without space for the id after the commands, it would double.
        let mut request: Vec<u8> = Vec::new();
        if request.try_reserve_exact(commands.len() + size_of::<Foreign<'_>>()).is_err() {
            return Some(Body::Unserved(Rejected::Busy.into()));
        }
        Command::Foreign(Foreign { id, commands: &commands }).encode(&mut request);
        if decoded.iter().any(is_removal) {
            // After a ReadIndex this member has all scripts of the group, and can hand them over.
            let removal = Removal { request: request.into(), withheld, renderings };
            return self.ask(cx, origin, Request::Read, Continuation::Leave(removal));
        }
        let then = Continuation::Outcomes(withheld, renderings);
        // A transaction's `finish` may need a value that is damaged on disk, so try it first.
        if cx.node.store().damage.is_known()
            && self.level.rules().has_tiering
            && decoded.iter().any(|command| participant::finishing_step(command).is_some())
        {
            self.work_on_store(cx, origin, StoreWork::TryFinish(request.into()), then);
            return None;
        }
        // A transaction's values were loaded when it was executed, and it may hold locks by now. So
        // its steps skip the preload.
        if decoded.iter().any(|command| matches!(command, Command::Group(_))) {
            return self.ask(cx, origin, Request::Write(request.into()), then);
        }
        self.work_on_store(cx, origin, StoreWork::Preload(request.into()), then);
        None
    }

    /// Hands over the next scripts. Proposes the removal once another group has all of them.
    fn leave(
        &mut self,
        cx: &mut Context<'_>,
        origin: Origin,
        removal: Removal,
        mut scripts: ScriptHandover,
    ) {
        let ticket = self.next_ticket();
        if scripts.send(cx, Purpose::ScriptHandover(ticket)) {
            self.removals.insert(ticket, (origin, removal, scripts));
        } else {
            let then = Continuation::Outcomes(removal.withheld, removal.renderings);
            self.ask(cx, origin, Request::Write(removal.request), then);
        }
    }

    /// Takes the result of a call that has handed scripts to another group.
    pub fn handed_over(&mut self, cx: &mut Context<'_>, ticket: Ticket, ended: CallResult) {
        let Some((origin, removal, scripts)) = self.removals.remove(&ticket) else { return };
        let unserved = match ended {
            Ok(Body::Outcomes(all)) if all.iter().all(|outcome| *outcome == Outcome::Done) => {
                return self.leave(cx, origin, removal, scripts);
            }
            Err(unserved) if unserved.is_lack_of_space() => unserved,
            // Whatever has become of the scripts, this copy of the removal is not done.
            _ => Rejected::NoOwner.into(),
        };
        respond(cx, origin, Body::Unserved(unserved));
    }

    fn next_ticket(&mut self) -> Ticket {
        self.last_ticket += 1;
        self.last_ticket
    }

    fn ask(
        &mut self,
        cx: &mut Context<'_>,
        origin: Origin,
        request: Request,
        then: Continuation,
    ) -> Option<Body> {
        let ticket = self.next_ticket();
        let deadline = cx.deadline();
        let is_after_tick = matches!(request, Request::ReadAfterTick);
        let handle = cx.node.ask(request, ticket, deadline);
        self.asked.insert(ticket, ShellRequest { origin, handle, deadline, then, is_after_tick });
        None
    }

    /// Gives a new group its number, if this is the metadata group (the owner of users, libraries
    /// and index definitions). Any other group only describes itself, so that the newcomer learns
    /// which group to ask.
    fn admit(&mut self, cx: &mut Context<'_>, origin: Origin, newcomer: Group) -> Option<Body> {
        let facts = cx.node.facts();
        let layout = cx.hints.layout();
        let is_new = layout.is_none() && cx.settings.extends.is_some();
        let Some(own) = facts.group.filter(|_| !is_new && facts.level.rules().has_groups) else {
            return Some(Body::Unserved(Rejected::Loading.into()));
        };
        if own.founding.id == newcomer.founding.id {
            return Some(Body::Refused("that node is a member of this very group".into()));
        }
        match layout {
            Some(layout)
                if !layout.keeps_metadata()
                    || layout.for_newcomer(newcomer.founding.id).is_some() =>
            {
                Some(description(cx, Recipient::Unknown))
            }
            Some(layout) if layout.retired.contains(&newcomer.founding.id) => {
                Some(Body::Refused("that group was removed, or replaced by a restored copy".into()))
            }
            // No final refusal: the addresses become free if that group or its member is removed.
            // The newcomer finds the reason in the layout.
            Some(layout) if predecessor(layout, &newcomer).is_some() => {
                Some(description(cx, Recipient::Unknown))
            }
            // A restored group may not know all group numbers that are in use.
            Some(layout) if layout.ownership != Ownership::Valid => {
                Some(Body::Unserved(Rejected::Loading.into()))
            }
            Some(layout) if layout.groups.len() >= GROUPS_MAX => {
                Some(Body::Refused(format!("the cluster has {GROUPS_MAX} groups, the most")))
            }
            _ if cx.node.store().following.refuses_writes() => {
                Some(Body::Refused("the cluster follows a source: end REPLICAOF first".into()))
            }
            _ => {
                let request = Request::Write(GroupStep::Admit { own, newcomer }.command());
                self.ask(cx, origin, request, Continuation::Describe(Recipient::Unknown))
            }
        }
    }

    fn submit(
        &mut self,
        cx: &mut Context<'_>,
        origin: Origin,
        id: Option<ForeignId>,
        job: &[u8],
    ) -> Option<Body> {
        let facts = cx.node.facts();
        let is_full = facts.free_memory == 0 && cx.node.store().eviction().evictable_bytes() == 0;
        let state = (facts.level, cx.node.clock(), is_full.then_some(facts.oom_reason));
        // The job's user may be newer than this group's copy of the users.
        let job = Job::of_forwarded(job, id, cx.node.server_info(), state);
        let Some(job) = job.filter(|job| job.forwarded_level() <= facts.level) else {
            return Some(Body::Unserved(Rejected::Loading.into()));
        };
        let ticket = self.next_ticket();
        self.jobs.insert(ticket, origin);
        self.library_repeats.begin(ticket, id, &job);
        cx.node.submit(ticket, Box::new(compounds::decline(job)));
        None
    }

    /// Takes the end of a job.
    pub fn job_ended(&mut self, cx: &mut Context<'_>, ticket: Ticket, end: JobEnd) {
        let Some(origin) = self.jobs.remove(&ticket) else { return };
        let body = match end {
            JobEnd::Forwarded(end) => {
                Body::Job(self.library_repeats.end(cx.node.now(), ticket, end))
            }
            JobEnd::Unserved(unserved) => Body::Unserved(unserved),
            _ => Body::Unserved(Rejected::Busy.into()),
        };
        self.library_repeats.forget(ticket);
        respond(cx, origin, body);
    }

    /// Takes the end of a search job.
    pub fn searched(&mut self, cx: &mut Context<'_>, ticket: Ticket, end: SearchEnd) {
        let Some(origin) = self.jobs.remove(&ticket) else { return };
        let is_too_long = |partial: &Bytes| partial.len() > cx.settings.response_bytes_max;
        let body = match end {
            SearchEnd::Share(Share::Done { partial, .. }) if is_too_long(&partial) => {
                Body::Searched(Share::Failed(Reply::of_failure(Failure::TooLongToForward)))
            }
            SearchEnd::Share(share) => Body::Searched(share),
            // Another member may be able to serve the query.
            SearchEnd::Reply(Reply::Unserved(why)) if why != Rejected::Locked.into() => {
                Body::Unserved(why)
            }
            SearchEnd::Reply(error) => Body::Searched(Share::Failed(error)),
            SearchEnd::LongReply(..)
            | SearchEnd::Keys(..)
            | SearchEnd::Continue(_)
            | SearchEnd::Renew(_) => Body::Refused(NONSENSE.into()),
        };
        respond(cx, origin, body);
    }

    /// Takes the shell's answer to a call's request, and continues the call.
    pub fn answered(&mut self, cx: &mut Context<'_>, ticket: Ticket, answer: Answer) {
        if let Some((origin, body)) = self.backups.answered(cx, ticket, &answer) {
            return respond(cx, origin, body);
        }
        let Some(ShellRequest { origin, then, is_after_tick, .. }) = self.asked.remove(&ticket)
        else {
            return;
        };
        cx.hints.follow(cx.node.store());
        let body = match (then, answer) {
            (_, Answer::Unserved(unserved)) => Body::Unserved(unserved),
            (Continuation::Outcomes(withheld, renderings), Answer::Outcomes(mut outcomes, _)) => {
                match outcomes.pop() {
                    Some(Outcome::All(mut outcomes)) => {
                        withheld.explain(&mut outcomes);
                        let mut body = self.replies.keep_long(cx, outcomes, &renderings, false);
                        // The writes are done, so no error may invite their client to repeat them.
                        if let Origin::Link(..) = origin {
                            let bytes_left = response_bytes_max(cx.node.store().working_memory());
                            body.shorten_to(bytes_left, Failure::Unserved(Unknown::Dropped.into()));
                        }
                        return self.respond_loaded(cx, origin, body, true);
                    }
                    _ => Body::Unserved(Unknown::Forgotten.into()),
                }
            }
            (Continuation::Leave(removal), _) => {
                let scripts = ScriptHandover::new(cx);
                return self.leave(cx, origin, removal, scripts);
            }
            (Continuation::Listen(call), _) => return self.listeners.add(cx, origin, call),
            (then, _) if !is_after_tick && then.meets_overdue(cx) => {
                self.ask(cx, origin, Request::ReadAfterTick, then);
                return;
            }
            (then, _) => {
                let Some(body) = self.proceed(cx, origin, then, false) else { return };
                body
            }
        };
        respond(cx, origin, body);
    }

    /// Continues a call that needs no further answer from the shell. Returns its response if there
    /// is one already. `has_waited` is true if the transactions that were ahead of the call have
    /// ended.
    fn proceed(
        &mut self,
        cx: &mut Context<'_>,
        origin: Origin,
        then: Continuation,
        has_waited: bool,
    ) -> Option<Body> {
        let store = cx.node.store();
        let (ahead, timeout) = match &then {
            Continuation::Execute(execute) => match participant::ahead_of(store, execute) {
                Ok(ahead) if ahead.is_empty() => {
                    self.work_on_store(cx, origin, StoreWork::Execute(execute.clone()), then);
                    return None;
                }
                Ok(ahead) if !has_waited => (ahead, cx.timeout(LOCK_TIMEOUT)),
                ahead => return Some(Body::Stopped(ahead.err().unwrap_or(StopReason::Overtaken))),
            },
            Continuation::ScatterRead(slots, command, reading) => {
                // Wait for prepared transactions: one may be committed, and its client may have the
                // reply.
                let may_wait = !has_waited && *reading == ReadVisibility::Strong;
                let open =
                    if may_wait { store.groups.locks.open_transactions() } else { Vec::new() };
                let ahead: Vec<_> =
                    open.iter().filter(|it| it.is_prepared).map(|it| it.id).collect();
                if ahead.is_empty() {
                    return self.begin_scatter_read(cx, origin, slots, command);
                }
                (ahead, cx.settings.request_timeout)
            }
            Continuation::Export(_, execute) => {
                self.work_on_store(cx, origin, StoreWork::Execute(execute.clone()), then);
                return None;
            }
            Continuation::Validate(holder, read_set) => {
                let validated = participant::validate(store, *holder, read_set);
                return Some(validated.map_or_else(Body::Stopped, |()| Body::Done(true)));
            }
            Continuation::Read(commands, reading, _) => {
                self.work_on_store(cx, origin, StoreWork::Read(commands.clone(), *reading), then);
                return None;
            }
            Continuation::Scripts(names) => return Some(script_cache::texts(cx, names)),
            Continuation::CatalogPart(words) => return Some(catalog_part(store, words)),
            Continuation::Definitions(index) => return Some(definitions(store, index.as_ref())),
            Continuation::Search(query, definition, slots, check) => {
                let query = query.clone();
                let definition = definition.clone();
                let slots = slots.clone();
                let ticket = self.next_ticket();
                self.jobs.insert(ticket, origin);
                let job = SearchJob::share(cx.node.now(), query, definition, slots);
                cx.node.search(ticket, job.with_check(*check));
                return None;
            }
            Continuation::Describe(recipient) => return Some(description(cx, *recipient)),
            Continuation::Done
            | Continuation::Outcomes(..)
            | Continuation::Listen(_)
            | Continuation::Leave(_) => {
                return Some(Body::Done(true));
            }
        };
        self.parked.add(cx.node.now(), (origin, then), ahead, timeout);
        None
    }

    fn begin_scatter_read(
        &mut self,
        cx: &mut Context<'_>,
        origin: Origin,
        slots: &SlotSet,
        encoded: &Bytes,
    ) -> Option<Body> {
        let store = cx.node.store();
        let clock = cx.node.clock();
        let command = Command::decode(&mut Reader::new(encoded)).ok();
        let read = command.and_then(|decoded| {
            ScatterRead::new(store, slots, &decoded, clock, may_pack(cx.hints))
        });
        let Some(read) = read else { return Some(Body::Refused(NONSENSE.into())) };
        self.scatter_reads.push_back((origin, read));
        None
    }

    /// Ends what is overdue, and gives one scatter read (such as KEYS) its turn.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        let now = cx.node.now();
        while let Some(first) = self.asked.first_entry().filter(|entry| entry.get().deadline <= now)
        {
            let ShellRequest { origin, handle, .. } = first.remove();
            let unserved = match cx.node.cancel(handle) {
                Some(Answer::Unserved(unserved)) => unserved,
                _ => Unknown::TimedOut.into(),
            };
            respond(cx, origin, Body::Unserved(unserved));
        }
        for ((origin, then), have_ended) in self.parked.take_due(now, cx.node.store()) {
            let body = match then {
                _ if have_ended => self.proceed(cx, origin, then, true),
                Continuation::Execute(_) => Some(Body::Stopped(StopReason::Stuck)),
                _ => Some(Body::Unserved(refusal_for_lock(cx.hints).into())),
            };
            if let Some(body) = body {
                respond(cx, origin, body);
            }
        }
        self.replies.admit_queued(cx);
        self.tick_reader_calls(cx);
        cx.offers.tick(now);
        self.replies.tick(cx, now);
        self.backups.tick(cx);
        self.exports.tick(now);
        self.watchers
            .tick(cx.node)
            .into_iter()
            .for_each(|(origin, body)| respond(cx, origin, body));
        self.listeners.tick(cx).into_iter().for_each(|(origin, body)| respond(cx, origin, body));
        if let Some((origin, mut read)) = self.scatter_reads.pop_front() {
            match read.advance(cx.node.store()) {
                Some((slots, outcome)) => {
                    self.respond_loaded(cx, origin, Body::Surveyed { slots, outcome }, false);
                }
                None => self.scatter_reads.push_back((origin, read)),
            }
        }
    }

    /// True while a call waits for the end of a transaction.
    pub fn has_parked_calls(&self) -> bool {
        !self.parked.is_empty()
    }

    /// The time at which [`Gateway::tick`] has work.
    pub fn next_at(&self) -> Option<Now> {
        let scatter_read = self.scatter_reads.front().map(|_| Now(0));
        let asked = self.asked.first_key_value().map(|(_, asked)| asked.deadline);
        [
            scatter_read,
            asked,
            self.reader_calls.iter().filter_map(|call| call.retry_at).min(),
            self.watchers.next_at(),
            self.parked.next_at(),
            self.replies.next_at(),
            self.backups.next_at(),
            self.listeners.next_at(),
        ]
        .into_iter()
        .flatten()
        .min()
    }
}

fn is_removal(command: &Command<'_>) -> bool {
    let Command::Group(group) = command else { return false };
    let step: &GroupStep = &group.step;
    matches!(step, GroupStep::Leave(_))
}

fn exchange_descriptions(
    cx: &mut Context<'_>,
    gossip: &mut Gossip,
    theirs: Option<&Description>,
) -> Body {
    if let Some(theirs) = theirs {
        gossip.hear(cx, theirs.clone());
    }
    description(cx, theirs.map_or(Recipient::Unknown, Recipient::Caller))
}

fn description(cx: &Context<'_>, recipient: Recipient<'_>) -> Body {
    let own = describe(cx, recipient).map(Box::new);
    own.map_or(Body::Unserved(Rejected::Loading.into()), Body::Description)
}

pub(crate) fn respond(cx: &mut Context<'_>, origin: Origin, body: Body) {
    send_response(cx, origin, body, true);
}

/// Sends a response, or an offer if it is long. With `may_wait`, a long response that finds no
/// memory is dropped, and the caller asks again.
fn send_response(cx: &mut Context<'_>, origin: Origin, mut body: Body, may_wait: bool) {
    let weight = body.weight();
    if weight > cx.settings.response_bytes_max {
        body.shorten_to(cx.settings.response_bytes_max, Failure::TooLongToForward);
    }
    downgrade(cx.hints, cx.node.store(), &mut body);
    let is_misrouted = |outcome: &Outcome| match outcome {
        Outcome::Failed(failure) => failure.needs_transaction(),
        outcome => matches!(outcome, Outcome::Elsewhere(_)),
    };
    // If the caller may have asked the wrong group, the response names the slot owners.
    let is_settled = match &body {
        Body::Outcomes(outcomes) => !outcomes.iter().any(is_misrouted),
        Body::Elements { elsewhere, .. } => elsewhere.is_empty(),
        Body::Job(_) | Body::Surveyed { .. } | Body::Searched(_) => false,
        Body::Stopped(StopReason::Elsewhere) => false,
        _ => true,
    };
    let layout = if is_settled { None } else { cx.node.store().layout() };
    let response = Response { body, owners: layout.map(|layout| layout.owners.clone()) };
    match origin {
        Origin::Own(number) => cx.calls.responded(cx.node.now(), cx.hints, number, Some(response)),
        Origin::Link(link_id, number)
            if weight > cx.settings.piece_bytes && may_offer(cx.hints) =>
        {
            let offer = cx.offers.add(cx.node, cx.settings, (link_id, number), response, may_wait);
            cx.node.respond(link_id, number, offer.to_bytes());
        }
        Origin::Link(link_id, number) => cx.node.respond(link_id, number, response.to_bytes()),
    }
}
