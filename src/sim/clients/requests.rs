//! Clients: each is connected to one node, sends requests in RESP, waits for the replies, thinks,
//! and sends more. Connections may be lost. A client whose node is down tries another one now and
//! then.

use std::time::Duration;

use nodesync_base::types::Database;
use nodesync_protocol::Limits;

use super::handle::Clients;
use super::script_calls::{self, Means};
use crate::features::Feature;
use crate::linearizability::queue::QueueKind::Stream;
use crate::linearizability::queue::QueueStep::{Await, AwaitWork, Look};
use crate::linearizability::{Action, Seen};
use crate::resp::{encode, parse};
use crate::state::documents::{self, is_document};
use crate::state::{
    KeyAction, MIXED, MONEY, PAIR, RequestState, SKETCHES, SimEvent, SimRequest, TYPED,
    in_own_database, is_pair, tagged,
};
use crate::words;

/// A client hangs up when its first reply has not come within this many request time-outs.
const HANG_UP_TIMEOUTS: u32 = 3;

/// The beginning of the name of a counter that all clients increment.
const BUSY: &[u8] = b"k-busy";

impl Clients<'_> {
    /// A client may send its next requests.
    pub fn client_turn(&mut self, client: usize) {
        if self.nemesis.is_calm() {
            return;
        }
        let think = Duration::from_micros(1 + self.rng.below(2 * self.plan.think_micros));
        self.scheduler.after(think, SimEvent::ClientTurn(client));
        let node = self.load.clients[client].node;
        let up = self.nodes[node].process.as_ref().is_some_and(|process| !process.stopping);
        if !up && self.rng.chance(1, 10) {
            // The node is down: try another one.
            self.load.clients[client].node = self.rng.below(self.nodes.len() as u64) as usize;
        }
        let open = self.load.clients[client].open.len() as u64;
        if !up || open >= self.plan.pipeline {
            return;
        }
        if self.plan.has(Feature::BusyKeys) && self.rng.chance(1, 3) {
            return self.rush_to_busy_key(client);
        }
        if self.rng.chance(self.plan.eventual_share, 4) {
            let parts = self.load.eventual_parts(client, self.scheduler.now().0, self.rng);
            self.send_requests(client, parts, true);
            return;
        }
        if self.plan.has(Feature::Json) && self.rng.chance(1, 2) {
            return self.use_documents(client);
        }
        match self.rng.below(16) {
            0..4 => return self.use_time_or_transactions(client),
            4..8 => return self.use_collections(client),
            8..10 if self.plan.has_scripts() => return self.move_money(client),
            10..12 if self.plan.has(Feature::FieldExpiry) => return self.use_fields(client),
            _ => {}
        }
        let length = if self.rng.chance(1, 5) { 1 + self.rng.below(3) } else { 1 };
        let mut parts = Vec::new();
        for _ in 0..length {
            parts.push((self.key(client), self.load.action(self.rng)));
        }
        self.send_requests(client, parts, false);
    }

    /// A client uses a key with a deadline, WATCH, or a transaction over two keys.
    fn use_time_or_transactions(&mut self, client: usize) {
        let own_time = self.scheduler.now().0 / 500_000;
        // Any EXEC ends what an earlier WATCH of the connection guards.
        let mut open = self.load.clients[client].open.iter();
        let is_busy = open.any(|&request| self.load.requests[request].is_transaction());
        match self.rng.below(if is_busy { 1 } else { 4 }) {
            0 => {
                let key = in_own_database(client, &format!("t{own_time}-{}", self.rng.below(2)));
                let action = self.load.lease(self.rng);
                self.send_requests(client, vec![(key, action)], false);
            }
            1 => {
                let key = format!("w{own_time}").into_bytes();
                let sent = self.send_requests(client, vec![(key, Action::Get)], false);
                debug_assert!(sent.len() <= 1);
            }
            2 => {
                let key = [TYPED, own_time.to_string().as_bytes()].concat();
                let action = self.load.typed(self.rng);
                self.send_requests(client, vec![(key, action)], false);
            }
            _ => {
                let action = if self.rng.chance(1, 2) { Action::Get } else { self.load.set() };
                self.send_requests(client, vec![(PAIR.to_vec(), action)], false);
            }
        }
    }

    /// False in calm if each load of the library was refused: every request must succeed then.
    fn calls_functions(&self, node: usize) -> bool {
        let process = self.nodes[node].process.as_ref().filter(|_| self.nemesis.is_calm());
        self.plan.has(Feature::Functions)
            && process.is_none_or(|it| it.writer.store().libraries().function(b"any").is_some())
    }

    /// A client moves money by a script, or looks at it.
    fn move_money(&mut self, client: usize) {
        let key = [MONEY, (self.scheduler.now().0 / 500_000).to_string().as_bytes()].concat();
        let action = if self.rng.chance(1, 3) { Action::Get } else { Action::Increment(1) };
        self.send_requests(client, vec![(key, action)], false);
    }

    /// A client and the next two increment the same key at the same time.
    fn rush_to_busy_key(&mut self, first: usize) {
        let key = [BUSY, (self.scheduler.now().0 / 1_000_000).to_string().as_bytes()].concat();
        for next in first..first + 3 {
            let client = next % self.plan.clients;
            if (self.load.clients[client].open.len() as u64) < self.plan.pipeline {
                self.send_requests(client, vec![(key.clone(), Action::Increment(1))], false);
            }
        }
        self.coverage.exercise(Feature::BusyKeys);
    }

    /// A key for a strong session.
    fn key(&mut self, client: usize) -> Vec<u8> {
        if self.rng.chance(1, 20) {
            return b"constant".to_vec();
        }
        if self.plan.eventual_share > 0 && self.rng.chance(1, 10) {
            return MIXED.to_vec();
        }
        in_own_database(
            client,
            &format!("k{}-{}", self.scheduler.now().0 / 500_000, self.rng.below(3)),
        )
    }

    /// A client sends a pipeline. Returns the numbers of its requests.
    pub fn send_requests(
        &mut self,
        client: usize,
        mut parts: Vec<KeyAction>,
        eventual: bool,
    ) -> std::ops::Range<usize> {
        if self.membership.is_some() {
            let is_plain = |(key, _): &&mut KeyAction| !is_pair(key) && key != MIXED;
            parts.iter_mut().filter(is_plain).for_each(|(key, _)| *key = tagged(key));
        }
        let first = self.load.requests.len();
        // No history of a key could be judged beside the searchers' flushes.
        if self.plan.flushes_documents && !self.nemesis.is_calm() {
            parts.retain(|(key, _)| Database::of(key) != Database::ZERO);
            if parts.is_empty() {
                return first..first;
            }
        }
        let Some(connection) = self.connect_client(client) else { return first..first };
        let node = self.connections[connection].node;
        let life = self.connections[connection].life;
        let pieces = self.rng.chance(1, 5);
        let alone = self.load.clients[client].open.is_empty() && !pieces;
        let writes = parts.iter().any(|(_, action)| *action != Action::Get);
        let means = self.draw_means(node, &parts[0].0);
        let mut bytes = Vec::new();
        let is_watched = |key: &[u8], action: &Action| *action == Action::Get && key[0] == b'w';
        // Other clients rely on this library, so most calls come without a load before them. None
        // comes before a WATCH: its error would be taken for that of the WATCH.
        let loads = means == Means::Functions
            && self.rng.chance(1, 4)
            && !is_watched(&parts[0].0, &parts[0].1);
        if loads {
            encode(script_calls::load(self.scheduler.now().0 / 300_000).into_iter(), &mut bytes);
        }
        let selected = &mut self.load.clients[client].database;
        let mut skipped: Vec<usize> = parts
            .iter()
            .map(|part| encode_part(part, eventual, means, selected, &mut bytes))
            .collect();
        skipped[0] += usize::from(loads);
        // A connection makes one batch of a pipeline that comes in one piece, behind no other
        // request, and within the limits.
        let Limits { batch_commands_max, batch_bytes_max, .. } = self.plan.limits;
        let fits = parts.len() <= batch_commands_max && bytes.len() <= batch_bytes_max;
        // A SELECT between two requests ends the batch.
        let is_in_one = parts.iter().all(|(key, _)| Database::of(key) == *selected);
        let one_batch = alone && writes && fits && is_in_one && means == Means::Commands;
        // The log applies a batch at one moment. An eventual session has no such promise, nor
        // has a batch whose keys several groups own.
        let group = (one_batch && !eventual && self.membership.is_none()).then_some(first as u64);
        for ((key, action), skipped) in parts.into_iter().zip(skipped) {
            let is_watched = is_watched(&key, &action);
            let number = self.load.requests.len();
            let invoked = self.load.moment();
            let state = RequestState::Open;
            let request = SimRequest {
                client,
                node,
                life,
                eventual,
                key,
                action,
                group,
                skipped,
                is_watched,
                invoked,
                state,
            };
            self.journal.note(self.scheduler.age_micros(), node, [30, number as u64, 0], || {
                format!("gets request {number} of {}", words::request(&request))
            });
            self.load.requests.push(request);
            self.load.clients[client].open.push_back(number);
        }
        self.send_bytes(connection, &bytes, pieces);
        let at = self.scheduler.now() + self.plan.request_timeout * HANG_UP_TIMEOUTS;
        self.scheduler.at(at, SimEvent::HangUp { connection, request: first });
        first..self.load.requests.len()
    }

    /// Draws whether a pipeline that begins with this key uses commands, scripts or functions.
    fn draw_means(&mut self, node: usize, key: &[u8]) -> Means {
        let needs_script = [MONEY, SKETCHES].iter().any(|name| key.starts_with(name));
        let quarters = if key.starts_with(BUSY) { 3 } else { 1 };
        let by_scripts = self.plan.has_scripts() && (needs_script || self.rng.chance(quarters, 4));
        if !by_scripts {
            Means::Commands
        } else if self.calls_functions(node) {
            Means::Functions
        } else {
            Means::Scripts
        }
    }

    /// Replies come to a client.
    pub fn replies(&mut self, connection: usize, bytes: &[u8]) {
        if !self.connections[connection].is_open() {
            // Elements in a reply on its way are lost with it.
            for request in std::mem::take(&mut self.connections[connection].left) {
                self.load.requests[request].state = RequestState::Unknown;
            }
            return;
        }
        let client = self.connections[connection].client;
        if self.load.clients[client].is_inspector {
            return self.load.clients[client].replies.extend_from_slice(bytes);
        }
        let mut replies = std::mem::take(&mut self.load.clients[client].replies);
        replies.extend_from_slice(bytes);
        let mut start = 0;
        let mut watched = Vec::new();
        while let Some((reply, len)) = parse(&replies[start..]) {
            start += len;
            if let Some(&front) = self.load.clients[client].open.front()
                && let request = &mut self.load.requests[front]
                && request.skipped > 0
            {
                request.skipped -= 1;
                // A failed WATCH aborts the next transaction, whichever that is.
                if reply.is_err() && std::mem::take(&mut request.is_watched) {
                    self.load.clients[client].has_left_watch = true;
                }
                continue;
            }
            let Some(request) = self.load.clients[client].open.pop_front() else {
                return self
                    .journal
                    .fail("a request has one reply", format!("one more: {reply:?}"));
            };
            if reply.as_ref().is_err_and(|error| error.starts_with("MISCONF ")) {
                self.load.refused_for_disk.insert(request);
            }
            match self.state_after(request, &reply) {
                Some(state) => {
                    if let RequestState::Done { seen, .. } = &state {
                        self.note_work(request, seen);
                        self.count_features(request);
                        if self.load.requests[request].is_watched {
                            watched.push((self.load.requests[request].key.clone(), seen.clone()));
                        }
                    }
                    self.end_request(request, state);
                }
                None => {
                    let request = &self.load.requests[request];
                    return self
                        .journal
                        .fail("replies make sense", format!("{request:?}: {reply:?}"));
                }
            }
        }
        replies.drain(..start);
        self.load.clients[client].replies = replies;
        for (key, seen) in watched {
            let old = if let Seen::Value(value) = seen { Some(value) } else { None };
            let action = self.load.exchange(old);
            self.send_requests(client, vec![(key, action)], false);
        }
    }

    /// Counts the feature that a request has used. The request has got its result.
    fn count_features(&mut self, request: usize) {
        let SimRequest { key, action, .. } = &self.load.requests[request];
        let feature = match action {
            // A read may have found nothing.
            Action::Get | Action::Queue(_, Look) => return,
            Action::Queue(Stream, _) => Feature::Streams,
            _ if is_document(key) => Feature::Json,
            _ if key.starts_with(MONEY) => Feature::Functions,
            _ => return,
        };
        // Money also moves by scripts, and any run may share jobs by a stream in calm.
        if self.plan.has(feature) && !self.nemesis.is_calm() {
            self.coverage.exercise(feature);
        }
    }

    /// The state of a request after its reply. `None` if no such reply was expected.
    fn state_after(
        &mut self,
        request: usize,
        reply: &Result<Seen, String>,
    ) -> Option<RequestState> {
        let sent = &self.load.requests[request];
        let has_left_watch = &mut self.load.clients[sent.client].has_left_watch;
        *has_left_watch |= sent.is_watched && reply.is_err();
        let is_exec = sent.is_transaction() && !sent.is_watched;
        let may_lack_transactions =
            self.membership.is_some() && self.plan.has(Feature::UpgradeFrom6);
        let has_two_slots = may_lack_transactions && is_pair(&sent.key);
        let has_seen_restore = self.membership.is_some_and(|it| it.has_seen_restore);
        let reads_pair = is_pair(&sent.key) && sent.action == Action::Get;
        // JSON.MGET is never divided among groups: it needs a transaction, as a write does.
        let is_mget = reads_pair && sent.key == PAIR;
        let may_be_divided = is_mget && may_lack_transactions || reads_pair && has_seen_restore;
        let error = match reply {
            _ if is_document(&sent.key) && documents::has_missed(&sent.action, reply) => {
                return Some(RequestState::NotDone);
            }
            Ok(Seen::Nil) if is_exec && std::mem::take(has_left_watch) => {
                return Some(RequestState::NotDone);
            }
            // Below the feature level of transactions, an MGET of two groups is not atomic. And
            // a group that is restored takes its half back in time.
            Ok(Seen::List(both)) if may_be_divided && both.first() != both.last() => {
                return Some(RequestState::NotDone);
            }
            Ok(reply) => {
                let seen = sent.result(reply.clone())?;
                return Some(RequestState::Done { at: self.load.moment(), seen });
            }
            Err(error) => error,
        };
        // The first word of an error is a contract: is the request certainly not done, or unknown?
        match error.split(' ').next()? {
            "CLUSTERDOWN" | "TRYAGAIN" | "LOADING" | "MISCONF" | "OOM" | "EXECABORT" => {
                Some(RequestState::NotDone)
            }
            "IOERR" if self.plan.has(Feature::Repair) => Some(RequestState::NotDone),
            // The command that makes the group was refused.
            "NOGROUP" => Some(RequestState::NotDone),
            _ if error.contains("until all nodes are upgraded") => Some(RequestState::NotDone),
            // No client has loaded the library yet.
            _ if error == "ERR Function not found" => Some(RequestState::NotDone),
            "CROSSSLOT" if has_two_slots && !is_mget => Some(RequestState::NotDone),
            // A WATCH that was left over may guard a key of another group.
            "CROSSSLOT" if may_lack_transactions && is_exec && std::mem::take(has_left_watch) => {
                Some(RequestState::NotDone)
            }
            "UNKNOWN" => Some(RequestState::Unknown),
            _ if error.starts_with("ERR value is not an integer") => {
                Some(RequestState::Done { at: self.load.moment(), seen: Seen::Failed })
            }
            _ => None,
        }
    }

    fn end_request(&mut self, number: usize, state: RequestState) {
        self.load.requests[number].state = state;
        self.journal.note_end(self.scheduler.age_micros(), number, &self.load.requests[number]);
    }
}

