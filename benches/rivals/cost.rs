//! Processor time, as Linux counts it in /proc. On a shared machine it is steadier than throughput,
//! and it says what a server would do on a machine of its own.

use std::{array, fs};

use crate::processes::Process;

/// A part of a NodeSync leader's time. The loops that serve clients have two: the kernel's part is
/// that of the sockets.
#[derive(Clone, Copy)]
pub enum Part {
    Sockets,
    Sessions,
    Scripts,
    Log,
    ToPeers,
    FromPeers,
    Apply,
    Others,
}

/// The number of parts.
const PARTS: usize = Part::Others as usize + 1;

/// The processor time that one operation has taken, in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Cost {
    /// Of the leader's own code.
    pub user: f64,
    /// Of the kernel, for the leader.
    pub kernel: f64,
    /// Of all followers or replicas together.
    pub followers: f64,
    /// Of the load generator.
    pub load: f64,
    /// Of the leader, by [`Part`].
    pub parts: [f64; PARTS],
}

impl Cost {
    /// The time so far. `servers[leader]` leads; the load is this process and its ended children.
    pub fn so_far(servers: &[Process], leader: usize) -> Result<Cost, String> {
        let mut cost = Cost { load: times("self")?.iter().sum(), ..Cost::default() };
        for (nth, server) in servers.iter().enumerate() {
            let [user, kernel, children_user, children_kernel] = times(&server.id().to_string())?;
            // Redis rewrites its log in a child.
            let (user, kernel) = (user + children_user, kernel + children_kernel);
            match nth == leader {
                true => (cost.user, cost.kernel) = (user, kernel),
                false => cost.followers += user + kernel,
            }
        }
        cost.parts = parts(servers[leader].id())?;
        Ok(cost)
    }

    /// The time since `before`, for each of these operations.
    pub fn since(self, before: Cost, operations: f64) -> Cost {
        Cost {
            user: (self.user - before.user) / operations,
            kernel: (self.kernel - before.kernel) / operations,
            followers: (self.followers - before.followers) / operations,
            load: (self.load - before.load) / operations,
            parts: array::from_fn(|at| (self.parts[at] - before.parts[at]) / operations),
        }
    }

    /// All time of the leader.
    pub fn leader(self) -> f64 {
        self.user + self.kernel
    }

    /// The most operations a second that so many cores can do at this cost. The load generator is
    /// one thread.
    pub fn limit(self, cores: usize) -> f64 {
        1e6 / ((self.leader() + self.followers + self.load) / cores as f64).max(self.load)
    }
}

/// The time of a process so far by [`Part`], which the names of its threads tell.
fn parts(process: u32) -> Result<[f64; PARTS], String> {
    let path = format!("/proc/{process}/task");
    let mut parts = [0.0; PARTS];
    for thread in fs::read_dir(&path).map_err(|error| format!("{path}: {error}"))?.flatten() {
        let name = fs::read_to_string(thread.path().join("comm")).unwrap_or_default();
        let id = format!("{process}/task/{}", thread.file_name().display());
        // A thread may end meanwhile.
        let Ok([user, kernel, ..]) = times(&id) else { continue };
        let (of_kernel, of_user) = match name.trim_end().split('-').next() {
            Some("poll") => (Part::Sockets, Part::Sessions),
            Some("script") => (Part::Scripts, Part::Scripts),
            Some("wal") => (Part::Log, Part::Log),
            Some("replicate") => (Part::ToPeers, Part::ToPeers),
            Some("reader") => (Part::FromPeers, Part::FromPeers),
            Some("apply") => (Part::Apply, Part::Apply),
            _ => (Part::Others, Part::Others),
        };
        parts[of_kernel as usize] += kernel;
        parts[of_user as usize] += user;
    }
    Ok(parts)
}

/// The fields utime, stime, cutime and cstime of proc_pid_stat(5), in microseconds.
fn times(process: &str) -> Result<[f64; 4], String> {
    let path = format!("/proc/{process}/stat");
    let stat = fs::read_to_string(&path).map_err(|error| format!("{path}: {error}"))?;
    // The second field is the program's name, which may hold spaces. The times begin at the 14th.
    let fields = stat.rsplit(") ").next().unwrap_or_default().split(' ').skip(11).take(4);
    let tick = 1e6 / rustix::param::clock_ticks_per_second() as f64;
    let times: Vec<f64> = fields.filter_map(|it| Some(it.parse::<f64>().ok()? * tick)).collect();
    times.try_into().map_err(|_| format!("{path} has no times"))
}
