//! The last lesson: a bug that no short test would find, and the simulator that finds it.

use std::time::Instant;

use nodesync_sim::{Features, Mutant, Options, TraceDetail, run};

use super::stage::Stage;
use super::strong::expect;
use crate::tools::exit::{ToolError, VIOLATION};

/// Seeds to try. The bug shows itself in one of the first.
const SEEDS_MAX: u64 = 100;
/// Last lines of the trace that are shown.
const LINES_SHOWN: usize = 6;

/// Finds a planted bug.
pub fn find(stage: &Stage) -> Result<(), ToolError> {
    stage.scene(
        "A node votes once in a term. To keep that promise after a crash, it writes each vote to \
         its disk before it sends it. Here a bug is planted: a node that restarts does not find \
         its vote again.",
    );
    stage.predict("What can go wrong? How many tests on real nodes would show it?")?;
    stage.act(
        "Simulate clusters of three nodes with this bug. Clocks, disks and network are simulated, \
         too. The seed of a run decides every crash and every lost message.",
    );
    let options = Options {
        mutant: Some(Mutant::ForgottenVote),
        features: Some(Features::NONE),
        nodes: Some(3),
        trace: TraceDetail::Headlines,
        ..Options::default()
    };
    let begun = Instant::now();
    let found = (1..=SEEDS_MAX).find_map(|seed| run(seed, &options).err());
    let found = found.ok_or((VIOLATION, format!("{SEEDS_MAX} seeds did not find the bug")))?;
    let (seed, seconds) = (found.seed, begun.elapsed().as_secs_f64());
    // What it says begins with the node that has broken the rule.
    let node = found.how.split(' ').next().unwrap_or_default();
    let lines = found.lines.iter().map(|line| line.trim()).filter(|line| line.contains(node));
    let lines: Vec<&str> = lines.filter(|line| !line.contains("---")).collect();
    stage.show(&lines[lines.len().saturating_sub(LINES_SHOWN)..].join("\n"));
    stage.show(&format!("BROKEN: {}\n    {}", found.invariant, found.how));
    stage.see(&format!(
        "Seed {seed} found it after {seconds:.1} s, in a run with {} events. Crashes and other \
         faults struck {} times. Now the same seed without the bug:",
        found.steps,
        found.struck.len()
    ));
    let sound = run(seed, &Options { mutant: None, ..options });
    expect(sound.is_ok(), || format!("seed {seed} fails without the bug, too"))?;
    stage.show(&format!("seed {seed}: every invariant held"));
    stage.explain(
        "A node that forgets its vote can vote twice in a term. Then the term can get two leaders, \
         and each may tell its clients that a different write is done. On real machines this needs \
         a crash within the few milliseconds of an election. The simulator makes thousands of such \
         crashes. It checks the rules of Raft after each step, so it notices the lost vote before \
         that has done any harm. The same seed gives the same run every time, so a bug that was \
         found once can be watched again and again.",
    )?;
    stage.scene("Draw the run, and open the picture in a browser:");
    stage.show_command(&format!(
        "nodesync sim --seed {seed} --features none --nodes 3 --mutant forgotten-vote \
         --trace=svg > run.svg"
    ));
    stage.read_on(&["src/sim/lib.rs", "src/sim/mutant.rs", "docs/internals/testing.md"]);
    Ok(())
}
