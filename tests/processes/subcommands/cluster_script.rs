//! `run_cluster.sh` as the README uses it: a node is killed and started by hand, and Ctrl-C stops
//! every node of the directory. What is in the way of a start is named. The script does not build
//! here: a `cargo` that does nothing stands in front of the real one. `nodesync up` does its work.

use std::fs::{self, File, Permissions};
use std::net::TcpListener;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime};

use crate::common::client::{Line, Reply, Resp};
use crate::common::cluster::contents;
use crate::common::tool::{command, result_of, run, wait};
use crate::common::{Port, SOON, binary, eventually, shared};
use nodesync::wal::DataDir;
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use tempfile::TempDir;

/// A directory in which the script runs a cluster of three.
struct Place {
    scratch: TempDir,
    ports: Vec<Port>,
    /// Further flags of the script.
    flags: &'static [&'static str],
    /// The value of its `--sentinel-port`.
    sentinel_port: Option<u16>,
}

/// A process that ends with its value.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        // The script gets a signal that it can pass on; a node needs no such care.
        if !matches!(self.0.try_wait(), Ok(None)) {
            return;
        }
        let _ = kill_process(Pid::from_child(&self.0), Signal::TERM);
        let end = Instant::now() + SOON;
        while matches!(self.0.try_wait(), Ok(None)) {
            if Instant::now() > end {
                let _ = self.0.kill();
            }
            sleep(Duration::from_millis(10));
        }
    }
}

impl Running {
    fn end(&mut self, signal: Signal) -> ExitStatus {
        kill_process(Pid::from_child(&self.0), signal).unwrap();
        wait(&mut self.0)
    }
}

impl Place {
    fn new() -> Place {
        let (scratch, ports) = (tempfile::tempdir().unwrap(), Port::take_row(3));
        let place = Place { scratch, ports, flags: &[], sentinel_port: None };
        fs::create_dir_all(place.path("target/quick")).unwrap();
        symlink(binary(), place.path("target/quick/nodesync")).unwrap();
        fs::create_dir(place.path("bin")).unwrap();
        fs::write(place.path("bin/cargo"), "#!/bin/sh\n").unwrap();
        fs::set_permissions(place.path("bin/cargo"), Permissions::from_mode(0o755)).unwrap();
        place
    }

    fn path(&self, name: &str) -> PathBuf {
        self.scratch.path().join(name)
    }

    /// Starts the script. Its output goes into the file `said`.
    fn script(&self) -> Running {
        self.script_into("said")
    }

    fn script_into(&self, file: &str) -> Running {
        let said = File::create(self.path(file)).unwrap();
        let path = std::env::var("PATH").unwrap();
        // SIGINT is ignored, as a shell has it in the background of a script.
        let mut command = Command::new("sh");
        command.args(["-c", "trap '' INT; exec \"$@\"", "sh"]);
        command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/run_cluster.sh"));
        command.args(["--port", &self.ports[0].number.to_string()]).args(self.flags);
        if let Some(port) = self.sentinel_port {
            command.args(["--sentinel-port", &port.to_string()]);
        }
        command.current_dir(self.scratch.path()).stdin(Stdio::null());
        command.env("PATH", format!("{}:{path}", self.path("bin").display()));
        command.env("CARGO_TARGET_DIR", self.path("target"));
        command.stdout(said.try_clone().unwrap()).stderr(said);
        Running(command.spawn().unwrap())
    }

    fn said(&self) -> String {
        fs::read_to_string(self.path("said")).unwrap()
    }

    /// Starts the script and waits until its cluster is ready. Returns the leader's process, too.
    fn cluster(&self) -> (Running, Pid) {
        let (script, said) = (self.ready(), self.said());
        let (_, rest) = said.split_once("      # process ").unwrap();
        let pid = rest.split(';').next().unwrap().parse().unwrap();
        (script, Pid::from_raw(pid).unwrap())
    }

    /// Starts the script, and waits until its cluster is ready.
    fn ready(&self) -> Running {
        let script = self.script();
        let is_ready = || self.said().contains("Ctrl-C stops").then_some(());
        eventually("the cluster is ready", SOON, is_ready);
        script
    }

