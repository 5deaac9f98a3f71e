//! A request to another Raft group (a *call*) is sent to one member after the other while they are
//! silent. Each transmission is a *copy*. After the last member the first has its turn again, and a
//! second copy would double its work if it is merely slow.
//!
//! So the caller *probes* silent members, and each reports the copies that it still executes. This
//! file keeps the latest reports, so that a member gets no second copy while it may execute the
//! first. It also limits the rate of probes: one probe covers all calls to its member.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use nodesync_base::clock::Now;

/// The least time between two probes of one member.
const PROBE_INTERVAL: Duration = Duration::from_millis(50);

/// The latest report of each probed member, by its address.
///
/// Probes and copies take their numbers from one counter, and share a link. So a report covers
/// exactly the copies with a lower number than its probe.
#[derive(Debug, Default)]
pub(crate) struct ProgressReports(BTreeMap<String, ProgressReport>);

#[derive(Debug, Default)]
struct ProgressReport {
    next_probe_at: Now,
    /// The number of the latest answered probe.
    probe: u64,
    executing: BTreeSet<u64>,
}

impl ProgressReports {
    /// True if a probe may go to this member now. The caller must then send the probe.
    pub fn begin_probe(&mut self, now: Now, address: &str) -> bool {
        let report = self.0.entry(address.to_owned()).or_default();
        let is_due = now >= report.next_probe_at;
        if is_due {
            report.next_probe_at = now + PROBE_INTERVAL;
        }
        is_due
    }

    /// Takes the answer to the probe with this number.
    pub fn take(&mut self, address: &str, probe: u64, executing: &[u64]) {
        if let Some(report) = self.0.get_mut(address).filter(|report| report.probe < probe) {
            report.probe = probe;
            report.executing = executing.iter().copied().collect();
        }
    }

    /// True unless the member has reported that it does not execute this copy.
    pub fn may_execute(&self, address: &str, copy: u64) -> bool {
        self.0
            .get(address)
            .is_none_or(|report| report.probe < copy || report.executing.contains(&copy))
    }

    /// Forgets a member whose link has ended.
    pub fn forget(&mut self, address: &str) {
        self.0.remove(address);
    }
}
