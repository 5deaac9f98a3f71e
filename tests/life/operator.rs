//! The operator of a site: the means of all recipes, the faults between steps, and the journal.
//!
//! Only recipes and faults draw numbers. A wait or a retry draws none, so that a seed keeps its
//! sequence on any machine.

use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use nodesync::archive::history::FIRST_SKEW_MS;
use nodesync::clock::wall_micros;
use nodesync::rng::Rng;
use rustix::process::Signal;

use crate::common::{binary, eventually};
use crate::machine::Machine;
use crate::site::Site;
use crate::writers::Writers;

/// The longest wait for any step, with faults, on a busy machine.
const STEP_MAX: Duration = Duration::from_secs(90);

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(150);

/// The lines of each node's log that a failure prints.
const LOG_LINES_SHOWN: usize = 15;

pub struct Operator {
    pub site: Site,
    pub writers: Writers,
    /// The file `monday.backup` has this many of the acknowledged writes, and perhaps later ones.
    pub writes_in_backup: Option<usize>,
    rng: Rng,
    seed: u64,
    journal: Vec<String>,
    begun: Instant,
}

impl Operator {
    /// Starts three nodes. `release` gives the program of the last release, if the life may use it.
    pub fn set_up(seed: u64, release: impl FnOnce() -> Option<PathBuf>) -> Operator {
        let mut rng = Rng::new(seed);
        let program = rng.chance(1, 3).then(release).flatten().unwrap_or(binary().into());
        // The guide of 0.4.0 gave the peers no secret of their own.
        let site = Site::new(program, rng.chance(1, 2));
        let (writers, journal, begun) = (Writers::start(), Vec::new(), Instant::now());
        let mut operator =
            Operator { site, writers, writes_in_backup: None, rng, seed, journal, begun };
        let (is_old, secret) = (operator.is_before_upgrade(), &operator.site.peer_secret);
        operator.note(format!("SEED {seed}: last release {is_old}, peer secret {secret:?}"));
        operator.start_group(1, None);
        operator
    }

    /// Installs and starts the three founders of a group. `extend` is a node of the cluster.
    pub fn start_group(&mut self, group: u32, extend: Option<usize>) {
        // Later members get ids below these, and above.
        let founders = [11, 12, 13].map(|id| self.site.add_machine(id, group));
        for at in founders {
            self.site.name_peers(at);
            if let Some(address) = extend.map(|other| self.site.machines[other].address()) {
                self.site.machines[at].set_text("extend", address);
            }
        }
        for at in founders {
            self.start(at);
        }
        self.tell_clients();
    }

    /// True while the nodes run the last release, and their program is yet to be replaced.
    pub fn is_before_upgrade(&self) -> bool {
        self.site.program != binary()
    }

    pub fn note(&mut self, text: String) {
        let line = format!("{:6.1} s  {text}", self.begun.elapsed().as_secs_f32());
        println!("{line}");
        self.journal.push(line);
    }

    pub fn chance(&mut self, hits: u64, total: u64) -> bool {
        self.rng.chance(hits, total)
    }

