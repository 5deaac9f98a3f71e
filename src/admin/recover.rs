//! `nodesync recover`: founds a new cluster from a survivor's directory, after a lost majority or
//! a fatal entry (`cut`).
//!
//! The cluster itself never allows this, because a survivor cannot know which writes were
//! acknowledged. Its log may lack entries that only the lost members had, and may end with entries
//! that were never committed. So the operator decides, and the command first lists the risks. The
//! new cluster gets all entries of the log, and the eventual writes that are not in it yet. The
//! nodes of the old cluster cannot join: they have another cluster id.

mod cut;

use std::io::{self, BufRead, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, mem};

use clap::Args;
use nodesync_base::clock::wall_micros;
use nodesync_base::types::{Entry, Index, Payload, Spill, counted_keys};
use nodesync_node::config::{Config, NodeArgs};
use nodesync_store::{ApplyError, ReplaySpill, Snapshot, Writer};

use super::survivor::Survivor;
use super::{Failure, seed, spill};
use cut::Cut;

/// The command line of `nodesync recover`.
#[derive(Debug, Args)]
pub struct RecoverArgs {
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,

    /// Recover one group as a separate cluster that owns all slots
    #[arg(long)]
    alone: bool,

    /// Drop the keys whose cold values are damaged; lists them
    #[arg(long)]
    drop_damaged: bool,

    /// Drop the log from this entry on, because it crashes every node; lists the dropped writes
    // The first entry founds the cluster.
    #[arg(long, value_name = "INDEX", value_parser = clap::value_parser!(u64).range(2..))]
    before: Option<Index>,
    #[command(flatten)]
    node: NodeArgs,
}

/// Runs the command.
pub fn run(args: RecoverArgs) -> Result<(), Failure> {
    let config = Config::new(args.node).map_err(Failure::config)?;
    let dir = config.dir.as_path();
    let survivor = Survivor::read(dir)?.filter(|survivor| survivor.end() > (0, 0));
    let Some(mut survivor) = survivor else {
        return Err(Failure::refused(format!("{}: holds no data to recover", dir.display())));
    };
    let make_cut = |first: Index| {
        let logged = survivor.log.entries(mem::replace(&mut survivor.last, first - 1));
        let mut entries = logged.map(|entry| entry.map(|it| survivor.void_entries.effective(it)));
        Cut::make(&mut survivor.recovered, &mut entries, first, &mut io::stdout())
    };
    let cut = args.before.map(make_cut).transpose()?;
    println!("{}", stakes(&survivor, cut.as_ref()));
    if !args.yes && !is_confirmed()? {
        return Err(Failure::refused("nothing was changed"));
    }
    let aside = aside(&config);
    let mut snapshot = state(&mut survivor, &aside, spill::for_node(&config))?;
    drop_damaged(&mut snapshot, args.drop_damaged)?;
    if !args.alone && cut.is_some_and(|cut| cut.forgets_groups(&snapshot)) {
        return Err(Failure::refused(
            "the kept log knows no other group, so the new cluster would own all slots: add \
             --alone if you want a separate cluster",
        ));
    }
    let keys = snapshot.stats().keys;
    let (snapshot, role) = seed::among_groups(&config, snapshot, args.alone)?;
    fs::rename(dir, &aside).map_err(Failure::at(dir))?;
    let group = snapshot.layout().map(|layout| layout.own);
    let founding = seed::sow(&config, snapshot).inspect_err(|_| {
        // Sowing has failed, so put the old directory back.
        let _ = fs::rename(&aside, dir);
    })?;
    // Keep the old directory locked until here, so that no node starts from it.
    drop(survivor);
    println!("Recovered {}. The old directory is now {}.", counted_keys(keys), aside.display());
    println!("{}{role}", seed::next_steps(&config, founding, group));
    Ok(())
}

