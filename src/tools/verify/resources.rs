//! `--resources`: the memory, disk space, threads and descriptors of the nodes stay level.
//!
//! The first quarter of the load is a warm-up. The *level* of a resource in the last quarter is
//! compared with that in the second one. A level is the highest median of any node: a median
//! ignores the peak of a snapshot or a catch-up, and leadership and slots move between the nodes.

use std::fmt::{self, Display, Formatter};
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nodesync_base::platform::processes;
use nodesync_base::types::size;
use nodesync_client::{Connection, Options, Reply};

use crate::tools::verify::ending;
use crate::tools::verify::workload::Board;

const INTERVAL: Duration = Duration::from_secs(1);
/// A paused node must not hold up the samples of the others.
const TIMEOUT: Duration = Duration::from_millis(300);
/// The fewest samples of a node in a quarter that give a median.
const SAMPLES_MIN: usize = 3;
/// The keys of a run pile up. Each of their bytes may take this many in memory and on disk.
const BYTES_PER_DATA_BYTE: u64 = 3;

struct Resource {
    name: &'static str,
    is_in_bytes: bool,
    /// The level may rise by a quarter, and by this much more.
    slack: u64,
}

const RESOURCES: [Resource; 4] = [
    Resource { name: "memory", is_in_bytes: true, slack: 16 << 20 },
    Resource { name: "disk", is_in_bytes: true, slack: 16 << 20 },
    Resource { name: "threads", is_in_bytes: false, slack: 4 },
    Resource { name: "descriptors", is_in_bytes: false, slack: 16 },
];

impl Resource {
    fn show(&self, amount: u64) -> String {
        if self.is_in_bytes { size(amount) } else { amount.to_string() }
    }
}

/// One node at one moment.
struct Sample {
    at: Duration,
    /// In the order of [`RESOURCES`].
    used: [u64; 4],
    data_bytes: u64,
    uptime_seconds: u64,
}

/// Samples the nodes with these directories until the board says stop. `None` if the samples are
/// too few for a judgement.
pub fn measure(board: &Board, dirs: &[PathBuf]) -> Option<Usage> {
    let began = Instant::now();
    let mut nodes: Vec<Vec<Sample>> = dirs.iter().map(|_| Vec::new()).collect();
    while !board.stopped() {
        for (node, samples) in nodes.iter_mut().enumerate() {
            samples.extend(sample(board, node, &dirs[node], began.elapsed()));
        }
        std::thread::sleep(INTERVAL);
    }
    Usage::of(&nodes, began.elapsed())
}

fn sample(board: &Board, node: usize, dir: &Path, at: Duration) -> Option<Sample> {
    let options = Options { timeout: TIMEOUT, ..board.options.clone() };
    let mut client = Connection::connect(&board.addresses[node], &options).ok()?;
    let Reply::Bulk(info) = client.call(&["INFO"]).ok()? else { return None };
    let info = String::from_utf8_lossy(&info);
    let number = |name: &str| ending::field_of(&info, name)?.parse::<u64>().ok();
    let id = number("process_id")? as u32;
    let (threads, descriptors) = (processes::thread_count(id), processes::open_files(id).len());
    Some(Sample {
        at,
        used: [number("used_memory_rss")?, file_bytes(dir), threads as u64, descriptors as u64],
        data_bytes: number("used_memory_dataset")? + number("cold_bytes")?,
        uptime_seconds: number("uptime_in_seconds")?,
    })
}

/// The node's own count would miss a file that it has forgotten.
fn file_bytes(dir: &Path) -> u64 {
    let bytes = |entry: fs::DirEntry| {
        let metadata = entry.metadata().ok()?;
        Some(if metadata.is_dir() { file_bytes(&entry.path()) } else { metadata.len() })
    };
    fs::read_dir(dir).into_iter().flatten().flatten().filter_map(bytes).sum()
}

fn level(nodes: &[Vec<Sample>], span: Range<Duration>, of: &dyn Fn(&Sample) -> u64) -> Option<u64> {
    let medians = nodes.iter().filter_map(|samples| {
        let mut amounts: Vec<u64> =
            samples.iter().filter(|sample| span.contains(&sample.at)).map(of).collect();
        amounts.sort_unstable();
        (amounts.len() >= SAMPLES_MIN).then(|| amounts[amounts.len() / 2])
    });
    medians.max()
}

