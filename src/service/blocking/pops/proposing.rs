//! Turns the blocked clients of a node (BLPOP and its relatives) into requests for the log.
//!
//! Each call of [`WaitingPops::next_work`] examines the keys that may have got elements, and
//! chooses the first clients in their queues. Their pops go into one request, the *batch*. A pop
//! that this Raft group cannot take is *forwarded* as a request of its own. An XREAD needs no
//! request, and is served from the store. Popped elements whose client has left are put back first.
//!
//! A key that another group owns is *watched* there, and the owner *reports* its elements. A client
//! that has blocked without trying its pop gets a *first pop* soon. *Rivals* are other nodes whose
//! clients wait for the same key: the nodes take turns. *Cold* values are on disk, and are loaded
//! before the batch is proposed.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use std::task::Waker;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::{Awaited, Database, Key, Outcome, UnixTime};
use nodesync_base::values::cold;
use nodesync_commands::{Boundary, Command};
use nodesync_protocol::BlockingPop;
use nodesync_store::slot::slot_number;
use nodesync_store::{ReaderJob, Store};

use super::cold_counts::ColdCount;
use super::returns::for_level;
use super::{
    BATCH, BlockedClient, BlockedId, FIRST_POP_AFTER, PendingRequest, PopState, PopWork,
    WaitingPops, Wants, cold_counts,
};
use crate::blocking::turns::{Contender, SHOWN_MAX};
use crate::blocking::wait_queues::{Availability, OfferResponse, available};
use crate::cold::write_loads::{Loading, WriteLoads};
use crate::completion::Ticket;
use crate::forwarding::forwarded::{ForwardedRequest, RoutedCommand};
use crate::shell::Request;

/// The most clients that one request serves.
const CLIENTS_MAX: usize = 1_000;

/// A request of this length gets no further commands.
const REQUEST_BYTES: usize = 1 << 20;

/// The store and the time for one call of [`WaitingPops::next_work`].
#[derive(Clone, Copy)]
struct PopContext<'a> {
    now: Now,
    store: &'a Store,
    clock: UnixTime,
    waker: &'a Waker,
}

impl PopContext<'_> {
    fn read(&self, command: &Command<'_>) -> Outcome {
        self.store.applied_view(self.clock).read(command)
    }

    /// True if this group's log would refuse an encoded command.
    fn is_refused(&self, command: &[u8]) -> bool {
        !self.store.groups.serves(command) || self.store.groups.locks.is_blocked(command)
    }

    fn must_forward<L>(&self, client: &BlockedClient<L>) -> bool {
        client.must_forward || client.needs_first_pop || self.is_refused(&client.pop.command)
    }

    /// The commands of these pops. A BLMOVE may be sent back at the quota of its database, and a
    /// boundary keeps the pops of the next database from waiting with it.
    fn batch_of<'p>(&self, pops: impl Iterator<Item = &'p Arc<BlockingPop>>) -> Bytes {
        let (mut parts, mut previous) = (Vec::with_capacity(pops.size_hint().0), None);
        for pop in pops {
            let database = pop.keys.first().map(|key| Database::of(key));
            if previous.replace(database).is_some_and(|it| it != database)
                && self.store.has_quotas()
            {
                parts.push(Boundary::ENCODED);
            }
            parts.push(&pop.command[..]);
        }
        parts.concat().into()
    }

    /// True if another group owns a key, by the layout (the map from slots to groups).
    fn is_remote(&self, key: &Key) -> bool {
        self.store.groups.hold_layout().is_some_and(|layout| !layout.holds(slot_number(key)))
    }
}

/// The clients that one call of [`WaitingPops::next_work`] has chosen to serve.
#[derive(Default)]
struct ChosenClients {
    pops: BTreeMap<BlockedId, Arc<BlockingPop>>,
    /// The clients in `pops` whose pop must be forwarded instead of joining the batch.
    forwarded: BTreeSet<BlockedId>,
    /// The length of the commands of `pops`.
    bytes: usize,
    readers: BTreeSet<BlockedId>,
    denied: BTreeSet<BlockedId>,
    /// Keys with elements for clients that do not fit into the request.
    unfinished: Vec<Key>,
}

impl ChosenClients {
    /// Adds the pop of a client. False if the request is full.
    fn add(&mut self, id: BlockedId, pop: &Arc<BlockingPop>) -> bool {
        let has_capacity = self.pops.len() < CLIENTS_MAX && self.bytes < REQUEST_BYTES;
        if has_capacity {
            self.bytes += pop.command.len();
            self.pops.insert(id, Arc::clone(pop));
        }
        has_capacity
    }
}

