//! The paths on which many clients ask at once.

use std::io::{BufRead, BufReader, Read};
use std::sync::Barrier;
use std::thread;

use super::paths::{CLIENTS, cap_mb, insist, is_shortage};
use crate::common::client::{Reply, ask, request};
use crate::common::cluster::{Node, patient_client};
use crate::common::{SOON, eventually, is_forced_cold, long};

/// So many readers take their replies to the end, or all with `NODESYNC_LONG=1`. The others hang up
/// after [`GLANCE_BYTES`]: the node has then taken its memory for them, and gigabytes are saved.
const PATIENT_READERS: usize = 2;

const GLANCE_BYTES: u64 = 1 << 20;

/// Runs `client` on a thread for each number. All fail together, with each reason named once.
fn together(client: impl Fn(usize) -> Result<(), String> + Sync) {
    let (start, client) = (&Barrier::new(CLIENTS), &client);
    let results: Vec<_> = thread::scope(|scope| {
        let spawn = |number| {
            scope.spawn(move || {
                start.wait();
                client(number)
            })
        };
        let threads: Vec<_> = (0..CLIENTS).map(spawn).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    let mut errors: Vec<_> = results.iter().filter_map(|it| it.as_ref().err()).collect();
    let count = errors.len();
    errors.sort();
    errors.dedup();
    assert!(errors.is_empty(), "{count} of {CLIENTS} clients: {errors:?}");
}

/// The checksum of the first `len_max` bytes of a reply, which it never holds. An error is that of
/// the reply or of the connection.
fn checksum_of_reply(node: &Node, line: &str, len_max: u64) -> Result<u32, String> {
    let mut client = patient_client(node);
    client.send(&Vec::from_iter(line.split(' '))).map_err(|it| it.to_string())?;
    let mut input = BufReader::with_capacity(64 << 10, client.stream()).take(len_max);
    let (mut checksum, mut head) = (crc32fast::Hasher::new(), String::new());
    let (mut unread_items, mut unread_len) = (1_usize, 0_usize);
    while unread_items + unread_len > 0 && input.limit() > 0 {
        let bytes = input.fill_buf().map_err(|it| it.to_string())?;
        if bytes.is_empty() {
            return Err("the node has closed the connection".into());
        } else if unread_len > 0 {
            let len = bytes.len().min(unread_len);
            checksum.update(&bytes[..len]);
            input.consume(len);
            unread_len -= len;
            continue;
        }
        head.clear();
        input.read_line(&mut head).map_err(|it| it.to_string())?;
        checksum.update(head.as_bytes());
        unread_items -= 1;
        let rest = head[1..].trim_end();
        match (&head[..1], rest.parse::<usize>()) {
            ("-", _) => return Err(rest.into()),
            ("*", Ok(count)) => unread_items += count,
            ("$", Ok(len)) => unread_len = len + 2,
            _ => {}
        }
    }
    Ok(checksum.finalize())
}

/// Repeats a read until it has its turn.
fn read_in_turn(node: &Node, line: &str, len_max: u64) -> Result<u32, String> {
    eventually("the read has its turn", 4 * SOON, || match checksum_of_reply(node, line, len_max) {
        Err(error) if error.starts_with("TRYAGAIN ") => None,
        result => Some(result),
    })
}

/// Many clients of `node` read at once, and each gets the reply that `owner` gives to a single one.
pub fn read(node: &Node, owner: &Node, line: &str) {
    let [whole, glance] = [u64::MAX, GLANCE_BYTES].map(|len_max| {
        (len_max, read_in_turn(owner, line, len_max).expect("a single reader is served"))
    });
    together(|number| {
        let (len_max, expected) = if number < PATIENT_READERS || long() { whole } else { glance };
        let is_same = read_in_turn(node, line, len_max)? == expected;
        if is_same { Ok(()) } else { Err("another reply".into()) }
    });
}

/// Many clients write long values at once: first some that fit one at a time, then longer ones.
/// Each write is done or refused, and no client is closed.
pub fn write(node: &Node) {
    for share in [128, 16] {
        let value = vec![b'v'; (cap_mb() << 20) as usize / share];
        let set = request(&[&b"SET"[..], b"long", &value]);
        together(|_| {
            let mut client = patient_client(node);
            match client.send_bytes(&set).and_then(|()| client.receive()) {
                Ok(reply) if reply.is_ok() || reply.error().is_some_and(is_shortage) => Ok(()),
                other => Err(format!("SET of {} bytes: {other:?}", value.len())),
            }
        });
        insist(node, "DEL long");
    }
    // Refusing every long write would pass so far.
    let value = vec![b'v'; (cap_mb() << 20) as usize / 128];
    let set = || patient_client(node).call(&[&b"SET"[..], b"long", &value]).unwrap();
    eventually("a long write that fits is done", SOON, || set().is_ok().then_some(()));
    insist(node, "DEL long");
}

/// Many clients at once send requests that need some working memory. All of them are served.
pub fn fit(node: &Node) {
    let copy = "EVAL return#string.rep('x',3000000) 0";
    for line in ["SCAN 0 COUNT 1000", "GETRANGE padding 0 999999", copy] {
        together(|_| read_in_turn(node, line, u64::MAX).map(drop));
    }
}

/// Builds an index, which may not fit beside the data, and lets many clients ask for a document.
pub fn search(node: &Node, definition: &str) {
    insist(node, &format!("FT.CREATE index {definition}"));
    // The threads of earlier cold reads may keep the addresses that the documents need.
    let is_refused = || is_forced_cold() && node.info_number("search_indexes_failed") > 0;
    let has_ended = || (is_indexed(node) || is_refused()).then_some(());
    eventually("the indexing has ended", 4 * SOON, has_ended);
    together(|_| match read_in_turn(node, "FT.SEARCH index * LIMIT 0 1", GLANCE_BYTES) {
        Err(error) if !is_shortage(&error) => Err(error),
        _ => Ok(()),
    });
}

/// True if the index of [`search`] has all documents.
pub fn is_indexed(node: &Node) -> bool {
    let info = ask(&mut patient_client(node), "FT.INFO index");
    let field = info.items().chunks(2).find(|pair| pair[0] == *"indexing").unwrap();
    field[1] == Reply::Integer(0)
}
