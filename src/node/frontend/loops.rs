//! `--io poll`: the event loops. A few threads serve thousands of clients, without ever blocking on
//! one of them.
//!
//! A loop sleeps until clients have sent bytes or answers have come. Then it takes a *turn*: it
//! reads from all clients that are ready, submits their requests to the *core* (the node's Raft
//! state machine) in one batch, and writes the replies. The *coalescer*
//! (`service/batching/coalescer.rs`) makes that batch, together with the requests of the other
//! loops. A loop is woken once, however many answers come. A connection's *key* is its index in the
//! loop.
//!
//! A turn goes in phases, for a few dozen clients at a time: read from all, run the commands of
//! all, write to all. The kernel's code for a socket call is long, so commands that run between two
//! such calls find little of their own code in the processor's caches.
//!
//! Readiness is edge-triggered: the system reports only changes. So a connection remembers that
//! there may be more to read, and is registered only once.
//!
//! A *run* is a batch of one client's consecutive commands that needs one answer of the core. The
//! loop reads on and writes replies while runs of a client are in flight. If the other end closes
//! meanwhile, the requests that have arrived are still executed and answered, unless the client has
//! asked for `cancel-on-close` (`service/shell/cancellation.rs`).

mod arrivals;
mod closing;
mod writing;

use std::io::{self, ErrorKind};
use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use mio::event::Event;
use mio::net::TcpStream;
use mio::{Events, Poll, Registry, Token, Waker};
use nodesync_base::clock::Now;
use nodesync_base::values::cold;
use nodesync_client::tls::Wire;
use nodesync_protocol::READ_BYTES;
use nodesync_service::{
    Answer, ClientAnswer, Gathering, InFlight, Inbox, LoopClient, LoopTask, Next, RequestTag,
    SharedAnswer,
};
use slab::Slab;

use super::loop_socket::{Awaits, LoopSocket, SocketStage};
use super::view::{ClientView, TurnTime};
use super::watched::DeadlineChecks;
use crate::clients::lingering::LingerState;
use crate::clients::mailbox::{LoopMail, LoopMailbox};
use crate::clients::traffic::Traffic;
use crate::state::shared::Shared;
use crate::threading::mailbox::Mail;
use crate::threading::stop::Fatal;

/// The token of the waker. No connection has this token.
const WAKER: Token = Token(usize::MAX);

/// The most events that one call takes from the system.
const EVENTS: usize = 256;

/// From this many ready clients on, eventual reads (those that need no quorum) wait for the next
/// turn, which prefetches their keys.
const CROWD: usize = 8;

/// The most clients of one phase. The first client's reply waits for the commands of all others.
const PHASE_CLIENTS: usize = 32;

/// In one turn the core is asked at most this often.
const ASKS_MAX: usize = 4;

/// After this many received bytes, the core is asked before the turn ends. No limit counts the
/// copies of requests in the coalescer, but the core refuses those that do not fit.
const UNASKED_BYTES_MAX: usize = 2 << 20;

/// An event loop that does not serve yet.
pub struct PollLoop {
    pub(super) poll: Poll,
    pub(super) mailbox: Arc<LoopMailbox>,
}

impl PollLoop {
    /// Creates a loop and its mailbox.
    ///
    /// # Errors
    /// The system has no free file descriptors.
    pub fn new() -> io::Result<(PollLoop, Arc<LoopMailbox>)> {
        let poll = Poll::new()?;
        let mailbox = Arc::new(LoopMailbox::new(Waker::new(poll.registry(), WAKER)?));
        Ok((PollLoop { poll, mailbox: Arc::clone(&mailbox) }, mailbox))
    }

