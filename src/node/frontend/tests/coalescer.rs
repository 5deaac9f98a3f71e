//! Tests that coalesced requests get exactly one answer, even if their time-out races with that
//! answer. There are no sockets. Each of hundreds of clients knows which answer is right for it.

use std::sync::Arc;
use std::thread::scope;
use std::time::Duration;

use bytes::Bytes;
use mio::Events;
use nodesync_base::clock::Now;
use nodesync_base::rng::Rng;
use nodesync_base::types::Outcome;
use nodesync_commands::{Command, Get};
use nodesync_protocol::Limits;
use nodesync_service::{
    ClientAnswer, Coalescer, Inbox, LONG_BATCH_BYTES, LoopClient, Request, RequestHandle,
    Requester, SharedAnswer,
};
use parking_lot::Mutex;

use super::WAIT_MAX;
use crate::clients::mailbox::LoopMail;
use crate::frontend::loops::PollLoop;
use crate::state::core::Core;
use crate::state::shared::Shared;
use crate::tests::harness::{start, wait_until_it_serves};
use crate::tests::time::{eventually, in_time};

/// Clients of one [`Player`].
const CLIENTS: usize = 64;

/// Requests of one [`Player`].
const REQUESTS: u64 = 1_500;

/// An open request of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OpenRequest {
    /// To write this number, and to read it back in the same batch.
    Write(u64),
    /// To read.
    Read,
}

/// A fake event loop without sockets. It coalesces the requests of its clients, sleeps until there
/// are answers or a request times out, and checks each client's answer.
struct Player<'a> {
    shared: &'a Shared,
    me: usize,
    idle: PollLoop,
    coalescer: &'a Mutex<Coalescer>,
    /// The player's number in the coalescer, which it shares with another player.
    io_loop: usize,
    open: Vec<Option<OpenRequest>>,
    /// For each client, the latest number that is certainly written.
    written: Vec<u64>,
    asked: u64,
    rng: Rng,
    served: u64,
    overdue: u64,
}

impl<'a> Player<'a> {
    fn new(
        shared: &'a Shared,
        me: usize,
        idle: PollLoop,
        coalescer: &'a Mutex<Coalescer>,
    ) -> Player<'a> {
        let inbox: Arc<dyn Inbox> = Arc::clone(&idle.mailbox) as Arc<dyn Inbox>;
        Player {
            shared,
            me,
            idle,
            io_loop: coalescer.lock().add_loop(inbox),
            coalescer,
            open: vec![None; CLIENTS],
            written: vec![0; CLIENTS],
            asked: 0,
            rng: Rng::new(me as u64),
            served: 0,
            overdue: 0,
        }
    }

    fn key(&self, client: usize) -> String {
        format!("player {} client {client}", self.me)
    }

    fn join(&mut self, client: usize) {
        self.asked += 1;
        let id = LoopClient { io_loop: self.io_loop, key: client };
        let key = self.key(client);
        let key = key.as_bytes();
        if self.rng.below(3) == 0 {
            self.open[client] = Some(OpenRequest::Read);
            return self.coalescer.lock().add(Requester::new(id, 0), Request::Read);
        }
        let (text, mut commands) = (self.asked.to_string(), Vec::new());
        let value = text.as_bytes();
        Command::set(key, value).encode(&mut commands);
        Command::Get(Get { key }).encode(&mut commands);
        self.open[client] = Some(OpenRequest::Write(self.asked));
        self.coalescer.lock().add(Requester::new(id, 2), Request::Write(Bytes::from(commands)));
    }

    /// Gives each client its part of an answer.
    fn settle(&mut self, answer: SharedAnswer) {
        let requesters = answer.split(|requester, own| self.tell(requester.client.key, own));
        self.coalescer.lock().reuse(requesters);
    }

    /// Checks a client's answer. The client must have an open request.
    fn tell(&mut self, client: usize, answer: ClientAnswer<'_>) {
        let request = self.open[client].take().expect("an answer without a request");
        match (request, answer) {
            (_, ClientAnswer::Unserved(_)) => {
                self.overdue += 1;
                return;
            }
            (OpenRequest::Read, ClientAnswer::MayRead) => {
                let found =
                    self.shared.store.read(&Command::Get(Get { key: self.key(client).as_bytes() }));
                assert!(number(&found) >= self.written[client], "{found:?}");
            }
            (OpenRequest::Write(written), ClientAnswer::Outcomes(own, _)) => {
                assert_eq!(own.len(), 2, "too many or too few outcomes");
                assert_eq!(own.last().map(number), Some(written), "another one's outcome");
                self.written[client] = written;
            }
            (request, answer) => panic!("{request:?} is answered by {answer:?}"),
        }
        self.served += 1;
    }

    /// Takes the answers that have come. Returns the number of answers to cancelled requests.
    fn take_mail(&mut self) -> usize {
        let mut mail = LoopMail::default();
        self.idle.mailbox.take(&mut mail);
        let mut late = 0;
        for (ticket, answer) in mail.answers {
            let answer = self.coalescer.lock().answered(self.io_loop, ticket, answer);
            match answer {
                Some(answer) => self.settle(answer),
                None => late += 1,
            }
        }
        late
    }

    fn play(&mut self) -> usize {
        let (mut events, mut late) = (Events::with_capacity(8), 0);
        let core: &Core = &self.shared.core;
        while self.asked < REQUESTS || self.open.iter().any(Option::is_some) {
            // None, one or many clients join, beside those that wait already.
            let joining = [0, 1, CLIENTS][self.rng.below(3) as usize];
            for _ in 0..joining {
                let client = self.rng.below(CLIENTS as u64) as usize;
                if self.asked < REQUESTS && self.open[client].is_none() {
                    self.join(client);
                }
            }
            core.ask_coalesced(self.coalescer);
            // Without an open request, the deadline belongs to the other player.
            let deadline = self.coalescer.lock().deadline(self.io_loop);
            if let Some(deadline) = deadline.filter(|_| self.open.iter().any(Option::is_some)) {
                let sleeps = self.idle.mailbox.may_sleep();
                let wait_max = if sleeps { deadline.since(core.now()) } else { Duration::ZERO };
                self.idle.poll.poll(&mut events, Some(wait_max)).unwrap();
            }
            late += self.take_mail();
            core.cancel_overdue(self.coalescer, core.now());
        }
        late
    }
}

