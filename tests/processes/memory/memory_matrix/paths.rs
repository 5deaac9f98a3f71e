//! The paths of the matrix. Each process that they start is under the cap.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Instant;

use nodesync::rdb::payload::is_payload;
use nodesync::store::BackupFile;
use nodesync::store::slot::slot_number;
use nodesync::types::KeyType;
use nodesync::types::dump::unpack;
use nodesync::values::ObjectType;

use super::fill::KEY;
use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::{Cluster, Node, patient_client};
use crate::common::groups::Groups;
use crate::common::tool::{command, limited, output_of, result_of};
use crate::common::{SOON, eventually};

/// The memory of each process. A node chooses half of it as its `maxmemory`.
pub fn cap_mb() -> u64 {
    std::env::var("NODESYNC_MATRIX_MB").map_or(300, |text| text.parse().unwrap())
}

/// The way in which the nodes get the cap. Tools always run under `ulimit`.
#[derive(Clone, Copy, Debug)]
pub enum Limit {
    /// `ulimit -d`: a node that exceeds it ends.
    Ulimit,
    /// `--process-memory`: as in a container, the peak of the resident memory counts.
    Resident,
}

const PROCESS_MEMORY: &str = "--process-memory";

/// Calls `create` with the flags of all nodes. A string may fill the memory too.
pub fn with_flags<T>(limit: Limit, create: impl FnOnce(&[&str]) -> T) -> T {
    let cap = format!("{}mb", cap_mb());
    let mut flags = vec!["--max-value-size", "512mb", "--io", "poll"];
    if matches!(limit, Limit::Resident) {
        flags.extend([PROCESS_MEMORY, &cap]);
    }
    create(&flags)
}

/// The command that starts a node under the cap.
fn capped(node: &Node) -> Command {
    let plain = node.command();
    let has_limit = plain.get_args().any(|arg| arg == PROCESS_MEMORY);
    if has_limit { plain } else { limited(&plain, "-d", cap_mb()) }
}

/// False if a running node has had more resident memory than the cap.
pub fn has_kept_cap(node: &Node) -> bool {
    let peak = node.peak_resident_bytes();
    let has_kept = peak <= cap_mb() << 20;
    if !has_kept {
        println!("a node has had {} MB of resident memory", peak >> 20);
    }
    has_kept
}

pub const CLIENTS: usize = 32;

/// The digest of each value, by its key.
pub type Digests = BTreeMap<Vec<u8>, String>;

/// True for the error of a request that was not done for lack of memory.
pub fn is_shortage(error: &str) -> bool {
    error.starts_with("OOM ") || error.starts_with("TRYAGAIN ")
}

/// Repeats a command while memory is short. The log may fill it until the next snapshot.
#[track_caller]
pub fn insist(node: &Node, line: &str) -> Reply {
    let deadline = Instant::now() + SOON;
    let reply = eventually(line, 4 * SOON, || {
        let reply = ask(&mut patient_client(node), line);
        (!reply.error().is_some_and(is_shortage) || Instant::now() > deadline).then_some(reply)
    });
    assert_eq!(reply.error(), None, "{line}");
    reply
}

pub fn start(node: &mut Node) {
    spawn(node);
    wait_until_ready(node);
}

/// Starts a node that is never forced cold, so that its memory shows the size of its data.
pub fn start_resident(node: &mut Node) {
    let mut command = capped(node);
    command.env_remove("NODESYNC_TIERING");
    node.start_by(command);
    wait_until_ready(node);
}

/// Restarts that node, and waits until most of its data is on disk.
pub fn restart_cold(node: &mut Node) {
    let cold_min = node.info_number("used_memory_dataset") / 4 * 3;
    node.kill();
    start(node);
    let is_cold = || node.info_number("cold_bytes") >= cold_min;
    eventually("the values are cold", 4 * SOON, || is_cold().then_some(()));
}

pub fn spawn(node: &mut Node) {
    node.start_by(capped(node));
}

pub fn wait_until_ready(node: &mut Node) {
    eventually("the node is ready", 4 * SOON, || {
        assert!(node.runs(), "the node has ended");
        node.readiness().starts_with("HTTP/1.1 200 ").then_some(())
    });
}

