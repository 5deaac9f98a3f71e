//! Warns about values that are valid but most likely not what the operator means: a time or size
//! without its unit, a `--maxdisk` below `--maxmemory`, or a blank at an end of a secret.

use clap::{Arg, CommandFactory};
use nodesync_base::types::units::split_unit;

use super::file::{name, settings};
use super::table::{Config, NodeArgs};
use super::values::ByteSize;

/// A bare number has probably lost its unit if the default time is this many times as long.
const TIME_FACTOR: u64 = 100;

/// A bare number has probably lost its unit if the default size is this many times as large.
const SIZE_FACTOR: u64 = 10_000;

/// Stands in for the default of a size that has none.
const USUAL_BYTES: u64 = 1 << 30;

impl Config {
    /// A sentence for each doubtful setting.
    #[doc(hidden)] // For the program and its tools.
    pub fn warnings(&self) -> Vec<String> {
        let (node, given) = (NodeArgs::command(), &self.further.given.values);
        let doubt = |arg| doubtful_unit(arg, &given.get(name(arg))?.text);
        let mut warnings: Vec<String> = settings(&node).filter_map(doubt).collect();
        if self.memory_max.is_some_and(|memory| (1..memory as u64).contains(&self.disk_max)) {
            warnings.push("--maxdisk limits all data, and is less than --maxmemory".into());
        }
        for (flag, secret) in [
            ("requirepass-file", self.password.as_ref()),
            ("masterauth-file", self.source_login.password.as_ref()),
            ("peer-secret-file", self.peer_secrets.first()),
        ] {
            if given.contains_key(flag) && secret.is_some_and(|text| text.trim() != text) {
                warnings.push(format!(
                    "The line in --{flag} begins or ends with a blank, which belongs to the secret"
                ));
            }
        }
        warnings
    }
}

fn doubtful_unit(arg: &Arg, text: &str) -> Option<String> {
    let (flag, (number, unit)) = (name(arg), split_unit(text));
    let default = arg.get_default_values().first().and_then(|it| it.to_str()).unwrap_or_default();
    let (least, meaning, example) = match (arg.get_value_names()?.first()?.as_str(), unit) {
        ("MS" | "S" | "TIME", "M") => {
            return Some(format!("--{flag} {text} means {number} minutes: write months as days"));
        }
        ("MS", "") => (default.parse::<u64>().ok()? / TIME_FACTOR, "milliseconds", "s"),
        ("S", "") => (default.parse::<u64>().ok()? / TIME_FACTOR, "seconds", "h"),
        ("BYTES", "") => {
            let default = default.parse::<ByteSize>().ok().filter(|bytes| bytes.0 > 0);
            (default.map_or(USUAL_BYTES, |bytes| bytes.0 as u64) / SIZE_FACTOR, "bytes", "mb")
        }
        _ => return None,
    };
    (1..least).contains(&number.parse().ok()?).then(|| {
        format!("--{flag} {text} means {number} {meaning}: add a unit, as in {number}{example}")
    })
}
