//! Where and with what a measurement was made: machine, disk and build.

use std::fmt;
use std::path::Path;

use nodesync_base::clock::wall_micros;
use nodesync_base::platform::machine::{kernel_name, kernel_release, processor};
use nodesync_base::types::date;
use nodesync_node::full_version;

use crate::tools::chart::Spread;
use crate::tools::disk::{SYNC_BYTES, sync_times};

/// Number of synced writes that describe a disk.
const SYNCS: usize = 100;

/// The machine of a measurement.
#[derive(Clone, Debug)]
pub struct Machine {
    /// Number of cores that this process may use.
    pub cores: usize,
    /// Name of the processor.
    pub processor: String,
    /// Release of the kernel.
    pub kernel: String,
    /// Median time of a synced write, in words.
    pub sync: String,
}

impl Machine {
    /// This machine, with the disk that holds `dir`.
    pub fn with_disk_of(dir: &Path) -> Machine {
        let sync = sync_times(dir, SYNCS).map(|times| {
            let spread = Spread::of(times.iter().map(|time| time.as_secs_f64() * 1e3));
            format!("{:.3} ms", spread.map_or(f64::NAN, |spread| spread.median))
        });
        Machine {
            cores: std::thread::available_parallelism().map_or(0, usize::from),
            processor: processor().unwrap_or_else(|| "unknown processor".into()),
            kernel: kernel_release(),
            sync: sync.unwrap_or_else(|error| format!("unknown ({error})")),
        }
    }
}

/// For the caption of a chart, with the build and the date.
impl fmt::Display for Machine {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Machine { cores, processor, kernel, sync } = self;
        let plural = if *cores == 1 { "" } else { "s" };
        write!(out, "Machine: {cores} core{plural}, {processor}, {} {kernel}, ", kernel_name())?;
        write!(out, "{sync} for a synced write of {SYNC_BYTES} bytes. ")?;
        write!(out, "NodeSync {}, {}.", full_version(), now())
    }
}

/// Date and time in UTC.
pub fn now() -> String {
    let minutes = wall_micros() / 60_000_000;
    format!("{} {:02}:{:02} UTC", date(minutes / 1440), minutes / 60 % 24, minutes % 60)
}
