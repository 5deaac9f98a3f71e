//! The store applies one log entry after the other, so a slow entry delays every client of every
//! node. A slow batch of pipelined commands (a *run*) is therefore proposed in chunks, each an
//! entry of its own. *Work* is the estimated cost of a command, roughly in bytes that it reads.
//!
//! - **Long work.** BITOP, LCS, SORT and ZUNIONSTORE read long values, and FLUSHALL visits the
//!   whole store, so a pipeline of a few kilobytes can ask for minutes of work. One entry holds at
//!   most [`CHUNK_WORK_MAX`] of it, and a node proposes few long chunks at a time
//!   ([`Throttling::work_permit`](super::Throttling::work_permit)). A run without a write
//!   executes on the client's thread, which turns to other clients after the same amount of work.
//! - **A long DEL.** Half a million deletions would block all clients of all nodes for a second.
//!   Each chunk of keys is atomic, and other commands may run between two chunks.
//!
//! No other command is cut, and no transaction. A command or transaction that is certain to block
//! the cluster for seconds is refused ([`COMMAND_WORK_MAX`]). That holds for requests from other
//! Raft groups too, which are not cut (`Withheld`).

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::codec::Reader;
use nodesync_base::types::{Failure, Outcome, Rejected, ReplyBudget, Unserved, WorkingMemory};
use nodesync_commands::{COMMAND_WORK_MAX, Command, Del, Estimate, Exec, Sizes};

use crate::chunks::Chunked;
use crate::cold::write_loads::put_placeholder;
use crate::forwarding::forwarded::with_bytes;
use crate::node_view::WorkPermit;

/// The most work without a pause, unless a single command is more. It takes a node some ten
/// milliseconds.
pub const CHUNK_WORK_MAX: u64 = 64 << 20;

/// From this much work on, a chunk needs a permit.
const LONG_WORK_MIN: u64 = CHUNK_WORK_MAX / 4;

/// The most keys in a chunk of a DEL. A node applies it within a few milliseconds.
pub(super) const DEL_KEYS_MAX: usize = 2_000;

/// True for SWAPDB, and for a transaction that holds one.
fn swaps(command: &Command<'_>) -> bool {
    let is_swap = |command: &Command<'_>| matches!(command, Command::SwapDb(_));
    match command {
        Command::Exec(Exec { commands, .. }) => {
            Command::decode_all(commands).flatten().any(|command| is_swap(&command))
        }
        command => is_swap(command),
    }
}

/// The work of a read that was `estimated` before it ran. BITPOS stops at the first match, so it
/// may have read less.
pub fn work_done(command: &Command<'_>, outcome: &Outcome, estimated: u64) -> u64 {
    match (command, outcome) {
        (Command::BitPos(_), Outcome::Integer(at @ 0..)) => at.cast_unsigned() / 8,
        _ => estimated,
    }
}

