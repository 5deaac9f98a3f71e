//! The outbound link to one peer: lets any thread send Raft messages without blocking, and usually
//! without waking another thread.
//!
//! Messages come in two ways. Some are *posted* to the link. Those that carry entries or proposals
//! stay in the *core* (the Raft replica behind its lock) until the link *pulls* them. Messages
//! outside of Raft, such as pub/sub, wait in a third queue with low priority (`relay.rs`).
//!
//! A thread posts under the core's lock. After the unlock, the same thread *flushes* the link: it
//! writes the message straight to the socket. That spares every write the wake-up of another
//! thread. No thread waits while it flushes. If another thread is flushing the link, that thread
//! takes the new messages along. If the socket is full, or a snapshot is to be sent, the link's own
//! thread (`peers/sender.rs`) takes over.
//!
//! **Order.** Posted messages leave in the order of their posting, and pulled messages in the order
//! of their pulling. A message that is posted after a pull does not overtake the messages of that
//! pull, unless they are sent in pieces or read from the disk. The reverse is not promised: a flush
//! takes the posted messages first and then pulls. A message that is posted between these two steps
//! leaves after the pulled ones, though they may have been decided later. Raft needs no more: the
//! replica takes messages in any order (§5.3 compares the logs again; the simulator shuffles them),
//! so order only spares retransmissions.
//!
//! **Locks.** The lock of `output` is the right to write to the socket. Its holder takes the core's
//! lock, to pull, and the lock of the posted messages. A message is posted under the core's lock.
//! So the order is output, core, posted. A thread that holds the core's lock never takes the
//! output. Only the link's own thread waits for the output; all others use `try_lock`.
//!
//! **No message is left behind.** `wanted` says that something was posted, or is to be pulled,
//! since messages were last gathered. Two races could lose a wake-up:
//!
//! *A flush ends as a message comes.* The poster stores `wanted = true`, then tries the output. The
//! flushing thread unlocks the output, then loads `wanted`. Each writes one place and reads the
//! other's (store buffering). With a sequentially consistent fence between the two on both sides,
//! at least one of them sees the other's write: either the poster finds the output free, or the
//! flushing thread finds `wanted` set and goes on.
//!
//! *A flush gathers as a message comes.* The poster stores the message, then `wanted = true`. The
//! flushing thread stores `wanted = false`, then loads the messages. If its `false` overwrites the
//! `true`, it must see the message, because no other thread will look for it. The poster's store is
//! a release, and the flushing thread has a fence between its store and its load.

use std::io;
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering, fence};

use crossbeam_channel::Sender;
use nodesync_base::types::Relayed;
use nodesync_client::tls::Tls;
use nodesync_raft::replica::{Envelope, Pull};
use nodesync_raft::wire::encode;
use parking_lot::Mutex;

use super::output::LinkOutput;
use super::relay::RelayQueue;

/// The most bytes that a flushing thread writes at once. Only the link's own thread sends more.
const DIRECT_BYTES: usize = 256 << 10;

/// The number of rounds in which a flush takes along messages that others have posted meanwhile.
/// Without a bound, a client's thread on a busy node could go on for others without end, while its
/// own client waits. After that many rounds the link's thread takes over.
const TURNS_MAX: usize = 8;

/// The target size of the entries or proposals in one message.
pub const MESSAGE_BYTES: usize = 1 << 20;

/// A message to the thread that owns the link.
#[derive(Debug, PartialEq, Eq)]
pub enum LinkNote {
    /// There is work for this thread.
    Work,
    /// The peer has connected to this node. If there is no stream, try to connect at once.
    Reconnect,
    /// End the thread.
    Stop,
}

/// The outbound link to one peer, shared by all threads that send to it.
pub struct PeerLink {
    posted: Mutex<Posted>,
    /// Pub/sub messages, access hints and repair messages, which leave after Raft's.
    relays: RelayQueue,
    /// True if the core may have messages to pull.
    pull: AtomicBool,
    /// True if a message was posted or a pull requested since messages were last gathered.
    wanted: AtomicBool,
    output: Mutex<LinkOutput>,
    notes: Sender<LinkNote>,
    /// True while a [`LinkNote::Work`] is in the queue, which makes a second one unnecessary.
    noted: AtomicBool,
}

/// Posted messages that have not been moved to the output yet.
#[derive(Default)]
struct Posted {
    /// True if there is a stream. Without a stream no message is kept, because it would be outdated
    /// by the time of the next connection.
    is_up: bool,
    envelopes: Vec<Envelope>,
}

