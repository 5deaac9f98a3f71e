//! Shared parts of the tests that use real sockets, files and processes: clusters of real processes
//! on free ports ([`cluster`], [`groups`]), two small blocking clients ([`client`]), a load that
//! checks every reply ([`load`]), clients that count ([`counting`]), misbehaving clients
//! ([`rude`]), an S3 server ([`minio`]), and the program's tools ([`tool`]).
//!
//! Rules: a test first says what may run beside it ([`shared`], [`busy`], [`alone`]). It waits by
//! polling with a deadline ([`eventually`]); it never sleeps for a fixed time in the hope that
//! the time suffices. The operating system chooses the ports, and each stays reserved as long as it
//! is needed. A test ends only processes that it started, by their handles.

#![allow(dead_code, reason = "each test uses its own part of this")]

pub mod client;
pub mod cluster;
pub mod counting;
pub mod groups;
pub mod load;
pub mod minio;
pub mod pipelines;
pub mod rude;
pub mod tool;

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Once, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use rustix::fs::statvfs;
use socket2::{Domain, Socket, Type};

/// Deadline for events that take moments on an idle machine; generous, because machines are not
/// idle.
pub const SOON: Duration = Duration::from_secs(30);

/// Polls until there is a value, and returns it.
///
/// # Panics
/// If there is none within `limit`.
pub fn eventually<T>(what: &str, limit: Duration, mut poll: impl FnMut() -> Option<T>) -> T {
    let started = Instant::now();
    loop {
        if let Some(value) = poll() {
            return value;
        }
        assert!(started.elapsed() < limit, "not within {limit:?}: {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Lock on the test process. Cargo runs the binaries one after the other.
static PROCESS: RwLock<()> = RwLock::new(());

/// Reserves the process for a test that counts its threads and files: no other test of the binary
/// runs beside it.
pub fn alone() -> RwLockWriteGuard<'static, ()> {
    keep_files_in_memory();
    PROCESS.write()
}

/// Lets a test run beside others.
pub fn shared() -> RwLockReadGuard<'static, ()> {
    keep_files_in_memory();
    PROCESS.read()
}

/// Lets a test that keeps all processors busy run beside others, but beside no second one of its
/// kind.
pub fn busy() -> (File, RwLockReadGuard<'static, ()>) {
    // A file's lock also works under nextest, which gives each test a process.
    let processors = File::create(concat!(env!("CARGO_TARGET_TMPDIR"), "/busy.lock")).unwrap();
    processors.lock().unwrap();
    (processors, shared())
}

/// File system in memory (Linux).
const MEMORY: &str = "/dev/shm";

/// The free space that suffices for the directories of all tests that run at once.
const MEMORY_MIN: u64 = 4 << 30;

/// Has this process make its temporary directories in memory, if there is room: most tests would
/// otherwise wait for syncs of the disk. `TMPDIR` names another place, as for all programs.
fn keep_files_in_memory() {
    let has_room = || statvfs(MEMORY).is_ok_and(|fs| fs.f_bavail * fs.f_frsize >= MEMORY_MIN);
    static CHOICE: Once = Once::new();
    CHOICE.call_once(|| {
        if std::env::var_os("TMPDIR").is_none() && has_room() {
            tempfile::env::override_temp_dir(Path::new(MEMORY)).expect("this is the first call");
        }
    });
}

/// Path of the program under test: the one that the variable `NODESYNC` names, or else the one that
/// Cargo has built. The benches are a package of their own, and build it here, once.
///
/// # Panics
/// If it cannot be built.
pub fn binary() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| {
        let named = std::env::var_os("NODESYNC").map(PathBuf::from);
        named.or(option_env!("CARGO_BIN_EXE_nodesync").map(PathBuf::from)).unwrap_or_else(built)
    })
}

/// Builds the release program, and returns its path.
fn built() -> PathBuf {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["build", "--release", "--package", "nodesync"]);
    let status = cargo.current_dir(env!("CARGO_MANIFEST_DIR")).status().unwrap();
    assert!(status.success(), "nodesync cannot be built");
    PathBuf::from(env!("CARGO_TARGET_TMPDIR")).with_file_name("release/nodesync")
}

/// Lets Python keep its compiled modules, outside of the source. Otherwise each program would take
/// seconds to compile its libraries.
pub fn cache_python_modules(command: &mut Command) {
    command.env("PYTHONPYCACHEPREFIX", concat!(env!("CARGO_TARGET_TMPDIR"), "/python-cache"));
    command.env_remove("PYTHONDONTWRITEBYTECODE");
}

/// Reports that the running test, or a part of it, is skipped because this is missing.
///
/// # Panics
/// With `CI=true`, unless `.ci/allowed-skips` lists it.
#[track_caller]
pub fn skip(missing: &str) {
    // The harness hides the output of `eprintln!`, but not that of a child process.
    let mut script = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/.ci/skip"));
    script.args([std::thread::current().name().unwrap_or("a test"), missing]);
    assert!(script.status().unwrap().success(), "CI lacks {missing}");
}

/// True if `NODESYNC_LONG=1` selects the long version of a test.
pub fn long() -> bool {
    std::env::var("NODESYNC_LONG").is_ok_and(|value| value == "1")
}

/// True if `NODESYNC_TIERING=always` makes all nodes of the tests keep their values on disk.
pub fn is_forced_cold() -> bool {
    std::env::var("NODESYNC_TIERING").is_ok_and(|value| value == "always")
}

/// Free port of 127.0.0.1, reserved while the value lives.
///
/// A socket holds the port: it is bound and does not listen. A server that reuses addresses, as
/// ours does, can bind beside it and listen. The system gives the port to no other process, neither
/// as a free port nor as the source of a connection. A connection to it is refused while no server
/// listens.
#[derive(Debug)]
pub struct Port {
    /// Port number.
    pub number: u16,
    _hold: Socket,
}

impl Port {
    /// Reserves one port.
    pub fn take() -> Port {
        Port::bind(0).unwrap()
    }

    /// Reserves this port; for 0 the system chooses one.
    pub fn bind(number: u16) -> io::Result<Port> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        let address: std::net::SocketAddr = ([127, 0, 0, 1], number).into();
        socket.bind(&address.into())?;
        let number = socket.local_addr()?.as_socket().unwrap().port();
        Ok(Port { number, _hold: socket })
    }

    /// Reserves `count` ports that follow one another.
    pub fn take_row(count: u16) -> Vec<Port> {
        let mut row: Vec<Port> = Vec::new();
        while row.len() < usize::from(count) {
            let next = row.last().and_then(|last| Port::bind(last.number.checked_add(1)?).ok());
            match next {
                Some(port) => row.push(port),
                // Another process has the next port: begin elsewhere.
                None => row = vec![Port::take()],
            }
        }
        row
    }

    /// Reserves `count` ports, in ascending order.
    pub fn take_many(count: usize) -> Vec<Port> {
        let mut ports: Vec<Port> = (0..count).map(|_| Port::take()).collect();
        ports.sort_by_key(|port| port.number);
        ports
    }
}
