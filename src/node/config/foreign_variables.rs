//! Variables that begin with `NODESYNC_` but are not settings. Kubernetes and the test suite set
//! them, and a node must neither warn about them nor mistake them for its own.

/// With the value `always`, a node keeps no value in memory that is also on its disk.
pub const TIERING: &str = "NODESYNC_TIERING";

/// True if a test has asked for a node whose values are all cold.
pub fn forces_cold() -> bool {
    std::env::var_os(TIERING).is_some_and(|value| value == "always")
}

/// True for a variable that Kubernetes, or Docker with `--link`, sets to the address of a service
/// whose name begins with `nodesync`.
pub(super) fn is_service_link(name: &str, value: &str) -> bool {
    let has_port_number = || {
        let (_, rest) = name.split_once("_PORT_")?;
        rest.chars().next().map(|c| c.is_ascii_digit())
    };
    name.contains("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || has_port_number() == Some(true)
        || name.ends_with("_PORT") && value.contains("://")
}