    /// Starts the node with the highest port by hand, as the README does.
    fn by_hand(&self) -> Running {
        let [low, middle, high] = [0, 1, 2].map(|at| self.ports[at].number);
        let mut command = Command::new(binary());
        command.arg(high.to_string());
        command.args([low, middle].map(|port| format!("127.0.0.1:{port}")));
        let log = File::create(self.path("by-hand.log")).unwrap();
        command.current_dir(self.scratch.path()).stdin(Stdio::null()).stderr(log);
        Running(command.spawn().unwrap())
    }
}

#[test]
fn every_node_of_the_directory_stops_with_the_script() {
    let _shared = shared();
    let place = Place::new();
    for round in 0..2 {
        let (mut script, leader) = place.cluster();
        kill_process(leader, Signal::KILL).unwrap();
        eventually("the leader is gone", SOON, || test_kill_process(leader).is_err().then_some(()));
        let mut node = place.by_hand();
        let leads = format!("LEADER {}", place.ports[2].number);
        eventually("the node leads again", SOON, || {
            let mut line = Line::connect(place.ports[2].number).ok()?;
            (line.ask("LEADER").ok()? == leads).then_some(())
        });
        let status = script.end(Signal::INT);
        let said = place.said();
        assert!(status.success(), "round {round}: {status}: {said}");
        let ended = node.0.try_wait().unwrap().expect("the script waits for this node, too");
        assert!(ended.success(), "round {round}: {ended}");
        assert!(!said.contains("Killed") && !said.contains("run_cluster.sh: line"), "{said}");
    }
}

#[test]
fn each_node_gets_a_sentinel_port_and_has_it_again_after_a_restart() {
    let _shared = shared();
    let (mut place, sentinels) = (Place::new(), Port::take_row(3));
    place.sentinel_port = Some(place.ports[1].number);
    assert_eq!(wait(&mut place.script().0).code(), Some(2), "{}", place.said());
    place.sentinel_port = Some(sentinels[0].number);
    let _script = place.ready();
    for verb in ["kill", "start"] {
        let (dir, port) = (place.path("nodesync-data"), place.ports[0].number);
        let (code, _, said) = run(&format!("cluster --dir {} {verb} {port}", dir.display()));
        assert_eq!(code, Some(0), "{said}");
    }
    for (main, sentinel) in place.ports.iter().zip(&sentinels) {
        let mut client = Resp::connect(sentinel.number).unwrap();
        assert_eq!(client.info("redis_mode"), "sentinel");
        assert_eq!(client.info("node_id"), main.number.to_string());
    }
}

