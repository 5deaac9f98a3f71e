//! The thread that follows one master: the full copy, then the stream, and a new link to the same
//! history whenever the old one is lost.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use nodesync_base::types::groups::SlotSet;
use nodesync_client::Options;
use nodesync_protocol::psync::{self, Command, CommandStream, Link, Position, Resync};
use parking_lot::Mutex;

use super::apply::Unit;
use super::socket::Socket;
use super::source_keys::{SourceKeys, is_on_all_keys};
use crate::admin::Failure;
use crate::admin::import::destination::{Destination, PAUSE, RETRY_TIMEOUT};
use crate::admin::import::expiries::{Held, hold_command, hold_item};
use crate::admin::import::found::{Found, excerpt};
use crate::admin::import::rdb_keys;
use crate::admin::import::target::Target;

/// The most bytes of the stream that go to the cluster together.
const BATCH_BYTES: usize = 1 << 20;

/// After a read of this many bytes, more are probably waiting.
const FULL_READ_BYTES: usize = 8 << 10;

/// The time between two acknowledgements. After a diskless copy, the stream waits for one.
const ACK_INTERVAL: Duration = Duration::from_millis(100);

/// What all shards share.
pub struct Context<'a> {
    pub login: &'a Options,
    pub destination: &'a Destination,
    pub stop: &'a AtomicBool,
}

impl Context<'_> {
    pub fn is_stopping(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }
}

/// The slots of one master.
pub struct Shard {
    pub slots: SlotSet,
    pub state: Mutex<State>,
}

/// What the watching thread knows of a shard.
#[derive(Clone, Default)]
pub struct State {
    /// Its present master.
    pub address: String,
    /// The offset up to which its stream is in the cluster; `None` during the full copy.
    pub applied: Option<u64>,
    pub held: Held,
    /// The numbers of copied keys, of repeated commands, and of things that the copy has left out.
    pub keys: u64,
    pub commands: u64,
    pub left_out: u64,
}

impl Shard {
    pub fn new((address, slots): (String, SlotSet)) -> Shard {
        Shard { slots, state: Mutex::new(State { address, ..State::default() }) }
    }

    pub fn address(&self) -> String {
        self.state.lock().address.clone()
    }

    /// Follows the master until the import stops.
    pub fn follow(&self, context: &Context<'_>) -> Result<(), Failure> {
        let mut keys = SourceKeys::new(context.destination);
        let (mut link, mut position, mut database) = match self.copy(&mut keys, context) {
            // Whoever has stopped the import reports why.
            Err(_) if context.is_stopping() => return Ok(()),
            copied => copied?,
        };
        loop {
            let mut stream = CommandStream::new(position.offset, database);
            let lost = self.repeat(&mut link, &mut stream, &mut keys)?;
            (position.offset, database) = (stream.offset(), stream.database());
            match self.reconnect(&position, &lost, context)? {
                Some(linked) => (link, position) = linked,
                None => return Ok(()),
            }
        }
    }

