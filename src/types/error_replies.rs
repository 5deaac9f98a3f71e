//! Error replies that a node sends and a tool must recognize. Their code `ERR` is too general for
//! that, so the whole reply is a contract between all versions.

/// The reply to `AUTH password` at a node without a password, as in Redis.
pub const AUTH_WITHOUT_PASSWORD: &str = "ERR AUTH <password> called without any password \
    configured for the default user. Are you sure your configuration is correct?";

/// The reply to a clear-text request at a node that only serves TLS.
pub const TLS_ONLY: &str = "ERR this node serves TLS connections only";
