//! The choices of a seed that concern a whole cluster, and the plans of its groups.

use nodesync_base::rng::Rng;
use nodesync_base::types::{NodeId, Outcome};
use nodesync_groups::{GroupSettings, StreamingSizes};

use crate::faults::Fault;
use crate::features::Feature;
use crate::options::Options;
use crate::plan::Plan;
use crate::state::Address;

/// The choices of a seed that concern the whole cluster. The operators have a turn every 20 ms, and
/// `x_every: n` means "in one of `n` turns"; 0 means never.
#[derive(Clone, Debug)]
pub struct ClusterPlan {
    /// The longest usual travel of a call.
    pub travel_micros: u64,
    pub order_every: u64,
    /// A link between two nodes breaks.
    pub break_every: u64,
    /// Links between two groups are cut.
    pub cut_every: u64,
    pub restore_every: u64,
    /// A backup of all groups begins.
    pub backup_every: u64,
    /// Leaders die at one of this many steps of moves; 0 for never.
    pub deadly_every: u64,
    /// True if a destination loses its quorum for an hour in calm.
    pub has_outage: bool,
    /// True if inspectors clear a database. Each further database makes snapshots slower.
    pub has_flushes: bool,
    /// The number of the bank's clients.
    pub tellers: usize,
    /// True if a blind write waits for company behind a single other one, and not only behind many.
    pub joins_eagerly: bool,
    portion_records: u64,
    chunk_bytes: usize,
    /// The time between the faults of a group is this many times that of a single group.
    fault_pause_factor: u64,
    /// True if all clocks of a group may run hours ahead. That ends all moves for the run.
    clocks_may_run_ahead: bool,
}

fn any(rng: &mut Rng, values: &[u64]) -> u64 {
    values[rng.below(values.len() as u64) as usize]
}

impl ClusterPlan {
    /// Draws a plan.
    pub fn draw(rng: &mut Rng) -> ClusterPlan {
        ClusterPlan {
            travel_micros: any(rng, &[100, 1_000, 1_000, 20_000]),
            order_every: any(rng, &[1, 2, 10]),
            break_every: any(rng, &[0, 1, 5, 50]),
            cut_every: any(rng, &[0, 10, 30, 100]),
            restore_every: any(rng, &[0, 0, 100]),
            backup_every: any(rng, &[0, 0, 10, 30]),
            deadly_every: any(rng, &[0, 0, 5, 20]),
            has_outage: rng.chance(1, 4),
            has_flushes: rng.chance(1, 4),
            portion_records: any(rng, &[1, 20, 10_000]),
            chunk_bytes: any(rng, &[40, 300, 256 << 10]) as usize,
            fault_pause_factor: any(rng, &[1, 3, 10, 30]),
            clocks_may_run_ahead: rng.chance(1, 8),
            tellers: any(rng, &[0, 2, 3, 3, 6, 6]) as usize,
            joins_eagerly: false,
        }
    }

    /// Draws the plan of one group. It is smaller and calmer than that of a single group: a move
    /// needs every member of its source, and a quorum at its destination.
    pub fn draw_group(&self, rng: &mut Rng, options: &Options) -> Plan {
        let nodes = options.nodes.or(Some(any(rng, &[1, 3, 3, 3, 3, 5]) as usize));
        let mut plan = Plan::draw(rng, &Options { nodes, ..options.clone() });
        plan.clients = plan.clients.min(4);
        if self.tellers > 0 {
            // Their requests carry scripts and whole ledgers.
            plan.limits.request_bytes_max = 1 << 20;
        }
        plan.fault_every_micros *= self.fault_pause_factor;
        plan.change_every *= self.fault_pause_factor;
        plan.faults.retain(|fault| *fault != Fault::ClocksAhead || self.clocks_may_run_ahead);
        // Entries that carry layouts are long, and snapshots take most of the time of a run.
        plan.settings.snapshot_log_bytes = any(rng, &[3_000, 10_000, 30_000]) as usize;
        if rng.chance(3, 4) {
            plan.sync_micros = plan.sync_micros.min(2_000);
            plan.travel.delay_spread_micros = plan.travel.delay_spread_micros.min(500);
            plan.travel.lost = plan.travel.lost.min(5);
        }
        // Programs of the first level know no groups: see `levels` for those that do.
        plan.old_programs = false;
        plan
    }

    /// The settings of the group at this place.
    pub fn settings(&self, place: usize, plan: &Plan) -> GroupSettings {
        let usual = GroupSettings::new(NodeId(0), 0);
        // Each outcome with a value is long, and its first window has a few bytes.
        let streaming =
            StreamingSizes { bytes_min: size_of::<Outcome>(), window_bytes_max: 64 << 10 };
        let stages = plan.has(Feature::StagedValues);
        GroupSettings {
            request_timeout: plan.request_timeout,
            piece_bytes: if plan.has(Feature::LongResponses) { 100 } else { usual.piece_bytes },
            streaming: if plan.has(Feature::WorkingMemory) { streaming } else { usual.streaming },
            // The third group asks the second one, which must show it the way to the first.
            extends: place.checked_sub(1).map(|group| Address { group, node: 0 }.text()),
            portion_records: self.portion_records,
            chunk_bytes: if stages { self.chunk_bytes.min(60) } else { self.chunk_bytes },
            short_value_bytes: if stages { 0 } else { usual.short_value_bytes },
            siblings_min: if self.joins_eagerly { 1 } else { usual.siblings_min },
            ..usual
        }
    }
}
