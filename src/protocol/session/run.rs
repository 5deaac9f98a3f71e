//! A run: the store commands at the front of a pipeline that take one route together, as one write
//! batch, one request for stamps, or one read of the store.
//!
//! A run holds encoded [`Command`]s. A write batch needs this form anyway. A read is decoded again
//! when it is executed, so that nothing points into the receive buffer while the driver works.
//! KEYS, SCAN, RANDOMKEY and WATCH stay out of the log, so each has a run of its own. Blind writes
//! to be stamped are held as [`Write`]s, so that each value is copied only once.

use bytes::Bytes;

use crate::codec::Reader;
use crate::commands::table::{ParsedCommand, ReplyShape};
use crate::commands::{Command, Get, Set, Type};
use crate::protocol::command::Step;
use crate::protocol::connection::state::ConnState;
use crate::protocol::framing::input::KEEP_BYTES;
use crate::protocol::scripting::job::ReadConsistency;
use crate::types::{Consistency, Key, Outcome, UnixTime, Write};

/// From this length on, a copy of a write batch takes longer than an entry of its own in the log.
pub const LONG_BATCH_BYTES: usize = 16 << 10;

/// The most scripts of one run. They wait for each other, and after a conflict all run again.
const STEPS_MAX: usize = 256;

/// The way that all commands of a run take.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Route {
    /// Strong commands: through the log, or for reads alone, from the store after a ReadIndex.
    #[default]
    Strong,
    /// Eventual writes that depend on the stored value: through the log.
    Update,
    /// Eventual blind writes: stamped by one node.
    Stamp,
    /// Eventual reads: from the state of this node, at once.
    ReadLocal,
    /// Scripts: as one job of the node's interpreter.
    Script(ReadConsistency),
}

impl Route {
    /// The route of `command` with this consistency.
    pub(super) fn of(command: &Command<'_>, consistency: Consistency) -> Route {
        match consistency {
            Consistency::Strong => Route::Strong,
            Consistency::Eventual if !command.is_write() => Route::ReadLocal,
            Consistency::Eventual if command.is_blind_write() => Route::Stamp,
            Consistency::Eventual => Route::Update,
        }
    }
}

/// The commands of one run, in order, with the shapes of their replies.
#[derive(Debug, Default)]
pub(super) struct Run {
    /// The route that all these commands take.
    route: Route,
    /// Encoded commands, one after the other.
    encoded: Vec<u8>,
    /// The offset in `encoded` of the first command without a reply.
    at: usize,
    /// The shape of each command's reply.
    shapes: Vec<ReplyShape>,
    /// The number of commands that have their reply.
    answered: usize,
    /// True if one of them is a write.
    has_write: bool,
    /// True if one of them may have to read a long value.
    may_take_long: bool,
    /// True if no further command may join.
    is_closed: bool,
    /// The single command of a run that stays out of the log, encoded.
    unlogged: Option<Vec<u8>>,
    /// The writes of a run to be stamped.
    blind: BlindWrites,
    /// The steps of a run of scripts, until the driver takes them, …
    steps: Vec<Step>,
    /// … and the length of their requests.
    step_bytes: usize,
    /// True if the client caches what they read.
    pub(super) tracks_keys: bool,
}

/// The writes of blind commands, and how they belong to the commands.
#[derive(Debug, Default)]
struct BlindWrites {
    /// The writes, until the driver takes them.
    writes: Vec<Write>,
    /// Their total length in encoded form.
    bytes: usize,
    commands: Vec<BlindCommand>,
    /// The first key of each command, kept if the replies name keys.
    keys: Vec<Key>,
}

#[derive(Debug)]
struct BlindCommand {
    /// The number of its writes, at least one.
    writes: usize,
    /// True for a deletion, whose outcome is the number of deleted keys.
    deletes: bool,
}

impl BlindWrites {
    fn push(&mut self, command: &Command<'_>, clock: UnixTime) {
        let before = self.writes.len();
        command.push_writes(clock, &mut self.writes);
        let new = &self.writes[before..];
        self.bytes += new.iter().map(Write::encoded_len).sum::<usize>();
        let deletes = matches!(command, Command::Del(_));
        self.commands.push(BlindCommand { writes: new.len(), deletes });
    }

    fn clear(&mut self) {
        self.writes.clear();
        self.commands.clear();
        self.keys.clear();
        self.bytes = 0;
    }
}

impl Run {
    /// True if there are no commands.
    pub(super) fn is_empty(&self) -> bool {
        self.shapes.is_empty()
    }

    /// Number of commands, answered or not.
    pub(super) fn len(&self) -> usize {
        self.shapes.len()
    }

    /// The memory of the commands, without shared values.
    pub(super) fn own_bytes(&self) -> usize {
        let shapes = self.shapes.capacity() * size_of::<ReplyShape>();
        self.encoded.capacity() + shapes + self.blind.bytes + self.step_bytes
    }

