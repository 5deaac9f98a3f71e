//! Standard output and standard error of the program, which may be closed or full.
//!
//! The macros of `std` panic when a write fails, so `nodesync recover … | head -1` would end in the
//! middle of its work. In `admin` and `tools` the macros of this module take their place.
//!
//! | failure of a write | effect |
//! |---|---|
//! | any, on standard error | none |
//! | a closed pipe on standard output | none: its reader has seen enough of the report |
//! | another one there, such as a full disk | the work goes on, and [`exit_code`] reports it |
//!
//! An export or a backup is no report. It is whole or has failed, so it has a writer of its own.

use std::fmt::{Arguments, Display};
use std::io::{self, ErrorKind, Write};
use std::sync::OnceLock;

/// The first error that has cost a part of standard output.
static LOSS: OnceLock<io::Error> = OnceLock::new();

macro_rules! print {
    ($($text:tt)*) => {{ $crate::stdio::print(format!($($text)*)); }};
}

macro_rules! println {
    () => { print!("\n") };
    ($($text:tt)*) => { print!("{}\n", format_args!($($text)*)) };
}

macro_rules! eprint {
    ($($text:tt)*) => { $crate::stdio::print_to_stderr(format_args!($($text)*)) };
}

macro_rules! eprintln {
    () => { eprint!("\n") };
    ($($text:tt)*) => { eprint!("{}\n", format_args!($($text)*)) };
}

/// Writes to standard output at once. False if that has failed, so that a live view can end.
pub fn print(text: impl AsRef<[u8]>) -> bool {
    let mut out = io::stdout().lock();
    let Err(error) = out.write_all(text.as_ref()).and_then(|()| out.flush()) else { return true };
    if error.kind() != ErrorKind::BrokenPipe {
        let _ = LOSS.set(error);
    }
    false
}

/// Writes to standard error. There is no place left to report a failure.
pub(crate) fn print_to_stderr(text: Arguments<'_>) {
    let _ = io::stderr().write_fmt(text);
}

/// Writes a line to standard error, after the name of the program.
pub fn complain(text: impl Display) {
    print_to_stderr(format_args!("nodesync: {text}\n"));
}

/// The exit code of a command that has ended with `code`. Without its output it is no success.
pub fn exit_code(code: u8) -> u8 {
    let Some(error) = LOSS.get() else { return code };
    complain(format_args!("standard output is incomplete: {error}"));
    if code == 0 { 74 } else { code }
}
