//! The command `nodesync`: runs one node until a signal stops it, or one of the tools.
//!
//! Exit codes: 0 clean; 1 failed; 2 usage; 65 data refused; 74 I/O; 77 removed from the cluster;
//! 78 configuration.

#![warn(clippy::unwrap_used)]

mod command_line;

use std::os::unix::process::CommandExt;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use anstream::{AutoStream, ColorChoice};
use command_line::{Command, Wish};
use mimalloc::MiMalloc;
use nix::sys::signal::{SigSet, Signal};
use nodesync::admin::{checked_config, preload};
#[cfg(debug_assertions)]
use nodesync::allocations::CountingAllocator;
use nodesync::config::{
    KEPT_SETTINGS, NodeArgs, STANDARD_INPUT, Switch, is_redis_server, standard_input,
    unknown_variables,
};
use nodesync::node::daemon::{self, PidFile};
use nodesync::node::{Fatal, Log, LogStyle, Node, Stop, address_limit, heap, serve_if_interpreter};
use nodesync::platform::own_process::is_ignored;
use nodesync::stdio::{self, complain};

// mimalloc keeps blocks of one size together, so a look-up touches fewer pages, and it gives the
// pages of a compacted log back. Beside glibc's allocator a push or a pop costs a leader a fifth to
// a third less time, and small keys take a quarter less memory. Huge pages are off: they saved some
// 5 % of the time, and took 30 to 60 % more memory. Its price is some 90 KB for each thread.
#[cfg(not(debug_assertions))]
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

#[cfg(debug_assertions)]
#[global_allocator]
static ALLOCATOR: CountingAllocator<MiMalloc> = CountingAllocator(MiMalloc);

/// The number of signals that have asked the node to stop.
static SIGNALS: AtomicU32 = AtomicU32::new(0);

fn main() -> ExitCode {
    if serve_if_interpreter() {
        return ExitCode::SUCCESS;
    }
    restart_if_addresses_are_limited();
    heap::prepare();
    let (args, warnings) = match command_line::read(std::env::args_os().collect()) {
        Ok(Wish::Node(args, warnings)) => (*args, warnings),
        Ok(Wish::Command(command)) => {
            return ExitCode::from(stdio::exit_code(run_command(*command)));
        }
        Err(error) => {
            complain(error);
            return ExitCode::from(78);
        }
    };
    if args.process.daemonizes() && !daemon::is_child() {
        return ExitCode::from(daemon::spawn(own_command()).unwrap_or_else(|error| {
            complain(format_args!("cannot start in the background: {error}"));
            74
        }));
    }
    if let Err(error) = keep_ignored_signals() {
        complain(format_args!("cannot block signals: {error}"));
        return ExitCode::from(74);
    }
    let has_colours = args.process.logfile().is_none()
        && AutoStream::choice(&std::io::stderr()) != ColorChoice::Never;
    let style = LogStyle {
        format: args.log_format,
        has_date: args.log_date == Switch::Yes,
        has_colours,
        node: args.id.unwrap_or(args.place.port.into()),
    };
    let log = match Log::start(args.parameters.log_level().unwrap_or(args.log_level), style) {
        Ok(log) => log,
        Err(error) => {
            complain(format_args!("cannot start a thread: {error}"));
            return ExitCode::from(74);
        }
    };
    let stop = Arc::new(Stop::restartable());
    stop.settings.inherit(&std::env::var(KEPT_SETTINGS).unwrap_or_default());
    match run(args, &warnings, &log, Arc::clone(&stop)) {
        Ok(()) => {
            log.end(None);
            ExitCode::SUCCESS
        }
        Err(fatal) if stop.wants_restart() => {
            log.end(None);
            if SIGNALS.load(Ordering::Relaxed) > 0 {
                return ExitCode::SUCCESS;
            }
            let error = restart(&[(KEPT_SETTINGS, stop.settings.encode().as_str())]);
            complain(format_args!("cannot restart: {error}"));
            ExitCode::from(fatal.exit_code())
        }
        Err(fatal) => {
            log.end(Some(&format!("nodesync: {fatal}")));
            ExitCode::from(fatal.exit_code())
        }
    }
}

/// Under `ulimit -v` or `-d`, replaces this process by one whose allocators reserve few addresses.
///
/// mimalloc reserves 1 GB at its first call, before `main`. The C library reserves 64 MB for each
/// thread, up to eight times for each core. Variables change both, and are read when a program
/// starts.
fn restart_if_addresses_are_limited() {
    // Only this variable tells that the restart is done: the C library drops its own if the program
    // has capabilities.
    const RESERVE: &str = "MIMALLOC_ARENA_RESERVE";
    if address_limit().is_none() || std::env::var_os(RESERVE).is_some() {
        return;
    }
    // `ulimit -d` counts only writable addresses. An empty arena must not take the last of them:
    // no thread could start any more, not even for a peer.
    let commit_on_use = ("MIMALLOC_ARENA_EAGER_COMMIT", "0");
    let reserve = heap::arena_reserve();
    let error = restart(&[(RESERVE, &reserve), commit_on_use, ("MALLOC_ARENA_MAX", "1")]);
    complain(format_args!("cannot restart with smaller reservations of addresses: {error}"));
}