    fn connect<'a>(
        &self,
        from: Option<&Position>,
        context: &Context<'a>,
    ) -> Result<(Link<Socket<'a>>, Resync), psync::Error> {
        let mut link = Link::new(Socket::connect(&self.address(), context.login, context.stop)?);
        let resync = link.handshake(from)?;
        Ok((link, resync))
    }

    /// Imports the full copy. Returns the link, and the position and database of its stream.
    fn copy<'a>(
        &self,
        keys: &mut SourceKeys<'_>,
        context: &Context<'a>,
    ) -> Result<(Link<Socket<'a>>, Position, u32), Failure> {
        let address = self.address();
        let failed = |error: psync::Error| Failure::refused(format!("{address}: {error}"));
        let mut target = Target::connect(context.destination.clone(), false)?;
        let (mut link, Resync::Full(position) | Resync::Partial(position)) =
            self.connect(None, context).map_err(failed)?;
        let (mut copy, mut found) = (link.full_copy().map_err(failed)?, Found::new());
        let read = rdb_keys::read(
            &mut copy,
            &address,
            &mut target,
            &mut found,
            &mut |target, found, database, mut item| {
                let held = hold_item(&mut item);
                let mut state = self.state.lock();
                (state.held, state.keys) = (state.held.max(held), found.keys);
                drop(state);
                keys.insert((database, &item.key))?;
                found.import(target, database, &item)
            },
        );
        // Also after a failure: no write may arrive after the release of the expiries.
        let finished = target.abandon_parts().and_then(|()| target.finish());
        let database = read.and_then(|database| finished.map(|()| database))?;
        io::copy(&mut copy, &mut io::sink()).map_err(|error| failed(error.into()))?;
        let (_, refused_libraries) = target.load_libraries(&found.libraries)?;
        let mut state = self.state.lock();
        state.left_out = found.left_out + target.refused + refused_libraries;
        (state.keys, state.applied) = (target.written, Some(position.offset));
        Ok((link, position, database))
    }

    /// Repeats the commands of a link until it ends, and returns the reason. The offset of `stream`
    /// is then that of the last repeated command.
    fn repeat(
        &self,
        link: &mut Link<Socket<'_>>,
        stream: &mut CommandStream,
        keys: &mut SourceKeys<'_>,
    ) -> Result<io::Error, Failure> {
        link.socket_mut().is_blocking = false;
        let mut ack_at = Instant::now();
        loop {
            let received = receive(link, stream);
            let (mut units, mut wants_ack) = (Vec::new(), false);
            let malformed = |error| Failure::data(format!("{} sends {error}", self.address()));
            while let Some(mut unit) = stream.next_unit().map_err(malformed)? {
                wants_ack |= unit.wants_ack;
                // Messages are no data, and Sentinel publishes some all the time.
                unit.commands.retain(|it| !it.is(0, "publish") && !it.is(0, "spublish"));
                unit.commands.iter_mut().try_for_each(|it| self.adapt(it))?;
                add_units(unit.commands, &mut units);
            }
            keys.apply(&units)?;
            let mut state = self.state.lock();
            state.commands += units.iter().map(|commands| commands.len() as u64).sum::<u64>();
            state.applied = Some(stream.offset());
            drop(state);
            if let Err(error) = received {
                return Ok(error);
            }
            if wants_ack || Instant::now() >= ack_at {
                ack_at = Instant::now() + ACK_INTERVAL;
                if let Err(error) = link.acknowledge(stream.offset()) {
                    return Ok(error);
                }
            }
        }
    }

    /// Makes a command of the master fit for the cluster, or fails if it cannot be repeated there.
    fn adapt(&self, command: &mut Command) -> Result<(), Failure> {
        // Valkey also sends CLUSTER SETSLOT to its replicas, before the first key moves.
        if command.is_migration || command.is(0, "cluster") {
            let (address, command) = (self.address(), excerpt(command));
            return Err(Failure::refused(format!(
                "{address} has sent {command}: slots are moving"
            )));
        }
        // Each master of a Redis Cluster sends the same libraries.
        if command.is(0, "function") && command.words.len() == 3 && command.is(1, "load") {
            command.words.insert(2, b"REPLACE".to_vec());
        } else if command.is(0, "function") && command.is(1, "restore") && !command.is(3, "flush") {
            command.words.truncate(3);
            command.words.push(b"REPLACE".to_vec());
        }
        let held = hold_command(command);
        let mut state = self.state.lock();
        state.held = state.held.max(held);
        Ok(())
    }

    /// A new link that continues at `position`, also at a promoted replica. `None` once the import
    /// stops.
    fn reconnect<'a>(
        &self,
        position: &Position,
        lost: &io::Error,
        context: &Context<'a>,
    ) -> Result<Option<(Link<Socket<'a>>, Position)>, Failure> {
        let deadline = Instant::now() + RETRY_TIMEOUT;
        if !context.is_stopping() {
            eprintln!("{}: the link is lost: {lost}", self.address());
        }
        while !context.is_stopping() {
            let address = self.address();
            match self.connect(Some(position), context) {
                Ok((link, Resync::Partial(position))) => {
                    eprintln!("{address}: continuing at offset {}", position.offset);
                    return Ok(Some((link, position)));
                }
                // A new copy would not remove the keys that were deleted during the gap.
                Ok((_, Resync::Full(_))) => {
                    return Err(Failure::refused(format!(
                        "{address} cannot continue at offset {}: it has restarted, or its \
                         repl-backlog-size or client-output-buffer-limit is too low",
                        position.offset
                    )));
                }
                Err(_) if Instant::now() < deadline => std::thread::sleep(PAUSE),
                Err(error) => return Err(Failure::io(format!("{address}: {error}"))),
            }
        }
        Ok(None)
    }
}

/// Appends the commands of a transaction as one unit, or as several if some must go alone.
fn add_units(commands: Vec<Command>, units: &mut Vec<Unit>) {
    // FT.DROPINDEX DD comes as a transaction, which no cluster of several groups takes.
    let goes_alone = |command: &Command| command.is(0, "ft.dropindex") || is_on_all_keys(command);
    let first = units.len();
    for command in commands {
        match units[first..].last_mut() {
            Some(unit) if !goes_alone(&unit[0]) && !goes_alone(&command) => unit.push(command),
            _ => units.push(vec![command]),
        }
    }
}

/// Passes the waiting bytes of a link to the stream, up to a batch.
fn receive(link: &mut Link<Socket<'_>>, stream: &mut CommandStream) -> io::Result<()> {
    let mut total = 0;
    loop {
        let bytes = link.receive()?;
        stream.push(bytes);
        total += bytes.len();
        if bytes.len() < FULL_READ_BYTES || total >= BATCH_BYTES {
            return Ok(());
        }
    }
}