#[track_caller]
fn run_tool(plain: &Command) {
    let mut capped = limited(plain, "-d", cap_mb());
    let child = capped.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let (code, _, said) = result_of(output_of(child));
    assert_eq!(code, Some(0), "{plain:?}: {said}");
}

/// Makes a backup. Returns the digest of each value in it.
pub fn back_up(node: &Node, file: &Path) -> Digests {
    run_tool(command(&format!("backup --node {}", node.port)).arg(file));
    let (mut input, mut digests) = (File::open(file).unwrap(), Digests::new());
    let read = BackupFile::open(&mut input).unwrap().visit(&mut |record| {
        let of_object = record.object().map(|object| object.digest().to_string());
        let digest = of_object.or(record.content().map(|string| string.digest()));
        digests.extend(digest.map(|digest| (record.key().to_vec(), digest)));
        true
    });
    read.unwrap();
    // The wait for a cluster writes one key, and writers that have failed leave another.
    digests.retain(|key, _| key != b"ready" && key != b"long");
    assert!(digests.contains_key(KEY.as_bytes()));
    digests
}

pub fn restart(node: &mut Node) {
    node.kill();
    run_tool(command("check").arg(&node.dir));
    start(node);
}

pub fn restore(node: &mut Node, file: &Path) {
    node.kill();
    fs::remove_dir_all(&node.dir).unwrap();
    run_tool(command("restore").arg(file).args(node.command().get_args()));
    start(node);
}

fn is_in_rdb(key_type: KeyType) -> bool {
    matches!(
        key_type,
        KeyType::String
            | KeyType::Object(
                ObjectType::Collection(_) | ObjectType::Json | ObjectType::Suggestions
            )
    )
}

/// The values of `export --form` that can hold a type.
pub fn forms(key_type: KeyType) -> &'static [&'static str] {
    if is_in_rdb(key_type) { &["json", "resp", "rdb"] } else { &["json", "resp"] }
}

/// Exports a backup, and imports that into a new node. Returns the digests of its values.
pub fn export_and_import(backup: &Path, form: &str, limit: Limit) -> Digests {
    let mut cluster = with_flags(limit, |flags| Cluster::new(1, flags));
    let (node, file) = (&mut cluster.nodes[0], cluster.scratch.path().join("export"));
    let flags = if form == "rdb" { "--rdb-json yes --rdb-time-series yes" } else { "" };
    run_tool(command(&format!("export --form {form} {flags} --backup")).arg(backup).arg(&file));
    start(node);
    run_tool(command(&format!("import --node {}", node.port)).arg(&file));
    fs::remove_file(&file).unwrap();
    let digests = back_up(node, &file);
    assert!(has_kept_cap(node));
    digests
}

/// Many clients ask for all data at once. The node serves some, and tells the others to try again.
pub fn download_together(node: &Node, key_type: KeyType) {
    let mut sync = patient_client(node);
    assert!(ask(&mut sync, "REPLCONF rdb-only 1").is_ok());
    sync.send(&["SYNC"]).unwrap();
    let mut rdb = BufReader::new(sync.stream());
    let head = read_line(&mut rdb);
    let mut clients: Vec<_> = (1..CLIENTS).map(|_| patient_client(node)).collect();
    clients.retain_mut(|client| {
        !ask(client, "BACKUP").error().is_some_and(|error| error.starts_with("TRYAGAIN "))
    });
    assert!(!clients.is_empty());
    thread::scope(|scope| {
        for client in &mut clients {
            scope.spawn(move || read_backup(client));
        }
        if is_in_rdb(key_type) {
            let len = head[1..].parse().expect(&head);
            assert_eq!(io::copy(&mut rdb.take(len), &mut io::sink()).unwrap(), len);
        } else {
            assert!(head.starts_with("-ERR ") && head.contains(key_type.name()), "{head}");
        }
    });
}

fn read_backup(client: &mut Resp) {
    let open = || Some(ask(client, "BACKUP")).filter(|reply| *reply != Reply::Nil);
    let (total, mut len) = (eventually("the backup is open", SOON, open).items()[2].number(), 0);
    while let Reply::Bulk(piece) = ask(client, "BACKUP READ") {
        len += piece.len() as u64;
    }
    assert_eq!(Some(len), total);
}

