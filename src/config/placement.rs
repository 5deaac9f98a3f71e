//! The flags that say where a node stands, and whether it votes.

use clap::Args;

use super::heading;
use super::values::Switch;

/// The longest name of a zone, in bytes: that of a label's value in Kubernetes.
const ZONE_BYTES_MAX: usize = 63;

/// The zone of a node, and the role in which it joins.
#[derive(Clone, Debug, Args)]
pub struct PlacementArgs {
    /// Zone announced to clients, so that they can read nearby
    #[arg(long, env = "NODESYNC_AVAILABILITY_ZONE", value_name = "NAME")]
    #[arg(value_parser = zone_name, help_heading = heading::CLUSTER)]
    pub availability_zone: Option<String>,

    /// With --join: serve reads, but never vote or lead
    #[arg(long, env = "NODESYNC_STANDBY", default_value = "no")]
    #[arg(value_name = "yes|no", help_heading = heading::CLUSTER)]
    pub standby: Switch,
}

/// Checks the name of a zone. It becomes a part of lines of INFO, which clients split at `,`,
/// `=` and `:`.
pub(crate) fn zone_name(text: &str) -> Result<String, String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if text.len() > ZONE_BYTES_MAX || !text.chars().all(is_plain) {
        return Err(format!("expected at most {ZONE_BYTES_MAX} letters, digits, `-`, `_` and `.`"));
    }
    Ok(text.to_owned())
}