/// Lists the keys whose values cannot be read, and drops them if the operator allows that.
fn drop_damaged(snapshot: &mut Snapshot, is_allowed: bool) -> Result<(), Failure> {
    let damaged = snapshot.drop_unreadable();
    let label = if is_allowed { "Dropped" } else { "Damaged" };
    damaged.iter().for_each(|record| println!("{label}: {}", record.shown_key()));
    if damaged.is_empty() || is_allowed {
        return Ok(());
    }
    Err(Failure::data(format!(
        "{} cannot be read, and nothing was changed: use another survivor, or add --drop-damaged",
        counted_keys(damaged.len() as u64)
    )))
}

/// The new name of the old directory.
fn aside(config: &Config) -> PathBuf {
    let mut name = config.dir.as_os_str().to_owned();
    name.push(format!(".before-recovery-{}", wall_micros() / 1_000_000));
    name.into()
}

/// The risks that the operator should know first.
fn stakes(survivor: &Survivor, cut: Option<&Cut>) -> String {
    let (term, last) = survivor.end();
    let mut text = format!(
        "{}: node {} of cluster {}",
        survivor.dir.display(),
        survivor.survey.node,
        survivor.founding.map_or("unknown".into(), |founding| founding.to_string()),
    );
    text += &match cut {
        Some(cut) => cut.stakes(),
        None => format!(
            "\n- Its log ends at index {last} of term {term}. Later writes that the lost members \
             have acknowledged are LOST."
        ),
    };
    let uncertain = last.saturating_sub(survivor.recovered.commit);
    if uncertain > 0 {
        text.push_str(&format!(
            "\n- Of its last {uncertain} entries this node does not know whether they are \
             committed. They are taken over, though their clients may have got an error."
        ));
    }
    if !survivor.recovered.held.is_empty() {
        let held = survivor.recovered.held.len();
        text.push_str(&format!(
            "\n- {held} eventual writes that were not in the log are included."
        ));
    }
    if !survivor.is_voter() {
        text.push_str(
            "\n- This node had NOT caught up with its cluster: another survivor may have more.",
        );
    }
    text.push_str(
        "\n- The other members must not come back with their old directories: they would serve as \
         a second cluster.",
    );
    text + "\nIf several members have survived, `nodesync check DIR...` names the most complete. \
            If a majority can still run, start it instead: nothing is lost then."
}

fn is_confirmed() -> Result<bool, Failure> {
    if !io::stdin().is_terminal() {
        return Err(Failure::new(2, "to skip the confirmation, add --yes"));
    }
    print!("Create a new cluster from this state? [y/N] ");
    io::stdout().flush()?;
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer)?;
    Ok(["y", "yes"].contains(&answer.trim().to_ascii_lowercase().as_str()))
}

/// The state that the directory adds up to: its snapshot, all entries of its log, and the eventual
/// writes that it holds.
fn state(
    survivor: &mut Survivor,
    aside: &Path,
    spill: Arc<dyn Spill>,
) -> Result<Snapshot, Failure> {
    let mut writer = Writer::new();
    writer.store().resume_promises(survivor.void_entries.clone(), 0);
    if let Some(snapshot) = survivor.load(aside, Arc::clone(&spill))? {
        drop(writer.restore(snapshot));
    }
    let (term, last) = survivor.end();
    let held = survivor.recovered.held.as_slice();
    // The log may have some of these writes already. Merging a write twice changes nothing.
    let merge = Entry { index: last + 1, term, payload: Payload::Merge(held.into()) };
    let merge = (!held.is_empty()).then_some(Ok(merge));
    let mut spill = ReplaySpill::new(&writer, spill);
    for entry in survivor.log.entries(last).chain(merge) {
        let entry = entry.map_err(Failure::history)?;
        writer.apply(&entry, false).map_err(|error| match error {
            ApplyError::Unreadable { index } => Failure::data(format!(
                "{error}: use another survivor, or add --before {index} --drop-damaged"
            )),
            _ => Failure::data(error.to_string()),
        })?;
        drop(writer.take_garbage());
        spill.step(&mut writer)?;
    }
    Ok(writer.snapshot())
}