/// MIGRATE sends a sound payload. DUMP returns the same one.
/// RESTORE takes it, or refuses it if it does not fit beside the data.
pub fn migrate_dump_and_restore(node: &Node) {
    let (payload, mut client) = (migrate(node), patient_client(node));
    let dumped = insist(node, &format!("DUMP {KEY}"));
    assert!(matches!(&dumped, Reply::Bulk(it) if *it == payload), "another payload");
    let words: [&[u8]; 5] = [b"RESTORE", KEY.as_bytes(), b"0", &payload, b"REPLACE"];
    let is_long = payload.len() > 1 << 20;
    eventually("RESTORE has its result", SOON, || match patient_client(node).call(&words) {
        Ok(Reply::Error(error)) if error.starts_with("OOM ") => is_long.then_some(()),
        reply => {
            // The node closes a client whose request exceeds `--max-client-memory`.
            assert!(reply.as_ref().map_or(is_long, Reply::is_ok), "{reply:?}");
            Some(())
        }
    });
    assert_eq!(ask(&mut client, &format!("EXISTS {KEY}")).number(), Some(1));
}

/// Returns the payload that MIGRATE sends for the first key.
pub fn migrate(node: &Node) -> Vec<u8> {
    let (target, mut client) = (TcpListener::bind("127.0.0.1:0").unwrap(), patient_client(node));
    let port = target.local_addr().unwrap().port();
    let target = thread::spawn(move || accept_restore(&target));
    assert_eq!(ask(&mut client, &format!("MIGRATE 127.0.0.1 {port} {KEY} 0 60000 COPY")), *"OK");
    let payload = target.join().unwrap();
    assert!(unpack(&payload).is_some() || is_payload(&payload));
    payload
}

/// Plays the target of one MIGRATE, and returns the payload.
fn accept_restore(listener: &TcpListener) -> Vec<u8> {
    let mut input = BufReader::new(listener.accept().unwrap().0);
    assert_eq!(read_line(&mut input), "*4");
    let [_restore, _key, _ttl, payload] = [(); 4].map(|()| {
        let mut word = vec![0; read_line(&mut input)[1..].parse().unwrap()];
        input.read_exact(&mut word).unwrap();
        assert_eq!(read_line(&mut input), "");
        word
    });
    input.get_mut().write_all(b"+OK\r\n").unwrap();
    payload
}

fn read_line(input: &mut impl BufRead) -> String {
    input.lines().next().expect("the node lives").unwrap()
}

/// The second node joins, gets a snapshot, and takes the lead: a move then sends its copy.
pub fn add_follower(cluster: &mut Cluster) {
    start(&mut cluster.nodes[1]);
    cluster.wait_until_ready();
    assert!(cluster.nodes[1].log().contains(" received from "));
}

/// The key in the one slot that [`add_group`] gives to the second group.
const FAR_KEY: &str = "far";

/// Starts the second group with one slot.
pub fn add_group(groups: &mut Groups) {
    start(&mut groups.second.nodes[0]);
    groups.wait_until_ready();
    let slot = slot_number(FAR_KEY.as_bytes());
    groups.move_slots(slot..=slot, 2);
}

/// The first value goes to the second group as a copy, and comes back in place of the original.
pub fn copy_and_rename(groups: &Groups) {
    assert_eq!(insist(groups.node(1), &format!("COPY {KEY} {FAR_KEY}")).number(), Some(1));
    insist(groups.node(1), &format!("DEL {KEY}"));
    insist(groups.node(1), &format!("RENAME {FAR_KEY} {KEY}"));
}

/// Moves the remaining slots to the second group.
pub fn move_all(groups: &Groups) {
    // A RENAME across groups is answered before its source has freed the value.
    eventually("the destination is empty", SOON, || {
        let [used, max] = ["used_memory", "maxmemory"].map(|it| groups.node(2).info_number(it));
        (used < max / 10).then_some(())
    });
    for slots in groups.row(1).slots {
        groups.order(slots.clone(), 2, &[]);
        eventually("the slots have moved", 4 * SOON, || groups.row(2).owns(&slots).then_some(()));
        groups.wait_until_owned(slots, 2);
    }
}
