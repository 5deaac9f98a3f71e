//! Transactions that meet their [`WorkBudget`](nodesync_store::WorkBudget) where they are applied.
//! Each one creates the document that it searches, so its verdict follows from its commands alone.

use nodesync_base::types::{Entry, Failure, Level, Outcome, Payload};
use nodesync_commands::{Command, Exec};
use nodesync_store::Applied;
use nodesync_store::testing::replay::with_parsed;

use super::cluster::Cluster;
use crate::features::Feature;
use crate::journal::Checked;
use crate::report::Coverage;
use crate::state::node::SimNode;

/// The start of the documents' keys.
const KEY: &str = "greedy-document";

/// Each search takes just over half of the budget, so this many writes may begin.
const WRITES_MAX: usize = 2;

/// A path whose search counts as much work, and takes little time: the price of a regular
/// expression rises with each parenthesis.
fn heavy_path() -> String {
    format!(r#"$[?(@=~"a{{999}}[{}]")]"#, "(".repeat(400))
}

fn encoded(words: &[&str]) -> Vec<u8> {
    let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
    with_parsed(&words, |command| command.to_vec()).expect("the command is valid")
}

/// The number of heavy writes, if the command is one of these transactions.
fn heavy_writes(command: &Command<'_>) -> Option<usize> {
    let Command::Exec(exec) = command else { return None };
    let mut commands = Command::decode_all(exec.commands).flatten();
    let mut is_heavy = false;
    commands.next()?.for_each_key(&mut |key| is_heavy = key.starts_with(KEY.as_bytes()));
    is_heavy.then(|| commands.filter(Command::is_write).count())
}

/// Now and then, a transaction that just fits its budget, or has one write too many.
pub fn heavy_transaction(
    cluster: &mut impl Cluster,
    level: Level,
    tags: &[&str],
) -> Option<Vec<u8>> {
    let has_budget = level.rules().has_work_budgets;
    if !cluster.plan().has(Feature::HeavyTransactions)
        || !has_budget
        || !cluster.rng().chance(1, 12)
    {
        return None;
    }
    let key = [KEY, tags[cluster.rng().below(tags.len() as u64) as usize]].concat();
    let search = |name: &str| encoded(&[name, &key, &heavy_path()]);
    let commands = [
        encoded(&["JSON.SET", &key, "$", r#"["b"]"#]),
        // Most replicas skip a read, so it must not change the verdict.
        search("JSON.GET").repeat(cluster.rng().below(2) as usize),
        search("JSON.DEL").repeat(WRITES_MAX + cluster.rng().below(2) as usize),
    ];
    Some(Command::Exec(Exec { watched: Vec::new(), commands: &commands.concat() }).to_vec())
}

/// Checks a node's verdict on an entry that ends with such a transaction.
pub fn check_work(
    node: &SimNode,
    entry: &Entry,
    applied: &Applied,
    coverage: &mut Coverage,
) -> Checked {
    if let (Payload::Batch { proposal, .. }, Applied::Done(outcomes)) = (&entry.payload, applied)
        && let Some(Ok(last)) = Command::decode_all(&proposal.commands).last()
        && let Some(writes) = heavy_writes(&last)
    {
        let is_right = match outcomes.last() {
            Some(Outcome::Failed(Failure::TooMuchWork)) => {
                coverage.exercise(Feature::HeavyTransactions);
                writes > WRITES_MAX
            }
            Some(Outcome::All(all)) => {
                writes <= WRITES_MAX && !all.iter().any(|it| matches!(it, Outcome::Failed(_)))
            }
            // It has met the memory limit, waits for eviction, or its slot has moved.
            _ => true,
        };
        if !is_right {
            let how = format!("{node}: {writes} writes at {}: {outcomes:?}", entry.index);
            return Err(("a transaction fits its work budget, or is refused whole", how));
        }
    }
    Ok(())
}