/// The course of one resource.
#[derive(Debug)]
struct Trend {
    early: u64,
    late: u64,
    allowed: u64,
    peak: u64,
}

/// The resources of a whole run.
#[derive(Debug)]
pub struct Usage {
    /// In the order of [`RESOURCES`].
    trends: Vec<Trend>,
    longest_uptime_seconds: u64,
}

impl Usage {
    fn of(nodes: &[Vec<Sample>], time: Duration) -> Option<Usage> {
        let levels = |of: &dyn Fn(&Sample) -> u64| {
            level(nodes, time / 4..time / 2, of).zip(level(nodes, time * 3 / 4..time, of))
        };
        let (early_data, late_data) = levels(&|sample| sample.data_bytes)?;
        let for_data = BYTES_PER_DATA_BYTE * late_data.saturating_sub(early_data);
        let mut trends = Vec::new();
        for (at, resource) in RESOURCES.iter().enumerate() {
            let (early, late) = levels(&|sample| sample.used[at])?;
            let slack = resource.slack + if resource.is_in_bytes { for_data } else { 0 };
            let peak = nodes.iter().flatten().map(|sample| sample.used[at]).max()?;
            trends.push(Trend { early, late, allowed: early + early / 4 + slack, peak });
        }
        let longest_uptime_seconds = nodes.iter().flatten().map(|it| it.uptime_seconds).max()?;
        Some(Usage { trends, longest_uptime_seconds })
    }

    /// A finding for each resource that has not stayed level.
    pub fn violations(&self) -> Vec<String> {
        let grown = RESOURCES.iter().zip(&self.trends).filter(|(_, it)| it.late > it.allowed);
        let describe = |(resource, trend): (&Resource, &Trend)| {
            let [early, late] = [trend.early, trend.late].map(|amount| resource.show(amount));
            format!("{} did not stay level: from {early} to {late}", resource.name)
        };
        grown.map(describe).collect()
    }
}

impl Display for Usage {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        writeln!(f, "\nfullest node  2nd quarter  4th quarter      allowed         peak")?;
        for (resource, trend) in RESOURCES.iter().zip(&self.trends) {
            write!(f, "{:<12}", resource.name)?;
            if trend.peak == 0 {
                writeln!(f, "  not measured on this system")?;
                continue;
            }
            for amount in [trend.early, trend.late, trend.allowed, trend.peak] {
                write!(f, "{:>13}", resource.show(amount))?;
            }
            writeln!(f)?;
        }
        let seconds = self.longest_uptime_seconds;
        writeln!(f, "longest uptime {seconds:>8} s   a restart hides all leaks but those on disk")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEADY: [u64; 4] = [60 << 20, 20 << 20, 30, 50];

    /// The findings of 100 seconds in which only one of two nodes changes.
    fn findings(change: &dyn Fn(u64, &mut Sample)) -> Vec<String> {
        let steady = |second| Sample {
            at: Duration::from_secs(second),
            used: STEADY,
            data_bytes: 0,
            uptime_seconds: second,
        };
        let mut nodes = [(); 2].map(|()| (0..100).map(steady).collect::<Vec<_>>());
        nodes[1].iter_mut().for_each(|sample| change(sample.uptime_seconds, sample));
        Usage::of(&nodes, Duration::from_secs(100)).unwrap().violations()
    }

    #[test]
    fn a_leak_of_each_resource_at_one_node_is_a_finding() {
        for (at, resource) in RESOURCES.iter().enumerate() {
            let found = findings(&|second, sample| sample.used[at] += second * STEADY[at] / 30);
            assert!(found.len() == 1 && found[0].starts_with(resource.name), "{found:?}");
        }
    }

    #[test]
    fn a_warm_up_a_peak_and_more_data_are_no_leaks() {
        assert!(findings(&|second, sample| sample.used[2] += second.min(25)).is_empty());
        assert!(findings(&|second, sample| sample.used[3] += second / 95 * 1000).is_empty());
        let found = findings(&|second, sample| {
            sample.data_bytes = second << 20;
            sample.used[1] += second << 21;
        });
        assert!(found.is_empty(), "{found:?}");
        assert!(Usage::of(&[Vec::new()], Duration::from_secs(1)).is_none());
    }
}