impl<L> WaitingPops<L> {
    /// The earliest time at which [`WaitingPops::next_work`] may return work. `None` if only an
    /// event can cause work.
    pub fn next_at(&self) -> Option<Now> {
        let of_loads = self.loading.as_ref().and_then(|loads| loads.next_at());
        // In a cluster of one group, all work waits for the answer to the batch.
        if self.has_batch() && !self.has_groups {
            return of_loads;
        }
        let times = [
            of_loads,
            (!self.ready_keys.is_empty() || !self.joined_streams.is_empty()).then_some(Now(0)),
            self.empty_polls.due_at().filter(|_| !self.has_batch()),
            (!self.returns.is_empty() && !self.has_batch()).then_some(self.return_at),
            self.reservations.due_at(),
            self.queues.first_idle_at(),
            self.first_pops.front().map(|(at, _)| *at),
        ];
        let yields = self.queues.yields().filter(|(key, _)| {
            let is_counting = |count: &ColdCount| count.key == **key && !count.result.is_ready();
            !self.reservations.is_deferred(key) && !self.cold_counts.iter().any(is_counting)
        });
        times.into_iter().flatten().chain(yields.map(|(_, until)| until)).min()
    }

    /// The work that is due. `clock` is the node's wall clock. When `waker` is woken, the node must
    /// call this function again.
    pub fn next_work(
        &mut self,
        now: Now,
        store: &Store,
        clock: UnixTime,
        waker: &Waker,
    ) -> PopWork {
        let (mut work, context) = (PopWork::default(), PopContext { now, store, clock, waker });
        self.propose_loaded(context, &mut work);
        if self.next_at().is_none_or(|at| now < at) {
            return work;
        }
        self.has_groups = store.has_groups();
        if now >= self.return_at && !self.has_batch() {
            self.propose_returns(context, &mut work);
        }
        if self.empty_polls.due_at().is_some_and(|at| at <= now) && !self.has_batch() {
            self.propose_touches(context, &mut work);
        }
        for (key, awaited) in mem::take(&mut self.joined_streams) {
            self.look_at_joined_stream(key, &awaited, context);
        }
        if self.reservations.due_at().is_some_and(|at| at <= now) {
            self.ready_keys.append(&mut self.reservations.take_deferred());
        }
        self.ready_keys.extend(self.queues.yielded_until(now).cloned());
        self.ready_keys.extend(self.queues.take_idle(now));
        let mut chosen = ChosenClients::default();
        for key in mem::take(&mut self.ready_keys) {
            self.examine(key, context, &mut chosen, &mut work);
        }
        self.choose_first_pops(now, &mut chosen);
        self.propose_pops(context, chosen, &mut work);
        work
    }

    /// Proposes or forwards the commands that put elements back.
    fn propose_returns(&mut self, context: PopContext<'_>, work: &mut PopWork) {
        let level = context.store.level();
        let next = |pops: &mut Self| pops.returns.pop_front().map(|it| for_level(it, level));
        self.propose_all(context, next, PendingRequest::Returns, work);
    }

    /// Proposes or forwards the commands that note the empty polls of consumers.
    fn propose_touches(&mut self, context: PopContext<'_>, work: &mut PopWork) {
        let next = |pops: &mut Self| pops.empty_polls.take_command(context.now).map(Bytes::from);
        self.propose_all(context, next, |_| PendingRequest::Touches, work);
    }

    /// Makes a batch of the commands that `next` yields, and forwards those of other groups.
    fn propose_all(
        &mut self,
        context: PopContext<'_>,
        mut next: impl FnMut(&mut Self) -> Option<Bytes>,
        pending: fn(Vec<Bytes>) -> PendingRequest,
        work: &mut PopWork,
    ) {
        let (mut own, mut bytes) = (Vec::new(), 0);
        while bytes < REQUEST_BYTES
            && let Some(command) = next(self)
        {
            bytes += command.len();
            if context.is_refused(&command) {
                self.forward(&command, pending(vec![command.clone()]), work);
            } else {
                own.push(command);
            }
        }
        if !own.is_empty() {
            self.load_batch(context, own.concat().into(), work);
            self.under_way.insert(BATCH, pending(own));
        }
    }

