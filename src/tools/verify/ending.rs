//! Requests to all nodes before and after the load: health checks, final reads, and the removal of
//! the run's keys from a live cluster.
//!
//! The final strong reads are part of the history: they reveal a lost acknowledged write.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::{Duration, Instant};

use nodesync_client::{Connection, Error, Options, Reply};

use crate::tools::verify::history::{Fate, StrongRecord};
use crate::tools::verify::judge::Ends;
use crate::tools::verify::requests::{encode_request, names, reading, receive, seen};
use crate::tools::verify::workload::Board;
use crate::tools::watch::Watch;

/// Longest time after healing until all nodes serve again and show the same values.
pub const RECOVERY: Duration = Duration::from_secs(60);
/// Time-out of a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
/// Time between two attempts.
const RETRY: Duration = Duration::from_millis(50);
/// Number of requests in a pipeline.
const CHUNK: usize = 64;
/// The key of health checks, whose writes belong to no history.
const PROBE: &str = "probe";

/// Opens a connection for such requests.
pub fn connect(board: &Board, node: usize) -> Result<Connection, Error> {
    Connection::connect(
        &board.addresses[node],
        &Options { timeout: REQUEST_TIMEOUT, ..board.options.clone() },
    )
}

/// Checks that all nodes take writes, and that the nodes of a group name the same leader.
pub fn all_well(board: &Board) -> Result<(), String> {
    let mut leaders: BTreeMap<String, BTreeSet<i64>> = BTreeMap::new();
    for node in 0..board.addresses.len() {
        let leader = well(board, node)?;
        // Each group has a log of its own, and this is the id of that log.
        leaders.entry(info(board, node, "server", "cluster_id")?).or_default().insert(leader);
    }
    let disputed = leaders.into_values().find(|leaders| leaders.len() > 1);
    disputed.map_or(Ok(()), |leaders| Err(format!("the nodes name leaders {leaders:?}")))
}

/// Checks that a node takes writes. Returns the leader that it names.
pub fn well(board: &Board, node: usize) -> Result<i64, String> {
    let trouble = |cause: String| format!("{}: {cause}", board.addresses[node]);
    let mut client = connect(board, node).map_err(|error| trouble(error.to_string()))?;
    let probe = board.full(PROBE);
    match client.call(&["SET", &probe, "1"]) {
        Ok(reply) if reply.is_ok() => {}
        other => return Err(trouble(format!("SET: {other:?}"))),
    }
    match client.call(&["LEADER"]) {
        Ok(Reply::Integer(leader)) => Ok(leader),
        other => Err(trouble(format!("LEADER: {other:?}"))),
    }
}

/// The leader that the first reachable one of these nodes names.
pub fn leader(board: &Board, mut nodes: Range<usize>) -> Option<i64> {
    let options = Options { timeout: Duration::from_millis(200), ..board.options.clone() };
    nodes.find_map(|node| {
        let mut client = Connection::connect(&board.addresses[node], &options).ok()?;
        match client.call(&["LEADER"]) {
            Ok(Reply::Integer(leader)) => Some(leader),
            _ => None,
        }
    })
}

/// Repeats an attempt until it succeeds. Returns the last error once the time is over, or after the
/// second signal.
pub fn within<T>(
    watch: &Watch,
    limit: Duration,
    mut attempt: impl FnMut() -> Result<T, String>,
) -> Result<T, String> {
    let started = Instant::now();
    loop {
        match attempt() {
            Ok(done) => return Ok(done),
            Err(error) if started.elapsed() > limit || watch.must_abort() => return Err(error),
            Err(_) => std::thread::sleep(RETRY),
        }
    }
}

/// The boot number of each node, which changes with every start of its process.
pub fn boots(board: &Board) -> Result<Vec<String>, String> {
    (0..board.addresses.len()).map(|node| info(board, node, "server", "boot")).collect()
}

/// The reads of values from the disk at all nodes, since their latest starts.
///
/// # Errors
/// A node gives no answer, or one of its reads has held up other clients.
pub fn cold_reads(board: &Board) -> Result<u64, String> {
    let mut sum = 0;
    for (node, address) in board.addresses.iter().enumerate() {
        let blocking = info(board, node, "tiering", "blocking_cold_reads")?;
        if blocking != "0" {
            return Err(format!("{address}: {blocking} cold reads have held up other clients"));
        }
        let reads = info(board, node, "tiering", "cold_reads")?;
        sum += reads.parse::<u64>().map_err(|error| format!("{address}: cold_reads: {error}"))?;
    }
    Ok(sum)
}

