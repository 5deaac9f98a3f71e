//! Unmodified clients of Sentinel keep a job queue working while their node is killed, returns, is
//! cut off and is healed. `.ci/nightly` installs them; a missing one is named and left out. The
//! cluster clients of phpredis and redisc face the same faults, used as the manual prescribes.
//!
//! Each program in `programs/` has two modes. `produce` reads lines `QUEUE NUMBER`, adds that job
//! and prints `ok` or `failed`. `work QUEUE` appends the number of each job to the file `$DONE`:
//! the cluster is no witness for itself.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{ChildStdout, Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use super::access::with_password;
use super::{await_master, set_links};
use crate::common::cluster::{Cluster, KillOnDrop};
use crate::common::{busy, cache_python_modules, eventually, skip};
use crate::connections::examples::can_load;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/processes/sentinel/programs");

/// The wait for a step of a client. All of them start at once, and some sleep between attempts.
const PATIENCE: Duration = Duration::from_secs(120);

/// Runtime, a statement that needs the library (for Go, its package), program, and the queue for
/// the steady load.
///
/// Celery and Sidekiq take a job by BRPOP, which loses it if the node dies before its reply, as
/// with Redis. So their workers wait on an empty queue during the faults, and the load of these
/// moments goes to a queue that a second worker empties at the end.
const PROGRAMS: [[&str; 4]; 11] = [
    ["python3", "import redis", "redis_py.py", LIVE],
    ["python3", "import celery, redis", "celery_tasks.py", "later"],
    ["node", "require('ioredis')", "ioredis.js", LIVE],
    ["node", "require('redis')", "node_redis.js", LIVE],
    ["node", "require('ioredis'), require('bullmq')", "bullmq.js", LIVE],
    ["ruby", "require 'sidekiq'", "sidekiq_jobs.rb", "later"],
    ["php", "require 'Predis/autoload.php';", "predis.php", LIVE],
    ["php", "new Redis();", "phpredis.php", LIVE],
    ["php", "new Redis();", "phpredis_cluster.php", LIVE],
    ["go", "github.com/FZambia/sentinel", "redigo.go", LIVE],
    ["go", "github.com/mna/redisc", "redisc.go", LIVE],
];

/// The queue whose worker runs through all faults.
const LIVE: &str = "live";

/// The Go tool, which takes its libraries from Debian's packages and downloads nothing.
fn go() -> Command {
    let mut go = Command::new("go");
    go.envs([("GO111MODULE", "off"), ("GOPATH", "/usr/share/gocode")]).current_dir(FOLDER);
    go
}

fn is_installed([runtime, library, name, _]: &[&str; 4]) -> bool {
    if *runtime != "go" {
        return can_load(runtime, library, name);
    }
    let is_listed = go().args(["list", library]).output().is_ok_and(|it| it.status.success());
    if !is_listed {
        skip(&format!("the runtime and the libraries of {name}"));
    }
    is_listed
}

/// The words that start a program. One in Go is built first: the child of `go run` outlives a kill.
fn command_line(runtime: &str, name: &str, scratch: &Path) -> Vec<PathBuf> {
    if runtime != "go" {
        return vec![runtime.into(), name.into()];
    }
    let built = scratch.join(name).with_extension("");
    let status = go().args(["build", "-o"]).arg(&built).args([name, "modes.go"]).status().unwrap();
    assert!(status.success(), "{name} does not compile");
    vec![built]
}