    /// Checks the streams of a client that has just joined, so that an idle consumer leaves no work
    /// for [`WaitingPops::next_work`]. Call it only once the changes of keys are being reported.
    pub fn look_after_join(&mut self, now: Now, store: &Store, clock: UnixTime, pop: &BlockingPop) {
        // A claim may meet any number of deleted entries: too many for an event loop.
        if pop.claims() {
            return;
        }
        let context = PopContext { now, store, clock, waker: Waker::noop() };
        for (key, awaited) in pop.wants() {
            if let Some((key, awaited)) = self.joined_streams.take(&(key.clone(), awaited.clone()))
            {
                self.look_at_joined_stream(key, &awaited, context);
            }
        }
    }

    /// Marks a stream as ready if it may have entries for a client that has just blocked.
    fn look_at_joined_stream(&mut self, key: Key, awaited: &Awaited, context: PopContext<'_>) {
        if !self.queues.by_key().contains_key(&key) {
            return;
        }
        let count = || available(&key, awaited, &|command| context.read(command));
        let is_own = !context.is_remote(&key);
        match is_own.then(|| cold::without_reads(count)).flatten().flatten() {
            Some(Availability::Elements(0)) => {}
            Some(Availability::ClaimableAfter(delay)) => {
                self.queues.expect_idle(&key, context.now + delay);
            }
            _ => _ = self.ready_keys.insert(key),
        }
    }

    /// Makes a forwarded request for one encoded command.
    fn forward(
        &mut self,
        command: &Bytes,
        under_way: PendingRequest,
        work: &mut PopWork,
    ) -> Ticket {
        self.last_ticket += 1;
        let request = ForwardedRequest::Write(RoutedCommand::decode_all(command));
        work.requests.push((self.last_ticket, Request::Forwarded(request)));
        self.under_way.insert(self.last_ticket, under_way);
        self.last_ticket
    }

    /// Hands out the elements of a key, or asks the group that owns the key to watch it.
    fn examine(
        &mut self,
        key: Key,
        context: PopContext<'_>,
        chosen: &mut ChosenClients,
        work: &mut PopWork,
    ) {
        let (now, is_remote) = (context.now, context.is_remote(&key));
        if let Some(until) = self.reservations.reserved_until(now, &key) {
            return self.reservations.defer(key, Some(until));
        }
        if !is_remote && (self.has_batch() || now < self.pop_at) {
            return self.reservations.defer(key, Some(self.pop_at).filter(|at| now < *at));
        }
        match self.remote_keys.take_report(&key).filter(|_| is_remote) {
            Some(counts) => {
                let counts: BTreeMap<_, _> = counts.into_iter().collect();
                let count =
                    |awaited: &Awaited| counts.get(awaited).copied().map(Availability::Elements);
                self.choose(&key, context, count, chosen);
                // The report has ended the watch. The next watch begins when the pops have ended.
                chosen.unfinished.push(key);
            }
            None if is_remote => {
                let wants = self.wants_at(now, &key);
                work.wants.extend(self.remote_keys.set_wants(&key, wants));
            }
            None => {
                // The key's slot may just have moved to this group: end any watch.
                work.wants.extend(self.remote_keys.set_wants(&key, Vec::new()));
                if context.store.has_cold() {
                    return self.examine_tiered(key, context, chosen, work);
                }
                let read = |command: &Command<'_>| context.read(command);
                self.choose(&key, context, |awaited| available(&key, awaited, &read), chosen);
            }
        }
    }

