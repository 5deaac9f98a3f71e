//! The source of a world's faults. `nemesis/strikes.rs` carries them out.

use std::collections::BTreeSet;
use std::time::Duration;

use nodesync_base::rng::Rng;

use crate::faults::{Fault, Slowness, Struck};
use crate::trace::mix;

/// Decides which fault strikes when, and remembers the faults that concern the whole group.
///
/// Invariants: the kind, the time and the random numbers of a fault depend only on the seed and on
/// its number. So `shrink` can leave out one fault and keep the others. Calm never ends.
#[derive(Debug)]
pub struct Nemesis {
    seed: u64,
    /// The faults that strike, by their numbers; `None`: all.
    only: Option<BTreeSet<u64>>,
    /// The number of faults so far, with those that were left out.
    drawn: u64,
    struck: Vec<Struck>,
    slowness: Slowness,
    has_leapt: bool,
    is_calm: bool,
}

/// One decision of the [`Nemesis`].
pub struct Strike {
    /// `None` if this fault is left out.
    pub struck: Option<Struck>,
    /// The random numbers for its details.
    pub rng: Rng,
    /// The time until the next fault.
    pub pause: Duration,
}

impl Nemesis {
    /// No fault has struck yet. With `only`, just the faults with these numbers will.
    pub fn new(seed: u64, only: Option<BTreeSet<u64>>) -> Nemesis {
        Nemesis {
            seed,
            only,
            drawn: 0,
            struck: Vec::new(),
            slowness: Slowness::NONE,
            has_leapt: false,
            is_calm: false,
        }
    }

    /// Draws the fault that is due now from `kinds`. `None` in calm.
    pub fn draw(
        &mut self,
        kinds: &[Fault],
        mean_pause_micros: u64,
        at_micros: u64,
    ) -> Option<Strike> {
        if self.is_calm {
            return None;
        }
        let number = self.drawn;
        self.drawn += 1;
        let mut rng = Rng::new(mix(self.seed, number));
        let pause = Duration::from_micros(1 + rng.below(2 * mean_pause_micros));
        let is_wanted = self.only.as_ref().is_none_or(|only| only.contains(&number));
        let struck = (is_wanted && !kinds.is_empty()).then(|| {
            let fault = kinds[rng.below(kinds.len() as u64) as usize];
            Struck { number, fault, at_micros }
        });
        self.struck.extend(struck);
        Some(Strike { struck, rng, pause })
    }

    /// The faults that have struck.
    pub fn struck(&self) -> &[Struck] {
        &self.struck
    }

    /// Ends the random faults for the rest of the run.
    pub fn calm_down(&mut self) {
        self.is_calm = true;
    }

    /// True once no random fault strikes any more.
    pub fn is_calm(&self) -> bool {
        self.is_calm
    }

    /// The delays that all disks and links have on top of those of the plan.
    pub fn slowness(&self) -> Slowness {
        self.slowness
    }

    /// Slows all disks and links down. A check may do so in calm too.
    pub fn set_slowness(&mut self, slowness: Slowness) {
        self.slowness = slowness;
    }

    /// Notes that time has passed while no thread ran, as if all processes had been paused.
    pub fn note_leap(&mut self) {
        self.has_leapt = true;
    }

    /// True after any [leap](Nemesis::note_leap).
    pub fn has_leapt(&self) -> bool {
        self.has_leapt
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leaving_faults_out_changes_no_other_fault() {
        let [all, some] = [None, Some(BTreeSet::from([2, 7]))].map(|only| {
            let mut nemesis = Nemesis::new(1, only);
            let mut age_micros = 0;
            for _ in 0..10 {
                let strike = nemesis.draw(&[Fault::Kill, Fault::Rot], 1_000, age_micros).unwrap();
                age_micros += strike.pause.as_micros() as u64;
            }
            nemesis.struck
        });
        assert_eq!(some, [all[2], all[7]]);
    }
}
