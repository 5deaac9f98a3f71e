//! # Several groups in one run
//!
//! Each group is a [`World`](super::world::World), with its own plan, disks, clients and faults,
//! and with all invariants of Raft. The groups have equal node ids. The first one begins with all
//! slots, and the others extend it while clients work. Operators move slots to and fro.
//!
//! Each module imports only modules that stand above it in this table.
//!
//! | module | content |
//! |---|---|
//! | `plan` | the choices of a seed that concern the whole cluster |
//! | `worlds` | the worlds, with their common clock and random numbers |
//! | `network` | connections for calls: slow, cut and broken |
//! | `oracle/` | the committed states, and a checker for each kind of invariant |
//! | `running` | carries the calls and commits of a world to the network and the oracle |
//! | `workloads/` | the clients that know of groups |
//! | `operators/` | moves, removals, backups, restores, and faults between groups |
//! | `cluster` | [`ShardedCluster`]: owns the parts, and gives each its turn |
//! | `stage` | all that a script can do with the cluster |
//! | `calm/` | the scripts that check each feature once all faults are healed |
//! | `run` | a whole run: trouble, calm and judgement |
//! | `scenarios/` | scripted runs for the rare cases |
//!
//! ## Checked
//!
//! **At each commit.** At most one group serves a slot. A group gains slots only after their
//! `give`, with the values and deadlines that they had then. No acknowledged eventual write stays
//! behind. The changes mark each hand-over with its epoch, and show neither copy nor drop. A key
//! that moves leaves the caches of clients. A group gets nothing above its feature level. Each
//! group does what the decider of a transaction has decided, and a decision is kept while a group
//! may ask for it. A locked key does not move. The changes show no write that has not committed.
//! A group's copy of the metadata has all kinds.
//!
//! **At each restore.** With `--alone` the backup would own all slots, and have its group's keys.
//! In its place, the group reports exactly the slots that it then gains without a copy.
//!
//! **At each removal.** No other group needs a decision of the group. It owns no slot in any layout
//! that has removed it, and never comes back. One group at a time keeps the metadata, and the next
//! one begins with its latest state.
//!
//! **At each backup of all groups.** It is one instant of the committed logs. It has every slot, no
//! open transaction, and a constant sum in the bank. In calm one succeeds, and can be resharded.
//!
//! **At each reply.** DBSIZE, KEYS and SCAN find each key that never changes exactly once. A
//! pipeline keeps its order and reads its own writes, in strong and in eventual sessions. A node
//! hears a publication at most once. CHANGES tells each change and mark once, and in order.
//! With `CLUSTER` it keeps each key's order across moves. No notification comes twice.
//! The money of the bank adds up, and each of its items is in one place. A query finds each
//! document once, as a group has held it between request and reply, also while its slot moves.
//! An MSET that shares a transaction is done whole or not at all, as its own reply says.
//!
//! **In calm.** Every order completes, and every slot is served. A dead destination locks no slot
//! before `give`. All groups have the same metadata. No transfer starves at a hot key. All locks
//! end, and all decisions are forgotten. A long reply survives its link. All working memory is
//! returned, and no long call holds up a link.
//!
//! **At the end.** The history of each key over all groups is linearizable. The exception is a key
//! that clients had used before a restore took its slot back in time. The history of the
//! bank since the latest restore is strictly serializable. With an archive, past states of all
//! groups have a constant sum in the bank, every slot, and no part of an undone flush.
//!
//! ## Not modelled
//!
//! RANDOMKEY, which no seed decides; a restored copy that runs beside its original; a backup from
//! before the last group had entered.

mod calm;
mod cluster;
mod network;
mod operators;
mod oracle;
mod plan;
mod run;
mod running;
mod scenarios;
mod stage;
mod workloads;
mod worlds;

use std::panic::{AssertUnwindSafe, catch_unwind};

use self::cluster::ShardedCluster;
use self::stage::ClusterStage;
use crate::options::Options;
use crate::report::{Report, Violation, failure_of};
use crate::stage::Stage;
use crate::trace::Trace;
use crate::workloads::cluster::Cluster;

/// Runs the cluster of `seed`. Each group gets a trace like this one.
pub fn attempt(seed: u64, options: &Options, trace: &Trace) -> Result<Report, Box<Violation>> {
    let mut stage = ClusterStage { cluster: ShardedCluster::new(seed, options, trace) };
    // After a panic only the traces are read.
    let live = || match options.scenario {
        Some(scenario) => scenarios::play(&mut stage, scenario),
        None => run::live(&mut stage),
    };
    let mut panicked = None;
    let report = catch_unwind(AssertUnwindSafe(live)).unwrap_or_else(|panic| {
        panicked = Some(failure_of(&*panic));
        Report::default()
    });
    let worlds = stage.worlds();
    let lines = Trace::merged_lines(worlds.iter().map(|world| world.journal().trace().clone()));
    let Some((invariant, how)) = panicked.or(worlds.failure().cloned()) else {
        return Ok(Report { lines, ..report });
    };
    let mut struck: Vec<_> =
        worlds.iter().flat_map(|world| world.view().nemesis.struck().to_vec()).collect();
    struck.sort_by_key(|struck| struck.at_micros);
    let plans: Vec<_> = worlds.iter().map(|world| world.plan()).collect();
    Err(Box::new(Violation {
        seed,
        features: options.features_of(seed),
        at_micros: worlds
            .iter()
            .map(|world| world.view().scheduler.age_micros())
            .max()
            .unwrap_or(0),
        invariant,
        how,
        plan: format!("{:?} {plans:?}", worlds.plan),
        struck,
        steps: stage.cluster.steps(),
        lines,
        recording: Default::default(),
    }))
}
