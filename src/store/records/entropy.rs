//! The store's only source of chance: the seeds of its hash tables, and the draws of random reads.
//!
//! The order of a table decides the numbers of an index's documents, and so the batches of a
//! cursor. A simulation replays only if its seed decides that order too. Its tables still differ
//! from each other, so replicas that depend on the order diverge there as well.

use std::cell::Cell;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

use foldhash::SharedSeed;
use foldhash::fast::{FoldHasher, SeedableRandomState};
use nodesync_base::rng::Rng;

thread_local! {
    /// The latest draw of a thread that runs a simulation.
    static SIMULATED: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Lets `seed` decide all further chance in the stores of this thread. Only for simulations.
pub fn seed_entropy(seed: u64) {
    SIMULATED.set(Some(seed));
}

fn simulated_draw() -> Option<u64> {
    SIMULATED.set(Some(Rng::new(SIMULATED.get()?).bits()));
    SIMULATED.get()
}

/// A random number.
pub(crate) fn random() -> u64 {
    simulated_draw().unwrap_or_else(|| RandomState::new().hash_one(()))
}

/// The hash by which all stages of this process find a key. Threads share it, so no simulation
/// decides its seed: use it only for look-ups.
pub(crate) fn key_hash(key: &[u8]) -> u64 {
    static HASHER: LazyLock<SeedableRandomState> = LazyLock::new(SeedableRandomState::random);
    HASHER.hash_one(key)
}

/// A hash function with a random seed, so that clients cannot choose keys that collide.
#[derive(Clone, Debug)]
pub(crate) struct RandomHash(SeedableRandomState);

impl Default for RandomHash {
    fn default() -> RandomHash {
        RandomHash(match simulated_draw() {
            Some(seed) => SeedableRandomState::with_seed(seed, SharedSeed::global_fixed()),
            None => SeedableRandomState::random(),
        })
    }
}

impl BuildHasher for RandomHash {
    type Hasher = FoldHasher<'static>;

    #[inline(always)]
    fn build_hasher(&self) -> FoldHasher<'static> {
        self.0.build_hasher()
    }
}
