//! This process and its threads.

use std::io;
use std::path::PathBuf;

use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::signal::Signal;
use nix::sys::time::{TimeVal, TimeValLike};
use sysinfo::{Pid, Process, ProcessRefreshKind, ProcessesToUpdate, System};

/// The resident memory in bytes.
pub fn resident_bytes() -> u64 {
    let memory = ProcessRefreshKind::nothing().with_memory();
    inspect(std::process::id(), memory, Process::memory).unwrap_or(0)
}

/// The resident memory: the virtual size of a process on macOS says nothing about its data.
pub fn data_bytes() -> u64 {
    resident_bytes()
}

/// The times of getrusage(2).
pub fn processor_seconds() -> (f64, f64) {
    let Ok(usage) = getrusage(UsageWho::RUSAGE_SELF) else { return (0.0, 0.0) };
    let seconds = |time: TimeVal| time.num_microseconds() as f64 / 1e6;
    (seconds(usage.user_time()), seconds(usage.system_time()))
}

/// Always false: only unsafe code could ask.
pub fn is_ignored(_signal: Signal) -> bool {
    false
}

/// The file from which this process was started.
pub fn program() -> io::Result<PathBuf> {
    std::env::current_exe()
}

/// Does nothing: only Linux lets a process choose.
pub fn volunteer_for_oom_killer() {}

/// A thread keeps the name that it was started with.
pub fn set_thread_name(_name: &str) {}

/// Leaves the timers as they are.
pub fn remove_timer_slack() {}

/// Loads some facts about a process, and reads them. `None` if there is no such process.
pub(super) fn inspect<T>(
    id: u32,
    facts: ProcessRefreshKind,
    read: impl FnOnce(&Process) -> T,
) -> Option<T> {
    let (mut system, id) = (System::new().ok()?, Pid::from_u32(id));
    system.refresh_processes_specifics(ProcessesToUpdate::Some(&[id]), true, facts.without_tasks());
    system.process(id).map(read)
}