/// Replaces this process by the same command with further variables. Returns only if that fails.
fn restart(variables: &[(&str, &str)]) -> std::io::Error {
    own_command().envs(variables.iter().copied()).exec()
}

/// The command that has started this process.
fn own_command() -> std::process::Command {
    let mut words = std::env::args_os();
    let name = words.next().unwrap_or_default();
    // After an upgrade has replaced the file, Linux reports a path that ends in " (deleted)".
    let own_file = std::env::current_exe().ok().filter(|path| path.exists());
    let mut command = std::process::Command::new(own_file.unwrap_or_else(|| name.clone().into()));
    command.arg0(name).args(words).envs(standard_input().map(|text| (STANDARD_INPUT, text)));
    command
}

/// Runs another command than a node; its exit code.
fn run_command(command: Command) -> u8 {
    // Under `nohup`, `import --follow` and the cluster of `nodesync up` outlive their terminal.
    if is_ignored(Signal::SIGHUP) {
        let _ = SigSet::from(Signal::SIGHUP).thread_block();
    }
    match command {
        Command::Admin(command) => command.run(),
        #[cfg(feature = "console")]
        Command::Tool(tool) => tool.run(),
        #[cfg(feature = "tools")]
        Command::Completions { shell } => {
            command_line::print_completions(shell);
            0
        }
        #[cfg(feature = "tools")]
        Command::Man { dir } => match command_line::write_manual(&dir) {
            Ok(()) => 0,
            Err(error) => {
                complain(format_args!("{}: {error}", dir.display()));
                74
            }
        },
    }
}

/// Blocks the signals that must not stop the node, in this thread and so in all threads that it
/// starts. The handler of `ctrlc` takes SIGINT, SIGTERM and SIGHUP, and cannot tell them apart; a
/// signal that is blocked never reaches it.
///
/// SIGHUP is ignored, as by Redis: there is nothing to reload, and a node outlives its terminal.
/// SIGINT is ignored if whoever started this process ignores it, as a shell does for the background
/// of a script.
fn keep_ignored_signals() -> nix::Result<()> {
    let mut blocked = SigSet::empty();
    blocked.add(Signal::SIGHUP);
    if is_ignored(Signal::SIGINT) {
        blocked.add(Signal::SIGINT);
    }
    blocked.thread_block()
}

fn run(args: NodeArgs, warnings: &[String], log: &Log, stop: Arc<Stop>) -> Result<(), Fatal> {
    if let Some(file) = args.process.logfile() {
        let failed = |error| Fatal::Config(format!("--logfile {}: {error}", file.display()));
        log.redirect(file).map_err(failed)?;
    }
    for sentence in warnings.iter().chain(&unknown_variables(std::env::vars_os())) {
        log::warn!(target: "NodeSync", "{sentence}");
    }
    let (mut config, files) = checked_config(args).map_err(Fatal::Config)?;
    for sentence in config.warnings() {
        log::warn!(target: "NodeSync", "{sentence}");
    }
    // The port comes first. A Redis that still has it would outdate its files after the load, and
    // needs its pidfile.
    let listener = Node::listen(&config)?;
    let _pid_file = config.process.pidfile().and_then(PidFile::write);
    preload(&mut config)?;
    // Before the node takes its first write: from then on a signal must stop it in an orderly way.
    let stop_of_signal = Arc::clone(&stop);
    ctrlc::set_handler(move || {
        // The second signal ends the process without an orderly stop.
        if SIGNALS.fetch_add(1, Ordering::Relaxed) > 0 {
            std::process::exit(1);
        }
        log::info!(target: "NodeSync", routine = true; "Stopping (a second signal stops at once)");
        stop_of_signal.ask();
    })
    .map_err(|error| Fatal::Io(format!("cannot handle signals: {error}")))?;
    let node = Node::start_with(listener, config, files, stop)?;
    let is_redis = std::env::args_os().next().is_some_and(|program| is_redis_server(&program));
    if is_redis && node.wait_until_loaded() {
        // Test fixtures wait for these words on standard output.
        stdio::print("Ready to accept connections\n");
    }
    if daemon::is_child() && node.wait_until_loaded() {
        daemon::detach();
    }
    node.run_until_stopped()
}
