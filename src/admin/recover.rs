//! `nodesync recover`: founds a new cluster from a survivor's directory, after a lost majority, a
//! fatal entry (`cut`) or damage at all members (`damage`).
//!
//! The cluster itself never allows this, because a survivor cannot know which writes were
//! acknowledged. Its log may lack entries that only the lost members had, and may end with entries
//! that were never committed. So the operator decides, and the command first lists the risks. The
//! new cluster gets all entries of the log, and the eventual writes that are not in it yet. The
//! nodes of the old cluster cannot join: they have another cluster id.

mod cut;
mod damage;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, mem};

use clap::Args;
use nodesync_base::clock::wall_micros;
use nodesync_base::types::{Entry, Index, Payload, Spill, counted_keys};
use nodesync_node::config::{Config, NodeArgs};
use nodesync_persistence::load_spilling;
use nodesync_raft::wal::SalvagedLog;
use nodesync_store::{ApplyError, ReplaySpill, Snapshot, Writer};

use super::survivor::Survivor;
use super::{Failure, input, owner, seed, spill};
use cut::Cut;
use damage::Suspects;

/// The command line of `nodesync recover`.
#[derive(Debug, Args)]
pub struct RecoverArgs {
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,

    /// Recover one group as a separate cluster that owns all slots
    #[arg(long)]
    alone: bool,

    /// Keep the intact parts of a damaged directory; names the losses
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
    let survivor = read(&config, args.drop_damaged)?.filter(|(it, _)| it.end() > (0, 0));
    let Some((mut survivor, rest)) = survivor else {
        return Err(Failure::refused(format!("{}: holds no data to recover", dir.display())));
    };
    let damaged = (rest.last_known > survivor.last).then_some(survivor.last + 1);
    let make_cut = |first: Index| {
        let last = rest.last_known.max(survivor.last);
        let logged = survivor.log.entries(mem::replace(&mut survivor.last, first - 1));
        let logged = logged.chain(rest.dropped.into_iter().map(Ok));
        let mut entries = logged.map(|entry| entry.map(|it| survivor.void_entries.effective(it)));
        Cut::make(&mut survivor.recovered, &mut entries, first, last, &mut io::stdout())
    };
    let cut = args.before.into_iter().chain(damaged).min().map(make_cut).transpose()?;
    println!("{}", stakes(&survivor, cut.as_ref()));
    let aside = aside(&config);
    let snapshot = state(&mut survivor, &aside, &spill::for_node(&config), args.drop_damaged)?;
    if !args.alone && cut.is_some_and(|cut| cut.forgets_groups(&snapshot)) {
        return Err(Failure::refused(
            "the kept log knows no other group, so the new cluster would own all slots: add \
             --alone if you want a separate cluster",
        ));
    }
    if !args.yes && !input::is_confirmed("Create a new cluster from this state?")? {
        return Err(Failure::refused("nothing was changed"));
    }
    let keys = snapshot.stats().keys;
    let (snapshot, role) = seed::among_groups(&config, snapshot, args.alone)?;
    let group = snapshot.layout().map(|layout| layout.own);
    let founding = owner::keep(dir, || {
        fs::rename(dir, &aside).map_err(Failure::at(dir))?;
        seed::sow(&config, snapshot).inspect_err(|_| {
            // Sowing has failed, so put the old directory back.
            let _ = fs::rename(&aside, dir);
        })
    })?;
    // Keep the old directory locked until here, so that no node starts from it.
    drop(survivor);
    println!("Recovered {}. The old directory is now {}.", counted_keys(keys), aside.display());
    println!("{}{role}", seed::next_steps(&config, founding, group));
    Ok(())
}

