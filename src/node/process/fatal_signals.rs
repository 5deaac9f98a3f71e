//! Delays the end of a leader whose interpreter crashes in the script of another node.
//!
//! A follower runs its delegated scripts itself once its leader has died. A fatal script would so
//! end two nodes, which may be a majority. The handler therefore holds the crashed thread until the
//! heartbeat's thread has refused those scripts. Any other crash ends the process as before.

#![allow(unsafe_code)]

use std::cell::Cell;
use std::ffi::c_int;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::Duration;

use nix::sys::signal::Signal::{SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGSEGV, SIGTRAP};
use nix::sys::signal::{SaFlags, SigAction, SigHandler, SigSet, Signal, raise, sigaction};

/// The time that a refusal gets to leave the process.
const PAUSE: Duration = Duration::from_millis(100);

/// The handler waits for a heartbeat for at most this many pauses. It may hold a lock.
const PAUSES_MAX: u32 = 20;

/// The actions that the handler has replaced. One of them reports an overflow of the stack.
static FORMER: OnceLock<Vec<(Signal, SigAction)>> = OnceLock::new();
static HAS_CRASHED: AtomicBool = AtomicBool::new(false);
static IS_REPORTED: AtomicBool = AtomicBool::new(false);

thread_local! {
    static IS_IN_DELEGATED_RUN: Cell<bool> = const { Cell::new(false) };
}

/// Installs the handler, once for the process.
pub fn install() {
    // On the alternate stack, because the cause may be an overflow of the thread's own.
    let flags = SaFlags::SA_ONSTACK | SaFlags::SA_RESETHAND;
    let action = SigAction::new(SigHandler::Handler(handle), flags, SigSet::empty());
    let replace = |signal| {
        // SAFETY: the handler uses only atomics, a constant thread-local, and system calls.
        (signal, unsafe { sigaction(signal, &action) }.expect("these signals can be caught"))
    };
    FORMER
        .get_or_init(|| [SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGSEGV, SIGTRAP].map(replace).to_vec());
}

/// Notes whether this thread runs the scripts of another node.
pub(in crate::node) fn set_delegated_run(is_running: bool) {
    IS_IN_DELEGATED_RUN.set(is_running);
}

/// Calls `refuse` if such a run has crashed. The process ends soon afterwards.
pub(in crate::node) fn report_crash(refuse: impl FnOnce()) {
    if HAS_CRASHED.load(Ordering::Acquire) {
        refuse();
        if !IS_REPORTED.swap(true, Ordering::AcqRel) {
            log::error!(target: "FAILURE", "fatal: the interpreter crashed in a delegated script");
        }
    }
}

extern "C" fn handle(number: c_int) {
    for (signal, former) in FORMER.get().into_iter().flatten() {
        // SAFETY: the process had this action before.
        let _ = unsafe { sigaction(*signal, former) };
    }
    if IS_IN_DELEGATED_RUN.get() {
        HAS_CRASHED.store(true, Ordering::Release);
        for _ in (0..PAUSES_MAX).take_while(|_| !IS_REPORTED.load(Ordering::Acquire)) {
            sleep(PAUSE);
        }
        sleep(PAUSE);
        std::process::abort();
    }
    // A faulty access repeats after the return, and the former action needs its address.
    if let Ok(signal) = Signal::try_from(number)
        && !matches!(signal, SIGSEGV | SIGBUS)
    {
        let _ = raise(signal);
    }
}
