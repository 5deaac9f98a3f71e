//! Real servers of Redis and Valkey: the `redis-server` on the path, and each program that
//! `NODESYNC_REDIS_SERVERS` names, with commas between the paths.

use std::process::{Command, Stdio};

use tempfile::TempDir;

use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::KillOnDrop;
use crate::common::{Port, SOON, eventually, skip};

/// The Redis on the path.
pub const REDIS: &str = "redis-server";

/// A `redis-server` or a `valkey-server`.
#[derive(Clone, Debug)]
pub struct Program {
    pub path: String,
    pub is_valkey: bool,
    /// Such as `7.0.15`.
    pub version: String,
}

impl Program {
    /// The program at this path, or the reason why it is not used.
    pub fn at(path: &str) -> Result<Program, String> {
        let program = Program::of_any_version(path)?;
        if !program.is_at_least(7, 0) {
            return Err(format!("it takes a redis-server 7.0 or newer, and here is: {program:?}"));
        }
        Ok(program)
    }

    /// The Redis 6.2 of `.ci/install`. If there is none, says that the test is skipped.
    pub fn before_7() -> Option<Program> {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/target/redis-6/bin/redis-server");
        Program::of_any_version(path).inspect_err(|_| skip("redis-server 6.2")).ok()
    }

    fn of_any_version(path: &str) -> Result<Program, String> {
        let said = Command::new(path).arg("--version").output();
        let said = said.map_err(|error| format!("{path}: {error}"))?;
        let said = String::from_utf8_lossy(&said.stdout).trim().to_owned();
        let version = said.split("v=").nth(1).and_then(|rest| rest.split(' ').next());
        let (is_valkey, version) = (said.starts_with("Valkey"), version.unwrap_or_default().into());
        Ok(Program { path: path.into(), is_valkey, version })
    }

    /// The Redis on the path. If there is none, says that the test is skipped.
    pub fn on_path() -> Option<Program> {
        Program::at(REDIS).inspect_err(|_| skip("redis-server 7.0")).ok()
    }

    /// The Redis on the path and the programs of `NODESYNC_REDIS_SERVERS`, which must all exist.
    pub fn all() -> Vec<Program> {
        let named = std::env::var("NODESYNC_REDIS_SERVERS").unwrap_or_default();
        let named = named.split(',').filter(|path| !path.is_empty());
        Program::on_path().into_iter().chain(named.map(|path| Program::at(path).unwrap())).collect()
    }

    /// True from this version of its own family on.
    pub fn is_at_least(&self, major: u32, minor: u32) -> bool {
        let mut numbers = self.version.split('.').map(|number| number.parse().unwrap_or(0));
        (numbers.next(), numbers.next()) >= (Some(major), Some(minor))
    }

    /// The path of its client.
    pub fn cli(&self) -> String {
        let (before, after) = self.path.rsplit_once("-server").unwrap();
        format!("{before}-cli{after}")
    }

    /// True if the fields of its hashes can expire.
    pub fn has_field_expiries(&self) -> bool {
        if self.is_valkey { self.is_at_least(9, 0) } else { self.is_at_least(7, 4) }
    }

    /// Starts it on loopback without persistence, and waits until it has loaded its files.
    pub fn spawn(&self, options: &[&str]) -> (KillOnDrop, Port) {
        let port = Port::take();
        let mut command = Command::new(&self.path);
        command.args(["--port", &port.number.to_string(), "--bind", "127.0.0.1"]);
        command.args(["--save", "", "--appendonly", "no"]).args(options).stdout(Stdio::null());
        // SORT … ALPHA follows the locale there.
        command.env("LC_ALL", "C");
        let mut process = KillOnDrop(command.spawn().unwrap());
        eventually("the server answers", SOON, || {
            assert_eq!(process.0.try_wait().unwrap(), None, "{} has ended", self.path);
            let reply = Resp::connect(port.number).ok()?.call(&["PING"]).ok()?;
            reply.error().is_none_or(|text| !text.starts_with("LOADING")).then_some(())
        });
        (process, port)
    }

    /// Starts it in an empty directory.
    pub fn start(&self, options: &[&str]) -> Redis {
        self.start_in(tempfile::tempdir().unwrap(), options)
    }

    /// Starts it in this directory, which may hold a `dump.rdb`.
    pub fn start_in(&self, dir: TempDir, options: &[&str]) -> Redis {
        let bus = Port::take();
        let bus_port = bus.number.to_string();
        let own = ["--dir", dir.path().to_str().unwrap(), "--cluster-port", &bus_port];
        // Redis 6 has no `cluster-port`.
        let own = if self.is_at_least(7, 0) { &own[..] } else { &own[..2] };
        let (process, port) = self.spawn(&[own, options].concat());
        Redis { process, port, bus, dir }
    }
}

/// A running Redis or Valkey with a directory of its own.
pub struct Redis {
    pub process: KillOnDrop,
    pub port: Port,
    /// The port of its cluster bus, if it has one.
    pub bus: Port,
    pub dir: TempDir,
}

impl Redis {
    /// Starts the Redis on the path. If there is none, says so and returns `None`.
    pub fn start(options: &[&str]) -> Option<Redis> {
        Some(Program::on_path()?.start(options))
    }

    pub fn resp(&self) -> Resp {
        Resp::connect(self.port.number).unwrap()
    }

    /// Sends a line on a new connection, and fails at an error.
    #[track_caller]
    pub fn call(&self, line: &str) -> Reply {
        let reply = ask(&mut self.resp(), line);
        assert!(reply.error().is_none(), "{line}: {reply:?}");
        reply
    }

    /// Repeats a line until its reply holds this text.
    #[track_caller]
    pub fn wait_for(&self, line: &str, text: &str) {
        eventually(text, SOON, || self.call(line).text().contains(text).then_some(()));
    }
}