    /// Draws one of these items.
    pub fn any<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.rng.below(items.len() as u64) as usize].clone()
    }

    /// Draws a machine whose node runs.
    pub fn any_running(&mut self) -> usize {
        let machines = self.site.machines.iter().enumerate();
        self.any(&Vec::from_iter(machines.filter(|(_, it)| it.is_started()).map(|(at, _)| at)))
    }

    /// All machines, in a drawn order.
    pub fn shuffled(&mut self) -> Vec<usize> {
        let mut order = Vec::from_iter(0..self.site.machines.len());
        order.sort_by_cached_key(|_| self.rng.bits());
        order
    }

    /// Gives the clients the present addresses, password and certificates.
    pub fn tell_clients(&self) {
        let addresses = self.site.machines.iter().map(|machine| machine.address()).collect();
        self.writers.configure(addresses, self.site.client_options());
    }

    /// Begins the next step of a recipe. Before it, a node may be killed and restarted, or paused.
    pub fn step(&mut self, text: impl Into<String>) {
        if self.site.machines.iter().any(|machine| machine.is_started()) && self.chance(1, 4) {
            let (at, is_killed) = (self.any_running(), self.chance(1, 2));
            let millis = self.any(&[0, 100, 400, 1500]);
            let fault = if is_killed { "killed" } else { "paused" };
            self.note(format!("    FAULT: {} is {fault} for {millis} ms", self.site.machines[at]));
            let machine = &mut self.site.machines[at];
            if is_killed {
                machine.kill();
                thread::sleep(Duration::from_millis(millis));
                machine.start();
            } else {
                machine.signal(Signal::STOP);
                thread::sleep(Duration::from_millis(millis));
                machine.signal(Signal::CONT);
            }
        }
        self.note(format!("  {}", text.into()));
    }

    pub fn start(&mut self, at: usize) {
        self.step(format!("start {}", self.site.machines[at]));
        self.site.machines[at].start();
    }

    /// Edits the files of a node and restarts it, once `status` allows that.
    pub fn restart_with(&mut self, at: usize, edit: impl FnOnce(&mut Machine)) {
        self.step(format!("edit and restart {}", self.site.machines[at]));
        self.wait_until_healthy(at);
        edit(&mut self.site.machines[at]);
        self.site.machines[at].stop();
        self.site.machines[at].start();
    }

    /// Waits until `status` at this node exits with 0.
    pub fn wait_until_healthy(&mut self, at: usize) {
        self.repeat(&format!("status --node {}", self.site.machines[at].address()), "");
    }

    /// The id by which `status` names the cluster.
    pub fn cluster_id(&mut self) -> String {
        let line = format!("status --node {} --output json", self.site.machines[0].address());
        let status: serde_json::Value = serde_json::from_str(&self.repeat(&line, "")).unwrap();
        status["cluster_id"].as_str().unwrap().into()
    }

    /// Waits until the clients have this many acknowledged writes.
    pub fn wait_for_writes(&mut self, count: usize) {
        eventually("the clients write", STEP_MAX, || (self.writers.count() >= count).then_some(()));
    }

    /// Waits until the archive has all writes so far. Returns their number.
    pub fn wait_until_archived(&mut self) -> usize {
        let (count, now_ms) = (self.writers.count(), wall_micros() / 1000);
        for group in self.site.groups() {
            let at = self.site.members(group)[0];
            self.wait("the archive catches up", |site| {
                let info = site.info(at)?;
                let until = info.number("archive_complete_until_ms");
                let is_complete = info.is("archive_restorable", "yes") && until > Some(now_ms);
                is_complete.then_some(()).ok_or_else(|| format!("until {until:?}, not {now_ms}"))
            });
        }
        // A state of several groups must be later than each one's first snapshot by this margin.
        if self.site.groups().len() > 1 {
            thread::sleep(Duration::from_millis(FIRST_SKEW_MS));
        }
        count
    }

    /// Runs a tool at this node as the next step, until it succeeds. Returns its output.
    pub fn run_at(&mut self, at: usize, line: &str) -> String {
        self.run_once_at(at, line, "")
    }

    /// Runs a tool that fails with the words `is_done` if an earlier attempt has done its work.
    pub fn run_once_at(&mut self, at: usize, line: &str, is_done: &str) -> String {
        self.step(format!("nodesync {line}, at {}", self.site.machines[at]));
        let (tool, rest) = line.split_once(' ').unwrap_or((line, ""));
        self.repeat(&format!("{tool} --node {} {rest}", self.site.machines[at].address()), is_done)
    }

    /// Runs a tool that needs no node as the next step. It must succeed at once.
    pub fn run(&mut self, line: &str) -> String {
        self.step(format!("nodesync {line}"));
        let (code, output, errors) = self.site.tool(line);
        assert_eq!(code, Some(0), "nodesync {line}:\n{output}{errors}");
        output
    }

    fn repeat(&mut self, line: &str, is_done: &str) -> String {
        self.wait(&format!("nodesync {line}"), |site| match site.tool(line) {
            (Some(0), output, _) => Ok(output),
            (_, output, errors) if !is_done.is_empty() && errors.contains(is_done) => Ok(output),
            (code, output, errors) => Err(format!("exit code {code:?}\n{output}{errors}")),
        })
    }

    /// Repeats an attempt until it succeeds. Fails if a node ends meanwhile.
    pub fn wait<T>(
        &mut self,
        what: &str,
        mut attempt: impl FnMut(&Site) -> Result<T, String>,
    ) -> T {
        let begun = Instant::now();
        loop {
            self.site.machines.iter_mut().for_each(|machine| machine.assert_runs());
            match attempt(&self.site) {
                Ok(result) => return result,
                Err(why) => assert!(begun.elapsed() < STEP_MAX, "not in time: {what}: {why}"),
            }
            thread::sleep(PAUSE);
        }
    }
}

impl Drop for Operator {
    fn drop(&mut self) {
        if !thread::panicking() {
            return;
        }
        for machine in &self.site.machines {
            let log = machine.log();
            let lines = Vec::from_iter(log.lines());
            let last = lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..].join("\n");
            let (id, group, address) = (machine.id, machine.group, machine.address());
            eprintln!("--- {machine}: node {id} of group {group} at {address}\n{last}");
        }
        self.site.scratch.disable_cleanup(true);
        eprintln!(
            "--- the sequence\n{}\nThe files are in {}. To repeat it:\nNODESYNC_LIFE_SEED={} cargo \
             test --test life -- --ignored --nocapture",
            self.journal.join("\n"),
            self.site.scratch.path().display(),
            self.seed
        );
    }
}