/// The processes of one library.
struct Application {
    name: &'static str,
    command_line: Vec<PathBuf>,
    environment: [(&'static str, String); 3],
    done: PathBuf,
    log: PathBuf,
    /// The producer, then the workers.
    processes: Vec<KillOnDrop>,
    /// The number of acknowledged jobs, which is also the number of the next one.
    added: usize,
}

impl Application {
    fn new(cluster: &Cluster, runtime: &str, name: &'static str, password: &str) -> Self {
        let [done, log] =
            ["done", "log"].map(|it| cluster.scratch.path().join(it.to_owned() + name));
        // The leader comes first, so that each fault also hits the client's first sentinel.
        let ports: Vec<_> = cluster.nodes.iter().rev().map(|node| node.port.to_string()).collect();
        let environment = [
            ("PORTS", ports.join(" ")),
            ("SENTINEL_PASSWORD", password.into()),
            ("DONE", done.display().to_string()),
        ];
        let command_line = command_line(runtime, name, cluster.scratch.path());
        Application { name, command_line, environment, done, log, processes: Vec::new(), added: 0 }
    }

    fn start(&mut self, mode: &[&str]) -> &mut KillOnDrop {
        let log = File::options().create(true).append(true).open(&self.log).unwrap();
        let mut command = Command::new(&self.command_line[0]);
        command.args(&self.command_line[1..]).args(mode);
        command.envs(self.environment.clone()).current_dir(FOLDER);
        cache_python_modules(&mut command);
        let output =
            if mode == ["produce"] { Stdio::piped() } else { log.try_clone().unwrap().into() };
        command.stdin(Stdio::piped()).stdout(output).stderr(log);
        self.processes.push(KillOnDrop(command.spawn().unwrap()));
        self.processes.last_mut().unwrap()
    }

    /// Adds the next job, as often as the library reports a failure.
    fn add(&mut self, queue: &str, replies: &mut BufReader<ChildStdout>) {
        eventually(&format!("{} adds a job", self.name), PATIENCE, || {
            let requests = self.processes[0].0.stdin.as_mut().unwrap();
            writeln!(requests, "{queue} {}", self.added).unwrap();
            let mut reply = String::new();
            replies.read_line(&mut reply).unwrap();
            assert!(reply == "ok\n" || reply == "failed\n", "{}: {reply:?}", self.name);
            (reply == "ok\n").then_some(())
        });
        self.added += 1;
    }

    fn await_done(&self, jobs: std::ops::Range<usize>) {
        eventually(&format!("{} does the jobs {jobs:?}", self.name), PATIENCE, || {
            let text = fs::read_to_string(&self.done).unwrap_or_default();
            let done: BTreeSet<usize> = text.lines().filter_map(|it| it.parse().ok()).collect();
            jobs.clone().all(|job| done.contains(&job)).then_some(())
        });
    }

    /// Adds jobs all the time. Once in each stage it proves that a new job is done.
    fn run(mut self, load_queue: &str, stage: &AtomicUsize, passed: &AtomicUsize) {
        let mut replies = BufReader::new(self.start(&["produce"]).0.stdout.take().unwrap());
        self.start(&["work", LIVE]);
        loop {
            match stage.load(Ordering::SeqCst) {
                END => break,
                stage if stage > passed.load(Ordering::SeqCst) => {
                    self.add(LIVE, &mut replies);
                    self.await_done(self.added - 1..self.added);
                    passed.store(stage, Ordering::SeqCst);
                }
                _ => self.add(load_queue, &mut replies),
            }
            thread::sleep(Duration::from_millis(250));
        }
        if load_queue != LIVE {
            self.start(&["work", load_queue]);
        }
        self.await_done(0..self.added);
        eprintln!("{}: all {} acknowledged jobs are done", self.name, self.added);
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("--- {}\n{}", self.name, fs::read_to_string(&self.log).unwrap_or_default());
        }
    }
}

/// The stage at which the applications check all their jobs and end.
const END: usize = usize::MAX;

/// Ends the applications, also if the test fails.
struct Ending<'a>(&'a AtomicUsize);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.store(END, Ordering::SeqCst);
    }
}

fn survive_all_faults(programs: &[[&'static str; 4]], flags: &[&str], sentinel_password: &str) {
    let _busy = busy();
    let mut cluster = with_password(3, flags);
    let [middle, high] = [1, 2].map(|at| cluster.nodes[at].port);
    let present = programs.iter().filter(|program| is_installed(program));
    let present: Vec<_> = present.map(|program| (program, AtomicUsize::new(0))).collect();
    let stage = AtomicUsize::new(0);
    thread::scope(|scope| {
        let _ending = Ending(&stage);
        for ([runtime, _, name, load_queue], passed) in &present {
            let application = Application::new(&cluster, runtime, name, sentinel_password);
            let stage = &stage;
            scope.spawn(move || application.run(load_queue, stage, passed));
        }
        let all_work = |what: &str| {
            let next = stage.fetch_add(1, Ordering::SeqCst) + 1;
            for ([_, _, name, _], passed) in &present {
                let has_passed = || (passed.load(Ordering::SeqCst) == next).then_some(());
                eventually(&format!("{name} works {what}"), PATIENCE, has_passed);
            }
        };
        all_work("at first");
        set_links(&cluster.nodes[2], "CUT");
        await_master(&cluster.nodes[..2], middle);
        all_work("while its node is cut off");
        set_links(&cluster.nodes[2], "HEAL");
        await_master(&cluster.nodes, high);
        all_work("after the cut");
        // Some clients have stayed at the former leader, and the others have moved back.
        for (victim, next) in [(1, high), (2, middle)] {
            cluster.nodes[victim].kill();
            await_master(&cluster.nodes[..1], next);
            all_work("after a kill");
            cluster.nodes[victim].start();
            cluster.wait_until_ready();
            all_work("after a return");
        }
    });
}

#[test]
#[ignore = "long: .ci/nightly"]
fn clients_that_give_their_sentinels_no_password_lose_no_job() {
    survive_all_faults(&PROGRAMS, &["--lab=yes", "--sentinel-open-discovery=yes"], "");
}

#[test]
#[ignore = "long: .ci/nightly"]
fn clients_that_give_their_sentinels_the_password_lose_no_job() {
    // Predis 1 drops the password of a sentinel.
    let programs: Vec<_> =
        PROGRAMS.into_iter().filter(|[.., name, _]| *name != "predis.php").collect();
    survive_all_faults(&programs, &["--lab=yes"], "secret");
}