/// Reads the directory. If its log is damaged, the second result has the part that is dropped.
fn read(config: &Config, drops_damaged: bool) -> Result<Option<(Survivor, SalvagedLog)>, Failure> {
    let intact = |survivor| (survivor, SalvagedLog::default());
    if !drops_damaged {
        return Ok(Survivor::read(&config.dir)?.map(intact));
    }
    // The operator has chosen the remedy already, so the message gives no advice.
    let describe = |error| Failure::data(format!("{}: {error}", config.dir.display()));
    let fault = match Survivor::read_with(&config.dir, describe) {
        Ok(Some(survivor)) if survivor.last > 0 => return Ok(Some(intact(survivor))),
        Ok(Some(_)) => "the log is missing".into(),
        Ok(None) => return Ok(None),
        Err(failure) => failure.text,
    };
    let rest = damage::read_log(config)?;
    if rest.is_some() {
        println!(
            "Damaged: {fault}.\nWrites in unreadable parts of the log cannot be listed. They are \
             LOST unless the snapshot has them."
        );
    }
    Ok(rest)
}

/// The new name of the old directory.
fn aside(config: &Config) -> PathBuf {
    let mut names = (wall_micros() / 1_000_000..).map(|seconds| {
        let mut name = config.dir.as_os_str().to_owned();
        name.push(format!(".before-recovery-{seconds}"));
        PathBuf::from(name)
    });
    // An earlier recovery may have taken the name of this second.
    names.find(|name| !name.exists()).expect("the seconds do not end")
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
            "\n- Its log ends at index {last} of term {term}. Later writes are LOST, even if the \
             cluster had acknowledged them."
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

/// The state that the directory adds up to: its snapshot, all entries of its log, and the eventual
/// writes that it holds.
fn state(
    survivor: &mut Survivor,
    aside: &Path,
    spill: &Arc<dyn Spill>,
    drops_damaged: bool,
) -> Result<Snapshot, Failure> {
    let (files, meta) = (survivor.files(aside), survivor.recovered.snapshot);
    let mut suspects = Suspects::default();
    let loaded =
        (meta.index > 0).then(|| load_spilling(Arc::clone(&files), meta, Arc::clone(spill)));
    let base = match loaded.transpose() {
        Err(error) if drops_damaged && error.is_damage() => {
            println!("Damaged: {error}.");
            Some(damage::load_snapshot(survivor, &files, Arc::clone(spill), &mut suspects)?)
        }
        loaded => loaded.map_err(Failure::stored(&survivor.dir))?,
    };
    let spare = base.clone().filter(|_| drops_damaged);
    let mut replayed = replay(survivor, base, spill)?;
    // Only now: as a rule, later entries leave the damaged values alone or replace them.
    if let (Err(ApplyError::Unreadable { .. }), Some(mut base)) = (&replayed, spare) {
        suspects.keys.extend(damage::drop_unreadable(&mut base, true)?);
        replayed = replay(survivor, Some(base), spill)?;
    }
    let mut state = replayed.map_err(|error| match error {
        ApplyError::Unreadable { .. } => {
            Failure::data(format!("{error}: use another survivor, or add --drop-damaged"))
        }
        _ => Failure::data(error.to_string()),
    })?;
    damage::drop_unreadable(&mut state, drops_damaged)?;
    suspects.list(&state);
    println!("The last kept write was made at {}.", state.written());
    Ok(state)
}

/// Applies the log to `base`. The inner error is that of an entry.
fn replay(
    survivor: &mut Survivor,
    base: Option<Snapshot>,
    spill: &Arc<dyn Spill>,
) -> Result<Result<Snapshot, ApplyError>, Failure> {
    let mut writer = Writer::new();
    writer.store().damage.resume(survivor.void_entries.clone(), 0, &writer.store().published);
    if let Some(snapshot) = base {
        drop(writer.restore(snapshot));
    }
    let (term, last) = survivor.end();
    let held = survivor.recovered.held.as_slice();
    // The log may have some of these writes already. Merging a write twice changes nothing.
    let merge = Entry { index: last + 1, term, payload: Payload::Merge(held.into()) };
    let merge = (!held.is_empty()).then_some(Ok(merge));
    let mut spill = ReplaySpill::new(&writer, Arc::clone(spill));
    for entry in survivor.log.entries(last).chain(merge) {
        if let Err(error) = writer.apply(&entry.map_err(Failure::history)?, false) {
            return Ok(Err(error));
        }
        drop(writer.take_garbage());
        spill.step(&mut writer)?;
    }
    Ok(Ok(writer.snapshot()))
}