    /// True if some commands have a reply and others have not.
    pub(super) fn is_under_way(&self) -> bool {
        self.answered > 0
    }

    /// True if one of the commands is a write.
    pub(super) fn has_write(&self) -> bool {
        self.has_write
    }

    /// True if one of the commands may have to read a long value.
    pub(super) fn may_take_long(&self) -> bool {
        self.may_take_long
    }

    /// The route of the commands.
    pub(super) fn route(&self) -> Route {
        self.route
    }

    /// Adds a command, whose request was `len` bytes long. False if the command cannot join: the
    /// run is full, has another route, or one of the two must be alone.
    pub(super) fn push(
        &mut self,
        parsed: &ParsedCommand<'_>,
        route: Route,
        len: usize,
        conn: &ConnState,
    ) -> bool {
        let limits = &conn.server_info.limits;
        // `len` replaces the encoded length, which is at most that of the RESP request, and a few
        // bytes more than that of a line. The same holds for the writes.
        let is_full = self.shapes.len() >= limits.batch_commands_max
            || self.encoded.len() + self.blind.bytes + len > limits.batch_bytes_max;
        let seeks_names = parsed.command.seeks_names();
        let is_alone = self.unlogged.is_some() || seeks_names || !parsed.command.is_loggable();
        // An empty run takes any command, so a single command may exceed the limits of a batch.
        if !self.is_empty() && (is_full || is_alone || self.is_closed || route != self.route) {
            return false;
        }
        self.route = route;
        match &parsed.command {
            command if seeks_names || matches!(command, Command::Watch(_)) => {
                self.unlogged = Some(command.to_vec());
            }
            command if route == Route::Stamp => self.blind.push(command, conn.clock),
            command => {
                if len >= LONG_BATCH_BYTES && (self.encoded.is_empty() || len > KEEP_BYTES) {
                    self.encoded.reserve_exact(len);
                }
                command.encode(&mut self.encoded);
                self.has_write |= command.is_write();
                self.may_take_long |= command.may_take_long();
            }
        }
        self.shapes.push(parsed.shape);
        true
    }

    /// Lets no further command join.
    pub(super) fn close(&mut self) {
        self.is_closed = true;
    }

    /// Adds the steps of one request of `len` bytes: a script, or EXEC. False if they cannot join.
    pub(super) fn push_steps(
        &mut self,
        steps: impl IntoIterator<Item = Step>,
        (shape, len): (ReplyShape, usize),
        consistency: ReadConsistency,
        conn: &ConnState,
    ) -> bool {
        // MONITOR shows the commands of each script right after its call.
        let is_full = self.steps.len() >= if conn.is_monitored { 1 } else { STEPS_MAX }
            || self.step_bytes + len > conn.server_info.limits.batch_bytes_max;
        // A changed key of WATCH must not discard other scripts with its transaction.
        let joins = self.route == Route::Script(consistency) && self.shapes.first() == Some(&shape);
        if !self.is_empty() && (is_full || !joins) {
            return false;
        }
        for step in steps {
            self.has_write |= !step.is_read_only();
            self.steps.push(step);
        }
        self.tracks_keys |= conn.caching.tracks_reads();
        (self.route, self.step_bytes) = (Route::Script(consistency), self.step_bytes + len);
        self.shapes.push(shape);
        true
    }

    /// Takes the steps of a run of scripts.
    pub(super) fn take_steps(&mut self) -> Vec<Step> {
        std::mem::take(&mut self.steps)
    }

    /// The steps that no job has.
    pub(super) fn steps(&self) -> &[Step] {
        &self.steps
    }

    /// Takes back the steps that a job has not come to.
    pub(super) fn put_steps_back(&mut self, steps: Vec<Step>) {
        self.steps = steps;
    }

    /// True if the run has steps that no job has.
    pub(super) fn has_steps(&self) -> bool {
        !self.steps.is_empty()
    }

    /// True if the first command is EXEC.
    pub(super) fn is_exec(&self) -> bool {
        self.shapes.first() == Some(&ReplyShape::Exec)
    }

    /// The shapes of the replies that are still to come.
    pub(super) fn unanswered_shapes(&self) -> &[ReplyShape] {
        &self.shapes[self.answered..]
    }

    /// The encoded commands without a reply.
    pub(super) fn unanswered(&self) -> &[u8] {
        &self.encoded[self.at..]
    }

    /// The same for another group, which must not send a value whose type alone is wanted.
    pub(super) fn for_other_group(&self) -> Vec<u8> {
        if let Some(encoded) = &self.unlogged {
            return encoded.clone();
        }
        let (commands, mut encoded) =
            (Command::decode_all(self.unanswered()).flatten(), Vec::new());
        for (command, shape) in commands.zip(&self.shapes[self.answered..]) {
            match (command, shape) {
                (Command::Get(Get { key }), ReplyShape::Kind) => Command::Type(Type { key }),
                (command, _) => command,
            }
            .encode(&mut encoded);
        }
        encoded
    }

