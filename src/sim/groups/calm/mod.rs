//! The calm at the end of a run: all faults are healed, and each feature must work again within a
//! bounded time.
//!
//! | file | content |
//! |---|---|
//! | `moves` | moves of slots, beside a lost quorum and dead standbys |
//! | `expiry` | reads of a key that has just expired |
//! | `bursts` | pipelines and transactions that meet the memory limits |
//! | `quotas` | a database that fills its quota in each group |
//! | `working_memory` | readers of a value that is long for the budget |

mod bursts;
mod expiry;
mod moves;
mod quotas;
mod working_memory;

use std::collections::BTreeMap;
use std::time::Duration;

use nodesync_base::types::Level;

use self::bursts::burst_in_calm;
use self::expiry::read_expired_keys_in_calm;
use self::moves::{move_beside_dead_standbys, move_in_calm};
use self::quotas::fill_quota_in_calm;
use self::working_memory::{is_working_memory_free, read_long_value_in_calm};
use super::stage::{ATTEMPTS, ClusterStage};
use crate::linearizability::Action;
use crate::linearizability::queue::QueueStep;
use crate::nemesis::strikes::calm_down;
use crate::oracle::cold_values::{IS_HEALED, are_healed};
use crate::stage::{RECOVERY_MAX, SERVICE_MAX, Stage};
use crate::state::RequestState;
use crate::workloads::cluster::Cluster;

/// The restores of a run from histories that end at different moments.
const RAGGED_RESTORES: usize = 4;

/// Runs all checks of the calm, until one fails.
pub fn run_calm(stage: &mut ClusterStage) {
    let scenes = [
        heal_all,
        search_in_calm,
        read_series_in_calm,
        read_expired_keys_in_calm,
        fill_quota_in_calm,
        burst_in_calm,
        read_long_value_in_calm,
        remove_in_calm,
        hold_contest,
        move_in_calm,
        move_beside_dead_standbys,
        look_at_queues,
        back_up_in_calm,
        close_bank,
        await_archives,
        agree,
        restore_past,
    ];
    for scene in scenes {
        if !stage.has_failed() {
            scene(stage);
        }
    }
}

/// Heals everything. Cuts between groups end by themselves.
pub fn heal_all(stage: &mut ClusterStage) {
    stage.worlds_mut().begin_calm();
    (0..stage.worlds().len()).for_each(|place| stage.act(place, calm_down));
    stage.wait("all groups reach the newest level", RECOVERY_MAX, |stage| {
        let is_upgraded = |place: usize| {
            stage.worlds()[place].plan().old_releases.is_empty()
                || stage.committed().level(place) == Level::NEWEST
        };
        (0..stage.worlds().len()).all(is_upgraded)
    });
    stage.wait(IS_HEALED, RECOVERY_MAX, |it| it.worlds().iter().all(|it| are_healed(it.nodes())));
    stage.settle();
}

fn read_series_in_calm(stage: &mut ClusterStage) {
    stage.wait("time series are read", RECOVERY_MAX, |stage| {
        let places = stage.committed().remaining();
        places.iter().all(|place| stage.worlds()[*place].view().workloads.samplers.are_content())
    });
}

/// The archive of each group catches up, and is judged.
fn await_archives(stage: &mut ClusterStage) {
    for place in 0..stage.worlds().len() {
        let world = &stage.worlds()[place];
        let index = world.oracle().commits();
        let wall_ms = world.view().wall(0) / 1000;
        stage.wait("the archive catches up", RECOVERY_MAX, |stage| {
            stage.worlds()[place].view().has_archived(index, wall_ms)
        });
        stage.worlds_mut()[place].check_archive();
    }
}

/// All groups see all constants and have equal metadata, and the nodes of each group agree.
pub fn agree(stage: &mut ClusterStage) {
    let are_served = |stage: &ClusterStage| stage.cluster.inspectors.are_content();
    stage.wait("multi-key reads are served", RECOVERY_MAX, are_served);
    stage.wait("all groups have the same metadata", SERVICE_MAX, have_same_metadata);
    stage.wait("all locks end", SERVICE_MAX, |it| it.committed().are_unlocked());
    stage.wait("all decisions are forgotten", SERVICE_MAX, |it| {
        it.committed().have_forgotten_decisions()
    });
    stage.wait("all reservations are returned", RECOVERY_MAX, is_working_memory_free);
    stage.wait("clients learn of all changes", SERVICE_MAX, |stage| {
        stage.worlds().iter().all(|world| world.view().all_changes_are_told())
    });
    stage.wait("all nodes agree", RECOVERY_MAX, |stage| {
        stage.worlds().iter().all(|world| world.view().all_drained() && world.view().all_agree())
    });
}

