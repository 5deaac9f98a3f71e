//! `--archive`: after all faults the archive has no gap, its latest state is that of the cluster,
//! and each state that it retains can be restored.

use std::collections::BTreeSet;
use std::path::Path;

use crate::tools::verify::cluster::run_tool;
use crate::tools::verify::workload::Board;
use crate::tools::verify::{ending, groups};
use crate::tools::watch::Watch;

/// The flags of a node. The times are short, so that a run also uploads and deletes snapshots.
pub fn node_flags(archive: &Path) -> [String; 3] {
    let location = format!("--archive={}", archive.display());
    [location, "--archive-snapshot-every=30s".into(), "--archive-keep=3m".into()]
}

/// Checks the archive of an idle cluster. Returns the number of compared lines of its export.
pub fn check(board: &Board, watch: &Watch, archive: &Path) -> Result<u64, String> {
    let tool = |words: &[&str]| {
        run_tool(words, board.options.password.as_deref()).map_err(|error| error.to_string())
    };
    let archive = &*archive.to_string_lossy();
    groups::settle(board, watch)?;
    // A node with a foreign directory may have added a folder for its own cluster.
    let id = ending::info(board, 0, "server", "cluster_id")?;
    // The archive is a moment behind, and the last keys with a TTL are still expiring.
    let lines = ending::within(watch, ending::RECOVERY, || {
        let live = tool(&["export", "--node", &board.addresses[0], "-"])?;
        compare(&live, &tool(&["export", "--archive", archive, "--from-cluster", &id, "-"])?)
    })?;
    tool(&["archive", "verify", archive, "--from-cluster", &id])?;
    for (node, address) in board.addresses.iter().enumerate() {
        if ending::info(board, node, "persistence", "archive_gap_time")? != "0" {
            return Err(format!("{address} has noticed a gap in the archive"));
        }
    }
    Ok(lines)
}

/// Compares two exports, whose keys come in any order.
fn compare(live: &str, archived: &str) -> Result<u64, String> {
    let [live, archived] = [live, archived].map(|text| text.lines().collect::<BTreeSet<_>>());
    match live.symmetric_difference(&archived).next() {
        Some(line) if live.contains(line) => Err(format!("the archive lacks {line:.300}")),
        Some(line) => Err(format!("only the archive has {line:.300}")),
        None => Ok(live.len() as u64),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exports_may_differ_only_in_their_order() {
        assert_eq!(compare("a\nb\n", "b\na\n"), Ok(2));
        assert_eq!(compare("a\nb\n", "a\n"), Err("the archive lacks b".into()));
        assert_eq!(compare("a\n", "a\nb\n"), Err("only the archive has b".into()));
    }
}
