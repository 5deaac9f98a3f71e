//! `--io poll`: a few loops, each of which serves many clients through readiness.
//!
//! A loop sleeps until clients have sent bytes or answers have come. It reads from all clients that
//! are ready, asks the core once for all their requests (`service/coalescer.rs`), and writes the
//! replies. It is woken once, however many answers come.
//!
//! A turn goes in phases, for a few dozen clients at a time: read from all, run all drivers, write
//! to all. The kernel's code for a socket call is long, so a driver that runs between two such
//! calls finds little of its own code in the processor's caches.
//!
//! Readiness is edge-triggered: the system reports only changes. So a connection remembers that
//! there may be more to read, and is registered only once.
//!
//! While a client does not read its replies, the loop normally reads no more of its requests. But
//! some clients send a whole pipeline before they read, and both sides would wait for ever. So if
//! the client has taken nothing for [`STUCK_AFTER`](super::connection::STUCK_AFTER) and has sent
//! more, the loop continues and keeps the replies, up to a share of the memory for clients
//! ([`unread_max`](crate::node::clients::memory::ClientMemory::unread_max)).
//!
//! The loop reads on and writes replies while runs of a client are in flight. If the other end
//! closes meanwhile, the requests that have arrived are still executed and answered.

use std::io::{self, ErrorKind};
use std::mem;
use std::net::{IpAddr, Shutdown};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use mio::event::Event;
use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Registry, Token, Waker};
use slab::Slab;

use super::conn::{Awaits, Conn, ConnClient, Flushed, Stage, Unread};
use super::connection::{Caller, FIRST_BYTE_TIMEOUT, caller, leave, speaks_first};
use super::view::{ClientView, TurnTime};
use super::watched::Watched;
use crate::clock::Now;
use crate::node::clients::lingering::{Lingering, Lingers};
use crate::node::clients::mailbox::{Eviction, LoopMail, LoopMailbox, MovedClient, NewConnection};
use crate::node::clients::strangers::{Place, Stranger, TOO_MANY_CLIENTS};
use crate::node::state::admission::{admit, is_crowded, is_strange};
use crate::node::state::shared::Shared;
use crate::node::threading::stop::Fatal;
use crate::protocol::READ_BYTES;
use crate::service::{
    Answer, ClientAnswer, Coalescer, Gathering, InFlight, Inbox, Next, RequestTag, SharedAnswer,
};
use crate::tls::{Tls, Wire};

/// The token of the waker. No connection has it.
const WAKER: Token = Token(usize::MAX);

/// The most events that one call takes from the system.
const EVENTS: usize = 256;

/// From this many ready clients on, eventual reads wait for the next turn, and for its prefetch.
const CROWD: usize = 8;

/// The most clients of one phase. The first one's reply waits for the drivers of all others.
const PHASE_CLIENTS: usize = 32;

/// In one turn the core is asked at most this often.
const ASKS_MAX: usize = 4;

/// After this many received bytes, the core is asked before the turn ends. No limit counts the
/// copies of requests in the coalescer, but the core refuses those that do not fit.
const UNASKED_BYTES_MAX: usize = 2 << 20;

/// The most reads from a stranger before it is closed.
const EVICTED_READS: usize = 16;

/// The number of full outputs, 64 KB each, that a client may get in one turn.
const FLUSHES_MAX: u32 = 8;

/// A loop that does not serve yet.
pub struct PollLoop {
    pub(super) poll: Poll,
    pub(super) mailbox: Arc<LoopMailbox>,
}

impl PollLoop {
    /// Creates a loop and its mailbox.
    ///
    /// # Errors
    /// The system has no descriptors for them.
    pub fn new() -> io::Result<(PollLoop, Arc<LoopMailbox>)> {
        let poll = Poll::new()?;
        let mailbox = Arc::new(LoopMailbox::new(Waker::new(poll.registry(), WAKER)?));
        Ok((PollLoop { poll, mailbox: Arc::clone(&mailbox) }, mailbox))
    }

    /// Serves clients until the node stops.
    pub fn run(self, shared: &Arc<Shared>) {
        let PollLoop { mut poll, mailbox } = self;
        let inbox = Arc::clone(&mailbox) as Arc<dyn Inbox>;
        let (timeout, limits) = (shared.config.request_timeout, &shared.server_info.limits);
        let coalescer = Coalescer::new(inbox, timeout, limits);
        let mut serving = ServingLoop {
            shared,
            mailbox: &mailbox,
            mail: LoopMail::default(),
            conns: Slab::new(),
            coalescer,
            ready: Vec::new(),
            served: Vec::new(),
            filled: Vec::new(),
            answered: Vec::new(),
            unasked_bytes: 0,
            gathering: Gathering::default(),
            watched: Watched::new(),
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
            serving.take_mail(poll.registry());
            events.iter().for_each(|event| serving.note(event));
            serving.check_watched();
            serving.serve(poll.registry());
            shared.scripts.call();
        }
        mailbox.close();
        // Dropping the mail closes the connections that were on their way to this loop.
        mailbox.take(&mut LoopMail::default());
        serving.end();
    }
}