impl PeerLink {
    /// A link without a stream, whose thread reads the other end of `notes`.
    pub fn new(notes: Sender<LinkNote>) -> PeerLink {
        PeerLink {
            posted: Mutex::default(),
            relays: RelayQueue::default(),
            pull: AtomicBool::new(false),
            wanted: AtomicBool::new(false),
            output: Mutex::default(),
            notes,
            noted: AtomicBool::new(false),
        }
    }

    /// Sends a note to the link's thread.
    pub fn note(&self, note: LinkNote) {
        // This fails only if that thread has ended, and then the node stops.
        let _ = self.notes.send(note);
    }

    /// Queues a message. Without a stream the message is lost. Call [`PeerLink::flush`] afterwards.
    pub fn post(&self, envelope: Envelope) {
        let mut posted = self.posted.lock();
        if posted.is_up {
            posted.envelopes.push(envelope);
            drop(posted);
            // Release: a thread that reads `true` sees the message.
            self.wanted.store(true, Ordering::Release);
        }
    }

    /// Queues a pub/sub message for the link's thread, which sends those of many clients together.
    /// So no publisher waits for a peer. Returns false if the message is dropped.
    pub fn relay(&self, relayed: &Arc<Relayed>) -> bool {
        let is_taken = self.relays.add(relayed);
        if is_taken {
            // As in `post`.
            self.wanted.store(true, Ordering::Release);
            self.wake_thread();
        }
        is_taken
    }

    /// Queues a batch of access hints (the keys that clients have used, for eviction) for the
    /// link's thread. The batch may be dropped.
    pub fn hint(&self, batch: &bytes::Bytes) {
        if self.relays.add_hints(batch) {
            // As in `post`.
            self.wanted.store(true, Ordering::Release);
            self.wake_thread();
        }
    }

    /// Queues a repair message for the link's thread. The message may be dropped.
    pub fn send_repair(&self, message: bytes::Bytes) {
        if self.relays.add_repair(message) {
            // As in `post`.
            self.wanted.store(true, Ordering::Release);
            self.wake_thread();
        }
    }

    /// Marks that the core has messages to pull. Call [`PeerLink::flush`] or
    /// [`PeerLink::wake_thread`] afterwards.
    pub fn want_pull(&self) {
        // `pull` before `wanted`: `gather` clears them in the opposite order.
        self.pull.store(true, Ordering::Release);
        self.wanted.store(true, Ordering::Release);
    }

    /// Writes all messages, unless another thread is flushing and will write them. `pull` asks the
    /// core for one message of at most about the given size.
    pub fn flush(&self, mut pull: impl FnMut(usize) -> Option<Pull>) {
        for _ in 0..TURNS_MAX {
            // The first race above. In the first round this is the poster's fence, between `wanted
            // = true` and the try of the output. In later rounds it is the flushing thread's fence,
            // between the unlock of the output and the load of `wanted`.
            fence(Ordering::SeqCst);
            if !self.wanted.load(Ordering::Acquire) {
                return;
            }
            // Another thread is flushing. It loads `wanted` after its unlock, and goes on.
            let Some(mut output) = self.output.try_lock() else { return };
            // Without a stream nothing can be written. Then posted messages are not kept, and the
            // link's thread pulls once it has connected.
            if !output.has_stream() {
                return;
            }
            if !output.needs_thread() {
                let is_more = self.gather(&mut output, DIRECT_BYTES, &mut pull);
                output.write_at_once();
                if !is_more && !output.needs_thread() {
                    continue;
                }
            }
            // A full socket, a snapshot or bulk data: this thread would have to wait.
            drop(output);
            break;
        }
        self.wake_thread();
    }

    /// Wakes the link's own thread to send all messages.
    pub fn wake_thread(&self) {
        // If a note is in the queue, the link's thread has yet to clear `noted`, which `work` does
        // before it gathers. So that thread will gather every message that was posted before this
        // swap.
        if !self.noted.swap(true, Ordering::AcqRel) {
            self.note(LinkNote::Work);
        }
    }

