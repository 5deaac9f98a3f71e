//! `nodesync backup`: reads the state of a running cluster from one of its nodes into a file, and
//! `nodesync backup inspect`: reads such a file.
//!
//! The node first answers a linearizable read on the same connection. Its state then holds every
//! write that was acknowledged before the command began, and so does the snapshot that it takes
//! next. The snapshot is verified as it arrives, in the memory of one section.
//!
//! In a cluster of several groups the snapshot holds the slots of that node's group.
//!
//! Not included: eventual writes that are not in the log yet, which are those of the last
//! milliseconds.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, IsTerminal, Read, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};

use super::failure::{Failure, named_nodes};
use super::info::Info;
use super::output::{is_stream, write_whole};
use crate::client::{Connection, Options, Reply, encode};
use crate::clock::wall_micros;
use crate::config::ConnectionArgs;
use crate::store::{Snapshot, Summary};
use crate::types::groups::{Layout, SlotSet};
use crate::types::{UnixTime, counted_keys};

/// The number of pieces that are requested in advance.
const PIECES_AHEAD: usize = 16;

/// The interval at which the node is asked whether its snapshot is ready.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);

/// A node that has no snapshot after this time has no room for one, or does not work.
const PATIENCE: Duration = Duration::from_secs(600);

/// The number of bytes after which the progress on the terminal is updated.
const PROGRESS_BYTES: u64 = 4 << 20;

/// The command line of `nodesync backup`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
#[command(mut_arg("node", |arg| arg.alias("from")))]
#[command(after_help = "Examples:
  nodesync backup --node 5000 monday.backup
  nodesync backup inspect monday.backup")]
pub struct BackupArgs {
    #[command(subcommand)]
    inspect: Option<Inspect>,

    /// The file to write; `-` for standard output
    #[arg(required = true)]
    file: Option<PathBuf>,

    /// Back up this node's state without a quorum; it may lack the latest writes
    #[arg(long)]
    stale: bool,

    #[command(flatten)]
    connection: ConnectionArgs,
}

/// The subcommand of `nodesync backup`.
#[derive(Debug, Subcommand)]
enum Inspect {
    /// Verifies a backup and describes it
    Inspect {
        /// The backup; `-` for standard input
        file: PathBuf,
    },
}

/// Runs the command.
pub fn run(args: BackupArgs) -> Result<(), Failure> {
    let BackupArgs { inspect, file, stale, connection } = args;
    if let Some(Inspect::Inspect { file }) = inspect {
        return describe(&file);
    }
    let file = file.expect("clap requires it without a subcommand");
    let info = named_nodes(&connection)?;
    let mut stream = SnapshotStream::open(info.first_reachable(), &info.options, stale)?;
    let summary = write_whole(&file, |out| {
        let mut copy = Copying { stream: &mut stream, out };
        Snapshot::verify(&mut copy).map_err(Failure::snapshot(Path::new("backup")))
    })?;
    let now = UnixTime(wall_micros() / 1000);
    let (keys, index) = (summary.stats.keys, summary.meta.index);
    let keys = counted_keys(keys);
    eprintln!("{now}: backup of {keys}, {} bytes, as of index {index}", stream.total);
    if let Some(layout) = &summary.layout {
        eprintln!("{}", share(layout, &summary.restored_empty));
    }
    Ok(())
}

/// Says which part of its cluster the backup of one group holds.
pub fn share(layout: &Layout, restored_empty: &SlotSet) -> String {
    let mut text = format!("It holds only {}.", layout.share());
    if let Some(moving) = moving(layout) {
        text += &format!(
            "\nIt was made during a move: {moving}. Slots that move between the backups of two \
             groups may be in neither, so back up both groups after the move."
        );
    }
    if let Some(loss) = earlier_loss(restored_empty) {
        text += &format!("\n{loss}");
    }
    text
}

/// Says which slots of a state have lost their keys in a restore, if any have.
pub fn earlier_loss(restored_empty: &SlotSet) -> Option<String> {
    (!restored_empty.is_empty())
        .then(|| format!("Slots {restored_empty} came back empty in an earlier restore."))
}