#[test]
fn nodes_are_listed_killed_and_paused_by_their_ids() {
    let _shared = shared();
    let place = Place::new();
    let (mut script, leader) = place.cluster();
    // A second start is told what is in its way: all of it.
    let code = wait(&mut place.script_into("again").0).code();
    let said = fs::read_to_string(place.path("again")).unwrap();
    assert_eq!(code, Some(1), "{said}");
    let [low, middle, high] = [0, 1, 2].map(|at| place.ports[at].number);
    assert!(said.contains(&format!("still run: {low} {middle} {high}. Stop them with")), "{said}");
    assert!(said.contains(&format!(" {}\n", leader.as_raw_nonzero())), "{said}");
    let dir = place.path("nodesync-data");
    let reply = Resp::connect(low).unwrap().call(&["CHANGES", "SINCE", "$"]).unwrap();
    assert!(matches!(reply, Reply::Array(_)), "the nodes keep their changes: {reply:?}");
    let act = |words: &str| run(&format!("cluster --dir {} {words}", dir.display()));
    let state = |port: u16| {
        let (_, list, _) = act("list");
        let row = list.lines().find(|line| line.starts_with(&port.to_string()));
        row.expect("it is listed").split_whitespace().nth(2).map(String::from)
    };
    assert_eq!(act("leader"), (Some(0), format!("{high}\n"), String::new()));
    // From elsewhere the only cluster is found. Beside other tests there are several, which are
    // named.
    let elsewhere = tempfile::tempdir().unwrap();
    let output = Command::new(binary())
        .args(["cluster", "leader"])
        .current_dir(elsewhere.path())
        .output()
        .unwrap();
    let found = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    let real = dir.canonicalize().unwrap();
    let is_named =
        found.contains("several clusters") && found.contains(&real.display().to_string());
    assert!(found == format!("{high}\n") || is_named, "{found}");

    let (code, said, _) = act("kill leader");
    let pid = leader.as_raw_nonzero();
    assert_eq!((code, said), (Some(0), format!("killed node {high} (process {pid})\n")));
    assert_eq!(state(high).as_deref(), Some("down"));
    // This test has the dead node's lock open, as the node had. But it is no node.
    let _lock = File::open(dir.join(high.to_string()).join("lock")).unwrap();
    let (code, _, refused) = act(&format!("kill {low} {high}"));
    assert_eq!(code, Some(1), "{refused}");
    assert!(refused.contains(&format!("node {high} does not run")), "{refused}");

    assert_eq!(act(&format!("pause {middle}")).0, Some(0));
    assert_eq!(state(middle).as_deref(), Some("paused"));
    assert_eq!(state(low).as_deref(), Some("running"), "a mistake kills none of those named");
    assert_eq!(act(&format!("resume {middle}")).0, Some(0));
    assert_eq!(state(middle).as_deref(), Some("running"));
    assert_eq!(act(&format!("stop {low}")).0, Some(0));
    assert_eq!(state(low).as_deref(), Some("down"));
    assert_eq!(act("stop 1").0, Some(2), "there is no such node");
    // A node with a damaged directory listens before it notices.
    fs::write(dir.join(low.to_string()).join("identity"), "damaged").unwrap();
    let (code, _, refused) = act(&format!("start {low}"));
    assert_eq!(code, Some(74), "{refused}");
    assert!(refused.contains("it has ended with exit status: 65"), "{refused}");
    assert!(script.end(Signal::INT).success(), "{}", place.said());
}

#[test]
fn the_program_runs_a_cluster_without_the_script() {
    let _shared = shared();
    let place = Place::new();
    let (port, dir) = (place.ports[0].number, place.path("elsewhere"));
    let up = |flags: &str| format!("up --port {port} --dir {} {flags}", dir.display());
    for (flags, value) in [("", None), ("", Some("v")), ("--clean -- --databases 2", None)] {
        let said = File::create(place.path("said")).unwrap();
        let mut cluster = Running(command(&up(flags)).stdout(said).spawn().unwrap());
        let page = format!("browser: http://127.0.0.1:{port}/");
        eventually("it names its page", SOON, || place.said().contains(&page).then_some(()));
        let mut client = Resp::connect(port).unwrap();
        assert_eq!(client.get("k").as_deref(), value, "{flags}");
        client.set("k", "v");
        // A paused node stops, too.
        assert_eq!(run(&format!("cluster --dir {} pause {port}", dir.display())).0, Some(0));
        let before = place.said().len();
        assert!(cluster.end(Signal::INT).success(), "{}", place.said());
        assert!(!place.said()[before..].contains("No majority"), "{}", place.said());
    }
    let (code, lines, said) = run(&up("-- --no-such-flag"));
    assert_eq!((code, &*said), (Some(1), "nodesync up: a node has failed, see above\n"));
    assert!(lines.contains("--no-such-flag") && lines.contains("\n["), "{lines}");
    for flags in ["--nodes 0", "--groups 10", "--port 65534"] {
        assert_eq!(run(&format!("up --dir {} {flags}", dir.display())).0, Some(2), "{flags}");
    }
}

