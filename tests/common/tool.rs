//! The program's tools, run as processes.

use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use super::{binary, eventually};

/// Command `nodesync` with these blank-separated words; its output is captured.
pub fn command(line: &str) -> Command {
    let mut command = Command::new(binary());
    command.args(line.split_whitespace()).stdin(Stdio::null());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command.env("TMPDIR", tempfile::env::temp_dir());
    command
}

/// The longest time that a test waits for the end of a program.
const PROGRAM_MAX: Duration = Duration::from_secs(300);

/// Runs `nodesync` with these words to its end; returns the same as [`result_of`].
#[track_caller]
pub fn run(line: &str) -> (Option<i32>, String, String) {
    result_of(output_of(command(line).spawn().unwrap()))
}

/// Exit code, standard output and standard error of a tool that has ended.
pub fn result_of(output: Output) -> (Option<i32>, String, String) {
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code(), text(output.stdout), text(output.stderr))
}

/// What a program has written, once it has ended.
///
/// # Panics
/// If it does not end, after it was killed.
#[track_caller]
pub fn output_of(child: Child) -> Output {
    let pid = Pid::from_child(&child);
    let (sender, ended) = mpsc::channel();
    std::thread::spawn(move || sender.send(child.wait_with_output()));
    let Ok(output) = ended.recv_timeout(PROGRAM_MAX) else {
        let _ = kill_process(pid, Signal::KILL);
        panic!("process {} has not ended within {PROGRAM_MAX:?}", pid.as_raw_nonzero());
    };
    output.unwrap()
}

/// Waits for the end of a program whose output the test reads itself.
#[track_caller]
pub fn wait(child: &mut Child) -> ExitStatus {
    eventually("the program ends", PROGRAM_MAX, || child.try_wait().unwrap())
}

/// The same program with its arguments under `ulimit`, whose `option` gets `megabytes`.
pub fn limited(plain: &Command, option: &str, megabytes: u64) -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("ulimit {option} {} && exec \"$0\" \"$@\"", megabytes << 10)]);
    shell.arg(plain.get_program()).args(plain.get_args());
    shell
}
