//! The caller's choices for a run, beside its seed.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::faults::Fault;
use crate::features::Features;
use crate::mutant::Mutant;
use crate::scenario::Scenario;

/// The caller's choices for a run. Those after `trace` make a run smaller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// The virtual time in which faults strike.
    pub trouble: Duration,
    /// The number of groups. A mutant that needs several gets at least two.
    pub groups: usize,
    /// A promise that is broken on purpose.
    pub mutant: Option<Mutant>,
    /// A script in place of random clients and faults.
    pub scenario: Option<Scenario>,
    /// The events that a run writes into its trace.
    pub trace: TraceDetail,
    /// The features of the run; `None`: the seed draws them, unless a scenario is played.
    pub features: Option<Features>,
    /// Features that a run has beside those that its seed draws.
    pub with: Features,
    /// The number of nodes; `None`: the seed decides.
    pub nodes: Option<usize>,
    /// The trouble ends after this many events.
    pub steps: Option<u64>,
    /// Kinds of faults that do not strike.
    pub without: BTreeSet<Fault>,
    /// The faults that strike, by their numbers within the run; `None`: all.
    pub only: Option<BTreeSet<u64>>,
    /// No message is lost, doubled or held up, no client is slow, and clocks run alike.
    pub gentle: bool,
    /// No client chooses the eventual mode.
    pub strong_only: bool,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            trouble: Duration::from_secs(6),
            groups: 1,
            mutant: None,
            scenario: None,
            trace: TraceDetail::Last(200),
            features: None,
            with: Features::NONE,
            nodes: None,
            steps: None,
            without: BTreeSet::new(),
            only: None,
            gentle: false,
            strong_only: false,
        }
    }
}

impl Options {
    /// The number of groups that a run really has.
    pub fn group_count(&self) -> usize {
        match (self.scenario, self.mutant) {
            (Some(scenario), _) => scenario.groups(),
            (_, Some(mutant)) if mutant.needs_groups() => self.groups.max(2),
            _ => self.groups,
        }
    }

    /// The features that every run has: the named ones, and those of the scenario and the mutant.
    fn fixed_features(&self) -> Features {
        let named = self.features.unwrap_or(self.with);
        let of_scenario = self.scenario.map(Scenario::needed_features).unwrap_or_default();
        let named = of_scenario.iter().fold(named, Features::with);
        let needed = self.mutant.and_then(Mutant::needed_feature).map(|it| named.with(it));
        // A mutant has no effect in a run that cannot have its feature.
        needed.filter(|all| all.check(self.group_count()).is_ok()).unwrap_or(named)
    }

    /// The features that the run of `seed` has.
    pub fn features_of(&self, seed: u64) -> Features {
        if self.features.is_some() || self.scenario.is_some() {
            return self.fixed_features();
        }
        self.fixed_features().with_drawn(seed, self.group_count())
    }
}

/// The events in the trace of a run, which its report or its violation carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TraceDetail {
    /// The last lines before a violation, this many.
    Last(usize),
    /// Elections, starts, ends and faults.
    Headlines,
    /// Every message, write and answer.
    Everything,
    /// No text, but a [`Recording`](super::Recording).
    Recording,
}