#[test]
fn flags_that_do_not_fit_the_directory_are_named() {
    let _shared = shared();
    let mut place = Place::new();
    let [low, middle, high] = [0, 1, 2].map(|at| place.ports[at].number);
    assert!(place.ready().end(Signal::INT).success(), "{}", place.said());

    place.flags = &["--nodes", "1"];
    let mut script = place.script();
    let advice = format!("use --port {low} --nodes 3");
    eventually("it names the flags", SOON, || place.said().contains(&advice).then_some(()));
    assert!(script.end(Signal::INT).success(), "{}", place.said());

    place.flags = &["--nodes", "1", "--clean"];
    assert!(place.ready().end(Signal::INT).success(), "{}", place.said());
    place.flags = &[];
    assert_eq!(wait(&mut place.script().0).code(), Some(2), "{}", place.said());
    let clusters = format!("different clusters or groups: {low}, and {middle} {high}\n");
    assert!(place.said().contains(&clusters), "{}", place.said());
    place.flags = &["--clean"];
    assert!(place.ready().end(Signal::INT).success(), "{}", place.said());
}

#[test]
fn a_grown_cluster_is_ready_only_once_all_nodes_vote() {
    let _shared = shared();
    let mut place = Place { ports: Port::take_row(5), ..Place::new() };
    assert!(place.ready().end(Signal::INT).success(), "{}", place.said());
    place.flags = &["--nodes", "5"];
    let _script = place.ready();
    for port in &place.ports {
        let roles = Resp::connect(port.number).unwrap().info("raft_members");
        assert!(roles.contains(&format!("{}=voter", port.number)), "{roles}");
    }
}

#[test]
fn clean_deletes_nothing_before_all_is_checked() {
    let _shared = shared();
    let place = Place { flags: &["--nodes", "1"], ..Place::new() };
    assert!(place.ready().end(Signal::INT).success(), "{}", place.said());
    let (port, dir) = (place.ports[0].number, place.path("nodesync-data"));
    let foreign = dir.join(place.ports[1].number.to_string());
    fs::create_dir(&foreign).unwrap();
    fs::write(foreign.join("photo"), "precious").unwrap();
    let files = || [contents(&dir.join(port.to_string())), contents(&foreign)];
    let before = files();
    for (flags, complaint) in [
        ("--nodes 2", "is not the directory of a node"),
        ("--nodes 1 -- --maxmemroy 1gb", "--maxmemroy"),
        ("--nodes 1 -- --preload /nowhere.rdb", "/nowhere.rdb"),
        ("--nodes 1 -- --version", "no node starts"),
    ] {
        let (code, _, said) =
            run(&format!("up --port {port} --dir {} --clean {flags}", dir.display()));
        assert!(code == Some(1) && said.contains(complaint), "{flags}: {code:?} {said}");
        assert!(files() == before, "{flags}");
    }
}

#[test]
fn two_clusters_in_one_directory_stop_separately() {
    let _shared = shared();
    let (place, other) = (Place { flags: &["--nodes", "1"], ..Place::new() }, Port::take_row(3));
    let (mut first, dir) = (place.ready(), place.path("nodesync-data"));
    let mut up = command(&format!("up --port {} --dir {}", other[0].number, dir.display()));
    let _second = Running(up.stdout(File::create(place.path("second")).unwrap()).spawn().unwrap());
    let said = || fs::read_to_string(place.path("second")).unwrap();
    eventually("the second is ready", SOON, || said().contains("Ctrl-C").then_some(()));
    // `leader` would be ambiguous here.
    assert!(said().contains(&format!("cluster kill {} ", other[2].number)), "{}", said());
    for verb in ["kill", "start"] {
        let (code, _, said) =
            run(&format!("cluster --dir {} {verb} {}", dir.display(), other[0].number));
        assert_eq!(code, Some(0), "{said}");
    }
    assert!(first.end(Signal::INT).success(), "{}", place.said());
    for port in &other {
        assert!(Line::connect(port.number).unwrap().ask("PING").is_ok());
    }

    // A user whose default directory is idle learns of the running cluster.
    let elsewhere = tempfile::tempdir().unwrap();
    let idle = elsewhere.path().join("nodesync-data/5000");
    fs::create_dir_all(&idle).unwrap();
    fs::write(idle.join("lock"), "").unwrap();
    let output = command("cluster leader").current_dir(elsewhere.path()).output().unwrap();
    let (code, _, said) = result_of(output);
    let flag = format!("--dir '{}'", dir.canonicalize().unwrap().display());
    assert!(code == Some(1) && said.contains(&flag), "{said}");
}

