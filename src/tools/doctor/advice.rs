//! Findings: what a figure means for a cluster, and what to do about it.

use std::time::Duration;

use nodesync_base::types::size;
use nodesync_node::health::{Condition, ConditionKind, Severity};

use super::machine::Space;
use super::network::Visit;

/// A sync that takes longer in the median makes each strong write of one client slow.
const SYNC_MAX: Duration = Duration::from_millis(10);

/// Less free space than this is used up by a few snapshots and segments.
const FREE_MIN: u64 = 1 << 30;

/// Open files for the default number of clients, with those of the node itself.
const OPEN_FILES_MIN: u64 = 10_200;

/// A clock that moves by more within seconds was set.
const STEP_MAX: Duration = Duration::from_millis(20);

/// A larger difference between clocks comes near the limit for eventual writes
/// (`--max-clock-offset`, 500 ms).
const CLOCK_OFFSET_MAX: Duration = Duration::from_millis(100);

/// The defaults of `--heartbeat-interval` and `--election-timeout`.
const HEARTBEAT: Duration = Duration::from_millis(50);
const ELECTION: Duration = Duration::from_millis(300);

/// What was found about one subject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// False if something should be done.
    pub is_well: bool,
    /// True if that can wait. It leaves the exit code at 0.
    pub is_warning: bool,
    /// What it is about.
    pub subject: String,
    /// The figures, and what to do.
    pub text: String,
}

/// A finding, which names the remedy unless it is well.
pub fn finding(is_well: bool, subject: impl Into<String>, text: String, remedy: &str) -> Finding {
    let text = if is_well { text } else { format!("{text}: {remedy}") };
    Finding { is_well, is_warning: false, subject: subject.into(), text }
}

/// A condition of the cluster, unless the finding of its address or its group shows it.
pub fn condition(condition: &Condition) -> Option<Finding> {
    let subject = match condition.kind {
        ConditionKind::Unreachable => return None,
        _ if condition.is_group_outage() => return None,
        ConditionKind::TransactionsInDoubt => "transactions".into(),
        kind => kind.as_str().replace('_', " "),
    };
    let is_warning = condition.severity == Severity::Warning;
    Some(Finding { is_warning, ..finding(false, subject, condition.summary(), &condition.remedy) })
}

/// The syncs of the disk, sorted. There are none if the disk is too full to measure them.
pub fn disk(syncs: &[Duration]) -> Finding {
    if syncs.is_empty() {
        return finding(false, "disk sync", "not measured".into(), "the disk is full");
    }
    let text = format!("{} of {} syncs", spread(syncs), syncs.len());
    let remedy = "each strong write waits for a sync; a disk with a protected cache is faster";
    finding(at(syncs, 0.5) <= SYNC_MAX, "disk sync", text, remedy)
}

/// The space for data.
pub fn space(space: &Space) -> Finding {
    let text = format!("{} of {} are free", size(space.free), size(space.total));
    let subject = "disk space";
    match space.kind {
        Some("memory") => {
            finding(false, subject, text, "but it is in RAM, and empty after a reboot")
        }
        Some(_) => finding(
            false,
            subject,
            text,
            "but it is a network file system, and stalls with the network",
        ),
        None => finding(space.free >= FREE_MIN, subject, text, "a full disk stops strong writes"),
    }
}

/// The limit on open files.
pub fn open_files(limit: Option<u64>) -> Finding {
    let is_well = limit.is_none_or(|limit| limit >= OPEN_FILES_MIN);
    let text = limit.map_or("no limit".into(), |limit| format!("at most {limit}"));
    let remedy = "fewer than 10,000 clients fit; raise it (ulimit -n, LimitNOFILE)";
    finding(is_well, "open files", text, remedy)
}

/// The step that the wall clock has made during the measurements.
pub fn clock_step(step: Duration) -> Finding {
    let text = format!("moved by {} against the monotonic clock", milliseconds(step));
    let remedy = "it is being stepped; let it be slewed (chrony, ntpd)";
    finding(step <= STEP_MAX, "clock", text, remedy)
}

/// The way to a member, and its clock.
pub fn member(visit: &Visit) -> Vec<Finding> {
    let subject = format!("node {}", visit.address);
    let (_, network) = match &visit.found {
        Ok(found) => found,
        Err(error) => {
            return vec![finding(false, subject, error.to_string(), "nothing was measured")];
        }
    };
    let (offset, error) = network.clock_offset;
    let way = format!("{} round trip", spread(&network.round_trips));
    let clock = format!("its clock differs by {} (±{})", milliseconds(offset), milliseconds(error));
    let is_near = offset.saturating_sub(error) <= CLOCK_OFFSET_MAX;
    vec![
        finding(true, subject.clone(), way, ""),
        finding(is_near, subject, clock, "synchronize both, or eventual writes may be refused"),
    ]
}

