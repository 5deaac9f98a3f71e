//! `nodesync backup`: reads the state of a running cluster from one of its nodes into a file, and
//! `nodesync backup inspect`: reads such a file.
//!
//! The node first answers a linearizable read on the same connection. Its state then holds every
//! write that was acknowledged before the command began, and so does the snapshot that it takes
//! next. The snapshot is verified as it arrives, one value after the other.
//!
//! In a cluster of several groups the node collects the snapshots of all groups at one instant
//! (`groups/backup`). With `--single-group`, or below feature level 8, it sends its own.
//!
//! Not included: eventual writes that are not in the log yet. With a quorum these are the writes of
//! the last milliseconds. Without one they are those of the whole outage, so `--stale` warns.

use std::collections::VecDeque;
use std::io::{self, IsTerminal, Read, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use nodesync_base::clock::wall_micros;
use nodesync_base::types::error_replies::NO_CLUSTER_BACKUP;
use nodesync_base::types::groups::{Layout, SlotSet, key_slot};
use nodesync_base::types::{Encryption, GroupId, Record, UnixTime, counted, counted_keys};
use nodesync_client::{Connection, Options, Reply, encode};
use nodesync_node::config::ConnectionArgs;
use nodesync_persistence::archive::{Identities, Recipients};
use nodesync_store::{BackupFile, Summary};

use super::failure::{Failure, named_nodes};
use super::info::Info;
use super::output::write_whole;
use super::secret_keys::{SecretKeys, open_backup};
use super::spill;

/// The number of pieces that are requested in advance.
const PIECES_AHEAD: usize = 16;

/// The interval at which the node is asked whether its snapshot is ready.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);

/// The pause after an empty piece: the node still encodes it, or waits for another group.
const PIECE_PAUSE: Duration = Duration::from_micros(250);

/// A node that has no snapshot after this time does not work.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);

/// The number of bytes after which the progress on the terminal is updated.
const PROGRESS_BYTES: u64 = 4 << 20;

/// Words that a user may take for subcommands. They are valid names of files, too.
const LIKELY_SUBCOMMANDS: [&str; 10] =
    ["check", "create", "delete", "info", "list", "ls", "restore", "show", "status", "verify"];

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

    /// The file to write, or `s3://BUCKET/NAME`; `-` for standard output
    #[arg(required = true)]
    file: Option<PathBuf>,

    /// Back up this node's state without a quorum; it lacks the eventual writes of the outage, and
    /// may lack the latest strong ones
    #[arg(long)]
    stale: bool,

    /// Back up only this node's group, also while another group is down
    #[arg(long)]
    single_group: bool,

    /// Encrypt the file to these public keys of age, separated by commas
    #[arg(long, env = "NODESYNC_ENCRYPT_TO", value_name = "KEYS")]
    encrypt_to: Option<String>,

    #[command(flatten)]
    connection: ConnectionArgs,
}

/// The subcommand of `nodesync backup`.
#[derive(Debug, Subcommand)]
enum Inspect {
    /// Verifies a backup and describes it
    Inspect {
        /// The backup file, or `s3://BUCKET/NAME`; `-` for standard input
        file: PathBuf,

        #[command(flatten)]
        keys: SecretKeys,
    },
}