#[test]
fn a_cluster_with_a_password_is_ready_only_once_it_has_a_leader() {
    let _shared = shared();
    let place = Place { flags: &["--", "--requirepass-file", "password"], ..Place::new() };
    fs::write(place.path("password"), "secret").unwrap();
    let _script = place.ready();
    for port in &place.ports {
        let mut client = Resp::connect_as(port.number, Some("secret")).unwrap();
        // The leader itself may be missing again, while the highest node takes over.
        assert_ne!(client.info("raft_commit_index"), "0");
    }
    for hint in ["export NODESYNC_REQUIREPASS=", "browser: http://", " --askpass"] {
        assert!(place.said().contains(hint), "{}", place.said());
    }
}

#[test]
fn the_script_does_not_wait_for_a_probe_that_is_turned_off() {
    let _shared = shared();
    let flags = &["--", "--requirepass-file", "password", "--http", "off"];
    let place = Place { flags, ..Place::new() };
    fs::write(place.path("password"), "secret").unwrap();
    assert!(place.ready().end(Signal::INT).success(), "{}", place.said());
    assert!(!place.said().contains("browser"), "{}", place.said());
}

#[test]
fn a_start_with_a_removed_member_names_the_flags_for_the_others() {
    let _shared = shared();
    let mut place = Place::new();
    let [low, _, high] = [0, 1, 2].map(|at| place.ports[at].number);
    let (mut script, leader) = place.cluster();
    assert_eq!(run(&format!("member remove {high} --node {low}")).0, Some(0));
    eventually("the node ends", SOON, || test_kill_process(leader).is_err().then_some(()));
    script.end(Signal::INT);
    assert_eq!(wait(&mut place.script().0).code(), Some(1), "{}", place.said());
    assert!(place.said().contains(&format!("--port {low} --nodes 2")), "{}", place.said());
    place.flags = &["--nodes", "2"];
    assert!(place.ready().end(Signal::INT).success(), "{}", place.said());
}

#[test]
fn start_and_stop_are_quiet_but_warnings_and_later_elections_are_shown() {
    let _shared = shared();
    let place = Place::new();
    let [low, middle, high] = [0, 1, 2].map(|at| place.ports[at].number);
    // Blanks and other letters than ASCII must survive the search for processes.
    let dir = "Zoë's data";
    let mut up = command(&format!("up --port {low}"));
    up.args(["--dir", dir]).current_dir(place.scratch.path()).env("NODESYNC_MISTYPED", "1");
    let mut up = Running(up.stdout(File::create(place.path("said")).unwrap()).spawn().unwrap());
    eventually("it is ready", SOON, || place.said().contains("Ctrl-C stops").then_some(()));
    let said = place.said();
    let (before, hints) = said.split_once("Ready: ").unwrap();
    let (warnings, others): (Vec<&str>, Vec<&str>) =
        before.lines().partition(|line| line.contains("NODESYNC_MISTYPED"));
    assert_eq!(warnings.len(), 3, "{said}");
    assert_eq!(others, [format!("Starting 3 nodes in {dir}")], "{said}");
    assert!(hints.contains(&format!("nodesync cli --node {low} set hello world\n")), "{said}");

    let act = |words: &str| {
        let output = command(words).arg("--dir").arg(place.path(dir)).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    // The hint works as it stands, in a shell and in any directory.
    let hint = hints.lines().find_map(|line| line.strip_prefix("  nodesync cluster kill")).unwrap();
    assert!(hint.contains(" --dir "), "{hint}");
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("\"$0\" cluster kill {hint}")]).arg(binary()).current_dir("/");
    assert!(shell.status().unwrap().success(), "{hint}");
    let is_shown = |text: String| place.said().contains(&text).then_some(());
    eventually("an election", SOON, || is_shown(format!("New leader elected: {middle}")));
    act("cluster start all");
    let log = || fs::read_to_string(place.path(&format!("{dir}/{high}.log"))).unwrap();
    let leads = format!("New leader elected: {high}");
    eventually("it leads again", SOON, || log().contains(&leads).then_some(()));

    // The followers end while the leader still tries to hand its leadership to one of them.
    let (shown, logged) = (place.said().len(), log().len());
    assert!(up.end(Signal::INT).success(), "{}", place.said());
    assert!(!place.said()[shown..].contains("Stopp"), "{}", place.said());
    let log = log();
    let stop = log[logged..].split_once("Handing the leadership").map_or("", |(_, rest)| rest);
    assert!(log.contains("Stopped") && !stop.contains("nodesync recover"), "{log}");
}