    /// Moves posted and pulled messages into the output, up to about `bytes_max`. True if there may
    /// be more.
    fn gather(
        &self,
        output: &mut LinkOutput,
        bytes_max: usize,
        pull: &mut impl FnMut(usize) -> Option<Pull>,
    ) -> bool {
        // The second race above. Clear `wanted` before taking the messages: a later message sets it
        // again. A swap acquires the `true` that it replaces, and with it the message and the
        // `pull` that `post` and `want_pull` released. The fence keeps the two loads below after
        // the swap.
        self.wanted.swap(false, Ordering::AcqRel);
        fence(Ordering::SeqCst);
        for envelope in self.posted.lock().envelopes.drain(..) {
            encode(&envelope, &mut output.out);
        }
        let has_more = self.gather_pulled(output, bytes_max, pull);
        // Pub/sub messages come last and in small parts, so that Raft's next messages go before the
        // next part.
        if self.relays.put_part(output) {
            self.wanted.store(true, Ordering::Release);
            return true;
        }
        has_more
    }

    /// Moves pulled messages into the output. True if there may be more.
    fn gather_pulled(
        &self,
        output: &mut LinkOutput,
        bytes_max: usize,
        pull: &mut impl FnMut(usize) -> Option<Pull>,
    ) -> bool {
        // Pulled messages keep their order: the next must wait until a message in pieces or from
        // the disk is complete.
        if output.has_unfinished_message() {
            self.wanted.store(true, Ordering::Release);
            return true;
        }
        if !self.pull.swap(false, Ordering::AcqRel) {
            return false;
        }
        while let Some(pulled) = pull(MESSAGE_BYTES.min(bytes_max)) {
            output.put(pulled);
            if output.waiting_bytes() >= bytes_max || output.has_unfinished_message() {
                // The core may have more, so `pull` and `wanted` are set again.
                self.want_pull();
                return true;
            }
        }
        false
    }

    /// Begins to use a connected stream. Only for the link's thread.
    pub fn connected(&self, stream: &Arc<TcpStream>, tls: Option<Tls>) {
        *self.output.lock() = LinkOutput::new(stream, tls);
        // Accept messages only after the output has its stream: a kept message must find one.
        *self.posted.lock() = Posted { is_up: true, envelopes: Vec::new() };
        self.relays.reset(true);
        // Without a stream, requests to pull were ignored.
        self.want_pull();
    }

    /// Drops a lost stream, with all bytes and messages for it. Returns true if a snapshot was
    /// being sent. Only for the link's thread.
    pub fn lost(&self) -> bool {
        *self.posted.lock() = Posted::default();
        self.relays.reset(false);
        let output = std::mem::take(&mut *self.output.lock());
        output.has_snapshot()
    }