    /// Hands out the elements of a key that may be cold, or has a reader thread count them.
    fn examine_tiered(
        &mut self,
        key: Key,
        context: PopContext<'_>,
        chosen: &mut ChosenClients,
        work: &mut PopWork,
    ) {
        let PopContext { store, clock, .. } = context;
        let Some(queue) = self.queues.by_key().get(&key) else { return };
        // The in-memory stub of a cold list or sorted set knows its length, so only streams need
        // the disk. Their readers are at the front of the queue.
        let of_streams = queue.iter().take_while(|((is_pop, _), _)| !is_pop);
        let (readers, mut wanted): (Vec<BlockedId>, Vec<Awaited>) =
            of_streams.map(|((_, id), awaited)| (*id, awaited.clone())).unzip();
        wanted.dedup();
        let counted = match self.cold_counts.iter().position(|count| count.key == key) {
            Some(at) if !self.cold_counts[at].result.is_ready() => return,
            Some(at) => {
                let count = self.cold_counts.swap_remove(at);
                if !count.is_complete(store, clock, &wanted) {
                    chosen.unfinished.push(key.clone());
                }
                count.result.take()
            }
            None => cold::without_reads(|| cold_counts::count(store, clock, &key, &wanted)),
        };
        match counted {
            Some(Ok(counts)) => {
                let counts: BTreeMap<_, _> = counts.into_iter().collect();
                let count = |awaited: &Awaited| match awaited {
                    Awaited::Elements(_) => {
                        available(&key, awaited, &|command| context.read(command))
                    }
                    _ => counts.get(awaited).copied(),
                };
                self.choose(&key, context, count, chosen);
            }
            // The stream is damaged. Each client reads it by itself, and gets the error unless the
            // key is repaired.
            Some(Err(_)) => {
                let ids = readers.into_iter();
                chosen.denied.extend(ids.filter(|id| self.clients[id].request.is_none()));
            }
            None => {
                let (count, job) = ColdCount::begin(store, clock, &key, wanted);
                self.cold_counts.push(count);
                work.reads.push((Some(key), job));
            }
        }
    }

    /// The kinds of elements that the ready clients of a key await.
    fn wants_at(&self, now: Now, key: &Key) -> Wants {
        let mut wants = BTreeMap::new();
        for ((_, id), awaited) in self.queues.clients_of(key) {
            if !wants.contains_key(awaited) && self.clients[id].is_ready(now) {
                wants.insert(awaited.clone(), self.clients[id].since);
            }
        }
        wants.into_iter().collect()
    }

    /// Chooses the clients that get the elements of a key. `count` looks at the key as
    /// [`available`] does.
    fn choose(
        &mut self,
        key: &Key,
        context: PopContext<'_>,
        count: impl Fn(&Awaited) -> Option<Availability>,
        chosen: &mut ChosenClients,
    ) {
        // The owner of a remote key has applied the turns already.
        let (now, is_remote) = (context.now, context.is_remote(key));
        let turns = self.turns.as_ref().filter(|_| !is_remote);
        let is_own = |contender| contender == Contender::Own;
        let rivals_ahead =
            |queue| turns.map(|turns| turns.rivals_ahead(queue, is_own)).unwrap_or_default();
        // For each queue with rivals: the number of further clients to show to them.
        let mut to_show = BTreeMap::new();
        let has_yielded =
            self.queues.hand_out(key, now, count, rivals_ahead, |(_, id), awaited| {
                let client = &self.clients[&id];
                if !client.is_ready(now) {
                    return OfferResponse::Skip;
                }
                let (pop, is_forwarded) = (&client.pop, is_remote || context.must_forward(client));
                if !pop.is_permitted() {
                    chosen.denied.insert(id);
                    return OfferResponse::Skip;
                }
                if pop.only_reads() && !is_forwarded {
                    chosen.readers.insert(id);
                } else if !chosen.add(id, pop) {
                    chosen.unfinished.push(key.clone());
                    return OfferResponse::Stop;
                } else if is_forwarded {
                    chosen.forwarded.insert(id);
                } else if turns.is_some_and(|turns| turns.has_rivals(awaited.queue(key))) {
                    to_show.insert(awaited.clone(), SHOWN_MAX);
                }
                OfferResponse::Take(pop.count)
            });
        // A further pop would take the element that is left to another node.
        if !has_yielded {
            self.show_to_rivals(key, context, to_show, chosen);
        }
    }

    /// Chooses the clients whose first pop is due.
    fn choose_first_pops(&mut self, now: Now, chosen: &mut ChosenClients) {
        while let Some((_, id)) = self.first_pops.pop_front_if(|(at, _)| *at <= now) {
            let needs_pop =
                |client: &&BlockedClient<L>| client.needs_first_pop && client.request.is_none();
            let Some(client) = self.clients.get(&id).filter(needs_pop) else { continue };
            let is_reserved = |key| self.reservations.reserved_until(now, key).is_some();
            if !client.pop.is_permitted() {
                chosen.denied.insert(id);
                continue;
            }
            // Earlier clients of these keys are being served. This pop would overtake the clients
            // that are next.
            let is_early = !client.is_timed_out && client.pop.keys.iter().any(is_reserved);
            if !is_early && chosen.add(id, &client.pop) {
                chosen.forwarded.insert(id);
            } else {
                self.first_pops.push_back((now + FIRST_POP_AFTER, id));
            }
        }
    }