/// Compares fixed time-outs with those that fit the measured times. An election needs a vote
/// from the other side and a sync there; ten times as much keeps a busy moment from beginning one.
///
/// With the 99th percentiles of round trip R and sync S, the heartbeat interval should be 5 R, and
/// the election timeout the longer of 6 intervals and 10 (R + S). Neither goes below its default.
pub fn time_outs(members: &[Visit], syncs: &[Duration]) -> Option<Finding> {
    let found: Vec<_> = members.iter().filter_map(|visit| visit.found.as_ref().ok()).collect();
    let slowest = found.iter().map(|(_, network)| at(&network.round_trips, 0.99)).max()?;
    let heartbeat = HEARTBEAT.max(rounded(5 * slowest));
    let election = ELECTION.max(6 * heartbeat).max(rounded(10 * (slowest + at(syncs, 0.99))));
    let flags = |heartbeat: u128, election: u128| {
        format!("--heartbeat-interval {heartbeat} --election-timeout {election}")
    };
    let (heartbeat, election) = (heartbeat.as_millis(), election.as_millis());
    // The timeouts of older programs, which lack this field, are fixed too.
    let fixed = found.iter().filter(|(report, _)| !report.is("raft_election_timeout_fixed", "no"));
    if fixed.clone().next().is_none() {
        let text = "they adapt, so leave --election-timeout unset".into();
        return Some(finding(true, "time-outs", text, ""));
    }
    let own = fixed.filter_map(|(report, _)| {
        let number = |name| report.number(name).map(u128::from);
        Some((number("raft_heartbeat_interval_ms")?, number("raft_election_timeout_ms")?))
    });
    let (own_heartbeat, own_election) = own.min()?;
    let is_well = own_election >= election;
    let remedy = format!("{} fits these times better", flags(heartbeat, election));
    Some(finding(is_well, "time-outs", flags(own_heartbeat, own_election), &remedy))
}

/// Rounds up to 10 ms.
fn rounded(time: Duration) -> Duration {
    Duration::from_millis(u64::try_from(time.as_millis()).unwrap_or(u64::MAX).div_ceil(10) * 10)
}

/// The time below which this part of sorted times lies.
fn at(times: &[Duration], part: f64) -> Duration {
    let place = (times.len().saturating_sub(1) as f64 * part).round() as usize;
    times.get(place).copied().unwrap_or_default()
}

fn spread(times: &[Duration]) -> String {
    format!(
        "median {}, 99 % within {}",
        milliseconds(at(times, 0.5)),
        milliseconds(at(times, 0.99))
    )
}

fn milliseconds(time: Duration) -> String {
    format!("{:.2} ms", time.as_secs_f64() * 1000.0)
}

#[cfg(test)]
mod tests {
    use nodesync_node::config::CallError;
    use nodesync_node::health::Report;

    use super::super::network::Network;
    use super::*;

    fn ms(times: &[u64]) -> Vec<Duration> {
        times.iter().map(|time| Duration::from_millis(*time)).collect()
    }

    fn visit(round_trip: u64, offset: u64) -> Visit {
        let report = "raft_heartbeat_interval_ms:50\nraft_election_timeout_ms:300\n";
        let network = Network {
            round_trips: ms(&[round_trip]),
            clock_offset: (Duration::from_millis(offset), Duration::from_millis(1)),
        };
        Visit { address: "h:1".into(), found: Ok((Report::parse(report), network)) }
    }

    #[test]
    fn slow_and_full_and_volatile_disks_need_care() {
        assert!(disk(&ms(&[1, 2, 90])).is_well);
        assert!(!disk(&ms(&[1, 20, 90])).is_well);
        let place = |free, kind| Space { free, total: 2 << 40, kind };
        assert!(space(&place(1 << 40, None)).is_well);
        assert!(!space(&place(1 << 20, None)).is_well);
        assert!(!space(&place(1 << 40, Some("memory"))).is_well);
        assert!(open_files(None).is_well && !open_files(Some(1024)).is_well);
        assert!(clock_step(Duration::ZERO).is_well && !clock_step(Duration::from_secs(1)).is_well);
    }

    #[test]
    fn time_outs_fit_the_way_between_members() {
        assert!(time_outs(&[visit(1, 0)], &ms(&[1])).unwrap().is_well);
        let far = time_outs(&[visit(1, 0), visit(80, 0)], &ms(&[5])).unwrap();
        let wanted = "--heartbeat-interval 400 --election-timeout 2400";
        assert!(!far.is_well && far.text.contains(wanted), "{}", far.text);
        let mut adaptive = visit(80, 0);
        adaptive.found.as_mut().unwrap().0 = Report::parse("raft_election_timeout_fixed:no");
        assert!(time_outs(&[adaptive], &ms(&[400])).unwrap().is_well);
        assert!(time_outs(&[], &ms(&[1])).is_none());
    }

    #[test]
    fn a_clock_that_differs_needs_care() {
        let is_well = |offset| member(&visit(1, offset)).iter().all(|finding| finding.is_well);
        assert!(is_well(101) && !is_well(200));
        let silent = Visit { address: "h:1".into(), found: Err(CallError::other("timed out")) };
        assert!(!member(&silent)[0].is_well);
    }
}