    /// Gathers messages and calls `work` to write them, until there are none left. `work` may wait
    /// for the peer. Only for the link's thread.
    ///
    /// # Errors
    /// The errors of `work`.
    pub fn work(
        &self,
        mut pull: impl FnMut(usize) -> Option<Pull>,
        mut work: impl FnMut(&mut LinkOutput) -> io::Result<()>,
    ) -> io::Result<()> {
        // Clear `noted` before gathering, as `wake_thread` requires. The fence in `gather` keeps
        // that order.
        self.noted.swap(false, Ordering::AcqRel);
        loop {
            let mut output = self.output.lock();
            self.gather(&mut output, MESSAGE_BYTES, &mut pull);
            work(&mut output)?;
            let has_more = output.needs_thread();
            drop(output);
            // The first race above, from the flushing thread's side: unlock, fence, load. Its
            // partner is the fence in `flush` of a poster that finds the output locked.
            fence(Ordering::SeqCst);
            if !has_more && !self.wanted.load(Ordering::Acquire) {
                return Ok(());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::io::Read;
    use std::net::TcpListener;
    use std::thread::scope;

    use crossbeam_channel::unbounded;
    use nodesync_base::rng::Rng;
    use nodesync_base::types::NodeId;
    use nodesync_raft::replica::Message;
    use nodesync_raft::wire::{Frame, FrameReader};
    use socket2::SockRef;

    use super::*;
    use crate::tests::time::in_time;

    const THREADS: u64 = 16;
    const EACH: u64 = 2;
    const ROUNDS: u64 = 100;

    /// A message that carries its thread and its number among that thread's messages.
    fn message(thread: u64, number: u64) -> Envelope {
        let message = Message::ReadIndex { position: number };
        Envelope { from: NodeId(1), to: NodeId(2), term: thread, message }
    }

    /// Both ends of a connection with small buffers, so that writes often block.
    fn narrow() -> (Arc<TcpStream>, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let far = listener.accept().unwrap().0;
        SockRef::from(&near).set_send_buffer_size(16 << 10).unwrap();
        SockRef::from(&far).set_recv_buffer_size(16 << 10).unwrap();
        (Arc::new(near), far)
    }

    /// Reads `count` messages, now and then with a pause.
    fn read(far: &mut TcpStream, count: u64, rng: &mut Rng) -> Vec<(u64, u64)> {
        let (mut frames, mut got) = (FrameReader::new(1 << 20, &[]), Vec::new());
        while (got.len() as u64) < count {
            if rng.below(50) == 0 {
                std::thread::sleep(std::time::Duration::from_micros(rng.below(500)));
            }
            let len = far.read(frames.space()).unwrap();
            assert!(len > 0, "{} of {count}", got.len());
            frames.filled(len);
            while let Some(frame) = frames.next().unwrap() {
                let Frame::Message(thread, Message::ReadIndex { position }) = frame else {
                    panic!("another message")
                };
                got.push((thread, position));
            }
        }
        got
    }

    /// Stands for the core: messages to be pulled.
    type FakeCore = Mutex<VecDeque<Envelope>>;

    /// Sends one thread's messages of a round. An even thread posts them, an odd one leaves them in
    /// the core to be pulled.
    fn talk(link: &PeerLink, core: &FakeCore, thread: u64, round: u64) {
        let mut rng = Rng::new(thread + THREADS * round);
        for number in EACH * round..EACH * (round + 1) {
            let posted = thread.is_multiple_of(2);
            if posted {
                link.post(message(thread, number));
            } else {
                core.lock().push_back(message(thread, number));
                link.want_pull();
            }
            match rng.below(3) {
                0 if !posted => link.wake_thread(),
                _ => link.flush(|_| core.lock().pop_front().map(Pull::Message)),
            }
        }
    }

    #[test]
    fn every_posted_or_pulled_message_is_written_once_and_in_order() {
        let got = in_time("all is written", || {
            let (notes, work) = unbounded();
            let (link, core) = (PeerLink::new(notes), FakeCore::default());
            let (near, mut far) = narrow();
            link.connected(&near, None);
            scope(|scope| {
                scope.spawn(|| {
                    while work.recv().unwrap() == LinkNote::Work {
                        let pull = |_| core.lock().pop_front().map(Pull::Message);
                        link.work(pull, |output| output.write(|_| true)).unwrap();
                    }
                });
                let (mut got, mut rng) = (Vec::new(), Rng::new(7));
                for round in 0..ROUNDS {
                    for thread in 0..THREADS {
                        let (link, core) = (&link, &core);
                        scope.spawn(move || talk(link, core, thread, round));
                    }
                    // After its last message, a test with a lost wake-up would wait here for ever,
                    // because no other event makes a thread look again.
                    got.extend(read(&mut far, THREADS * EACH, &mut rng));
                    assert!(work.len() <= 1, "notes pile up: {}", work.len());
                }
                link.note(LinkNote::Stop);
                got
            })
        });
        for thread in 0..THREADS {
            let own = got.iter().filter(|(from, _)| *from == thread).map(|(_, number)| *number);
            assert!(own.eq(0..EACH * ROUNDS), "thread {thread}");
        }
    }

    #[test]
    fn a_message_that_is_posted_during_a_flush_is_written_by_that_flush() {
        let got = in_time("it is written", || {
            let (notes, _work) = unbounded();
            let (link, (near, mut far)) = (PeerLink::new(notes), narrow());
            link.connected(&near, None);
            let mut posted = false;
            link.flush(|_| {
                if !std::mem::replace(&mut posted, true) {
                    link.post(message(1, 1));
                    link.flush(|_| None);
                }
                None
            });
            read(&mut far, 1, &mut Rng::new(1))
        });
        assert_eq!(got, [(1, 1)]);
    }

    #[test]
    fn no_message_of_an_earlier_stream_is_written_to_a_new_one() {
        let (notes, _work) = unbounded();
        let link = PeerLink::new(notes);
        link.post(message(1, 1));
        link.connected(&narrow().0, None);
        link.post(message(1, 2));
        assert!(!link.lost());
        let (near, mut far) = narrow();
        link.connected(&near, None);
        link.post(message(1, 3));
        link.flush(|_| None);
        assert_eq!(read(&mut far, 1, &mut Rng::new(1)), [(1, 3)]);
    }
}