/// The move that a group takes part in, as far as its log knows.
fn moving(layout: &Layout) -> Option<String> {
    let leaving = layout.leaving.map(|leaving| (SlotSet::of(leaving.slots), leaving.to.group));
    let ordered = layout.order.map(|order| (layout.ordered(), order.to));
    let going = ordered.or(leaving).map(|(slots, to)| format!("slots {slots} go to group {to}"));
    let coming =
        layout.arriving.map(|it| format!("slots {} come from group {}", it.slots, it.from));
    going.into_iter().chain(coming).reduce(|going, coming| format!("{going}, {coming}"))
}

/// Has the node answer a linearizable read. After it, the node has all writes that its group has
/// acknowledged before. False if its group owns no slot: then other groups answer every read.
fn catch_up(client: &mut Connection) -> Result<bool, Failure> {
    expect(client.call(&["CONSISTENCY", "STRONG"])?)?;
    loop {
        let Some(slots) = own_slots(client)? else {
            return expect(client.call(&["DBSIZE"])?).map(|_| true);
        };
        let Some(slot) = slots.ranges().last().map(|range| range.last) else {
            return expect(client.call(&["DBSIZE"])?).map(|_| false);
        };
        // DBSIZE needs every group, and a backup is most wanted while another group is down. The
        // cursor of SCAN is a slot, and only its owner answers.
        match client.call(&["SCAN", &slot.to_string(), "COUNT", "1"])? {
            Reply::Error(text) if text.starts_with("NOPERM") => expect(client.call(&["DBSIZE"])?)?,
            reply => expect(reply)?,
        };
        // If the slot has left meanwhile, another group may have answered.
        if own_slots(client)?.is_none_or(|slots| slots.get(slot)) {
            return Ok(true);
        }
    }
}

/// The slots of the node's group; `None` unless the node lists several groups.
fn own_slots(client: &mut Connection) -> Result<Option<SlotSet>, Failure> {
    let groups = Info::ask(client)?.unwrap_or_default().groups();
    Ok(groups.into_iter().find(|group| group.is_own).map(|group| group.slots))
}

/// Waits until the node has a snapshot to send; its length in bytes.
fn prepare(client: &mut Connection) -> Result<u64, Failure> {
    let deadline = Instant::now() + PATIENCE;
    while Instant::now() < deadline {
        match expect(client.call(&["BACKUP"])?)? {
            Reply::Array(numbers) => match numbers.last() {
                Some(Reply::Integer(total)) => return Ok(total.cast_unsigned()),
                _ => return Err(Failure::io("the node does not say how long its snapshot is")),
            },
            _ => std::thread::sleep(LOOK_INTERVAL),
        }
    }
    Err(Failure::io("the node has written no snapshot in 10 minutes: see its log"))
}

/// Returns the reply, or an error reply as a failure.
fn expect(reply: Reply) -> Result<Reply, Failure> {
    match reply {
        Reply::Error(text) => Err(Failure::refused(format!("the node refuses: {text}"))),
        reply => Ok(reply),
    }
}

/// A snapshot that comes from a node, as a stream of bytes.
pub struct SnapshotStream {
    client: Connection,
    /// True if the snapshot has every acknowledged write to its slots.
    pub is_current: bool,
    total: u64,
    received: u64,
    /// The bytes that are received and not read yet.
    piece: VecDeque<u8>,
    has_terminal: bool,
}

impl SnapshotStream {
    /// Has a node prepare a snapshot. It holds everything that the cluster has acknowledged by now,
    /// unless it may be `stale`.
    pub fn open(from: &str, options: &Options, stale: bool) -> Result<SnapshotStream, Failure> {
        let mut client = Connection::connect(from, options)
            .map_err(|error| Failure::io(format!("{from}: {error}")))?;
        let is_current = !stale && catch_up(&mut client)?;
        let total = prepare(&mut client)?;
        Ok(SnapshotStream { is_current, ..SnapshotStream::new(client, total)? })
    }

    fn new(mut client: Connection, total: u64) -> Result<SnapshotStream, Failure> {
        (0..PIECES_AHEAD).try_for_each(|_| ask_for_piece(&mut client))?;
        let has_terminal = io::stderr().is_terminal();
        let (is_current, received, piece) = Default::default();
        Ok(SnapshotStream { client, is_current, total, received, piece, has_terminal })
    }