/// Registers a connection of a loop as a stranger.
fn stranger(shared: &Shared, mailbox: &Arc<LoopMailbox>, key: usize, address: IpAddr) -> Stranger {
    let place = Place::Loop { mailbox: Arc::clone(mailbox), key };
    shared.strangers.take_in(Instant::now(), address, place)
}

/// What a client does once its output is written.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AfterWrite {
    /// Its driver continues.
    GoOn,
    /// It waits for more bytes.
    Read,
    /// It waits for its runs in flight.
    AwaitRuns,
    Close,
}

/// A loop that serves.
struct ServingLoop<'a> {
    shared: &'a Arc<Shared>,
    mailbox: &'a Arc<LoopMailbox>,
    mail: LoopMail,
    conns: Slab<Conn>,
    coalescer: Coalescer,
    /// Connections that may have bytes to read in the next turn.
    ready: Vec<usize>,
    /// Empty: the memory of the latest turn's `ready`.
    served: Vec<usize>,
    /// Clients that have got bytes or answers, and whose drivers run in the next phase.
    filled: Vec<usize>,
    /// Clients that wait once their replies are written, in the next phase.
    answered: Vec<(usize, AfterWrite)>,
    /// An upper bound of the long input that drivers have taken since the core was last asked.
    unasked_bytes: usize,
    gathering: Gathering,
    watched: Watched,
    turn: TurnTime,
}