/// Runs the command.
pub fn run(args: BackupArgs) -> Result<(), Failure> {
    let BackupArgs { inspect, file, stale, single_group, encrypt_to, connection } = args;
    if let Some(Inspect::Inspect { file, keys }) = inspect {
        return describe(&file, &keys.read()?);
    }
    let recipients = encrypt_to.as_deref().unwrap_or_default().parse::<Recipients>();
    let recipients = recipients.map_err(|it| Failure::config(format!("--encrypt-to: {it}")))?;
    let file = file.expect("clap requires it without a subcommand");
    if let Some(word) = file.to_str().filter(|word| LIKELY_SUBCOMMANDS.contains(word)) {
        eprintln!(
            "note: `{word}` is no subcommand, so it names the file of a new backup. To read a \
             backup, use `nodesync backup inspect FILE` or `nodesync restore FILE`"
        );
    }
    let info = named_nodes(&connection)?;
    let scope = match (stale, single_group) {
        (true, _) => BackupScope::Node,
        (false, true) => BackupScope::Group,
        (false, false) => BackupScope::Cluster,
    };
    let opened = SnapshotStream::open(info.first_reachable(), &info.options, scope);
    let mut stream = opened.map_err(|mut failure| {
        if failure.lacks_group {
            failure.text += ". While another group is down, --single-group backs up this node's.";
        }
        failure
    })?;
    let given = encrypt_to.as_deref().map(Encryption::of);
    if !given.as_ref().is_some_and(Encryption::is_on) {
        check_plain_text(given.as_ref(), &stream.encryption)?;
    }
    let contents = write_whole(&file, stream.total, |out| {
        recipients.encrypt(out, &mut |out| {
            Contents::read(&mut Copying { stream: &mut stream, out }, Path::new("backup"), None)
        })
    })?;
    let (now, keys, bytes) =
        (UnixTime(wall_micros() / 1000), counted_keys(contents.keys()), stream.total);
    let extent = match &contents.snapshots[..] {
        [only] if !contents.is_cluster => format!("as of index {}", only.meta.index),
        all => format!("of {} groups at one instant", all.len()),
    };
    eprintln!("{now}: backup of {keys}, {bytes} bytes, {extent}");
    contents.caveats().iter().for_each(|caveats| eprintln!("{caveats}"));
    if stale {
        warn_of_eventual_writes(stream.unlogged_keys);
    }
    Ok(())
}

/// Says what a backup lacks, because a snapshot holds only the writes in the log.
fn warn_of_eventual_writes(unlogged_keys: Option<u64>) {
    let writes = match unlogged_keys {
        Some(0) => return,
        Some(count) => format!("the eventual writes to {}", counted_keys(count)),
        None => "any eventual writes".into(),
    };
    eprintln!(
        "warning: this backup lacks {writes} that still wait for a majority. Keep the node's data \
         directory: they enter the log when a majority returns, and `nodesync recover` keeps them"
    );
}

/// Warns of a backup in plain text, or refuses it. `given` is the value of `--encrypt-to`.
fn check_plain_text(given: Option<&Encryption>, cluster: &Encryption) -> Result<(), Failure> {
    // Most likely the variable of a script is not set.
    let is_empty = given == Some(&Encryption::Unset);
    if is_empty && cluster.is_on() {
        return Err(Failure::config(format!(
            "--encrypt-to is empty, but the cluster encrypts: pass --encrypt-to {cluster}"
        )));
    }
    if is_empty {
        eprintln!("warning: --encrypt-to is empty, so this backup is not encrypted");
    } else if cluster.is_on() {
        eprintln!(
            "warning: the cluster encrypts, but this backup is not encrypted: pass --encrypt-to \
             {cluster}"
        );
    }
    Ok(())
}

/// The keys that the node encrypts to. A user who may ask neither way learns of none.
fn encryption_of(client: &mut Connection, info: &Info) -> Result<Encryption, Failure> {
    if let Some(keys) = info.field("encrypt_to") {
        return Ok(Encryption::of(keys));
    }
    // Before 0.5.0 the keys were a setting of each node.
    let Reply::Array(pair) = client.call(&["CONFIG", "GET", "encrypt-to"])? else {
        return Ok(Encryption::Unset);
    };
    Ok(match pair.last() {
        Some(Reply::Bulk(keys)) => Encryption::of(&String::from_utf8_lossy(keys)),
        _ => Encryption::Unset,
    })
}

/// The facts about a backup that has been read to its end.
pub struct Contents {
    /// One of each group. The first one has the libraries and the indexes.
    pub snapshots: Vec<Summary>,
    /// True if it holds all groups of a cluster, at one instant.
    pub is_cluster: bool,
    /// The group that was asked for it, if it holds all groups and names one.
    origin: Option<GroupId>,
}

impl Contents {
    /// Verifies the backup from `source`, and shows each record to `see`.
    pub fn read(
        input: &mut dyn Read,
        source: &Path,
        see: Option<&mut dyn FnMut(&Record) -> bool>,
    ) -> Result<Contents, Failure> {
        let file = BackupFile::open(input).map_err(Failure::snapshot(source))?;
        let (is_cluster, origin) = (file.manifest().is_some(), file.origin());
        let file = file.spilling(spill::for_streaming());
        let snapshots = if let Some(see) = see { file.visit(see) } else { file.verify() };
        let snapshots = snapshots.map_err(Failure::snapshot(source))?;
        Ok(Contents { snapshots, is_cluster, origin })
    }