    /// The commands as one write batch. With `keep`, the run can still read them afterwards.
    pub(super) fn batch(&mut self, keep: bool) -> Bytes {
        // Copy a small batch: then the log holds exactly its bytes, and the next run reuses the
        // buffer. Give a large buffer away, and a long one that has no spare room.
        let len = self.encoded.len();
        if keep || len < LONG_BATCH_BYTES {
            return Bytes::copy_from_slice(&self.encoded);
        }
        if len > KEEP_BYTES || self.encoded.capacity() <= len + len / 8 {
            self.encoded.shrink_to_fit();
            return Bytes::from(std::mem::take(&mut self.encoded));
        }
        let batch = Bytes::copy_from_slice(&self.encoded);
        // No limit counts the buffer of a client that waits for its answer, and many may wait.
        if len > KEEP_BYTES / 4 {
            self.encoded = Vec::new();
        }
        batch
    }

    /// Takes the writes to be stamped. With `keep`, the replies can name their keys.
    pub(super) fn take_writes(&mut self, keep: bool) -> Vec<Write> {
        let BlindWrites { writes, commands, keys, .. } = &mut self.blind;
        if keep {
            let mut at = 0;
            for command in commands {
                // Copy the key: a second reference would prevent stamping the write in place.
                keys.push(Key::from(writes[at].key()));
                at += command.writes;
            }
        }
        std::mem::take(writes)
    }

    /// The outcomes of the commands of a stamped run. `existed` says for each write whether its key
    /// existed before.
    pub(super) fn stamped_outcomes(&self, mut existed: &[bool]) -> Vec<Outcome> {
        let mut outcomes = Vec::with_capacity(self.blind.commands.len());
        for command in &self.blind.commands {
            let Some((own, others)) = existed.split_at_checked(command.writes) else {
                break;
            };
            existed = others;
            outcomes.push(if command.deletes {
                Outcome::Integer(own.iter().filter(|&&existed| existed).count() as i64)
            } else {
                Outcome::Done
            });
        }
        outcomes
    }

    /// The command of the run, if it stays out of the log.
    pub(super) fn unlogged(&self) -> Option<Command<'_>> {
        let encoded = self.unlogged.as_ref()?;
        Some(Command::decode(&mut Reader::new(encoded)).expect("the run has encoded it"))
    }

    /// The next command without a reply, and its shape. After [`Run::batch`], only if `keep` was
    /// set.
    pub(super) fn next_command(&mut self) -> Option<(Command<'_>, ReplyShape)> {
        let shape = *self.shapes.get(self.answered)?;
        self.answered += 1;
        if self.unlogged.is_some() {
            return self.unlogged().map(|command| (command, shape));
        }
        let mut reader = Reader::new(&self.encoded[self.at..]);
        let command = Command::decode(&mut reader).expect("the run holds what was encoded");
        self.at = self.encoded.len() - reader.rest().len();
        Some((command, shape))
    }

    /// Undoes [`Run::next_command`] for a command of this encoded length.
    pub(super) fn put_back(&mut self, len: usize) {
        self.answered -= 1;
        if self.unlogged.is_none() {
            self.at -= len;
        }
    }

    /// The shape of the next reply. With `with_key`, also the key if the command is a SET.
    pub(super) fn next_write(&mut self, with_key: bool) -> Option<(ReplyShape, Option<&[u8]>)> {
        // Only the line protocol shows the key. RESP need not decode the command again.
        if !with_key || matches!(self.route, Route::Script(_)) {
            return self.next_shape().map(|shape| (shape, None));
        }
        if self.route == Route::Stamp {
            let index = self.answered;
            let shape = self.next_shape()?;
            return Some((shape, self.blind.keys.get(index).map(|key| &key[..])));
        }
        let (command, shape) = self.next_command()?;
        match command {
            Command::Set(Set { key, .. }) => Some((shape, Some(key))),
            _ => Some((shape, None)),
        }
    }

    /// The shape of the next reply.
    pub(super) fn next_shape(&mut self) -> Option<ReplyShape> {
        let shape = *self.shapes.get(self.answered)?;
        self.answered += 1;
        Some(shape)
    }

    /// Empties the run if all commands have a reply. Returns true if it did.
    pub(super) fn finish(&mut self) -> bool {
        let finished = self.answered == self.shapes.len();
        if finished {
            self.encoded.clear();
            self.encoded.shrink_to(KEEP_BYTES);
            self.shapes.clear();
            (self.at, self.answered) = (0, 0);
            (self.has_write, self.may_take_long, self.unlogged) = (false, false, None);
            self.is_closed = false;
            self.blind.clear();
            self.steps.clear();
            (self.step_bytes, self.tracks_keys) = (0, false);
        }
        finished
    }
}