    /// Serves clients until the node stops.
    pub fn run(self, shared: &Arc<Shared>) {
        // All clients of the loop would wait for a value that this thread read from disk.
        let _rule = cold::forbid_reads();
        let PollLoop { mut poll, mailbox } = self;
        let number = shared.coalescer.lock().add_loop(Arc::clone(&mailbox) as Arc<dyn Inbox>);
        let traffic = shared.clients.traffic.add_loop();
        let mut serving = ServingLoop {
            shared,
            mailbox: &mailbox,
            traffic: &traffic,
            mail: LoopMail::default(),
            sockets: Slab::new(),
            number,
            ready: Vec::new(),
            served: Vec::new(),
            filled: Vec::new(),
            answered: Vec::new(),
            removed_adopted: Vec::new(),
            unasked_bytes: 0,
            gathering: Gathering::default(),
            watched: DeadlineChecks::new(),
            turn: TurnTime::begin(shared),
        };
        let mut events = Events::with_capacity(EVENTS);
        while !shared.stop.is_set() {
            match poll.poll(&mut events, serving.timeout()) {
                // Without readiness, this loop can serve no client any more.
                Err(error) if error.kind() != ErrorKind::Interrupted => {
                    shared.stop.fail(Fatal::Io(format!("cannot wait for clients: {error}")));
                    break;
                }
                _ => {}
            }
            mailbox.take(&mut serving.mail);
            serving.begin_turn(poll.registry());
            events.iter().for_each(|event| serving.note(event));
            serving.check_watched();
            serving.serve(poll.registry());
            serving.close_adopted(poll.registry());
            // Wake the threads for the Lua scripts and background reads of this turn, once for all.
            shared.scripts.call();
            shared.readers.call();
        }
        mailbox.close();
        // Dropping the mail closes the connections that were on their way to this loop.
        mailbox.take(&mut LoopMail::default());
        serving.end();
    }
}

/// What a client does once its output is written.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AfterWrite {
    /// The connection continues to execute commands.
    GoOn,
    /// The client waits for more bytes.
    Read,
    /// The client waits for its runs in flight.
    AwaitRuns,
    Close,
}

/// An event loop that is serving, with its connections and its work lists.
struct ServingLoop<'a> {
    shared: &'a Arc<Shared>,
    mailbox: &'a Arc<LoopMailbox>,
    traffic: &'a Traffic,
    mail: LoopMail,
    sockets: Slab<LoopSocket>,
    /// The loop's number in the coalescer.
    number: usize,
    /// Connections that may have bytes to read in the next turn.
    ready: Vec<usize>,
    /// An empty list, kept to reuse the memory of the latest turn's `ready`.
    served: Vec<usize>,
    /// Clients that have got bytes or answers, and whose commands run in the next phase.
    filled: Vec<usize>,
    /// Clients whose replies are written in the next phase, and what each does afterwards.
    answered: Vec<(usize, AfterWrite)>,
    /// The sockets of adopted connections that were removed in this turn.
    removed_adopted: Vec<TcpStream>,
    /// An upper bound of the long input that connections have taken since the core was last asked.
    unasked_bytes: usize,
    gathering: Gathering,
    watched: DeadlineChecks,
    turn: TurnTime,
}