fn number(outcome: &Outcome) -> u64 {
    match outcome {
        Outcome::Nil => 0,
        Outcome::Value(text) => str::from_utf8(text).unwrap().parse().unwrap(),
        other => panic!("{other:?}"),
    }
}

/// Lets pairs of players with time-outs of up to `scale` times 10 ms race the node. Returns for
/// each player the numbers of requests that were served, cancelled, and answered after their
/// cancellation.
fn race(scale: u64) -> Vec<(u64, u64, usize)> {
    in_time("all is settled", move || {
        let micros = [0, 300, 1_000, 2_000, 3_000, 5_000, 10_000];
        let timeouts = micros.map(|micros| Duration::from_micros(micros * scale));
        let timeouts = [&timeouts[..], &[WAIT_MAX]].concat();
        let scratch = tempfile::tempdir().unwrap();
        let node = start(scratch.path(), &[]);
        let shared = &node.shared;
        wait_until_it_serves(shared);
        let coalescer = |timeout: &Duration| Coalescer::new(*timeout, &Limits::default());
        let coalescers: Vec<_> = timeouts.iter().map(coalescer).map(Mutex::new).collect();
        let players: Vec<_> = scope(|scope| {
            let player = |me: usize| {
                let (idle, coalescer) = (PollLoop::new().unwrap().0, &coalescers[me / 2]);
                scope.spawn(move || {
                    let mut player = Player::new(shared, me, idle, coalescer);
                    let late = player.play();
                    (player, late)
                })
            };
            let players: Vec<_> = (0..2 * coalescers.len()).map(player).collect();
            players.into_iter().map(|player| player.join().unwrap()).collect()
        });
        eventually("no request waits", || shared.core.is_idle());
        let mut played = Vec::new();
        for (mut player, late) in players {
            let late = late + player.take_mail();
            assert_eq!(player.served + player.overdue, REQUESTS);
            let coalescer = player.coalescer.lock();
            assert!(coalescer.deadline(player.io_loop).is_none() && coalescer.gathered() == 0);
            played.push((player.served, player.overdue, late));
        }
        assert_eq!(shared.core.status().pending, (0, 0));
        node.stop().unwrap();
        played
    })
}

#[test]
fn each_coalesced_request_is_answered_once_and_as_its_own_whenever_its_time_is_over() {
    let has_raced = |scale| {
        let played = race(scale);
        println!("served, cancelled, answered after that: {played:?}");
        // The last player has long time-outs: a lost wake-up would have cost it a request.
        assert_eq!(played.last(), Some(&(REQUESTS, 0, 0)));
        let served: u64 = played.iter().map(|(served, ..)| served).sum();
        let overdue: u64 = played.iter().map(|(_, overdue, _)| overdue).sum();
        served > 2 * REQUESTS && overdue > REQUESTS / 5
    };
    // On a busy machine the node misses every short time-out, and only longer ones are a race.
    assert!([1, 10, 100].into_iter().any(has_raced), "no answer has come in time");
}

#[test]
fn a_long_write_is_not_copied_and_short_ones_join_around_it() {
    let (_, mailbox) = PollLoop::new().unwrap();
    let mut coalescer = Coalescer::new(WAIT_MAX, &Limits::default());
    let io_loop = coalescer.add_loop(mailbox);
    let long = Bytes::from(vec![0; LONG_BATCH_BYTES]);
    for (key, commands) in ["a".into(), long.clone(), "b".into()].into_iter().enumerate() {
        coalescer.add(Requester::new(LoopClient { io_loop, key }, 1), Request::Write(commands));
    }
    coalescer.ask(Now(0), |requests| {
        let [(Request::Write(joined), _), (Request::Write(alone), _)] = &requests[..] else {
            panic!("{} requests", requests.len());
        };
        assert_eq!((&joined[..], alone.as_ptr()), (&b"ab"[..], long.as_ptr()));
        vec![RequestHandle::Forwarded; 2]
    });
}
