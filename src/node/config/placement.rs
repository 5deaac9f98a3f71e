//! The flags for a node's availability zone, and for joining as a standby, which never votes.

use clap::Args;
use nodesync_protocol::zone_name;

use super::heading;
use super::values::Switch;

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
