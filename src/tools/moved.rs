//! `nodesync member confirm-move`: tells the members of all groups that their cluster has moved,
//! and is no copy. They then continue its archive and its scheduled backups.

use std::thread;
use std::time::{Duration, Instant};

use nodesync_client::{Connection, Options};
use nodesync_node::config::CallError;
use nodesync_node::health::Report;
use nodesync_persistence::archive::upload::MoveStatus;

use super::exit::{IO, ToolError, VIOLATION};
use super::status::{Answer, ask_all_groups, without_foreign_nodes};

/// The time in which members that have just started find each other, and decide.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// The time between two questions for it.
const PAUSE: Duration = Duration::from_millis(200);

/// Confirms the move, and returns the text for a success.
pub fn confirm(address: &str, options: &Options) -> Result<String, ToolError> {
    let ask = || without_foreign_nodes(&ask_all_groups(&[address.into()], options, &[]));
    if let [(address, Err(error))] = &ask()[..] {
        return Err((IO, format!("{address}: {error}")));
    }
    // A member may still be known by its old address.
    let is_decided =
        |(_, answer): &Answer| answer.as_ref().is_ok_and(|it| !has(it, MoveStatus::Unknown));
    let answers = await_all(&ask, &is_decided);
    // The backups have no such proof of a copy, so confirm nothing.
    if let Some((address, report)) = with_status(&answers, MoveStatus::Diverged).next() {
        return Err((VIOLATION, format!("{address}: {}", report.text("archive_error"))));
    }
    let mut done = String::new();
    for (address, _) in with_status(&answers, MoveStatus::Unconfirmed) {
        let failed = |error| (IO, format!("{address}: {}", CallError::from(error)));
        let mut node = Connection::connect(address, options).map_err(failed)?;
        if let Some(text) = node.call(&["MEMBER", "CONFIRMMOVE"]).map_err(failed)?.error() {
            return Err((VIOLATION, format!("{address}: {}", CallError::refusal(text))));
        }
        done += &format!("{address} has moved\n");
    }
    let has_acted =
        |(_, answer): &Answer| !answer.as_ref().is_ok_and(|it| has(it, MoveStatus::Unconfirmed));
    let rest: Vec<_> = await_all(&ask, &has_acted).iter().filter_map(hindrance).collect();
    if let Some(code) = rest.iter().map(|(code, _)| *code).max() {
        let lines: Vec<_> = rest.into_iter().map(|(_, text)| text).collect();
        return Err((code, format!("{done}Repeat this command for:\n  {}", lines.join("\n  "))));
    }
    if done.is_empty() {
        return Ok("No member waits for the confirmation of a move\n".into());
    }
    Ok(done + "The cluster continues its archive and its backups\n")
}

/// True if the member's archive or its backups have this status.
fn has(report: &Report, status: MoveStatus) -> bool {
    report.is("archive_move", status.as_str()) || report.is("backup_move", status.as_str())
}

fn with_status(answers: &[Answer], status: MoveStatus) -> impl Iterator<Item = (&str, &Report)> {
    let reports = answers.iter().filter_map(|(at, it)| Some((at.as_str(), it.as_ref().ok()?)));
    reports.filter(move |(_, report)| has(report, status))
}

/// The answers once all are ready, or after [`WAIT_MAX`].
fn await_all(ask: &dyn Fn() -> Vec<Answer>, is_ready: &dyn Fn(&Answer) -> bool) -> Vec<Answer> {
    let begun = Instant::now();
    loop {
        let answers = ask();
        if answers.iter().all(is_ready) || begun.elapsed() > WAIT_MAX {
            return answers;
        }
        thread::sleep(PAUSE);
    }
}

/// The reason why a member may not continue its archive or its backups yet.
fn hindrance((address, answer): &Answer) -> Option<ToolError> {
    let report = match answer {
        Ok(report) => report,
        Err(error) => return Some((IO, format!("{address}: {error}"))),
    };
    let open = [MoveStatus::Unknown, MoveStatus::Unconfirmed, MoveStatus::Diverged];
    let errors = [report.text("archive_error"), report.text("backup_error")];
    let reason = errors.into_iter().find(|it| !it.is_empty()).unwrap_or("see `nodesync status`");
    // Release 0.4.0 lacks that field, and its error names its own remedy.
    let is_older = report.is("archive_status", "err") && report.is("archive_move", "-");
    (is_older || open.iter().any(|it| has(report, *it)))
        .then(|| (VIOLATION, format!("{address}: {reason}")))
}
