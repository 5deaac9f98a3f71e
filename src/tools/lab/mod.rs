//! `nodesync lab`: eight lessons on a cluster of real nodes, each of which it starts, disturbs and
//! watches.
//!
//! Every number and every answer on the page comes from the nodes; the words between them say what
//! to look for and why it is so. A lesson waits for the events that it explains. If one does not
//! come, the lesson ends with an error instead of an explanation that would be wrong.
//!
//! `stage` is the reader's terminal, `cluster` the nodes of a lesson. The lessons are in `strong`,
//! `eventual` and `planted`.

mod cluster;
mod eventual;
mod planted;
mod stage;
mod strong;

use crate::tools::exit::{IO, ToolError};
use stage::Stage;

const EXIT_CODES: &str = "\
Examples:
  nodesync lab              all lessons, with Enter between the steps
  nodesync lab 3            one lesson
  nodesync lab --auto       all lessons without a pause, to read at one go

Each lesson runs nodes of its own on 127.0.0.1 and removes them and their files at its end.

Exit codes: 0 done; 1 a cluster did not do what the lesson explains; 2 usage; 3 ended by Ctrl-C;
74 I/O";

/// The flags of `nodesync lab`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXIT_CODES)]
pub struct LabArgs {
    /// The only lesson to run
    #[arg(value_name = "N", value_parser = clap::value_parser!(u8).range(1..=LESSONS.len() as i64))]
    lesson: Option<u8>,

    /// List the lessons
    #[arg(long, conflicts_with_all = ["lesson", "auto"])]
    list: bool,

    /// Do not wait for Enter
    #[arg(long)]
    auto: bool,
}

/// A lesson: its name, and its steps.
type Lesson = (&'static str, fn(&Stage) -> Result<(), ToolError>);

const LESSONS: [Lesson; 8] = [
    ("Elect a leader", strong::elect),
    ("Replicate a write", strong::replicate),
    ("Kill the leader", strong::kill_the_leader),
    ("Lose the majority", strong::lose_the_majority),
    ("Cut the network in two, in both modes", eventual::partition),
    ("Go on with one survivor", eventual::survivor),
    ("Wipe a disk", strong::wipe_a_disk),
    ("Plant a bug, and let the simulator find it", planted::find),
];

/// Runs the tool. Returns the exit code of the process.
pub fn run(args: &LabArgs) -> Result<u8, ToolError> {
    let lessons = (1..).zip(LESSONS);
    if args.list {
        lessons.for_each(|(number, (name, _))| println!("{number}  {name}"));
        return Ok(0);
    }
    let chosen = lessons.filter(|(number, _)| args.lesson.is_none_or(|lesson| lesson == *number));
    let stage =
        Stage::new(args.auto).map_err(|error| (IO, format!("cannot handle signals: {error}")))?;
    for (number, (name, teach)) in chosen {
        stage.title(&format!("Lesson {number} of {}: {name}", LESSONS.len()))?;
        teach(&stage)?;
    }
    Ok(0)
}