/// A client looks at what is left in the queues of all groups.
fn look_at_queues(stage: &mut ClusterStage) {
    stage.wait("elements are put back", SERVICE_MAX, |stage| {
        stage.worlds().iter().all(|world| world.view().pops_are_idle())
    });
    let worlds = stage.worlds().with_former();
    let mut queues: BTreeMap<_, _> = worlds.flat_map(|world| world.view().load.queues()).collect();
    let at = stage.any_node();
    // A node with a low limit on pending requests takes only some of them in each round.
    for _ in 0..ATTEMPTS + queues.len() {
        let mut sent = Vec::new();
        for (key, kind) in &queues {
            let parts = vec![(key.clone(), Action::Queue(*kind, QueueStep::Look))];
            sent.extend(stage.act(at.group, |world| {
                let client = world.clients().add_client(at.node);
                world.clients().send_requests(client, parts, false)
            }));
        }
        stage.wait("fresh requests end", SERVICE_MAX, |it| {
            it.worlds()[at.group].view().load.all_ended()
        });
        for request in sent.into_iter().map(|it| &stage.worlds()[at.group].view().load.requests[it])
        {
            if matches!(request.state, RequestState::Done { .. }) {
                queues.remove(&request.key);
            }
        }
    }
    if !queues.is_empty() {
        stage.fail("fresh requests are served", format!("{queues:?}"));
    }
}

/// Each teller transfers money from the hot account, and then keeps writing to it.
pub fn hold_contest(stage: &mut ClusterStage) {
    stage.wait("all requests to the bank end", SERVICE_MAX, |it| it.cluster.tellers.are_idle());
    stage.cluster.tellers.set_contest(true);
    let have_won = |stage: &ClusterStage| stage.cluster.tellers.have_all_won();
    stage.wait("no transfer starves", SERVICE_MAX, have_won);
    stage.cluster.tellers.set_contest(false);
}

/// A backup of all groups succeeds.
fn back_up_in_calm(stage: &mut ClusterStage) {
    // The last group of a cluster writes its own snapshot.
    if stage.worlds().plan.backup_every > 0 && stage.committed().remaining().len() > 1 {
        let have_ended = |stage: &ClusterStage| stage.cluster.backups.is_idle();
        stage.wait("all backups end", RECOVERY_MAX, have_ended);
        let before = stage.cluster.backups.completed();
        let has_succeeded = |stage: &ClusterStage| stage.cluster.backups.completed() > before;
        // A cut between groups may outlast the trouble, and news of an upgrade takes a moment.
        for _ in 0..ATTEMPTS {
            stage.cluster.backups.begin_backup(&mut stage.cluster.groups);
            stage.wait("all backups end", RECOVERY_MAX, have_ended);
            if stage.run_until(Duration::from_secs(1), has_succeeded) {
                break;
            }
        }
        stage.wait("a backup succeeds", Duration::ZERO, has_succeeded);
    }
}

/// A teller reads all books.
pub fn close_bank(stage: &mut ClusterStage) {
    stage.wait("all requests to the bank end", SERVICE_MAX, |it| it.cluster.tellers.are_idle());
    for book in stage.oracle().bank.books() {
        stage.cluster.tellers.audit(book);
        stage.wait("the bank is audited", SERVICE_MAX, |it| it.cluster.tellers.have_audited());
    }
}

/// True if all groups have the metadata of the first one, with every acknowledged user.
fn have_same_metadata(stage: &ClusterStage) -> bool {
    let digest = |place| stage.committed().metadata_digest(place);
    let users = stage.committed()[0].store().users().get();
    let has_all = stage.cluster.inspectors.users().iter().all(|name| users.get(name).is_some());
    (has_all || stage.oracle().has_lost_metadata())
        && (1..stage.worlds().len()).all(|place| digest(place) == digest(0))
}

/// Each searcher of a group that is still in the cluster gets an answer.
fn search_in_calm(stage: &mut ClusterStage) {
    stage.wait("queries are answered", SERVICE_MAX, |stage| {
        let places = stage.committed().remaining();
        places.iter().all(|place| stage.worlds()[*place].view().are_queries_answered())
    });
}

/// A removal that has begun completes, and all groups learn of all removals.
fn remove_in_calm(stage: &mut ClusterStage) {
    let limit = stage.now() + RECOVERY_MAX;
    while stage.cluster.removals.leaver().is_some()
        && !stage.has_failed()
        && !stage.cluster.groups.has_log_ahead()
    {
        if stage.now() >= limit {
            return stage.wait("a removal completes", Duration::ZERO, |_| false);
        }
        stage.cluster.work_on_removal();
        stage.cluster.run_turn();
    }
    stage.wait("all groups learn of a removal", RECOVERY_MAX, |stage| {
        let count = stage.committed().remaining().len();
        stage.committed().layouts().all(|(_, layout)| layout.remaining().count() == count)
    });
    if stage.cluster.removals.is_on() {
        stage.settle();
    }
}

/// Restores and judges some past states.
fn restore_past(stage: &mut ClusterStage) {
    stage.restore_past_states(RAGGED_RESTORES, 1);
}
