//! Error replies that a node sends and a tool must recognize. Their codes are too general for
//! that, so their words are a contract between all versions.

/// The reply to `AUTH password` at a node without a password, as in Redis.
pub const AUTH_WITHOUT_PASSWORD: &str = "ERR AUTH <password> called without any password \
    configured for the default user. Are you sure your configuration is correct?";

/// Begins the reply to `BACKUP CLUSTER` if a group cannot take part. The reason follows.
pub const NO_CLUSTER_BACKUP: &str = "CLUSTERDOWN no backup of all groups";

/// The reply to a clear-text request at a node that only serves TLS.
pub const TLS_ONLY: &str = "ERR this node serves TLS connections only";
