//! The headings that group flags in `--help`. They appear in the order of their first flags.

pub const CLUSTER: &str = "Cluster";
pub const NETWORK: &str = "Network";
pub const STORAGE: &str = "Storage and backups";
pub const CLIENTS: &str = "Clients";
pub const SENTINEL: &str = "Clients of Redis Sentinel";
pub const SECURITY: &str = "Security";
pub const TLS: &str = "TLS";
pub const LIMITS: &str = "Limits";
pub const TIMEOUTS: &str = "Timeouts";
pub const EVENTUAL: &str = "Eventual consistency";
pub const LOGGING: &str = "Log and process";

/// The flags by which a tool connects to a node.
pub const CONNECTION: &str = "Connection";