/// An upper bound of each command's work, or the refusal of a command that is too much work.
fn work_of_each(commands: &[Command<'_>], sizes: impl Sizes) -> Vec<Result<u64, Failure>> {
    let mut worst_case = Estimate::new(&sizes);
    let mut works: Vec<_> =
        commands.iter().map(|command| Ok(worst_case.next(command).work)).collect();
    // The worst case may be far off: 32 unions of two sets into each other double the bound each
    // time, and LREM mostly finds its element at once. So only the best case refuses a command.
    if works.iter().flatten().any(|work| *work > COMMAND_WORK_MAX) {
        let mut best_case = Estimate::best_case(&sizes);
        for (command, work) in commands.iter().zip(&mut works) {
            *work = match best_case.next(command).work {
                ..=COMMAND_WORK_MAX => work.map(|work| work.min(COMMAND_WORK_MAX)),
                _ => Err(Failure::TooMuchWork),
            };
        }
    }
    works
}

/// The commands in another group's request that are too much work. The other group could only guess
/// the sizes of their keys.
///
/// Another member may have proposed a copy of the request already, so only the log can say that a
/// command is not done. Each such command therefore becomes a transaction whose WATCH always fails.
#[derive(Debug, Default)]
pub struct Withheld {
    /// The positions of their outcomes.
    positions: Vec<usize>,
}

impl Withheld {
    /// Returns the encoded commands to propose in the place of `commands`, whose bytes are `batch`.
    pub fn split<'a>(
        batch: &'a [u8],
        commands: &[Command<'_>],
        sizes: impl Sizes,
    ) -> (Cow<'a, [u8]>, Withheld) {
        if !commands.iter().any(Command::may_take_long) {
            return (batch.into(), Withheld::default());
        }
        let mut proposed = Vec::new();
        let mut position = 0;
        let mut positions = Vec::new();
        for (command, work) in commands.iter().zip(work_of_each(commands, sizes)) {
            let mut names_key = false;
            if work == Err(Failure::TooMuchWork) {
                command.for_each_key(&mut |_| names_key = true);
            }
            if names_key {
                put_placeholder(command, &mut proposed);
                positions.push(position);
            } else {
                command.encode(&mut proposed);
            }
            position += usize::from(command.has_outcome());
        }
        (proposed.into(), Withheld { positions })
    }

    /// Replaces the outcome of each withheld command by its error.
    pub fn explain(&self, outcomes: &mut [Outcome]) {
        for position in &self.positions {
            if let Some(outcome @ Outcome::Nil) = outcomes.get_mut(*position) {
                *outcome = Outcome::Failed(Failure::TooMuchWork);
            }
        }
    }
}

/// A part of a run, which is one log entry or one refused command.
#[derive(Debug)]
enum Chunk {
    /// Encoded commands to propose, and the number of their outcomes.
    Propose { commands: Bytes, count: usize, is_long: bool },
    /// A command that is not proposed, for this reason.
    Refuse(Failure),
}

/// One run with a write, on its way through the log in several entries.
#[derive(Debug)]
pub(super) struct WriteChunks {
    chunks: Chunked<Chunk, Outcome>,
    /// The encoded commands of the latest chunk.
    sent: Bytes,
    /// The number of outcomes of the chunk in flight.
    count: usize,
    /// True if the chunks are those of one DEL, so that their outcomes add up.
    is_del: bool,
    /// The memory that the outcomes of later chunks may take.
    reply_budget: ReplyBudget,
    memory: Arc<WorkingMemory>,
    /// The permit for the chunk in flight, if that chunk is long.
    pub permit: Option<WorkPermit>,
    /// The time since which the next chunk has waited for a permit.
    pub waits_since: Option<Now>,
}

impl WriteChunks {
    fn new(chunks: Vec<Chunk>, is_del: bool, memory: &Arc<WorkingMemory>) -> WriteChunks {
        let chunks = Chunked::new(chunks);
        let sent = Bytes::new();
        WriteChunks {
            chunks,
            sent,
            count: 0,
            is_del,
            reply_budget: ReplyBudget::new(memory),
            memory: Arc::clone(memory),
            permit: None,
            waits_since: None,
        }
    }

    /// Cuts a batch by its work. A batch of little work stays one chunk. So does a batch that
    /// cannot be decoded, which the apply thread reports.
    ///
    /// With `has_undrained` this node shows eventual writes, which it has acknowledged although the
    /// log lacks them. SWAPDB is refused then, because it would leave those writes behind.
    pub fn by_work(
        commands: &Bytes,
        sizes: impl Sizes,
        has_undrained: bool,
        memory: &Arc<WorkingMemory>,
    ) -> WriteChunks {
        let (decoded, encoded): (Vec<_>, Vec<_>) = with_bytes(commands).unzip();
        let works = work_of_each(&decoded, sizes);
        let mut chunks = Vec::new();
        let mut start = 0;
        let mut end = 0;
        let mut count = 0;
        let mut sum = 0;
        let chunk = |from: usize, to: usize, count: usize, sum: u64| Chunk::Propose {
            commands: commands.slice(from..to),
            count,
            is_long: sum >= LONG_WORK_MIN,
        };
        for ((command, bytes), work) in decoded.iter().zip(encoded).zip(works) {
            let at = end;
            end += bytes.len();
            let (more, refusal) = match work {
                _ if has_undrained && swaps(command) => (0, Some(Failure::SwapBesideEventual)),
                Ok(work) => (work, None),
                Err(failure) => (0, Some(failure)),
            };
            if (sum + more > CHUNK_WORK_MAX && count > 0) || (refusal.is_some() && start < at) {
                chunks.push(chunk(start, at, count, sum));
                start = at;
                count = 0;
                sum = 0;
            }
            if let Some(failure) = refusal {
                chunks.push(Chunk::Refuse(failure));
                start = end;
                continue;
            }
            sum += more;
            // An undrained eventual write in front of the commands has no outcome.
            count += usize::from(command.has_outcome());
        }
        if start < commands.len() {
            chunks.push(chunk(start, commands.len(), count, sum));
        }
        WriteChunks::new(chunks, false, memory)
    }

    /// Cuts a batch by its keys, if it is a single DEL of very many keys.
    pub fn of_del(commands: &[u8]) -> Option<WriteChunks> {
        // Every write passes here. A short write cannot name enough keys, so skip its decoding.
        if commands.len() <= DEL_KEYS_MAX {
            return None;
        }
        let mut reader = Reader::new(commands);
        let Ok(Command::Del(Del { keys, by })) = Command::decode(&mut reader) else { return None };
        if keys.len() <= DEL_KEYS_MAX || !reader.is_empty() {
            return None;
        }
        let chunk = |keys: &[&[u8]]| {
            let commands =
                Command::from(Del { keys: keys.to_vec(), by: by.clone() }).to_vec().into();
            Chunk::Propose { commands, count: 1, is_long: false }
        };
        let chunks = keys.chunks(DEL_KEYS_MAX).map(chunk).collect();
        Some(WriteChunks::new(chunks, true, &Arc::default()))
    }

    /// True if all `len` bytes of the run are one chunk, which needs no permit.
    pub fn is_one_short_entry(&self, len: usize) -> bool {
        let Some(Chunk::Propose { commands, is_long, .. }) = self.chunks.peek() else {
            return false;
        };
        !is_long && commands.len() == len
    }

    /// True if the next chunk may be proposed and is so long that it needs a permit.
    pub fn is_next_long(&self) -> bool {
        matches!(self.chunks.peek(), Some(Chunk::Propose { is_long: true, .. }))
    }

    /// The next chunk to propose, unless a chunk is in flight.
    pub fn send(&mut self) -> Option<Bytes> {
        let Chunk::Propose { commands, count, .. } = self.chunks.send()? else { return None };
        self.sent = commands.clone();
        self.count = count;
        Some(commands)
    }

    /// The number of outcomes of the chunk in flight.
    pub fn commands_under_way(&self) -> usize {
        self.count
    }

    /// Takes the outcomes of the chunk in flight, or none before the first chunk. Returns the
    /// outcomes of the whole run after the last chunk.
    pub fn done(&mut self, outcomes: Vec<Outcome>) -> Option<Vec<Outcome>> {
        self.count = 0;
        self.permit = None;
        // Another group has not served its keys of this chunk. The rest of the DEL is not tried.
        if let (true, [Outcome::Failed(Failure::Unserved(unserved))]) = (self.is_del, &outcomes[..])
        {
            return Some(vec![Outcome::Failed(Failure::Unserved(self.broken_off(*unserved)))]);
        }
        let within_budget = |outcome| self.reply_budget.take(outcome, &self.memory);
        let mut all = self.chunks.done(outcomes.into_iter().map(within_budget));
        while let Some(&Chunk::Refuse(failure)) = self.chunks.peek() {
            self.chunks.send();
            all = self.chunks.done([Outcome::Failed(failure)]);
        }
        if self.is_del {
            let deleted = |outcome| if let Outcome::Integer(count) = outcome { count } else { 0 };
            return Some(vec![Outcome::Integer(all?.into_iter().map(deleted).sum())]);
        }
        all
    }

    /// The number of outcomes before the chunk in flight.
    pub fn commands_done(&self) -> usize {
        self.chunks.result_count()
    }

    /// The encoded commands of the chunk in flight.
    pub fn sent(&self) -> &[u8] {
        &self.sent
    }

    /// Ends a run of which a chunk was not served: it was refused, or its result is unknown.
    /// Earlier commands keep their outcomes. `None` if no command has an outcome yet, or if the run
    /// is one DEL.
    pub fn fail_rest(&mut self, mut unserved: Unserved) -> Option<Vec<Outcome>> {
        if self.is_del || self.commands_done() == 0 {
            return None;
        }
        loop {
            let failed = vec![Outcome::Failed(Failure::Unserved(unserved)); self.count];
            if let Some(all) = self.done(failed) {
                return Some(all);
            }
            // The later chunks were never proposed, so they are certainly not done.
            if matches!(unserved, Unserved::Unknown(_)) {
                unserved = Rejected::Busy.into();
            }
            self.send();
        }
    }

    /// The reason for the client if a chunk was not served. Earlier chunks stay done.
    pub fn broken_off(&self, unserved: Unserved) -> Unserved {
        self.chunks.broken_off(unserved)
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::types::{Database, Record, Unknown};
    use nodesync_commands::{
        BitCount, BitOp, BitPos, BitSpan, Combine, FlushAll, GetBit, GetRange, Move, SetRange,
        Size, Sort, SwapDb,
    };

    use super::*;

    const MIB: u64 = 1 << 20;

    fn bitop(from: &'static str) -> Command<'static> {
        Command::BitOp(BitOp { how: Combine::Or, to: b"to", from: vec![from.as_bytes(), b"short"] })
    }

    fn encoded(commands: &[Command<'_>]) -> Bytes {
        let mut bytes = Vec::new();
        commands.iter().for_each(|command| command.encode(&mut bytes));
        bytes.into()
    }

    /// One long value among short ones, each a string and a collection at once.
    struct OneLong;

    impl Sizes for OneLong {
        fn size(&self, key: &[u8]) -> Size {
            let len = if key == b"long" { 20 * MIB } else { 100 };
            Size { count: len, ..Size::of_string(len) }
        }

        fn measure(&self, _: &[u8], _: &dyn Fn(&Record) -> u64) -> Option<u64> {
            None
        }

        fn keys(&self) -> u64 {
            2
        }
    }

    fn cut(commands: &Bytes, has_undrained: bool) -> WriteChunks {
        WriteChunks::by_work(commands, OneLong, has_undrained, &Arc::default())
    }

    fn outcomes(count: usize) -> Vec<Outcome> {
        vec![Outcome::Done; count]
    }

    /// The numbers of outcomes of the chunks.
    fn counts(commands: &[Command<'_>]) -> Vec<usize> {
        let mut chunks = cut(&encoded(commands), false);
        let mut counts = Vec::new();
        while chunks.send().is_some() {
            assert!(chunks.send().is_none(), "one at a time");
            counts.push(chunks.commands_under_way());
            chunks.done(Vec::new());
        }
        counts
    }

    #[test]
    fn swapdb_alone_is_refused_beside_eventual_writes() {
        let swap = Command::SwapDb(SwapDb { databases: [Database(0), Database(1)] });
        let queued = encoded(std::slice::from_ref(&swap));
        let transaction = Command::Exec(Exec { watched: Vec::new(), commands: &queued });
        let commands = encoded(&[swap, Command::FlushAll(FlushAll::default()), transaction]);
        let mut chunks = cut(&commands, true);
        assert_eq!(chunks.done(Vec::new()), None);
        assert_eq!(chunks.send(), Some(encoded(&[Command::FlushAll(FlushAll::default())])));
        let refused = Outcome::Failed(Failure::SwapBesideEventual);
        assert_eq!(chunks.done(outcomes(1)), Some(vec![refused.clone(), Outcome::Done, refused]));
    }

    #[test]
    fn long_work_is_cut_into_chunks_and_short_work_is_not() {
        let short = encoded(&vec![bitop("k"); 1_000]);
        let mut whole = cut(&short, false);
        assert!(!whole.is_next_long());
        assert_eq!(whole.send(), Some(short));
        assert_eq!(whole.commands_under_way(), 1_000);
        assert_eq!(whole.done(outcomes(1_000)), Some(outcomes(1_000)));

        let long = bitop("long");
        let set = Command::set(b"k", b"v");
        let commands = [set.clone(), long.clone(), long.clone(), long.clone(), long, set];
        let mut chunks = cut(&encoded(&commands), false);
        let busy = Unserved::from(Rejected::Busy);
        assert!(chunks.is_next_long());
        assert_eq!(chunks.send(), Some(encoded(&commands[..4])));
        assert_eq!((chunks.commands_under_way(), chunks.broken_off(busy)), (4, busy));
        assert_eq!(chunks.done(outcomes(4)), None);
        assert_eq!(chunks.send(), Some(encoded(&commands[4..])));
        assert_eq!(chunks.broken_off(busy), Unknown::Partly.into());
        assert_eq!(chunks.done(outcomes(2)), Some(outcomes(6)));
    }

    #[test]
    fn only_the_chunk_under_way_has_an_unknown_result() {
        let mut chunks = cut(&encoded(&vec![bitop("long"); 10]), false);
        let unknown = Unknown::TimedOut.into();
        let busy = Rejected::Busy.into();
        chunks.send();
        assert_eq!(chunks.fail_rest(unknown), None);
        chunks.done(outcomes(3));
        chunks.send();
        let failed = |unserved, count| vec![Outcome::Failed(Failure::Unserved(unserved)); count];
        let all = [outcomes(3), failed(unknown, 3), failed(busy, 4)].concat();
        assert_eq!(chunks.fail_rest(unknown), Some(all));
    }

    #[test]
    fn a_pipeline_may_make_the_long_value_itself() {
        let setrange = SetRange { key: b"new", offset: 20 << 20, value: b"x", len_max: u32::MAX };
        let mut commands = vec![setrange.into()];
        commands.push(Command::Move(Move {
            from: b"new",
            to: b"moved",
            replace: true,
            copy: false,
        }));
        commands.extend(vec![bitop("moved"); 4]);
        // The result of BITOP is long as well.
        commands.extend(vec![bitop("to"); 4]);
        assert_eq!(counts(&commands), [5, 3, 2]);
    }

    #[test]
    fn an_edit_that_is_refused_makes_no_long_value() {
        let setrange = SetRange { key: b"k", offset: u32::MAX, value: b"x", len_max: 16 << 20 };
        let mut commands = vec![setrange.into()];
        commands.extend(vec![bitop("k"); 100]);
        assert_eq!(counts(&commands), [101]);
    }

    #[test]
    fn flushall_visits_the_store_unless_nothing_was_written_since_the_last_one() {
        assert_eq!(counts(&vec![Command::FlushAll(FlushAll::default()); 10_000]), [10_000]);
        let pairs = (0..12)
            .flat_map(|_| [Command::FlushAll(FlushAll::default()), Command::set(b"k", b"v")]);
        assert_eq!(counts(&pairs.collect::<Vec<_>>()), [16, 8]);
    }

    #[test]
    fn a_command_that_would_take_seconds_is_refused_alone() {
        let from = vec![&b"long"[..]; 1_000];
        let huge = Command::BitOp(BitOp { how: Combine::Or, to: b"to", from });
        let refused = || Outcome::Failed(Failure::TooMuchWork);
        let set = Command::set(b"k", b"v");
        let commands = [huge.clone(), set.clone(), huge.clone(), huge.clone(), set.clone()];
        let mut chunks = cut(&encoded(&commands), false);
        assert_eq!(chunks.done(Vec::new()), None);
        assert_eq!(chunks.send(), Some(encoded(std::slice::from_ref(&set))));
        assert_eq!(chunks.done(outcomes(1)), None);
        assert_eq!(chunks.send(), Some(encoded(&[set])));
        let all = [refused(), Outcome::Done, refused(), refused(), Outcome::Done];
        assert_eq!(chunks.done(outcomes(1)), Some(all.to_vec()));

        let commands = encoded(&vec![bitop("long"); 1_000]);
        let transaction = Command::Exec(Exec { watched: Vec::new(), commands: &commands });
        let mut chunks = cut(&encoded(&[transaction]), false);
        assert_eq!(chunks.done(Vec::new()), Some(vec![refused()]));
    }

    #[test]
    fn one_long_sort_is_proposed_and_a_transaction_of_two_is_refused() {
        let sort = Command::from(Sort { key: b"long", to: Some(b"to"), options: Box::default() });
        assert_eq!(counts(&[sort.clone(), sort.clone()]), [1, 1]);
        let commands = encoded(&[sort.clone(), sort]);
        let transaction = Command::Exec(Exec { watched: Vec::new(), commands: &commands });
        let mut chunks = cut(&encoded(&[transaction]), false);
        assert_eq!(chunks.done(Vec::new()), Some(vec![Outcome::Failed(Failure::TooMuchWork)]));
    }

    #[test]
    fn a_read_costs_the_part_of_the_value_that_it_reads() {
        let key = b"long";
        let made = |command: Command<'_>, outcome| {
            work_done(&command, &outcome, nodesync_store::read_work(&command, OneLong))
        };
        let range = |start, end| made(GetRange { key, start, end }.into(), Outcome::string(b"x"));
        assert_eq!([range(0, 9), range(-5, -1), range(9, 5)], [10, 5, 0]);
        let count = |span| made(BitCount { key, span }.into(), Outcome::Integer(7));
        assert_eq!(count(BitSpan::WHOLE), 20 * MIB);
        assert_eq!(count(BitSpan { start: 80, end: Some(-1), in_bits: true }), 20 * MIB - 10);
        let find = |at| made(BitPos { key, bit: true, span: BitSpan::WHOLE }.into(), at);
        assert_eq!([80, -1].map(Outcome::Integer).map(find), [10, 20 * MIB]);
        assert_eq!(made(GetBit { key, offset: 1 << 20 }.into(), Outcome::Integer(1)), 0);
    }

    #[test]
    fn only_a_long_del_alone_in_its_batch_is_cut() {
        let names: Vec<Vec<u8>> = (0..5_000_u32).map(|name| name.to_le_bytes().to_vec()).collect();
        let keys: Vec<&[u8]> = names.iter().map(Vec::as_slice).collect();
        let del = |keys: &[&[u8]]| Command::from(Del { keys: keys.to_vec(), by: None }).to_vec();
        assert!(WriteChunks::of_del(&del(&keys[..DEL_KEYS_MAX])).is_none());
        assert!(WriteChunks::of_del(&[del(&keys), del(&keys[..1])].concat()).is_none());
        assert!(WriteChunks::of_del(&b"nonsense".repeat(DEL_KEYS_MAX)).is_none());

        let mut chunks = WriteChunks::of_del(&del(&keys)).unwrap();
        let mut sent = Vec::new();
        while let Some(chunk) = chunks.send() {
            sent.push(chunk);
            let whole = chunks.done(vec![Outcome::Integer(7)]);
            assert_eq!(whole, (sent.len() == 3).then(|| vec![Outcome::Integer(21)]));
        }
        assert_eq!(sent, keys.chunks(DEL_KEYS_MAX).map(del).collect::<Vec<_>>());

        let unserved = |unserved: Unserved| vec![Outcome::Failed(Failure::Unserved(unserved))];
        let busy = Rejected::Busy.into();
        let mut chunks = WriteChunks::of_del(&del(&keys)).unwrap();
        assert_eq!(chunks.broken_off(busy), busy);
        chunks.send();
        chunks.done(vec![Outcome::Integer(7)]);
        chunks.send();
        assert_eq!(chunks.done(unserved(busy)), Some(unserved(Unknown::Partly.into())));
    }
}