#[test]
fn start_all_names_the_nodes_that_it_starts_and_skips_former_members() {
    let _shared = shared();
    let place = Place::new();
    let [low, middle, high] = [0, 1, 2].map(|at| place.ports[at].number);
    let dir = place.path("nodesync-data");
    let act = |words: &str| run(&format!("cluster --dir {} {words}", dir.display()));
    // The directory of an earlier cluster, such as `--clean` leaves of a node that had joined.
    let earlier = Port::take();
    let mut node = command(&earlier.number.to_string());
    node.current_dir(place.scratch.path()).stderr(Stdio::null());
    let mut node = Running(node.spawn().unwrap());
    let data = dir.join(earlier.number.to_string());
    eventually("it has founded a cluster", SOON, || DataDir::owner(&data)?.1);
    assert!(node.end(Signal::TERM).success());

    let (mut script, _) = place.cluster();
    assert_eq!(act(&format!("kill {low}")).0, Some(0));
    assert_eq!(run(&format!("member remove {low} --at 127.0.0.1:{high}")).0, Some(0));
    assert_eq!(act(&format!("kill {middle}")).0, Some(0));
    let (code, said, error) = act("start all");
    assert_eq!((code, &*error, said.lines().count()), (Some(0), "", 3), "{said}");
    for line in [
        format!("started node {middle} (process "),
        format!("skipped node {low}: it is not a member any more\n"),
        format!("skipped node {}: it is not a member of a running cluster\n", earlier.number),
    ] {
        assert!(said.contains(&line), "{said}");
    }
    assert_eq!(act(&format!("kill {middle}")).0, Some(0));
    fs::rename(dir.join(middle.to_string()), place.path("lost")).unwrap();
    let said = eventually("the lost member is missed", SOON, || {
        let (code, said, _) = act("start all");
        (code == Some(1)).then_some(said)
    });
    assert!(said.contains(&format!("cannot start node {middle}: it is a member")), "{said}");

    assert!(script.end(Signal::INT).success(), "{}", place.said());
    let (code, _, error) = act("start all");
    assert!(code == Some(1) && error.contains("again with `nodesync up`"), "{error}");
}

#[test]
fn further_groups_run_on_the_next_ports() {
    let _shared = shared();
    let mut place = Place { flags: &["--groups", "3", "--nodes", "1"], ..Place::new() };
    let [low, middle, high] = [0, 1, 2].map(|at| place.ports[at].number);
    let dir = place.path("nodesync-data");
    let act = |words: &str| run(&format!("cluster --dir {} {words}", dir.display())).1;
    let mut script = place.ready();
    assert!(!place.said().contains("kill leader"), "a group of one survives no failure");
    // The script reads this slot to see that the cluster is ready, also at its next start.
    assert_eq!(run(&format!("slots move 866 --to 3 --at 127.0.0.1:{low}")).0, Some(0));
    assert_eq!(act("leader"), format!("{low}\n"));
    assert_eq!(act("leader --group 3"), format!("{high}\n"));
    assert!(act("stop leader --group 2").starts_with(&format!("stopped node {middle} ")));
    let list = act("list");
    assert!(list.starts_with("group 1\n") && list.contains("\ngroup 2\n"), "{list}");
    assert!(script.end(Signal::INT).success(), "{}", place.said());
    assert!(place.ready().end(Signal::INT).success(), "{}", place.said());

    place.flags = &["--nodes", "1"];
    assert_eq!(wait(&mut place.script().0).code(), Some(2));
    assert!(place.said().contains("holds 3 groups: add --groups 3"), "{}", place.said());
}