/// The value of a field in a section of a node's INFO.
pub fn info(board: &Board, node: usize, section: &str, field: &str) -> Result<String, String> {
    let trouble = |cause: String| format!("{}: {cause}", board.addresses[node]);
    let reply = connect(board, node).and_then(|mut client| client.call(&["INFO", section]));
    let info = match reply.map_err(|error| trouble(error.to_string()))? {
        Reply::Bulk(info) => String::from_utf8_lossy(&info).into_owned(),
        _ => String::new(),
    };
    field_of(&info, field)
        .map(str::to_string)
        .ok_or_else(|| trouble(format!("INFO has no {field}")))
}

/// The value of a field in a reply to INFO.
pub fn field_of<'a>(info: &'a str, field: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'))
}

/// Reads these keys at one node in a strong session.
pub fn read_strong(board: &Board, node: usize, keys: &[&str]) -> Result<Vec<StrongRecord>, String> {
    let mut records = Vec::new();
    for keys in keys.chunks(CHUNK) {
        let (mut bytes, mut sent) = (Vec::new(), Vec::new());
        for key in keys {
            let action = reading(key);
            let commands = encode_request(board.full(key), &action, &mut bytes);
            sent.push((*key, action, commands, board.tickets.draw()));
        }
        let trouble = |cause: String| format!("{}: final reads: {cause}", board.addresses[node]);
        let mut client = connect(board, node).map_err(|error| trouble(error.to_string()))?;
        client.send(&bytes).map_err(|error| trouble(error.to_string()))?;
        for (key, action, commands, invoked) in sent {
            match Fate::of(receive(&mut client, commands), |reply| seen(key, &action, reply)) {
                Fate::Done(seen) => records.push(StrongRecord {
                    client: board.clients,
                    node,
                    key: key.into(),
                    action,
                    invoked,
                    returned: Some(board.tickets.draw()),
                    seen: Some(seen),
                }),
                other => return Err(trouble(format!("{action} of {key}: {other:?}"))),
            }
        }
    }
    Ok(records)
}

/// The values of these keys at each node, in eventual sessions and then in strong ones. Waits until
/// all agree; once the time is over, returns the last values.
pub fn read_ends(board: &Board, watch: &Watch, keys: &BTreeSet<&str>) -> Result<Ends, String> {
    let mut last = Err("nothing was read".to_string());
    let keys: Vec<&str> = keys.iter().copied().collect();
    let agreed = within(watch, RECOVERY, || {
        let mut ends = Ends::new();
        for mode in ["eventual", "strong"] {
            for node in 0..board.addresses.len() {
                let values = read_values(board, node, mode, &keys);
                let values = values.inspect_err(|error| last = Err(error.clone()))?;
                for (key, value) in keys.iter().zip(values) {
                    ends.entry((*key).into()).or_default().push(value);
                }
            }
        }
        let differs = |values: &Vec<Option<Vec<u8>>>| values.iter().any(|v| *v != values[0]);
        let agree = !ends.values().any(differs);
        last = Ok(ends);
        if agree { Ok(()) } else { Err("the nodes differ".into()) }
    });
    match agreed {
        Err(_) if watch.must_abort() => Err("interrupted".into()),
        _ => last,
    }
}

/// The values of these keys at one node, in this consistency mode.
fn read_values(
    board: &Board,
    node: usize,
    mode: &str,
    keys: &[&str],
) -> Result<Vec<Option<Vec<u8>>>, String> {
    let trouble = |cause: String| format!("{}: final {mode} reads: {cause}", board.addresses[node]);
    let mut client = connect(board, node).map_err(|error| trouble(error.to_string()))?;
    let mut values = Vec::new();
    for keys in keys.chunks(CHUNK) {
        let requests: Vec<Vec<String>> = keys
            .iter()
            .map(|key| vec!["WITH".into(), mode.into(), "GET".into(), board.full(key)])
            .collect();
        for reply in client.pipeline(&requests).map_err(|error| trouble(error.to_string()))? {
            values.push(match reply {
                Reply::Bulk(value) => Some(value),
                Reply::Nil => None,
                other => return Err(trouble(format!("{other:?}"))),
            });
        }
    }
    Ok(values)
}

/// Deletes these keys, those of the bank and of pipelines, and the key of health checks.
pub fn delete(board: &Board, keys: &BTreeSet<&str>, pipelined: Vec<String>) -> Result<(), String> {
    let mut client = connect(board, 0).map_err(|error| error.to_string())?;
    let keys = keys.iter().chain([&PROBE]).flat_map(|key| names(board.full(key)));
    let keys: Vec<String> = keys.chain(board.bank.lock().keys()).chain(pipelined).collect();
    for keys in keys.chunks(CHUNK) {
        let words = ["WITH", "strong", "DEL"].into_iter().chain(keys.iter().map(String::as_str));
        match client.call(&words.collect::<Vec<_>>()) {
            Ok(Reply::Integer(_)) => {}
            other => return Err(format!("DEL: {other:?}")),
        }
    }
    Ok(())
}