    /// Ends the waits that need no log, sends the forwarded pops, and proposes the batch.
    fn propose_pops(&mut self, context: PopContext<'_>, chosen: ChosenClients, work: &mut PopWork) {
        let ChosenClients { mut pops, forwarded, readers, denied, unfinished, .. } = chosen;
        self.ready_keys.extend(unfinished);
        // Permissions may have changed between two keys of a client. If a pop was chosen, the pop
        // counts.
        let denied = denied.into_iter().filter(|id| !pops.contains_key(id));
        denied.for_each(|id| self.settle(id, PopState::Denied));
        for id in readers.into_iter().filter(|id| !pops.contains_key(id)) {
            // The stream's entries may have gone since they were counted.
            match cold::without_reads(|| context.read(&self.clients[&id].pop.decoded())) {
                Some(Outcome::Nil) => {}
                Some(outcome) => self.settle(id, PopState::Popped(Ok(outcome))),
                None => self.settle(id, PopState::Denied),
            }
        }
        for (id, pop) in pops.extract_if(.., |id, _| forwarded.contains(id)) {
            self.reservations.reserve(context.now, &pop.keys);
            let under_way = PendingRequest::Pops([(id, Arc::clone(&pop))].into());
            let ticket = self.forward(&pop.command, under_way, work);
            self.clients.entry(id).and_modify(|client| client.request = Some(ticket));
        }
        if pops.is_empty() {
            return;
        }
        for id in pops.keys() {
            self.clients.entry(*id).and_modify(|client| client.request = Some(BATCH));
        }
        self.load_batch(context, context.batch_of(pops.values()), work);
        self.under_way.insert(BATCH, PendingRequest::Pops(pops));
    }

    /// Proposes the batch, or first has the reader threads load its cold values.
    fn load_batch(&mut self, context: PopContext<'_>, commands: Bytes, work: &mut PopWork) {
        self.loading = WriteLoads::plan(context.store, &commands);
        match &mut self.loading {
            Some(loads) => loads.skip_repair_wait(),
            None => work.requests.push((BATCH, Request::Write(commands))),
        }
        self.propose_loaded(context, work);
    }

    /// Proposes the batch once its cold values are loaded. A damaged value would block the log.
    fn propose_loaded(&mut self, context: PopContext<'_>, work: &mut PopWork) {
        let Some(loads) = &mut self.loading else { return };
        let mut submit = |job: ReaderJob| work.reads.push((None, job));
        let polled = loads.poll(
            context.now,
            context.store,
            &mut self.memory_place,
            context.waker,
            &mut submit,
        );
        if let Loading::Ready(commands) = polled {
            work.requests.push((BATCH, Request::Write(commands)));
            self.loaded = self.loading.take();
        }
    }

    /// Adds pops for clients that will get nothing, so that the log shows them to the other nodes.
    fn show_to_rivals(
        &self,
        key: &Key,
        context: PopContext<'_>,
        mut to_show: BTreeMap<Awaited, usize>,
        chosen: &mut ChosenClients,
    ) {
        for ((_, id), awaited) in self.queues.clients_of(key) {
            if to_show.is_empty() {
                return;
            }
            let client @ BlockedClient { pop, .. } = &self.clients[id];
            let Some(left) = to_show.get_mut(awaited) else { continue };
            let is_free = !chosen.pops.contains_key(id) && client.is_ready(context.now);
            if is_free && pop.is_permitted() && !context.must_forward(client) {
                *left = if chosen.add(*id, pop) { *left - 1 } else { 0 };
            }
            if *left == 0 {
                to_show.remove(awaited);
            }
        }
    }

    /// Ends the wait of a client without proposing a pop.
    fn settle(&mut self, id: BlockedId, end: PopState) {
        let Some(client) = self.clients.get_mut(&id) else { return };
        (client.end, client.needs_first_pop) = (Some(Box::new(end)), false);
        let pop = Arc::clone(&client.pop);
        self.settled.push(id);
        self.leave_queues(id, &pop);
    }

    /// The handles of the clients whose waits [`WaitingPops::next_work`] has ended without a pop.
    pub fn take_settled(&mut self) -> Vec<L>
    where
        L: Clone,
    {
        let settled = self.settled.drain(..).filter_map(|id| self.clients.get(&id));
        settled.map(|client| client.handle.clone()).collect()
    }
}