#[test]
fn what_is_in_the_way_is_named_with_the_command_that_removes_it() {
    let _shared = shared();
    let mut place = Place::new();
    // A node of this directory that somebody has left running.
    let mut node = place.by_hand();
    let identity = place.path(&format!("nodesync-data/{}/lock", place.ports[2].number));
    eventually("the node has its directory", SOON, || identity.exists().then_some(()));
    let mut script = place.script();
    assert_eq!(wait(&mut script.0).code(), Some(1));
    let said = place.said();
    let (port, pid) = (place.ports[2].number, node.0.id());
    let expected = format!(
        "run_cluster.sh: a node of nodesync-data/{port} still runs. Stop it with: kill {pid}\n"
    );
    assert_eq!(said, expected);
    assert!(node.0.try_wait().unwrap().is_none(), "it is only named");
    node.end(Signal::KILL);

    // A stranger's process, which this test is.
    let port = place.ports.remove(1).number;
    let _listener = TcpListener::bind(("127.0.0.1", port)).unwrap();
    place.ports.insert(1, Port::take());
    let mut script = place.script();
    assert_eq!(wait(&mut script.0).code(), Some(1));
    let said = place.said();
    let pid = std::process::id();
    assert!(said.contains(&format!("port {port} is taken by process {pid}: ")), "{said}");
    assert!(said.contains(&format!("Stop it with: kill {pid}\n")), "{said}");
    assert!(said.contains("--port ") && said.lines().count() == 3, "{said}");
}

#[test]
fn a_node_is_found_under_any_file_name_and_with_its_port_in_a_variable() {
    let _shared = shared();
    let place = Place::new();
    // A hard link gives the program another name without a copy, so it must lie on the same disk.
    let links = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let renamed = links.path().join("store-0.2.0");
    fs::hard_link(binary(), &renamed).unwrap();
    let port = place.ports[0].number;
    let mut node = Command::new(renamed);
    node.env("NODESYNC_PORT", port.to_string()).current_dir(place.scratch.path());
    let mut node = Running(node.stdin(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    eventually("the node answers", SOON, || Line::connect(port).ok()?.ask("PING").ok());
    let (dir, pid) = (place.path("nodesync-data"), node.0.id());
    // A program that copies the directory has the same files open, but only to read them.
    let data = dir.join(port.to_string());
    let _copying = [File::open(&data).unwrap(), File::open(data.join("lock")).unwrap()];

    let act = |words: &str| run(&format!("cluster --dir {} {words}", dir.display()));
    let (_, list, _) = act("list");
    let row = list.lines().find(|line| line.starts_with(&port.to_string())).expect("it is listed");
    assert!(row.contains("running") && row.contains(&format!(" {pid} ")), "{list}");
    assert_eq!(wait(&mut place.script().0).code(), Some(1));
    assert!(place.said().ends_with(&format!("still runs. Stop it with: kill {pid}\n")));
    let (code, said, _) = act(&format!("kill {port}"));
    assert_eq!((code, said), (Some(0), format!("killed node {port} (process {pid})\n")));
    assert!(!wait(&mut node.0).success());
    assert!(act("list").1.contains("down"));
}

#[test]
fn a_release_build_is_used_unless_the_source_is_newer() {
    let _shared = shared();
    let place = Place::new();
    let release = place.path("target/release/nodesync");
    fs::create_dir(place.path("target/release")).unwrap();
    // A child writes it: a file that this process holds open during a fork cannot be executed.
    assert!(Command::new("cp").arg(binary()).arg(&release).status().unwrap().success());
    let tomorrow = SystemTime::now() + Duration::from_secs(86_400);
    for (built_at, is_used) in [(SystemTime::UNIX_EPOCH, false), (tomorrow, true)] {
        File::open(&release).unwrap().set_modified(built_at).unwrap();
        let _script = place.ready();
        assert_eq!(place.said().contains("target/release"), is_used, "{}", place.said());
        let on_path = place.path("target/quick/nodesync").canonicalize().unwrap();
        assert_eq!(on_path.ends_with("release/nodesync"), is_used);
    }
}
