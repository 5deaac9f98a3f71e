//! `nodesync cli` as a person, a script and a pipe use it; `top` and `doctor` beside it.

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::thread;

use rustix::process::{Pid, Signal, kill_process};

use crate::common::cluster::Cluster;
use crate::common::tool::{command, output_of, result_of, run, wait};
use crate::common::{SOON, eventually, shared};
use crate::subcommands::terminal::terminal;

#[test]
fn commands_come_from_the_command_line_and_from_a_pipe() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let port = cluster.nodes[0].port;
    let cli = |rest: &str| run(&format!("cli -p {port} {rest}"));
    let done = |text: &str| (Some(0), text.to_owned(), String::new());
    assert_eq!(cli("set k 5"), done("OK\n"));
    assert_eq!(cli("-r 3 incr k"), done("6\n7\n8\n"));
    assert_eq!(cli("--no-raw mget k none"), done("1) \"8\"\n2) (nil)\n"));
    assert_eq!(cli("--csv mget k none"), done("\"8\",NULL\n"));
    assert_eq!(cli("--json config get port"), done(&format!("{{\"port\":\"{port}\"}}\n")));
    assert_eq!(run(&format!("cli -u redis://127.0.0.1:{port} get k")), done("8\n"));
    let (code, out, errors) = cli("incr");
    assert_eq!((code, out.as_str()), (Some(1), ""));
    assert!(errors.contains("ERR wrong number of arguments"), "{errors}");
    assert_eq!(run("cli -p 1 ping").0, Some(74));

    let piped = |words: &str, text: &[u8]| {
        let mut child = command(&format!("cli -p {port} {words}"));
        let mut child = child.stdin(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(text).unwrap();
        result_of(output_of(child))
    };
    let (code, out, errors) = piped("", b"set a \"x y\"\n\nnone\nget a\n");
    assert_eq!((code, out.as_str()), (Some(1), "OK\nx y\n"));
    assert!(errors.contains("line 3: ERR unknown command"), "{errors}");
    assert_eq!(piped("-x set a", b"1\n2"), done("OK\n"));
    assert_eq!(cli("get a"), done("1\n2\n"));

    assert_eq!(piped("", b"set a \xff\xfe\r\nstrlen a"), done("OK\n2\n"));
    assert_eq!(piped("", b"multi\nset a x\nexec\n"), done("OK\nQUEUED\nOK\n"));
    for (text, complaint) in [
        ("multi\nset a y\n", "the input ends before EXEC"),
        ("multi\nget a\nincr a\nexec\n", "line 4: command 2 of the transaction: ERR value is not"),
    ] {
        let (code, _, errors) = piped("", text.as_bytes());
        assert!(code == Some(1) && errors.contains(complaint), "{text}: {code:?} {errors}");
    }
}

#[test]
fn a_new_connection_logs_in_as_the_latest_user() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    for user in ["ann", "bob"] {
        assert!(node.resp().call(&["ACL", "SETUSER", user, "on", ">pw", "+@all"]).unwrap().is_ok());
    }
    for (lines, user) in [
        ("hello 3 setname auth AUTH bob pw", "bob"),
        ("hello 3 auth bob wrong", "ann"),
        ("multi\nauth bob pw\nexec", "bob"),
        ("multi\nauth bob pw\ndiscard", "ann"),
        ("reset", "default"),
    ] {
        let mut cli = command(&format!("cli -p {}", node.port));
        let mut child = cli.stdin(Stdio::piped()).spawn().unwrap();
        let mut input = child.stdin.take().unwrap();
        input.write_all(format!("auth ann pw\n{lines}\necho end\n").as_bytes()).unwrap();
        let mut replies = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);
        assert!(replies.any(|line| line == "end"), "{lines}");
        let mut operator = node.resp();
        operator.call(&["CLIENT", "KILL", "TYPE", "normal"]).unwrap();
        let is_alone = || (operator.info("connected_clients") == "1").then_some(());
        eventually("the connection is closed", SOON, is_alone);
        input.write_all(b"acl whoami\n").unwrap();
        drop(input);
        assert_eq!(replies.next().as_deref(), Some(user), "{lines}");
        wait(&mut child);
    }
}

