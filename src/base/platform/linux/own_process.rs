//! This process and its threads.

use std::ffi::CString;
use std::fs::read_to_string;
use std::io;
use std::num::NonZeroU64;
use std::path::PathBuf;

use nix::sys::signal::Signal;
use rustix::param::{clock_ticks_per_second, page_size};

/// The resident memory in bytes. 0 if the system does not report it.
pub fn resident_bytes() -> u64 {
    statm_bytes(1)
}

/// The addresses of data and stacks in bytes. 0 if the system does not report them.
pub fn data_bytes() -> u64 {
    statm_bytes(5)
}

/// A field of proc_pid_statm(5), counted from 0.
fn statm_bytes(field: usize) -> u64 {
    let statm = read_to_string("/proc/self/statm").unwrap_or_default();
    let pages = statm.split(' ').nth(field).and_then(|pages| pages.parse::<u64>().ok());
    pages.unwrap_or(0) * page_size() as u64
}

/// The processor time in user and in system mode, in seconds. 0 if the system does not report it.
pub fn processor_seconds() -> (f64, f64) {
    let stat = read_to_string("/proc/self/stat").unwrap_or_default();
    // Skip the second field, the program's name, which may contain blanks and parentheses.
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    let mut ticks = fields.skip(11).map(|field| field.parse::<f64>().unwrap_or(0.0));
    let mut seconds = || ticks.next().unwrap_or(0.0) / clock_ticks_per_second() as f64;
    (seconds(), seconds())
}

/// True if this process was started with the signal ignored.
pub fn is_ignored(signal: Signal) -> bool {
    let status = read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask >> (signal as i32 - 1) & 1 == 1)
}

/// The running program, even after an upgrade has replaced its file.
pub fn program() -> io::Result<PathBuf> {
    Ok("/proc/self/exe".into())
}

/// Makes this process the first victim of the OOM killer, if the system allows that.
pub fn volunteer_for_oom_killer() {
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
}

/// Renames the calling thread in the system's list.
pub fn set_thread_name(name: &str) {
    if let Ok(name) = CString::new(name) {
        let _ = rustix::thread::set_name(&name);
    }
}

/// Makes the timers of the calling thread exact. By default they may be 50 µs late.
pub fn remove_timer_slack() {
    let _ = rustix::thread::set_current_timer_slack(NonZeroU64::new(1));
}
