//! The requests that concern the groups of a cluster: their number, and moves of slots.

use nodesync_base::types::groups::SlotRange;
use nodesync_client::Reply;
use nodesync_store::slot::SLOTS;

use crate::tools::verify::ending::{self, connect};
use crate::tools::verify::workload::Board;
use crate::tools::watch::Watch;

fn ask(board: &Board, node: usize, words: &[&str]) -> Result<Reply, String> {
    let reply = connect(board, node).and_then(|mut client| client.call(words));
    reply.map_err(|error| format!("{}: {error}", board.addresses[node]))
}

/// The rows of SLOTS LIST at one node. None if the node is too old to have groups.
fn rows(board: &Board, node: usize) -> Result<Vec<Reply>, String> {
    match ask(board, node, &["SLOTS", "LIST"])? {
        Reply::Array(rows) => Ok(rows),
        _ => Ok(Vec::new()),
    }
}

/// The number of groups of a live cluster.
pub fn count(board: &Board) -> Result<usize, String> {
    Ok(rows(board, 0)?.len().max(1))
}

/// True unless a group of a live cluster is too old for transactions across groups.
pub fn have_transactions(board: &Board) -> Result<bool, String> {
    if board.groups == 1 {
        return Ok(true);
    }
    // So many keys lie in each group that has a fair share of the slots.
    let keys: Vec<String> = (0..1_000).map(|number| format!("{}{number}", board.prefix)).collect();
    let words: Vec<&str> = ["SUNION"].into_iter().chain(keys.iter().map(String::as_str)).collect();
    Ok(ask(board, 0, &words)?.error().is_none_or(|text| !text.starts_with("CROSSSLOT")))
}

/// The slots of one among equal shares; `first` may be any slot that has enough slots after it.
pub fn share(board: &Board, first: usize) -> SlotRange {
    SlotRange { first: first as u16, last: (first + SLOTS / board.groups - 1) as u16 }
}

/// Orders a move at one node, and does not wait for its end.
pub fn order(board: &Board, node: usize, slots: SlotRange, to: usize) -> Result<(), String> {
    match ask(board, node, &["SLOTS", "MOVE", &slots.to_string(), &to.to_string()])? {
        reply if reply.is_ok() => Ok(()),
        other => Err(format!("SLOTS MOVE: {other:?}")),
    }
}

/// The value of a field in a row of SLOTS LIST.
fn field<'a>(row: &'a Reply, name: &str) -> Option<&'a Reply> {
    let Reply::Array(fields) = row else { return None };
    let is_named = |pair: &&[Reply]| matches!(&pair[0], Reply::Bulk(it) if it == name.as_bytes());
    fields.chunks(2).find(is_named)?.get(1)
}

fn text(reply: &Reply) -> Option<&str> {
    let Reply::Bulk(bytes) = reply else { return None };
    str::from_utf8(bytes).ok()
}

/// The number of slots that the group of a row must still give away.
fn slots_left(row: &Reply) -> Option<usize> {
    let Reply::Array(ranges) = field(row, "moving")? else { return None };
    ranges.iter().map(|range| Some(text(range)?.parse::<SlotRange>().ok()?.slots().len())).sum()
}

/// Checks that each node knows of fewer than `bound` slots that must still move. Returns the
/// highest number.
pub fn slots_left_below(board: &Board, bound: usize) -> Result<usize, String> {
    let mut most = 0;
    for (node, address) in board.addresses.iter().enumerate() {
        let rows = rows(board, node)?;
        let left: Option<usize> = rows.iter().map(slots_left).sum();
        let left = left.ok_or_else(|| format!("{address}: SLOTS LIST: {rows:?}"))?;
        if left >= bound {
            let notes = Vec::from_iter(rows.iter().filter_map(|row| text(field(row, "note")?)));
            return Err(format!("{address}: {left} slots are left; the groups note {notes:?}"));
        }
        most = most.max(left);
    }
    Ok(most)
}

/// Waits until no node knows of a move. Fails if the moves stand still for long.
pub fn settle(board: &Board, watch: &Watch) -> Result<(), String> {
    let mut left = usize::MAX;
    while left > 0 {
        left = ending::within(watch, ending::RECOVERY, || slots_left_below(board, left))?;
    }
    Ok(())
}

/// Gives each group of a new cluster its share of the slots, so that commands are forwarded from
/// the first one on.
pub fn spread(board: &Board, watch: &Watch) -> Result<(), String> {
    for before in 1..board.groups {
        let slots = share(board, before * (SLOTS / board.groups));
        ending::within(watch, ending::RECOVERY, || order(board, 0, slots, before + 1))?;
        settle(board, watch)?;
    }
    Ok(())
}