#[test]
fn shutdown_succeeds_although_the_node_sends_no_reply() {
    let _shared = shared();
    let mut cluster = Cluster::start(1, &[]);
    let node = &mut cluster.nodes[0];
    let port = node.port;
    let shutdown = |option: &str| run(&format!("cli -p {port} shutdown {option}"));
    let (code, _, errors) = shutdown("abort");
    assert!(code == Some(1) && errors.contains("No shutdown in progress"), "{errors}");
    assert_eq!(shutdown("nosave"), (Some(0), "OK\n".to_owned(), String::new()));
    assert!(node.wait(SOON).success());
    assert_eq!(shutdown("nosave").0, Some(74));
}

#[test]
fn a_file_whose_transaction_is_lost_goes_on_behind_it() {
    let _shared = shared();
    let mut cluster = Cluster::start(1, &[]);
    let node = &mut cluster.nodes[0];
    let mut child =
        command(&format!("cli -p {}", node.port)).stdin(Stdio::piped()).spawn().unwrap();
    let mut file = child.stdin.take().unwrap();
    file.write_all(b"multi\nset a 1\n").unwrap();
    let mut replies = [0; b"OK\nQUEUED\n".len()];
    child.stdout.as_mut().unwrap().read_exact(&mut replies).unwrap();
    node.kill();
    node.start();
    node.wait_until_ready();
    file.write_all(b"set a 2\nset a 3\nexec\nset b 4\n").unwrap();
    drop(file);
    let (code, out, errors) = result_of(output_of(child));
    assert_eq!((code, out.as_str()), (Some(1), "OK\n"), "{errors}");
    for line in 3..=5 {
        assert!(errors.contains(&format!("line {line}: the transaction is gone")), "{errors}");
    }
    let mut client = node.resp();
    assert_eq!((client.get("a"), client.get("b").as_deref()), (None, Some("4")));
}

/// A terminal with a prompt, and all that it has shown.
struct Terminal {
    keyboard: File,
    shown: Arc<Mutex<String>>,
    /// The part of it that a test has looked at.
    seen: usize,
    child: Child,
}

impl Terminal {
    fn start(port: u16, history: &std::path::Path) -> Terminal {
        let mut command = command(&format!("cli -p {port}"));
        command.env("NODESYNC_HISTORY", history);
        Terminal::run(command)
    }

    fn run(mut command: Command) -> Terminal {
        let (master, slave) = terminal();
        command.env("TERM", "xterm").env("NO_COLOR", "1");
        command.stdin(slave.try_clone().unwrap()).stdout(slave.try_clone().unwrap()).stderr(slave);
        let child = command.spawn().unwrap();
        let (keyboard, shown) = (File::from(master), Arc::new(Mutex::new(String::new())));
        let (mut screen, shared) = (keyboard.try_clone().unwrap(), Arc::clone(&shown));
        thread::spawn(move || {
            let mut piece = [0; 4096];
            // The screen fails when the program has ended.
            while let Ok(len @ 1..) = screen.read(&mut piece) {
                shared.lock().unwrap().push_str(&String::from_utf8_lossy(&piece[..len]));
            }
        });
        Terminal { keyboard, shown, seen: 0, child }
    }

    fn press(&mut self, keys: &str) {
        self.keyboard.write_all(keys.as_bytes()).unwrap();
    }

    /// Waits until the terminal shows this behind what it has shown before.
    #[track_caller]
    fn expect(&mut self, text: &str) {
        let (shown, seen) = (Arc::clone(&self.shown), self.seen);
        let end = eventually(&format!("the terminal shows {text:?}"), SOON, || {
            let shown = shown.lock().unwrap();
            shown[seen..].find(text).map(|at| seen + at + text.len())
        });
        self.seen = end;
    }

    /// Ctrl-C, as the terminal would send it while a command goes on.
    fn interrupt(&self) {
        kill_process(Pid::from_child(&self.child), Signal::INT).unwrap();
    }
}

