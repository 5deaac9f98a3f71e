//! What has happened between two reports of a node.

use nodesync_node::health::Report;

/// Work that was done within a second, and what it took.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Rate {
    /// How often a second.
    pub count: f64,
    /// The time of all together, in microseconds a second.
    pub micros: f64,
    /// How many have failed a second.
    pub failed: f64,
}

impl Rate {
    /// The mean time of one, in microseconds.
    pub fn mean(&self) -> Option<f64> {
        (self.count > 0.0).then(|| self.micros / self.count)
    }

    /// Both together.
    pub fn and(self, other: Rate) -> Rate {
        Rate {
            count: self.count + other.count,
            micros: self.micros + other.micros,
            failed: self.failed + other.failed,
        }
    }
}

/// Two reports of the same run of a node.
#[derive(Clone, Copy, Debug)]
pub struct Pair<'a> {
    before: &'a Report,
    now: &'a Report,
    seconds: f64,
}

impl<'a> Pair<'a> {
    /// Nothing if the node has started anew in between: its sums begin with 0 again.
    pub fn new(before: &'a Report, now: &'a Report) -> Option<Pair<'a>> {
        let at = |report: &Report| report.number("server_time_usec");
        let micros = at(now)?.checked_sub(at(before)?).filter(|micros| *micros > 0)?;
        let is_same_run = before.text("run_id") == now.text("run_id");
        is_same_run.then_some(Pair { before, now, seconds: micros as f64 / 1e6 })
    }

    /// The rate of a field such as `calls=7,usec=90`.
    pub fn rate(&self, name: &str) -> Rate {
        let (before, now) = (self.before.parts(name), self.now.parts(name));
        let part = |part| {
            let of = |parts: &std::collections::BTreeMap<&str, u64>| parts.get(part).copied();
            let more = of(&now).unwrap_or(0).saturating_sub(of(&before).unwrap_or(0));
            more as f64 / self.seconds
        };
        Rate { count: part("calls"), micros: part("usec"), failed: part("failed_calls") }
    }

    /// The growth of a counter, per second.
    pub fn per_second(&self, name: &str) -> f64 {
        let sum = |report: &Report| report.number(name).unwrap_or(0);
        sum(self.now).saturating_sub(sum(self.before)) as f64 / self.seconds
    }

    /// The names of the commands that the node has counted, and their rates.
    pub fn commands(&self) -> impl Iterator<Item = (&'a str, Rate)> {
        let pair = *self;
        let names = self.now.names("cmdstat_");
        names.map(move |name| (name.trim_start_matches("cmdstat_"), pair.rate(name)))
    }

    /// The part of one core that the process has used.
    pub fn cores(&self) -> f64 {
        let used = |report: &Report| -> f64 {
            let part = |name| report.text(name).parse().unwrap_or(0.0);
            part("used_cpu_sys") + part("used_cpu_user")
        };
        (used(self.now) - used(self.before)).max(0.0) / self.seconds
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(run: u32, micros: u64, calls: u64) -> Report {
        Report::parse(&format!(
            "run_id:{run}\nserver_time_usec:{micros}\nused_cpu_sys:{calls}.5\nused_cpu_user:0\n\
             cmdstat_get:calls={calls},usec={},failed_calls=1\n",
            calls * 40
        ))
    }

    #[test]
    fn rates_are_those_of_one_run() {
        let (before, now) = (report(1, 1_000_000, 10), report(1, 3_000_000, 16));
        let pair = Pair::new(&before, &now).unwrap();
        let rate = Rate { count: 3.0, micros: 120.0, failed: 0.0 };
        assert_eq!(pair.commands().collect::<Vec<_>>(), [("get", rate)]);
        assert_eq!((rate.mean(), pair.cores()), (Some(40.0), 3.0));
        assert!(Pair::new(&before, &report(2, 3_000_000, 1)).is_none());
        assert!(Pair::new(&before, &before).is_none());
    }
}