impl ServingLoop<'_> {
    /// The longest time to sleep.
    fn timeout(&self) -> Option<Duration> {
        // Check `may_sleep` last: it tells other threads that the loop sleeps.
        let has_work = !self.ready.is_empty() || self.coalescer.is_due(self.turn.now);
        if has_work || !self.mailbox.may_sleep() {
            return Some(Duration::ZERO);
        }
        let deadline = self.coalescer.deadline().map(|at| self.shared.clock.instant(at));
        let next = deadline.into_iter().chain(self.watched.check_at()).min()?;
        // epoll_wait takes whole milliseconds and rounds down. Without one more, the loop would
        // wake too early many times in a row.
        Some(next.saturating_duration_since(Instant::now()) + Duration::from_millis(1))
    }

    /// Takes connections and answers that other threads have put into the mailbox.
    fn take_mail(&mut self, registry: &Registry) {
        self.turn = TurnTime::begin(self.shared);
        self.mailbox.take(&mut self.mail);
        let evicted = mem::take(&mut self.mail.evicted);
        self.close_evicted(evicted);
        for connection in mem::take(&mut self.mail.connections) {
            self.take(registry, connection);
        }
        for eviction in mem::take(&mut self.mail.evictions) {
            self.evict(&eviction);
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
        let mut answers = mem::take(&mut self.mail.answers);
        for (ticket, answer) in answers.drain(..) {
            // `None`: the request was cancelled, and its clients already have their replies.
            if let Some(answer) = self.coalescer.answered(ticket, answer) {
                self.settle(answer);
            }
        }
        self.mail.answers = answers; // Reuse the memory for the next mail.
    }

    /// Adds a new connection.
    fn take(&mut self, registry: &Registry, connection: NewConnection) {
        let NewConnection { stream, tls, address, counted } = connection;
        let is_crowded = is_crowded(self.shared);
        let until = is_crowded.then(|| Instant::now() + FIRST_BYTE_TIMEOUT);
        let mut stream = TcpStream::from_std(stream);
        let entry = self.conns.vacant_entry();
        let (key, both) = (entry.key(), Interest::READABLE | Interest::WRITABLE);
        if let Err(error) = registry.register(&mut stream, Token(key), both) {
            self.shared.log_limiter.warn(&format!("Cannot serve {}: {error}", address.ip()));
            return;
        }
        let conn = entry.insert(Conn::new(stream, tls, address, counted, until));
        if is_strange(self.shared) {
            conn.stranger = Some(stranger(self.shared, self.mailbox, key, address.ip()));
        }
        if is_crowded {
            self.watched.watch(key);
        }
    }

    /// Adds a client that a thread has served until now.
    fn adopt(&mut self, registry: &Registry, moved: MovedClient) {
        let MovedClient { connection, id, driver, is_stranger, request } = moved;
        let client = self.shared.clients.get(id).expect("only its front end removes a client");
        let NewConnection { stream, tls, address, counted } = connection;
        let mut stream = TcpStream::from_std(stream);
        let entry = self.conns.vacant_entry();
        let (key, both) = (entry.key(), Interest::READABLE | Interest::WRITABLE);
        let mut client = ConnClient::new(&self.shared.clients.memory, client, driver);
        if let Err(error) = registry.register(&mut stream, Token(key), both) {
            self.shared.log_limiter.warn(&format!("Cannot serve {}: {error}", address.ip()));
            return leave(self.shared, &client.client, &mut client.driver);
        }
        client.client.set_place(self.mailbox, key);
        if let Some(request) = request {
            self.coalescer.adopt(key, request);
            client.requests = 1;
        }
        // A stop must wait for the replies that it may still have.
        client.busy = Some(self.shared.clients.busy());
        let conn = entry.insert(Conn::new(stream, tls, address, counted, None));
        if is_stranger {
            // Its time for AUTH still counts from its arrival.
            let place = Place::Loop { mailbox: Arc::clone(self.mailbox), key };
            let stranger = self.shared.strangers.take_in(client.client.since, address.ip(), place);
            stranger.set_is_client(true);
            conn.stranger = Some(stranger);
        }
        conn.stage = Stage::Client(Box::new(client));
        // The system does not report bytes that TLS has decrypted already.
        conn.is_readable = true;
        if conn.has_left_while_blocked() {
            return self.remove(key);
        }
        self.resume(key);
    }

    /// Takes the answer to the request with which a client has left its thread.
    fn take_relayed(&mut self, id: u64, tag: RequestTag, mut answer: Answer) {
        let is_client =
            |conn: &Conn| matches!(&conn.stage, Stage::Client(it) if it.client.id == id);
        if let Some((key, _)) = self.conns.iter().find(|(_, conn)| is_client(conn)) {
            self.complete(key, tag, answer.for_one_client());
            self.run_filled();
        }
    }

    /// There is news for a client: messages, the end of a job, or the event that it waits for.
    fn tell(&mut self, key: usize, id: u64) {
        let Some(conn) = self.conns.get_mut(key) else { return };
        let Stage::Client(client) = &mut conn.stage else { return };
        match client.awaits {
            _ if client.client.id != id => {}
            Awaits::Bytes | Awaits::Runs | Awaits::Event(_) | Awaits::Element(_) => {
                if conn.has_left_while_blocked() {
                    return self.remove(key);
                }
                self.resume_in_phase(key);
            }
            // The replies of its jobs count as its memory while it does not read.
            Awaits::Room { .. } => {
                let (shared, turn) = (self.shared, self.turn);
                client.driver.take_job_ends(&ClientView { shared, client: &client.client, turn });
                let is_over = client.charge.update(&mut client.driver, true);
                self.make_room(is_over);
            }
            // Any other client finds the news when it continues.
            _ => {}
        }
    }

    /// Closes a stranger and tells it why. There is no time to linger, because its place is needed.
    /// But its input is read: unread bytes would turn the end into a reset, which loses the reason.
    fn evict(&mut self, eviction: &Eviction) {
        let Some(conn) = self.conns.get_mut(eviction.key) else { return };
        if conn.stranger.as_ref().is_some_and(|stranger| stranger.number == eviction.number) {
            let mut lingering = Lingering::begin();
            let mut drop_more = || lingering.read_on(&mut conn.stream) == Lingers::Readable;
            let _ = (0..EVICTED_READS).all(|_| drop_more());
            self.dismiss(eviction.key, eviction.reason);
        }
    }

    /// Tells the other end why it is closed, if it can read clear text.
    fn dismiss(&mut self, key: usize, reason: &[u8]) {
        let Some(conn) = self.conns.get_mut(key) else { return };
        let is_silent = matches!(conn.stage, Stage::New(_)) && conn.tls.is_none();
        if !is_silent || speaks_first(self.shared) {
            Wire::new(&conn.stream, &mut conn.tls).end_with(reason);
        }
        self.remove(key);
    }

    /// Records an event of the system for a connection.
    fn note(&mut self, event: &Event) {
        let key = event.token().0;
        // The event belongs to the waker, or to a connection that was removed in this turn.
        let Some(conn) = self.conns.get_mut(key) else { return };
        let has_ended = conn.note(event);
        match &conn.stage {
            Stage::Client(client) => match client.awaits {
                Awaits::Room { is_closing, .. } if has_ended || event.is_writable() => {
                    self.write_on(key, is_closing);
                }
                Awaits::BytesOrRoom { .. } if has_ended || event.is_writable() => {
                    self.write_on(key, false);
                }
                // Nobody would read the element.
                Awaits::Element(_) if has_ended => self.remove(key),
                Awaits::BytesOrRoom { .. } | Awaits::Room { is_closing: true, .. }
                    if conn.is_readable =>
                {
                    self.ready.push(key);
                }
                Awaits::Bytes | Awaits::BytesUntil(_) | Awaits::Runs if conn.is_readable => {
                    self.ready.push(key);
                }
                // Any other client reads later: `is_readable` remembers this edge.
                _ => {}
            },
            Stage::New(_) | Stage::Lingering(_) if conn.is_readable => self.ready.push(key),
            Stage::New(_) | Stage::Lingering(_) => {}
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
            let Some(conn) = self.conns.get_mut(key) else { continue };
            match &conn.stage {
                Stage::New(_) => self.identify(registry, key),
                Stage::Client(client) => match client.awaits {
                    Awaits::Turn => self.resume_in_phase(key),
                    Awaits::Room { is_closing: true, .. } => self.drop_input(key),
                    _ => self.read(registry, key),
                },
                Stage::Lingering(_) => match conn.linger_on() {
                    Lingers::Readable => self.ready.push(key),
                    Lingers::Silent => {}
                    Lingers::Over => self.remove(key),
                },
            }
        }
        self.served = ready;
        self.run_filled();
        self.cancel_overdue();
        if !self.coalescer.is_due(self.turn.now) {
            return;
        }
        if self.gathering.goes_on(self.coalescer.gathered()) {
            return;
        }
        // Some answers come at once, and their clients may ask for more. The bound gives mail and
        // new bytes their turn in between.
        for _ in 0..ASKS_MAX {
            if !self.coalescer.is_due(self.turn.now) {
                return;
            }
            self.ask_core(registry);
        }
    }

    /// Passes the requests that are due to the core, and takes the answers that come at once.
    fn ask_core(&mut self, registry: &Registry) {
        let core = &self.shared.core;
        self.coalescer.set_cluster(&self.shared.store, core.level());
        self.coalescer.ask(self.turn.now, |requests| core.ask(requests));
        self.unasked_bytes = 0;
        self.take_mail(registry);
    }

    /// Cancels overdue requests. Their clients learn whether the request is certainly not done, or
    /// may be done.
    fn cancel_overdue(&mut self) {
        let now = self.turn.now;
        if self.coalescer.deadline().is_some_and(|deadline| deadline <= now) {
            let core = &self.shared.core;
            for answer in self.coalescer.cancel_overdue(now, |handle| core.cancel(handle)) {
                self.settle(answer);
            }
        }
    }

    /// Detects the kind of a connection by its first bytes. Keeps a client, and gives any other
    /// kind to a thread of the pool.
    fn identify(&mut self, registry: &Registry, key: usize) {
        let Some(conn) = self.conns.get_mut(key) else { return };
        let caller = match caller::<TcpStream>(self.shared, &conn.stream, &mut conn.tls) {
            Ok(Some(caller)) => caller,
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                conn.is_readable = false;
                // A handshake must end in time, also on a node without a password.
                match conn.tls.as_ref().map(Tls::is_handshaking) {
                    Some(true) if conn.stranger.is_none() => {
                        let ip = conn.address.ip();
                        conn.stranger = Some(stranger(self.shared, self.mailbox, key, ip));
                    }
                    Some(false) if !is_strange(self.shared) => conn.stranger = None,
                    _ => {}
                }
                return;
            }
            Ok(None) => return self.linger(key),
            Err(_) => return self.remove(key),
        };
        if caller != Caller::Client {
            let conn = self.conns.remove(key);
            let address = conn.address.ip();
            if let Err(error) = conn.hand_to_the_pool(self.shared, registry, caller) {
                self.shared.log_limiter.warn(&format!("Cannot serve {address}: {error}"));
            }
            return;
        }
        let mut wire = Wire::new(&conn.stream, &mut conn.tls);
        match admit(self.shared, conn.stream.as_fd(), &mut wire, conn.address) {
            Some((client, driver)) => {
                client.set_place(self.mailbox, key);
                match &conn.stranger {
                    Some(stranger) if !driver.is_authenticated() => stranger.set_is_client(true),
                    _ => conn.stranger = None,
                }
                let memory = &self.shared.clients.memory;
                conn.stage = Stage::Client(Box::new(ConnClient::new(memory, client, driver)));
                self.ready.push(key);
            }
            None => self.linger(key),
        }
    }

    /// Reads once from a client, if the client waits for bytes.
    fn read(&mut self, registry: &Registry, key: usize) {
        let Some(conn) = self.conns.get_mut(key) else { return };
        let Stage::Client(client) = &mut conn.stage else { return };
        if !client.may_read(&self.shared.clients.memory) {
            return;
        }
        let awaits_runs = matches!(client.awaits, Awaits::Runs);
        let space = client.driver.space();
        match Wire::new(&conn.stream, &mut conn.tls).read_arrived(space) {
            // The next read, after their replies, finds the end again.
            Ok((0, _)) if awaits_runs => client.has_input_ended = true,
            Ok((0, _)) if client.driver.end_input() => {
                conn.is_readable = false;
                self.resume(key);
            }
            Ok((0, _)) => self.remove(key),
            Ok((len, may_have_more)) => {
                // The system will report new bytes, but it reports the end of the stream only once.
                conn.is_readable = may_have_more || conn.has_hung_up;
                client.driver.filled(len);
                client.client.traffic.add_input(len);
                client.client.rests.store(false, Ordering::Relaxed);
                if client.busy.is_none() {
                    client.busy = Some(self.shared.clients.busy());
                }
                let is_blocked = matches!(client.awaits, Awaits::BytesOrRoom { .. });
                client.awaits = Awaits::Phase;
                self.filled.push(key);
                if client.driver.input_len() >= READ_BYTES {
                    self.run_long_input(registry, key, is_blocked);
                } else if self.filled.len() >= PHASE_CLIENTS {
                    self.run_filled();
                }
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => conn.is_readable = false,
            Err(error) if error.kind() == ErrorKind::Interrupted => self.ready.push(key),
            Err(_) if awaits_runs => client.has_input_ended = true,
            Err(error) => {
                log::debug!(target: "NodeSync", "Client {}: {error}", conn.address);
                self.remove(key);
            }
        }
    }

    /// Runs a client whose input may have made its buffer larger. `is_blocked` is true if it has
    /// unwritten replies.
    fn run_long_input(&mut self, registry: &Registry, key: usize, is_blocked: bool) {
        let Some(conn) = self.conns.get_mut(key) else { return };
        let Stage::Client(client) = &mut conn.stage else { return };
        self.unasked_bytes += client.driver.input_len();
        // Charge the buffer now: the client may keep it through a wait for memory or for an answer.
        let is_over = client.charge.update(&mut client.driver, is_blocked);
        let has_evicted = self.shared.clients.relieve_process();
        self.make_room(is_over || has_evicted);
        self.run_filled();
        if self.unasked_bytes >= UNASKED_BYTES_MAX {
            self.ask_core(registry);
        }
    }

    /// Runs the drivers of the clients that have got bytes or answers, and writes their replies.
    fn run_filled(&mut self) {
        let mut filled = mem::take(&mut self.filled);
        filled.drain(..).for_each(|key| self.resume_in_phase(key));
        self.filled = filled;
        self.write_answered();
    }

    /// Runs a client's driver, and writes its output, until the client must wait.
    fn resume(&mut self, key: usize) {
        if let Some(then) = self.run_driver(key) {
            self.write_and_resume(key, then);
        }
    }

    /// Like [`resume`](Self::resume), but the last replies wait for
    /// [`write_answered`](Self::write_answered).
    fn resume_in_phase(&mut self, key: usize) {
        match self.run_driver(key) {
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

    /// Writes the replies that have waited for this phase.
    fn write_answered(&mut self) {
        let mut answered = mem::take(&mut self.answered);
        answered.drain(..).for_each(|(key, then)| self.write_and_resume(key, then));
        self.answered = answered;
    }

    fn write_and_resume(&mut self, key: usize, mut then: AfterWrite) {
        let mut flushes = 0;
        while self.write(key, then, &mut flushes)
            && let Some(next) = self.run_driver(key)
        {
            then = next;
        }
    }

    /// Runs a client's driver until its output must be written. `None` if the client waits instead.
    fn run_driver(&mut self, key: usize) -> Option<AfterWrite> {
        loop {
            let conn = self.conns.get_mut(key)?;
            let Stage::Client(client) = &mut conn.stage else { return None };
            let view = ClientView { shared: self.shared, client: &client.client, turn: self.turn };
            let next = client.driver.next_overlapping(&view, &self.coalescer, key);
            // Do this before anything that waits, because a stranger may be closed at any time.
            if conn.stranger.is_some() && client.driver.is_authenticated() {
                conn.stranger = None;
            }
            match next {
                Next::Ask(request) => {
                    self.coalescer.add(client.driver.requester(key), request);
                    client.requests += 1;
                    if client.driver.has_later_requests() || !client.driver.output().is_empty() {
                        continue;
                    }
                    self.await_answers(key);
                }
                Next::Read if client.driver.in_flight() == InFlight::Exclusive => {
                    self.await_answers(key);
                }
                Next::Wait(until) if !client.client.pushes.are_waiting() => {
                    client.publish(self.turn.instant);
                    let until = self.shared.clock.instant(until);
                    client.awaits = Awaits::Event(until);
                    self.watched.watch_until(key, until);
                }
                Next::WaitWhileOpen(_) if conn.has_hung_up => self.remove(key),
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
                Next::ReadFor(_) if !client.charge.may_read_ahead(&mut client.driver) => continue,
                Next::ReadFor(time) => {
                    let until = Instant::now() + time;
                    client.awaits = Awaits::BytesUntil(until);
                    if conn.is_readable {
                        self.ready.push(key);
                    }
                    self.watched.watch_until(key, until);
                }
                // A client that waits for an event gets its messages first.
                Next::Wait(_) | Next::WaitWhileOpen(_) | Next::Flush => {
                    return Some(AfterWrite::GoOn);
                }
                Next::Read => {
                    client.driver.rest(&view);
                    client.awaits = Awaits::Phase;
                    let is_idle = client.driver.in_flight() == InFlight::Nothing;
                    return Some(if is_idle { AfterWrite::Read } else { AfterWrite::AwaitRuns });
                }
                Next::Close => return Some(AfterWrite::Close),
            }
            return None;
        }
    }

    /// Lets a client wait for its requests in flight.
    fn await_answers(&mut self, key: usize) {
        let Some(conn) = self.conns.get_mut(key) else { return };
        let Stage::Client(client) = &mut conn.stage else { return };
        if client.driver.in_flight() == InFlight::Exclusive {
            return client.awaits = Awaits::Answer;
        }
        client.awaits = Awaits::Runs;
        if conn.is_readable {
            self.ready.push(key);
        }
        // A connection that is never idle would never be charged.
        if client.driver.has_later_runs() {
            let is_over = client.charge.update(&mut client.driver, true);
            self.make_room(is_over);
        }
    }

    /// Lets a client wait for an element.
    fn await_element(&mut self, key: usize, until: Option<Now>) {
        let Some(Conn { stage: Stage::Client(client), .. }) = self.conns.get_mut(key) else {
            return;
        };
        client.publish(self.turn.instant);
        // A stop does not wait for it.
        client.busy = None;
        let until = until.map(|until| self.shared.clock.instant(until));
        client.awaits = Awaits::Element(until);
        let is_over = client.charge.update(&mut client.driver, false);
        until.iter().for_each(|until| self.watched.watch_until(key, *until));
        self.make_room(is_over);
    }

    /// Writes a client's output. True if its driver can continue at once. `flushes` counts how
    /// often that was so in this turn.
    fn write(&mut self, key: usize, then: AfterWrite, flushes: &mut u32) -> bool {
        let Some(conn) = self.conns.get_mut(key) else { return false };
        let Stage::Client(client) = &mut conn.stage else { return false };
        let is_closing = then == AfterWrite::Close;
        if !is_closing {
            client.take_pushes();
        }
        let unread_max = self.shared.clients.memory.unread_max();
        let awaits_runs = then == AfterWrite::AwaitRuns;
        // Messages that the session refuses even with an empty output wait for a reply.
        let may_push = !awaits_runs || !client.driver.output().is_empty();
        client.has_early_replies |= awaits_runs && may_push;
        let mut flushed = client.flush(&mut Wire::new(&conn.stream, &mut conn.tls));
        // A client may send its requests and leave. An early reply then resets the connection,
        // which must not drop the later requests.
        let goes_on = awaits_runs || then == AfterWrite::Read && client.has_early_replies;
        if flushed.is_err() && goes_on && !client.client.is_evicted() {
            client.driver.output().take();
            (flushed, conn.is_readable) = (Ok(Flushed::All), true);
        }
        match flushed {
            Err(error) => {
                log::debug!(target: "NodeSync", "Client {}: {error}", conn.address);
                self.remove(key);
            }
            Ok(Flushed::Blocked) if !is_closing && client.buffers_unread(unread_max) => {
                return self.keep_unread(key, then, flushes);
            }
            Ok(Flushed::Blocked) => {
                client.awaits = Awaits::Room { since: Instant::now(), is_closing };
                client.lingering = Lingering::begin();
                if conn.is_readable && is_closing {
                    self.ready.push(key);
                }
                let is_over = client.charge.update(&mut client.driver, true);
                self.watched.watch(key);
                self.make_room(is_over);
            }
            Ok(Flushed::All) if is_closing => self.linger(key),
            // There was no room for all messages.
            Ok(Flushed::All) if may_push && client.client.pushes.are_waiting() => return true,
            Ok(Flushed::All) if awaits_runs => self.await_answers(key),
            Ok(Flushed::All) if then == AfterWrite::Read => {
                client.rest();
                // Bytes may have come while the client waited for its reply: the system has
                // reported them then.
                let is_over = client.charge.update(&mut client.driver, false);
                if conn.is_readable {
                    self.ready.push(key);
                }
                self.make_room(is_over);
            }
            // After this many outputs, other clients get their turn, even if this one reads fast.
            Ok(Flushed::All) if *flushes == FLUSHES_MAX => {
                client.awaits = Awaits::Turn;
                self.ready.push(key);
            }
            Ok(Flushed::All) => {
                *flushes += 1;
                return true;
            }
        }
        false
    }

    /// Keeps the output of a client that sends and does not read. True if its driver can continue
    /// at once.
    fn keep_unread(&mut self, key: usize, then: AfterWrite, flushes: &mut u32) -> bool {
        let Some(conn) = self.conns.get_mut(key) else { return false };
        let Stage::Client(client) = &mut conn.stage else { return false };
        let is_over = client.charge.update(&mut client.driver, true);
        let ends = client.driver.buffer_unread(self.shared.clients.memory.unread_max());
        *flushes += 1;
        if then == AfterWrite::AwaitRuns {
            client.awaits = Awaits::Runs;
        } else if then == AfterWrite::Read && !ends {
            client.awaits = Awaits::BytesOrRoom { since: Instant::now() };
            self.watched.watch(key);
        } else if is_over || *flushes > FLUSHES_MAX {
            client.awaits = Awaits::Turn;
        } else {
            return true;
        }
        if conn.is_readable || matches!(client.awaits, Awaits::Turn) {
            self.ready.push(key);
        }
        self.make_room(is_over);
        false
    }

    /// Writes the rest of a client's replies, because the socket has room again.
    fn write_on(&mut self, key: usize, is_closing: bool) {
        let Some(conn) = self.conns.get_mut(key) else { return };
        let Stage::Client(client) = &mut conn.stage else { return };
        match client.flush(&mut Wire::new(&conn.stream, &mut conn.tls)) {
            // There was no room after all. The same event may have reported bytes to read.
            Ok(Flushed::Blocked) if client.unread != Unread::Block => {
                if conn.is_readable {
                    self.ready.push(key);
                }
            }
            Ok(Flushed::Blocked) => {
                // The client has taken some bytes, so its time-out begins again.
                client.awaits = Awaits::Room { since: Instant::now(), is_closing };
            }
            Ok(Flushed::All) if is_closing => self.linger(key),
            Ok(Flushed::All) => self.resume(key),
            Err(_) => self.remove(key),
        }
    }

    /// Drops the input of a client that is being closed: many clients read replies only after they
    /// have sent all.
    fn drop_input(&mut self, key: usize) {
        let Some(conn) = self.conns.get_mut(key) else { return };
        let Stage::Client(client) = &mut conn.stage else { return };
        let lingers = client.lingering.read_on(&mut conn.stream);
        conn.is_readable = lingers == Lingers::Readable;
        if conn.is_readable {
            self.ready.push(key);
        }
    }

    /// If `is_over`, closes clients, because all clients together take too much memory.
    fn make_room(&mut self, is_over: bool) {
        if is_over {
            self.shared.clients.make_room();
            // Close them at once, because other clients of this turn will take more memory.
            self.close_evicted(self.mailbox.with_mail(|mail| mem::take(&mut mail.evicted)));
        }
    }

    /// Closes the clients of this loop that were chosen to free memory.
    fn close_evicted(&mut self, evicted: Vec<(usize, u64)>) {
        for (key, id) in evicted {
            let Some(Conn { stage: Stage::Client(client), .. }) = self.conns.get_mut(key) else {
                continue;
            };
            // If the client has left, its key may belong to another one.
            if client.client.id != id {
                continue;
            }
            if client.requests > 0 && matches!(client.awaits, Awaits::Answer | Awaits::Runs) {
                // It is closed only in `complete`, but its memory counts as free already.
                client.driver.drop_input();
            } else {
                self.remove(key);
            }
        }
    }

    /// Gives each client its part of an answer, and continues its driver.
    fn settle(&mut self, answer: SharedAnswer) {
        if matches!(answer.answer(), Answer::MayRead) {
            self.prefetch(answer.requesters().iter().map(|it| it.client));
        }
        let requesters = answer.split(|it, own| self.complete(it.client, it.tag, own));
        self.run_filled();
        self.coalescer.reuse(requesters);
    }

    /// Brings the keys that these clients are about to read into the cache.
    fn prefetch(&self, clients: impl Iterator<Item = usize>) {
        let reads = clients.filter_map(|key| match &self.conns.get(key)?.stage {
            Stage::Client(client) => client.driver.short_reads(),
            Stage::New(_) | Stage::Lingering(_) => None,
        });
        self.shared.store.prefetch_commands(reads);
    }

    /// Gives a client an answer. [`run_filled`](Self::run_filled) must follow.
    fn complete(&mut self, key: usize, tag: RequestTag, answer: ClientAnswer<'_>) {
        let Some(conn) = self.conns.get_mut(key) else { return };
        let Stage::Client(client) = &mut conn.stage else { return };
        let view = ClientView { shared: self.shared, client: &client.client, turn: self.turn };
        client.requests -= 1;
        client.driver.complete_tagged(&view, tag, answer);
        match client.awaits {
            _ if client.client.is_evicted() => self.remove(key),
            Awaits::Answer | Awaits::Runs if client.requests == 0 => self.resume_in_phase(key),
            // The same answer may hold further runs of this client: one write takes all replies.
            Awaits::Answer | Awaits::Runs => {
                client.awaits = Awaits::Phase;
                self.filled.push(key);
            }
            Awaits::Room { .. } => {
                let is_over = client.charge.update(&mut client.driver, true);
                self.make_room(is_over);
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
            let Some(conn) = self.conns.get_mut(key) else { continue };
            if conn.is_stuck(now, unread_max) {
                self.resume(key);
                continue;
            }
            if let Stage::Client(client) = &conn.stage {
                let until = match client.awaits {
                    Awaits::Event(until) | Awaits::Delay(until) | Awaits::BytesUntil(until) => {
                        Some(until)
                    }
                    Awaits::Element(until) => until,
                    _ => None,
                };
                // The client has not paused if its bytes came while this loop was busy.
                let has_bytes = conn.is_readable && matches!(client.awaits, Awaits::BytesUntil(_));
                match until {
                    Some(until) if until <= now && !has_bytes => {
                        self.resume(key);
                        continue;
                    }
                    Some(until) => self.watched.watch_until(key, until),
                    None => {}
                }
            }
            match conn.close_at() {
                Some(at) if at <= now => self.time_out(key),
                Some(_) => self.watched.watch(key),
                None => {}
            }
        }
    }

    /// Closes a connection whose deadline has passed.
    fn time_out(&mut self, key: usize) {
        match self.conns.get(key) {
            Some(Conn { stage: Stage::New(_), .. }) => self.dismiss(key, TOO_MANY_CLIENTS),
            _ => self.remove(key),
        }
    }

    /// Closes a connection gently, so that the client can read its last replies. A stranger stays
    /// registered as one, because its place may be needed meanwhile.
    fn linger(&mut self, key: usize) {
        let Some(conn) = self.conns.get_mut(key) else { return };
        let mut before = mem::replace(&mut conn.stage, Stage::Lingering(Lingering::begin()));
        conn.stranger.iter().for_each(|stranger| stranger.set_is_client(false));
        Wire::new(&conn.stream, &mut conn.tls).end();
        let has_shut_down = conn.stream.shutdown(Shutdown::Write).is_ok();
        self.leave(key, &mut before);
        if !has_shut_down {
            return self.remove(key);
        }
        self.ready.push(key);
        self.watched.watch(key);
    }

    /// Removes the client of a connection from the registry.
    fn leave(&mut self, key: usize, stage: &mut Stage) {
        if let Stage::Client(client) = stage {
            if client.requests > 0 {
                self.coalescer.forget(key);
            }
            client.publish(self.turn.instant);
            leave(self.shared, &client.client, &mut client.driver);
        }
    }

    fn remove(&mut self, key: usize) {
        if let Some(mut conn) = self.conns.try_remove(key) {
            Wire::new(&conn.stream, &mut conn.tls).end();
            self.leave(key, &mut conn.stage);
        }
    }

    /// Removes all clients, because the node has stopped.
    fn end(&mut self) {
        for (key, mut conn) in mem::take(&mut self.conns) {
            Wire::new(&conn.stream, &mut conn.tls).end();
            self.leave(key, &mut conn.stage);
        }
    }
}