/// Appends the requests for an action, behind a SELECT if its key is not in the `selected`
/// database. Returns the number of replies before the one with the result.
fn encode_part(
    (key, action): &KeyAction,
    eventual: bool,
    means: Means,
    selected: &mut Database,
    out: &mut Vec<u8>,
) -> usize {
    let (database, key) = Database::split(key);
    let selects = std::mem::replace(selected, database) != database;
    if selects {
        encode(["SELECT".into(), database.to_string().into()].into_iter(), out);
    }
    if !eventual {
        return usize::from(selects) + encode_strong(key, action, means, out);
    }
    let mode = [b"WITH".to_vec(), b"eventual".to_vec()];
    encode(mode.into_iter().chain(action.words(key)), out);
    usize::from(selects)
}

/// The same for a strong session, in the selected database.
fn encode_strong(key: &[u8], action: &Action, means: Means, out: &mut Vec<u8>) -> usize {
    if key.starts_with(TYPED) && *action != Action::Delete {
        return encode_typed(key, action, out);
    }
    let mut put = |words: &[&[u8]]| encode(words.iter().map(|word| word.to_vec()), out);
    let both = [b"pair{a}".as_slice(), b"pair{b}"];
    match action {
        Action::Get if key == PAIR => put(&[b"MGET", both[0], both[1]]),
        Action::Get if key.starts_with(b"w") => {
            put(&[b"WATCH", key]);
            put(&[b"GET", key]);
            return 1;
        }
        Action::Set { value, .. } if key == PAIR => {
            put(&[b"MULTI"]);
            both.iter().for_each(|key| put(&[b"SET", key, value]));
            put(&[b"EXEC"]);
            return 3;
        }
        Action::Exchange { new, .. } => {
            put(&[b"MULTI"]);
            match means != Means::Commands {
                true => {
                    put(&[b"EVAL", b"return redis.call('SET', KEYS[1], ARGV[1])", b"1", key, new])
                }
                false => put(&[b"SET", key, new]),
            }
            put(&[b"EXEC"]);
            return 2;
        }
        action => {
            let mut commands = if is_document(key) {
                documents::commands(key, action)
            } else {
                action.commands(key)
            };
            // A script does not wait for an element.
            let waits = matches!(action, Action::Queue(_, Await(_) | AwaitWork(_)));
            if let [words] = &mut commands[..]
                && means != Means::Commands
                && !waits
                && !is_pair(key)
                && words[0] != b"EVAL"
            {
                *words = script_calls::call(key, action, words, means);
            }
            commands.iter().for_each(|words| encode(words.iter().cloned(), out));
            return commands.len() - 1;
        }
    }
    0
}

/// The same for a key whose type changes. The value decides its type.
fn encode_typed(key: &[u8], action: &Action, out: &mut Vec<u8>) -> usize {
    let commands: Vec<Vec<&[u8]>> = match action {
        Action::Set { value, .. } => {
            let written = match value[..] {
                [.., b'0' | b'3' | b'6' | b'9', _, _] => vec![b"SET", key, value],
                [.., b'1' | b'4' | b'7', _, _] => vec![&b"RPUSH"[..], key, value],
                _ => vec![&b"HSET"[..], key, value, value],
            };
            vec![vec![b"MULTI"], vec![b"DEL", key], written, vec![b"EXEC"]]
        }
        _ => vec![
            vec![b"MULTI"],
            vec![b"GET", key],
            vec![b"LRANGE", key, b"0", b"-1"],
            vec![b"HKEYS", key],
            vec![b"EXEC"],
        ],
    };
    commands.iter().for_each(|words| encode(words.iter().map(|word| word.to_vec()), out));
    commands.len() - 1
}