    fn keys(&self) -> u64 {
        self.snapshots.iter().map(|snapshot| snapshot.stats.keys).sum()
    }

    fn restored_empty(&self) -> SlotSet {
        self.snapshots.iter().fold(SlotSet::default(), |all, it| all.or(&it.restored_empty))
    }

    /// Says what the backup lacks of its cluster, if anything.
    pub fn caveats(&self) -> Option<String> {
        let first = &self.snapshots[0];
        match &first.layout {
            Some(layout) if !self.is_cluster && layout.groups.len() > 1 => {
                Some(share(layout, first))
            }
            _ => earlier_loss(&self.restored_empty()),
        }
    }
}

/// Says which part of its cluster the backup of one group holds.
fn share(layout: &Layout, summary: &Summary) -> String {
    let mut text = format!("It holds only {}.", layout.share());
    if let Some(moving) = moving(layout) {
        text += &format!(
            "\nIt was made during a move: {moving}. Slots that move between the backups of two \
             groups may be in neither, so back up both groups after the move."
        );
    }
    if let count @ 1.. = summary.in_doubt {
        let transactions = counted(count, "transaction", "transactions");
        text += &format!("\nIt lacks the writes of {transactions} in doubt.");
    }
    if let Some(loss) = earlier_loss(&summary.restored_empty) {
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
        if slots.is_empty() {
            return expect(client.call(&["DBSIZE"])?).map(|_| false);
        }
        // A backup is most wanted while another group is down. DBSIZE needs every group, and SCAN
        // waits for the transactions in doubt. So read a key of this group that no client uses.
        let mut keys = (0_u64..).map(|number| format!("nodesync:backup:{number}"));
        let key = keys.find(|key| slots.get(key_slot(key.as_bytes()))).expect("each slot has keys");
        let slot = key_slot(key.as_bytes());
        match client.call(&["EXISTS", &key])? {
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

/// Waits until the node has a file to send. Returns its length in bytes, and whether it has several
/// groups.
fn prepare(client: &mut Connection, scope: BackupScope) -> Result<(u64, bool), Failure> {
    let mut command = &["BACKUP", "CLUSTER"][..if scope == BackupScope::Cluster { 2 } else { 1 }];
    let deadline = Instant::now() + SNAPSHOT_TIMEOUT;
    while Instant::now() < deadline {
        match client.call(command)? {
            // An older node backs up its own group.
            Reply::Error(text) if command.len() > 1 && text.starts_with("ERR syntax") => {
                command = &command[..1];
            }
            Reply::Error(text) if text.starts_with(NO_CLUSTER_BACKUP) => {
                let failure = Failure::io(text.trim_start_matches("CLUSTERDOWN "));
                return Err(Failure { lacks_group: true, ..failure });
            }
            Reply::Array(numbers) => match numbers.last() {
                Some(Reply::Integer(total)) => {
                    return Ok((total.cast_unsigned(), numbers.len() == 1));
                }
                _ => return Err(Failure::io("the node does not say how long its snapshot is")),
            },
            reply => expect(reply).map(|_| std::thread::sleep(LOOK_INTERVAL))?,
        }
    }
    Err(Failure::io("the node has written no snapshot in 10 minutes: see its log"))
}

/// Returns the reply, or an error reply as a failure.
fn expect(reply: Reply) -> Result<Reply, Failure> {
    match reply {
        Reply::Error(text) => Err(Failure::reply("the node refuses", &text)),
        reply => Ok(reply),
    }
}

/// The state that a backup asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupScope {
    /// All groups. A node may send only its own: see [`SnapshotStream::is_cluster`].
    Cluster,
    /// All that the node's group has acknowledged.
    Group,
    /// All that the node has applied.
    Node,
}

/// A backup that comes from a node, as a stream of bytes.
pub struct SnapshotStream {
    client: Connection,
    /// True if the snapshot has every acknowledged write to its slots.
    pub is_current: bool,
    /// True if it has the snapshots of all groups, and not the one of the node.
    pub is_cluster: bool,
    /// The keys of its cluster. The stream itself is plain text.
    encryption: Encryption,
    /// The keys whose eventual writes were not in the log before the snapshot; `None` if the user
    /// may not call INFO.
    unlogged_keys: Option<u64>,
    total: u64,
    received: u64,
    /// The bytes that are received and not read yet.
    piece: VecDeque<u8>,
    has_ended: bool,
    has_terminal: bool,
}

impl SnapshotStream {
    /// Has a node prepare a backup.
    pub fn open(
        from: &str,
        options: &Options,
        scope: BackupScope,
    ) -> Result<SnapshotStream, Failure> {
        let mut client = Connection::connect(from, options).map_err(Failure::connection(from))?;
        let is_current = scope != BackupScope::Node && catch_up(&mut client)?;
        let info = Info::ask(&mut client)?.unwrap_or_default();
        let encryption = encryption_of(&mut client, &info)?;
        let (total, is_cluster) = prepare(&mut client, scope)?;
        Ok(SnapshotStream {
            is_current,
            is_cluster,
            encryption,
            unlogged_keys: info.field("eventual_overlaid_keys").and_then(|it| it.parse().ok()),
            ..SnapshotStream::new(client, total)?
        })
    }

    fn new(mut client: Connection, total: u64) -> Result<SnapshotStream, Failure> {
        (0..PIECES_AHEAD).try_for_each(|_| ask_for_piece(&mut client))?;
        let has_terminal = io::stderr().is_terminal();
        let (is_current, is_cluster, received, piece, has_ended) = Default::default();
        Ok(SnapshotStream {
            client,
            is_current,
            is_cluster,
            encryption: Encryption::Unset,
            unlogged_keys: None,
            total,
            received,
            piece,
            has_ended,
            has_terminal,
        })
    }

    /// Receives the next piece, and requests another one. False after the last piece.
    fn next_piece(&mut self) -> io::Result<bool> {
        // The time-out began with the latest request. Since then a long collection may have been
        // verified, and the piece lies here: the time begins anew.
        self.client.wait(Duration::ZERO).map_err(io::Error::other)?;
        match self.client.receive().map_err(io::Error::other)? {
            Reply::Bulk(piece) => {
                if piece.is_empty() {
                    std::thread::sleep(PIECE_PAUSE);
                }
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
        while self.piece.is_empty() {
            if self.has_ended || !self.next_piece()? {
                self.has_ended = true;
                return Ok(0);
            }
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
pub fn describe(path: &Path, keys: &Identities) -> Result<(), Failure> {
    let contents = Contents::read(&mut open_backup(path, keys)?, path, None)?;
    println!("{}: sound", path.display());
    match &contents.snapshots[..] {
        [only] if !contents.is_cluster => describe_snapshot(only),
        all => describe_groups(all),
    }
    if let Some(group) = contents.origin {
        println!("made at     group {group}, which a plain restore replaces");
    }
    let lost = contents.restored_empty();
    if !lost.is_empty() {
        println!("lost        slots {lost} came back empty in an earlier restore");
    }
    let all = || contents.snapshots.iter();
    println!("last write  {}", all().map(|it| it.written).max().unwrap_or_default());
    println!("keys        {}", contents.keys());
    if let count @ 1.. = contents.snapshots[0].metadata.catalog.definitions().len() {
        println!("indexes     {count}");
    }
    println!("bytes       {} of keys and values", all().map(|it| it.stats.bytes).sum::<u64>());
    Ok(())
}

fn describe_snapshot(summary: &Summary) {
    let Summary { meta, founding, layout, in_doubt, .. } = summary;
    println!("cluster     {}", founding.map_or("unknown".into(), |founding| founding.to_string()));
    if let Some(layout) = layout {
        println!("group       {} of {}", layout.own, layout.groups.len());
        println!("slots       {}", layout.held());
        moving(layout).iter().for_each(|moving| println!("move        {moving}"));
        if *in_doubt > 0 {
            println!("in doubt    {}", counted(in_doubt, "transaction", "transactions"));
        }
    }
    println!("index       {} (term {})", meta.index, meta.term);
}

fn describe_groups(snapshots: &[Summary]) {
    let mut groups: Vec<_> =
        snapshots.iter().filter_map(|it| Some((it.layout.as_ref()?, it))).collect();
    groups.sort_unstable_by_key(|(layout, _)| layout.own);
    println!("groups      all {}, at one instant", groups.len());
    for (layout, Summary { meta, stats, .. }) in groups {
        let (name, slots) = (format!("group {}", layout.own), layout.held());
        println!("{name:<11} {} at index {}, slots: {slots}", counted_keys(stats.keys), meta.index);
    }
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
