//! The life of a cluster: real processes that are set up as in `docs/guides/three-machines.md`, and
//! a seeded sequence of the manual's recipes. Clients write all the time, and a node may be killed
//! or paused between any two steps. `checks.rs` has the promises that hold after each recipe.
//!
//! ```sh
//! cargo test --test life                                      # two short lives
//! cargo test --test life -- --ignored --nocapture             # fresh seeds
//! NODESYNC_LIFE_SEED=17 cargo test --test life -- --ignored --nocapture
//! ```
//!
//! A seed repeats the recipes and the faults, but not the timing. A failure prints its sequence,
//! and keeps the files and the logs of all machines.
//!
//! | file | idea |
//! |---|---|
//! | `recipes` | the manual's procedures, and the draw of the next one |
//! | `operator` | the means of all recipes: tools, restarts, and faults between steps |
//! | `checks` | the promises |
//! | `site` | the machines of all groups, their secrets, and the workstation |
//! | `machine` | the files and the process of one node |
//! | `certificates` | a certificate authority |
//! | `writers` | the clients, and their acknowledged writes |

#[path = "../common/mod.rs"]
mod common;
#[path = "../common/released_program.rs"]
mod released_program;

mod certificates;
mod checks;
mod machine;
mod operator;
mod recipes;
mod site;
mod writers;

use std::env;
use std::time::{Duration, Instant};

use common::shared;
use operator::Operator;
use recipes::Recipe;

/// The last release.
const RELEASE: &str = "d8c64a0a";

/// The number of recipes in a life of `.ci/run`, and in a fresh one.
const SHORT: usize = 7;
const LONG: usize = 30;

/// Sets up a cluster, and follows this many recipes. Returns their names.
fn live(seed: u64, length: usize, allowed: &[Recipe]) -> String {
    let _shared = shared();
    let may_upgrade = allowed.contains(&Recipe::Upgrade);
    let mut operator =
        Operator::set_up(seed, || may_upgrade.then(|| released_program::of(RELEASE))?);
    checks::after_recipe(&mut operator);
    let mut names = Vec::new();
    while names.len() < length
        && let Some(recipe) = Recipe::draw(&mut operator, allowed)
    {
        recipe.follow(&mut operator);
        checks::after_recipe(&mut operator);
        names.push(recipe.name());
    }
    checks::at_the_end(&mut operator);
    names.join(" ")
}

/// A change of the recipes may give a seed another course. Then choose one that is as eventful.
#[test]
fn a_short_life_that_begins_with_the_last_release() {
    if released_program::of(RELEASE).is_some() {
        let course = "upgrade replace replace password restore remove add";
        assert_eq!(live(17, SHORT, Recipe::ALL), course);
    }
}

#[test]
fn a_short_life_with_two_groups() {
    let course = "undo restore add add-group add remove-group restore";
    assert_eq!(live(1_903_874_382, SHORT, Recipe::ALL), course);
}

#[test]
#[ignore = "fresh seeds: .ci/nightly"]
fn fresh_lives() {
    let number = |name| env::var(name).ok().map(|text| text.parse::<u64>().expect(name));
    let allowed = match env::var("NODESYNC_LIFE_RECIPES") {
        Ok(names) => names.split(',').map(Recipe::named).collect(),
        Err(_) => Recipe::ALL.to_vec(),
    };
    if let Some(seed) = number("NODESYNC_LIFE_SEED") {
        live(seed, LONG, &allowed);
        return;
    }
    let end = Instant::now() + Duration::from_secs(number("NODESYNC_LIFE_SECONDS").unwrap_or(60));
    while Instant::now() < end {
        live(getrandom::u32().unwrap().into(), LONG, &allowed);
    }
}