/// A failed test leaves no process.
impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn a_person_has_hints_history_and_another_node_when_one_dies() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &["--feed-memory", "1mb"]);
    let port = cluster.nodes[2].port;
    let home = tempfile::tempdir().unwrap();
    let history = home.path().join("history");
    let mut terminal = Terminal::start(port, &history);
    terminal.expect(&format!("127.0.0.1:{port} (leader)> "));
    terminal.press("set greeting hel");
    terminal.expect("[GET]");
    terminal.press("lo\r");
    terminal.expect("OK\r\n");
    terminal.press("auth secret\r");
    terminal.expect("ERR AUTH");
    terminal.press("str\t greeting\r");
    terminal.expect("(integer) 5");
    terminal.press("help strlen\r");
    terminal.expect("STRLEN key");
    terminal.press("help @ha\t\r");
    terminal.expect("HGETALL key");
    terminal.press("help @sorted_set\r");
    terminal.expect("ZADD key");
    terminal.press("help @none\r");
    terminal.expect("@generic @geo @hash");

    // Changes as they happen, until Ctrl-C.
    terminal.press("changes match user:*\r");
    let mut other = cluster.nodes[1].resp();
    eventually("a change is shown", SOON, || {
        assert!(other.call(&["SET", "user:1", "Ann"]).unwrap().is_ok());
        terminal.shown.lock().unwrap().contains("set user:1 \"Ann\"").then_some(())
    });
    terminal.interrupt();
    terminal.expect("(leader)> ");
    terminal.press("subscribe news\r");
    terminal.expect("listening to news");
    assert!(other.call(&["PUBLISH", "news", "rain"]).unwrap().number().is_some());
    terminal.expect("news: \"rain\"");
    terminal.interrupt();
    terminal.expect("(leader)> ");

    // What was queued is not done elsewhere.
    terminal.press("multi\r");
    terminal.expect("(transaction)> ");
    cluster.nodes[2].kill();
    terminal.press("set greeting lost\r");
    for command in ["get greeting\r", "discard\r"] {
        terminal.expect("the transaction is gone");
        terminal.expect("(transaction lost)> ");
        terminal.press(command);
    }
    terminal.expect("the transaction is gone");
    // At a leader, a follower, or a candidate while they elect.
    terminal.expect(")> ");
    terminal.press("get greeting\r");
    terminal.expect("\"hello\"");
    terminal.press("quit\r");
    assert!(wait(&mut terminal.child).success());
    let mut other = Terminal::start(port, &home.path().join("other"));
    other.expect("> ");
    eventually("a signal at the prompt ends it", SOON, || {
        kill_process(Pid::from_child(&other.child), Signal::TERM).unwrap();
        other.child.try_wait().unwrap()
    });
    let lines = std::fs::read_to_string(&history).unwrap();
    assert!(lines.contains("set greeting hello") && !lines.contains("secret"), "{lines}");
}

#[test]
fn top_shows_load_and_doctor_measures_the_machine() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let node = format!("127.0.0.1:{}", cluster.nodes[0].port);
    let (code, page, errors) = run(&format!("top {node} -n 1"));
    assert_eq!((code, errors.as_str()), (Some(0), ""));
    for part in ["healthy: cluster", "commands a second", "time to quorum", &node, "info"] {
        assert!(page.contains(part), "{part}: {page}");
    }
    assert_eq!(run("top 127.0.0.1:1 -n 1").0, Some(74));
    for watched in [format!("top {node} -i 600"), format!("status {node} --watch=600")] {
        let mut terminal = Terminal::run(command(&watched));
        // The first view of `top` needs two answers.
        if watched.starts_with("status") {
            terminal.expect("healthy: cluster");
        }
        terminal.press("xq");
        assert!(wait(&mut terminal.child).success(), "{watched}");
    }

    let dir = cluster.nodes[0].dir.parent().unwrap().to_owned();
    let (code, page, errors) = run(&format!("doctor {node} --dir {}", dir.display()));
    assert!(matches!(code, Some(0 | 3)) && errors.is_empty(), "{code:?} {errors}");
    for part in ["disk sync", "disk space", "open files", "clock", &node, "--election-timeout"] {
        assert!(page.contains(part), "{part}: {page}");
    }
    let names = std::fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().file_name());
    assert!(names.into_iter().all(|name| !name.to_string_lossy().starts_with("nodesync-sync")));
    assert_eq!(run(&format!("doctor {node} --dir /nowhere")).0, Some(74));
}
