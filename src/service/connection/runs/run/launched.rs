//! A run (a batch of pipelined commands) is *launched* when no further request may join it. Its
//! commands must then reach the log or the store, and each outcome must find its command again.
//! This file decides what the run needs from the node, hands out the commands in that form, and
//! steps through them as their replies are written. A *shape* says how an outcome becomes a reply.

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::codec::Reader;
use nodesync_base::types::{Key, Outcome, UnixTime, Write};
use nodesync_commands::table::ReplyShape;
use nodesync_commands::{Command, Get, Set, Type, Watch};
use nodesync_protocol::framing::input::KEEP_BYTES;

use super::{BlindWrites, Route, Run};
use crate::batching::LONG_BATCH_BYTES;
use crate::connection::runs::phase::Phase;
use crate::node_view::RunKind;

/// Encoded reads up to this length name only a few keys.
const SHORT_READS_BYTES: usize = 128;

/// The position of the next read in its run. [`Run::pass_read`] moves on to the read after it.
#[derive(Clone, Copy)]
pub(crate) struct ReadCursor {
    shape: ReplyShape,
    encoded_end: usize,
}

impl Run {
    /// The reply shapes of the launched commands that have no reply yet.
    pub(crate) fn unanswered_shapes(&self) -> &[ReplyShape] {
        self.shapes.get(self.answered..self.end()).unwrap_or_default()
    }

    /// The launched store commands that have no reply yet, encoded.
    pub(crate) fn unanswered(&self) -> &[u8] {
        let end = self.section.as_ref().map_or(self.encoded.len(), |it| it.encoded_end);
        self.encoded.get(self.at..end).unwrap_or_default()
    }

    /// The number of launched commands. Each needs one outcome or one reply.
    #[inline]
    pub(crate) fn command_count(&self) -> usize {
        self.end().saturating_sub(self.answered)
    }

    /// True if the run is partly answered, and the launched commands are its rest.
    #[inline]
    pub(crate) fn is_rest(&self) -> bool {
        matches!(self.phase, Phase::Rest)
    }

    #[inline]
    pub(crate) fn kind(&self) -> RunKind {
        self.kind
    }

    /// True if a command may have to read a long value.
    #[inline]
    pub(crate) fn may_take_long(&self) -> bool {
        self.may_take_long
    }

    /// True if the launched commands can be a write batch. Scripts and scans cannot, and neither
    /// can a batch that was too long to keep.
    pub(crate) fn is_batch(&self) -> bool {
        !self.has_scripts() && !self.unanswered().is_empty()
    }

    /// True if the launched reads are too few to be prefetched by themselves.
    #[inline]
    pub(crate) fn has_short_reads(&self) -> bool {
        self.unanswered().len() <= SHORT_READS_BYTES
    }

    /// Closes the run, or launches its rest, and decides what the commands need from the node.
    #[inline(always)]
    pub(crate) fn launch(&mut self, clock: UnixTime) {
        self.phase = if self.phase.is_open() { Phase::Launched } else { Phase::Rest };
        self.kind = match self.route {
            _ if self.has_scripts() || self.may_split() => self.launch_mixed(clock),
            Route::Strong if self.writes_end <= self.answered => RunKind::Read,
            Route::ReadLocal => RunKind::LocalRead,
            Route::Stamp if self.answered == 0 => RunKind::Stamp,
            // The rest of any run with a write goes through the log, as after a job's early end.
            Route::Strong | Route::Update | Route::Stamp => RunKind::Write,
        };
    }

    /// Launches the run while earlier runs wait. With `needs_log` the run is a write, even if it
    /// only carries messages.
    pub(crate) fn launch_early(&mut self, needs_log: bool, now: Now, clock: UnixTime) {
        if needs_log {
            self.kind = RunKind::Write;
        } else {
            self.launch(clock);
        }
        self.phase = Phase::Unsent(None);
        self.launched_early_at = Some(now);
    }

    /// The unanswered reads, encoded for another group. A WATCH goes without its id.
    pub(crate) fn for_other_group(&self) -> Vec<u8> {
        if let Some(encoded) = &self.unlogged {
            return encoded.clone();
        }
        let mut encoded = Vec::new();
        for read in self.reads() {
            match read {
                Command::Watch(watch) => Command::Watch(Watch { id: None, ..watch }),
                read => read,
            }
            .encode(&mut encoded);
        }
        encoded
    }