impl ServingLoop<'_> {
    /// The client with this key, as the coalescer knows it.
    fn client(&self, key: usize) -> LoopClient {
        LoopClient { io_loop: self.number, key }
    }

    /// The longest time to sleep.
    fn timeout(&self) -> Option<Duration> {
        let task = self.shared.coalescer.lock().next_for(self.number, self.turn.now);
        let deadline = match task {
            // Check `may_sleep` last: it tells other threads that the loop sleeps.
            LoopTask::Sleep(until) if self.ready.is_empty() && self.mailbox.may_sleep() => until,
            _ => return Some(Duration::ZERO),
        };
        let deadline = deadline.map(|at| self.shared.clock.instant(at));
        let next = deadline.into_iter().chain(self.watched.check_at()).min()?;
        // epoll_wait takes whole milliseconds and rounds down. Without one more, the loop would
        // wake too early many times in a row.
        Some(next.saturating_duration_since(Instant::now()) + Duration::from_millis(1))
    }

    /// Reads the clocks, and serves the mail that was taken from the mailbox.
    fn begin_turn(&mut self, registry: &Registry) {
        self.turn = TurnTime::begin(self.shared);
        if self.mail.has_news_of_clients() {
            self.take_news_of_clients(registry);
        }
        if !self.mail.answers.is_empty() {
            self.take_answers();
        }
    }

    fn take_answers(&mut self) {
        let mut answers = mem::take(&mut self.mail.answers);
        for (ticket, answer) in answers.drain(..) {
            let answer = self.shared.coalescer.lock().answered(self.number, ticket, answer);
            // `None`: the request was cancelled, and its clients already have their replies.
            if let Some(answer) = answer {
                self.settle(answer);
            }
        }
        self.mail.answers = answers; // Reuse the memory for the next mail.
    }

    /// Handles all mail except the answers to coalesced requests. Most turns have no such mail.
    fn take_news_of_clients(&mut self, registry: &Registry) {
        let evicted = mem::take(&mut self.mail.evicted);
        self.close_evicted(evicted);
        if mem::take(&mut self.mail.must_trim) {
            self.trim_idle();
        }
        for new_socket in mem::take(&mut self.mail.new_sockets) {
            self.take(registry, new_socket);
        }
        for eviction in mem::take(&mut self.mail.evictions) {
            self.evict(registry, &eviction);
        }
        for moved in mem::take(&mut self.mail.moved) {
            self.adopt(registry, moved);
        }
        for (id, tag, answer) in mem::take(&mut self.mail.relayed) {
            self.take_relayed(id, tag, answer);
        }
        let mut told = mem::take(&mut self.mail.told);
        for (key, id) in told.drain(..) {
            self.tell(key, id);
        }
        self.write_answered();
        self.mail.told = told;
    }

    /// Frees the buffers that clients have kept because they became idle before memory was tight.
    fn trim_idle(&mut self) {
        for (_, socket) in &mut self.sockets {
            if let SocketStage::Client(client) = &mut socket.stage
                && matches!(client.awaits, Awaits::Bytes)
            {
                client.charge.rest(&mut client.connection);
            }
        }
    }

    /// Takes the answer to a request that was in flight when its client moved here from a thread.
    fn take_relayed(&mut self, id: u64, tag: RequestTag, mut answer: Answer) {
        let Some(key) = self.shared.clients.get(id).and_then(|client| client.key_in_loop()) else {
            return;
        };
        if matches!(self.sockets[key].stage, SocketStage::Client(_)) {
            self.complete(key, tag, answer.for_one_client());
            self.run_filled();
        }
    }

    /// Wakes a client for push messages, the result of a script, or the event that it waits for.
    fn tell(&mut self, key: usize, id: u64) {
        let Some(socket) = self.sockets.get_mut(key) else { return };
        socket.unpark_if(id, &self.shared.clients);
        let SocketStage::Client(client) = &mut socket.stage else { return };
        match client.awaits {
            _ if client.client.id != id => {}
            Awaits::Bytes | Awaits::Runs | Awaits::Event(_) | Awaits::Element(_) => {
                if socket.has_left_while_blocked() {
                    return self.remove(key);
                }
                self.resume_in_phase(key);
            }
            // The results of the client's scripts count as its memory while it does not read.
            Awaits::Writable { .. } => {
                let (shared, turn) = (self.shared, self.turn);
                client.connection.take_job_ends(&ClientView {
                    shared,
                    client: &client.client,
                    turn,
                });
                let is_over = client.charge.update(&mut client.connection, true);
                self.evict_excess(is_over);
            }
            // Any other client finds the news when it continues.
            _ => {}
        }
    }

    /// Records a readiness event for a connection.
    fn note(&mut self, event: &Event) {
        let key = event.token().0;
        // The event belongs to the waker, or to a connection that was removed in this turn.
        let Some(socket) = self.sockets.get_mut(key) else { return };
        let has_ended = socket.note(event);
        match &socket.stage {
            SocketStage::Client(client) => match client.awaits {
                Awaits::Writable { is_closing, .. } if has_ended || event.is_writable() => {
                    self.write_on(key, is_closing);
                }
                Awaits::BytesOrWritable { .. } if has_ended || event.is_writable() => {
                    self.write_on(key, false);
                }
                // A blocked client has left, so nobody would read its element.
                Awaits::Element(_) if has_ended => self.remove(key),
                Awaits::BytesOrWritable { .. } | Awaits::Writable { is_closing: true, .. }
                    if socket.is_readable =>
                {
                    self.ready.push(key);
                }
                Awaits::Bytes | Awaits::BytesUntil(_) | Awaits::Runs if socket.is_readable => {
                    self.ready.push(key);
                }
                // Any other client reads later: `is_readable` remembers this edge.
                _ => {}
            },
            SocketStage::Parked(_) if has_ended => self.remove(key),
            SocketStage::New(_) | SocketStage::Lingering(_) if socket.is_readable => {
                self.ready.push(key)
            }
            SocketStage::New(_) | SocketStage::Parked(_) | SocketStage::Lingering(_) => {}
        }
    }

    /// One turn: reads once from each client that is ready, and passes their requests to the core.
    fn serve(&mut self, registry: &Registry) {
        self.turn.has_crowd = self.ready.len() >= CROWD;
        if self.turn.has_crowd {
            self.prefetch(self.ready.iter().copied());
        }
        let mut ready = mem::replace(&mut self.ready, mem::take(&mut self.served));
        for key in ready.drain(..) {
            let Some(socket) = self.sockets.get_mut(key) else { continue };
            match &socket.stage {
                SocketStage::New(_) => self.identify(registry, key),
                SocketStage::Client(client) => match client.awaits {
                    Awaits::Turn => self.resume_in_phase(key),
                    Awaits::Writable { is_closing: true, .. } => self.drop_input(key),
                    _ => self.read(registry, key),
                },
                SocketStage::Parked(_) => {}
                SocketStage::Lingering(_) => match socket.linger_on() {
                    LingerState::Readable => self.ready.push(key),
                    LingerState::Silent => {}
                    LingerState::Over => self.remove(key),
                },
            }
        }
        self.served = ready;
        self.run_filled();
        self.shared.core.cancel_overdue(&self.shared.coalescer, self.turn.now);
        // Poll again before submitting, as long as each poll brings more clients into the batch.
        if self.due_clients().is_none_or(|clients| self.gathering.goes_on(clients)) {
            return;
        }
        // Some answers come at once, and their clients may ask for more. The bound lets mail and
        // new bytes be served in between.
        for _ in 0..ASKS_MAX {
            self.ask_core(registry);
            if self.due_clients().is_none() {
                return;
            }
        }
    }

    /// The number of clients whose requests are not sent yet. `None` if no request is due.
    fn due_clients(&self) -> Option<usize> {
        let coalescer = self.shared.coalescer.lock();
        coalescer.is_due(self.turn.now).then(|| coalescer.gathered())
    }

    /// Passes the requests that are due to the core, and takes the answers that come at once.
    fn ask_core(&mut self, registry: &Registry) {
        self.shared.core.ask_coalesced(&self.shared.coalescer);
        self.unasked_bytes = 0;
        self.mailbox.take(&mut self.mail);
        if self.mail.has_work() {
            self.begin_turn(registry);
        }
    }

    /// Reads once from a client, if the client waits for bytes.
    fn read(&mut self, registry: &Registry, key: usize) {
        let Some(socket) = self.sockets.get_mut(key) else { return };
        let SocketStage::Client(client) = &mut socket.stage else { return };
        let Some(len_max) = client.read_len_max() else { return };
        let awaits_runs = matches!(client.awaits, Awaits::Runs);
        let space = client.connection.space();
        let len_max = len_max.min(space.len());
        match Wire::new(&socket.stream, &mut socket.tls).read_arrived(&mut space[..len_max]) {
            // Finish the runs in flight first. The next read, after their replies, finds the end
            // again.
            Ok((0, _)) if awaits_runs => client.has_input_ended = true,
            Ok((0, _)) if client.connection.end_input() => {
                socket.is_readable = false;
                self.resume(key);
            }
            Ok((0, _)) => self.remove(key),
            Ok((len, may_have_more)) => {
                // The system will report new bytes, but it reports the end of the stream only once.
                socket.is_readable = may_have_more || socket.has_hung_up;
                client.connection.filled(len);
                client.client.add_received(len);
                self.traffic.add_input(len);
                client.client.rests.store(false, Ordering::Relaxed);
                if client.busy.is_none() {
                    client.busy = Some(self.shared.clients.busy());
                }
                let is_blocked = matches!(client.awaits, Awaits::BytesOrWritable { .. });
                client.awaits = Awaits::Phase;
                self.filled.push(key);
                if client.connection.input_len() >= READ_BYTES {
                    self.run_long_input(registry, key, is_blocked);
                } else if self.filled.len() >= PHASE_CLIENTS {
                    self.run_filled();
                }
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => socket.is_readable = false,
            Err(error) if error.kind() == ErrorKind::Interrupted => self.ready.push(key),
            Err(_) if awaits_runs => client.has_input_ended = true,
            Err(error) => {
                log::debug!(target: "NodeSync", "Client {}: {error}", socket.address);
                self.remove(key);
            }
        }
    }

    /// Runs a client whose input may have made its buffer larger. `is_blocked` is true if the
    /// client has unwritten replies.
    fn run_long_input(&mut self, registry: &Registry, key: usize, is_blocked: bool) {
        let Some(socket) = self.sockets.get_mut(key) else { return };
        let SocketStage::Client(client) = &mut socket.stage else { return };
        self.unasked_bytes += client.connection.input_len();
        // Count the buffer at once: the client may keep it through a wait for memory or for an
        // answer.
        let is_over = client.charge.update(&mut client.connection, is_blocked);
        let has_evicted = self.shared.clients.relieve_process();
        self.evict_excess(is_over || has_evicted);
        self.run_filled();
        if self.unasked_bytes >= UNASKED_BYTES_MAX {
            self.ask_core(registry);
        }
    }

    /// Runs the commands of the clients that have got bytes or answers, and writes their replies.
    fn run_filled(&mut self) {
        let mut filled = mem::take(&mut self.filled);
        filled.drain(..).for_each(|key| self.resume_in_phase(key));
        self.filled = filled;
        // Start the staged disk reads first, so that the disk works while the loop writes.
        self.shared.readers.call();
        self.write_answered();
    }

    /// Runs a client's commands, and writes its output, until the client must wait.
    fn resume(&mut self, key: usize) {
        if let Some(then) = self.run_connection(key) {
            self.write_and_resume(key, then);
        }
    }

    /// Like [`resume`](Self::resume), but the last replies wait for
    /// [`write_answered`](Self::write_answered).
    fn resume_in_phase(&mut self, key: usize) {
        match self.run_connection(key) {
            Some(then @ (AfterWrite::Read | AfterWrite::AwaitRuns)) => {
                self.answered.push((key, then));
                if self.answered.len() >= PHASE_CLIENTS {
                    self.write_answered();
                }
            }
            Some(then) => self.write_and_resume(key, then),
            None => {}
        }
    }

    /// Runs a client's commands until its output must be written. `None` if the client waits
    /// instead.
    fn run_connection(&mut self, key: usize) -> Option<AfterWrite> {
        let (coalescer, id) = (&self.shared.coalescer, self.client(key));
        loop {
            let socket = self.sockets.get_mut(key)?;
            let SocketStage::Client(client) = &mut socket.stage else { return None };
            let view = ClientView { shared: self.shared, client: &client.client, turn: self.turn };
            let next = client.connection.next_overlapping(&view, &|| coalescer.lock(), id);
            // Do this before anything that waits: an unauthenticated connection may be closed at
            // any time.
            socket.login_guard.take_if(|guard| guard.follow_client(client.connection.profile()));
            let is_cancellable = client.connection.profile().cancels_on_close;
            match next {
                _ if is_cancellable && client.client.watch_socket(&socket.stream).is_err() => {
                    self.remove(key);
                }
                Next::Ask(request) => {
                    let requester = client.connection.requester(id);
                    let token = is_cancellable.then(|| Arc::clone(&client.client) as _);
                    coalescer.lock().add_cancellable(requester, request, token);
                    client.requests += 1;
                    let connection = &mut client.connection;
                    if connection.has_later_requests() || !connection.output().is_empty() {
                        continue;
                    }
                    self.await_answers(key);
                }
                Next::Read if client.connection.in_flight() == InFlight::Exclusive => {
                    self.await_answers(key);
                }
                Next::Wait(until) if !client.must_push() => {
                    client.publish(self.turn.instant);
                    let until = self.shared.clock.instant(until);
                    client.awaits = Awaits::Event(until);
                    self.watched.watch_until(key, until);
                }
                Next::WaitWhileOpen(_) if socket.has_hung_up => self.remove(key),
                Next::WaitWhileOpen(until) if !client.client.pushes.are_waiting() => {
                    self.await_element(key, until);
                }
                Next::Yield => {
                    client.awaits = Awaits::Turn;
                    self.ready.push(key);
                }
                Next::Delay(delay) => {
                    // A stop does not wait for a client with a wrong password.
                    client.busy = None;
                    let until = Instant::now() + delay;
                    client.awaits = Awaits::Delay(until);
                    self.watched.watch_until(key, until);
                }
                Next::ReadFor(_) if !client.charge.may_read_ahead(&mut client.connection) => {
                    continue;
                }
                Next::ReadFor(time) => {
                    let until = Instant::now() + time;
                    client.awaits = Awaits::BytesUntil(until);
                    if socket.is_readable {
                        self.ready.push(key);
                    }
                    self.watched.watch_until(key, until);
                }
                // A client that waits for an event gets its messages first.
                Next::Wait(_) | Next::WaitWhileOpen(_) | Next::Flush => {
                    return Some(AfterWrite::GoOn);
                }
                Next::Read => {
                    client.connection.rest(&view);
                    client.awaits = Awaits::Phase;
                    let is_idle = client.connection.in_flight() == InFlight::Nothing;
                    return Some(if is_idle { AfterWrite::Read } else { AfterWrite::AwaitRuns });
                }
                Next::Close => return Some(AfterWrite::Close),
            }
            return None;
        }
    }

    /// Lets a client wait for its requests in flight.
    fn await_answers(&mut self, key: usize) {
        let Some(socket) = self.sockets.get_mut(key) else { return };
        let SocketStage::Client(client) = &mut socket.stage else { return };
        if client.connection.in_flight() == InFlight::Exclusive {
            return client.awaits = Awaits::Answer;
        }
        client.awaits = Awaits::Runs;
        if socket.is_readable {
            self.ready.push(key);
        }
        // Update the client's memory here: a connection that is never idle would never be counted.
        if client.connection.has_later_runs() {
            let is_over = client.charge.update(&mut client.connection, true);
            self.evict_excess(is_over);
        }
    }

    /// Lets a client wait for an element of the keys that it is blocked on.
    fn await_element(&mut self, key: usize, until: Option<Now>) {
        let Some(socket) = self.sockets.get_mut(key) else { return };
        let SocketStage::Client(client) = &mut socket.stage else { return };
        client.publish(self.turn.instant);
        // A stop does not wait for a blocked client.
        client.busy = None;
        let until = until.map(|until| self.shared.clock.instant(until));
        client.awaits = Awaits::Element(until);
        socket.park(&self.shared.clients.memory);
        if let SocketStage::Client(client) = &mut socket.stage {
            client.charge.pause(&mut client.connection, false);
        }
        until.iter().for_each(|until| self.watched.watch_until(key, *until));
        self.evict_excess(self.shared.clients.memory.is_over());
    }

    /// Gives each client its part of an answer, and lets the client continue.
    fn settle(&mut self, answer: SharedAnswer) {
        if matches!(answer.answer(), Answer::MayRead) {
            self.prefetch(answer.requesters().iter().map(|requester| requester.client.key));
        }
        let requesters =
            answer.split(|requester, own| self.complete(requester.client.key, requester.tag, own));
        self.run_filled();
        self.shared.coalescer.lock().reuse(requesters);
    }

    /// Brings the keys that these clients are about to read into the processor's cache.
    fn prefetch(&self, clients: impl Iterator<Item = usize>) {
        let reads = clients.filter_map(|key| match &self.sockets.get(key)?.stage {
            SocketStage::Client(client) => client.connection.short_reads(),
            SocketStage::New(_) | SocketStage::Parked(_) | SocketStage::Lingering(_) => None,
        });
        self.shared.store.prefetcher().prefetch_commands(reads);
    }

    /// Gives a client an answer. [`run_filled`](Self::run_filled) must follow.
    fn complete(&mut self, key: usize, tag: RequestTag, answer: ClientAnswer<'_>) {
        let Some(socket) = self.sockets.get_mut(key) else { return };
        let SocketStage::Client(client) = &mut socket.stage else { return };
        let view = ClientView { shared: self.shared, client: &client.client, turn: self.turn };
        client.requests -= 1;
        client.connection.complete_tagged(&view, tag, answer);
        match client.awaits {
            _ if client.client.is_evicted() => self.remove(key),
            Awaits::Answer | Awaits::Runs if client.requests == 0 => self.resume_in_phase(key),
            // The same answer may hold further runs of this client: one write takes all replies.
            Awaits::Answer | Awaits::Runs => {
                client.awaits = Awaits::Phase;
                self.filled.push(key);
            }
            Awaits::Writable { .. } => {
                let is_over = client.charge.update(&mut client.connection, true);
                self.evict_excess(is_over);
            }
            // Any other client finds the answer when it continues.
            _ => {}
        }
    }

    /// Checks the deadlines of connections.
    fn check_watched(&mut self) {
        let now = self.turn.instant;
        let unread_max = self.shared.clients.memory.unread_max();
        for key in self.watched.take_due(now) {
            let Some(socket) = self.sockets.get_mut(key) else { continue };
            if socket.is_stuck(now, unread_max) {
                self.resume(key);
                continue;
            }
            if let SocketStage::Parked(parked) = &socket.stage {
                match parked.until {
                    Some(until) if until <= now => socket.unpark(&self.shared.clients),
                    Some(until) => self.watched.watch_until(key, until),
                    None => {}
                }
            }
            if let SocketStage::Client(client) = &socket.stage {
                let until = match client.awaits {
                    Awaits::Event(until) | Awaits::Delay(until) | Awaits::BytesUntil(until) => {
                        Some(until)
                    }
                    Awaits::Element(until) => until,
                    _ => None,
                };
                // The client has not paused if its bytes came while this loop was busy.
                let has_bytes =
                    socket.is_readable && matches!(client.awaits, Awaits::BytesUntil(_));
                match until {
                    Some(until) if until <= now && !has_bytes => {
                        self.resume(key);
                        continue;
                    }
                    Some(until) => self.watched.watch_until(key, until),
                    None => {}
                }
            }
            match socket.close_at() {
                Some(at) if at <= now => self.time_out(key),
                Some(_) => self.watched.watch(key),
                None => {}
            }
        }
    }
}
