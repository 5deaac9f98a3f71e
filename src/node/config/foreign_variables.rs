//! Variables that begin with `NODESYNC_` but are not settings, and about which a node must not
//! warn. Kubernetes sets some for its services, and a node must not mistake those for its own. The
//! test suite sets one that a node obeys, to exercise the reading of values from disk.

/// With the value `always`, a node keeps no value in memory that is also on its disk.
pub const TIERING: &str = "NODESYNC_TIERING";

/// True if a test has asked for a node whose values are all cold: on disk, and not in memory.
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