    /// The next unanswered reads, including one that stays out of the log. TYPE gets the form that
    /// fetches no value.
    pub(crate) fn reads(&self) -> impl Iterator<Item = Command<'_>> {
        let commands = Command::decode_all(self.unanswered()).flatten();
        let logged = commands.zip(&self.shapes[self.answered..]).map_while(|shaped| match shaped {
            (Command::Get(Get { key }), ReplyShape::Kind) => Some(Command::Type(Type { key })),
            // The connection sends a carried message itself, and then launches the rest.
            (_, ReplyShape::Exec) => None,
            (command, _) => Some(command),
        });
        self.unlogged().into_iter().chain(logged)
    }

    /// The commands as one write batch. With `keep`, the run can still read them afterwards.
    #[inline]
    pub(crate) fn take_batch(&mut self, keep: bool) -> Bytes {
        // These runs may have to send their commands again, so they keep them.
        let was_early = self.launched_early_at.is_some() && !self.is_rest();
        if was_early || self.answered > 0 || self.has_scripts() || self.may_split() {
            return Bytes::copy_from_slice(self.unanswered());
        }
        // Copy a small batch: then the log holds exactly its bytes, and the next run reuses the
        // buffer. Give the buffer away if it is too large to keep, or has little spare capacity.
        let len = self.encoded.len();
        if keep || len < LONG_BATCH_BYTES {
            return Bytes::copy_from_slice(&self.encoded);
        }
        if len > KEEP_BYTES || self.encoded.capacity() <= len + len / 8 {
            self.encoded.shrink_to_fit();
            return Bytes::from(std::mem::take(&mut self.encoded));
        }
        let batch = Bytes::copy_from_slice(&self.encoded);
        // Free the buffer: no limit counts it while the client waits, and many clients may wait.
        if len > KEEP_BYTES / 4 {
            self.encoded = Vec::new();
        }
        batch
    }

    /// A copy of the commands as one write batch. An unsent run keeps the copy, because it may take
    /// many attempts to send the run.
    pub(crate) fn early_batch(&mut self) -> Bytes {
        if let Phase::Unsent(Some(batch)) = &self.phase {
            return batch.clone();
        }
        let batch = Bytes::copy_from_slice(self.unanswered());
        if let Phase::Unsent(kept) = &mut self.phase {
            *kept = Some(batch.clone());
        }
        batch
    }

    /// Takes the writes to be stamped. With `keep`, the replies can name their keys.
    pub(crate) fn take_writes(&mut self, keep: bool) -> Vec<Write> {
        let BlindWrites { writes, commands, keys, .. } = &mut self.blind;
        if keep && self.section.is_none() {
            let mut at = 0;
            for command in commands {
                // Copy the key: a second reference would prevent stamping the write in place.
                keys.push(Key::from(writes[at].key()));
                at += command.writes;
            }
        }
        std::mem::take(writes)
    }

    /// The outcomes of the commands of a stamped run. `existed` says for each write whether it has
    /// deleted a key that existed.
    pub(crate) fn stamped_outcomes(&self, mut existed: &[bool]) -> Vec<Outcome> {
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
    pub(crate) fn unlogged(&self) -> Option<Command<'_>> {
        let encoded = self.unlogged.as_ref()?;
        Some(Command::decode(&mut Reader::new(encoded)).expect("the run has encoded it"))
    }

    /// Takes the next unanswered command, with its shape. After [`Run::take_batch`] this works only
    /// if `keep` was set.
    #[inline(always)]
    pub(crate) fn next_command(&mut self) -> Option<(Command<'_>, ReplyShape)> {
        let shape = self.next_shape()?;
        if self.unlogged.is_some() {
            return self.unlogged().map(|command| (command, shape));
        }
        let mut reader = Reader::new(&self.encoded[self.at..]);
        let command = Command::decode(&mut reader).expect("the run holds what was encoded");
        self.at = self.encoded.len() - reader.rest().len();
        Some((command, shape))
    }

    /// The next read, which stays unanswered until [`Run::pass_read`].
    ///
    /// # Panics
    /// If all commands have their replies.
    #[inline(always)]
    pub(crate) fn next_read(&self) -> (Command<'_>, ReadCursor) {
        let shape = self.shapes[self.answered];
        let mut reader = Reader::new(self.unlogged.as_deref().unwrap_or(&self.encoded[self.at..]));
        let command = Command::decode(&mut reader).expect("the run holds what was encoded");
        // An unlogged read is alone, so `encoded` and the rest of its reader are both empty.
        (command, ReadCursor { shape, encoded_end: self.encoded.len() - reader.rest().len() })
    }

    /// Counts the next read as answered, and returns the shape of its reply.
    #[inline(always)]
    pub(crate) fn pass_read(&mut self, cursor: ReadCursor) -> ReplyShape {
        self.answered += 1;
        self.at = cursor.encoded_end;
        cursor.shape
    }

    /// Takes the shape of the next reply. With `with_key`, also the key if the command is a SET.
    pub(crate) fn next_write(&mut self, with_key: bool) -> Option<(ReplyShape, Option<&[u8]>)> {
        // Only the line protocol shows the key. RESP need not decode the command again.
        if !with_key || self.is_step_next() {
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

    /// Takes the shape of the next reply, and counts its command as answered.
    pub(crate) fn next_shape(&mut self) -> Option<ReplyShape> {
        let shape = *self.shapes.get(self.answered)?;
        self.answered += 1;
        Some(shape)
    }
}