    /// Receives the next piece, and requests another one. False after the last piece.
    fn next_piece(&mut self) -> io::Result<bool> {
        // The time-out began with the latest request. Since then a long collection may have been
        // verified, and the piece lies here: the time begins anew.
        self.client.wait(Duration::ZERO).map_err(io::Error::other)?;
        match self.client.receive().map_err(io::Error::other)? {
            Reply::Bulk(piece) => {
                let before = self.received / PROGRESS_BYTES;
                self.received += piece.len() as u64;
                self.piece = piece.into();
                if self.has_terminal && self.received / PROGRESS_BYTES > before {
                    self.show_progress();
                }
                ask_for_piece(&mut self.client)?;
                Ok(true)
            }
            Reply::Nil if self.received == self.total => Ok(false),
            Reply::Error(text) => Err(io::Error::other(text)),
            _ => Err(io::Error::other("the node has sent another reply than a piece")),
        }
    }

    fn show_progress(&self) {
        let percent = self.received * 100 / self.total.max(1);
        // `\r` returns to the beginning of the line, so that the next text overwrites this one.
        eprint!("{percent:3} % of {} MiB\r", self.total >> 20);
    }
}

fn ask_for_piece(client: &mut Connection) -> io::Result<()> {
    let mut request = Vec::new();
    encode(&["BACKUP", "READ"], &mut request);
    client.send(&request).map_err(io::Error::other)
}

impl Read for SnapshotStream {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        if self.piece.is_empty() && !self.next_piece()? {
            return Ok(0);
        }
        self.piece.read(bytes)
    }
}

/// A reader that also writes everything it reads to another place.
struct Copying<'a> {
    stream: &'a mut SnapshotStream,
    out: &'a mut dyn Write,
}

impl Read for Copying<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let len = self.stream.read(bytes)?;
        self.out.write_all(&bytes[..len])?;
        Ok(len)
    }
}

/// `nodesync backup inspect`
fn describe(path: &Path) -> Result<(), Failure> {
    let summary = if is_stream(path) {
        Snapshot::verify(&mut io::stdin().lock())
    } else {
        Snapshot::verify(&mut File::open(path).map_err(Failure::at(path))?)
    };
    let Summary { meta, founding, stats, written, layout, restored_empty, .. } =
        summary.map_err(Failure::snapshot(path))?;
    println!("{}: sound", path.display());
    println!("cluster     {}", founding.map_or("unknown".into(), |founding| founding.to_string()));
    if let Some(layout) = layout {
        println!("group       {} of {}", layout.own, layout.groups.len());
        println!("slots       {}", layout.held());
        moving(&layout).iter().for_each(|moving| println!("move        {moving}"));
        if !restored_empty.is_empty() {
            println!("lost        slots {restored_empty} came back empty in an earlier restore");
        }
    }
    println!("index       {} (term {})", meta.index, meta.term);
    println!("last write  {written}");
    println!("keys        {}", stats.keys);
    println!("bytes       {} of keys and values", stats.bytes);
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::thread;

    use super::*;

    #[test]
    fn a_reader_may_take_longer_for_a_piece_than_the_node_for_a_reply() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let node = thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            stream.write_all(b"$3\r\none\r\n").unwrap();
            stream.write_all(b"$3\r\ntwo\r\n$-1\r\n").unwrap();
            // Until the client has gone.
            let _ = io::copy(&mut stream, &mut io::sink());
        });
        let timeout = Duration::from_millis(200);
        let options = Options { timeout, ..Options::default() };
        let client = Connection::connect(&address, &options).unwrap();
        let mut stream = SnapshotStream::new(client, 6).unwrap();
        let mut bytes = [0; 3];
        stream.read_exact(&mut bytes).unwrap();
        thread::sleep(2 * timeout);
        let mut rest = Vec::new();
        stream.read_to_end(&mut rest).unwrap();
        assert_eq!((&bytes, &rest[..]), (b"one", &b"two"[..]));
        drop(stream);
        node.join().unwrap();
    }
}
