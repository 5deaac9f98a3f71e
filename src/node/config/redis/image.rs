//! Detects whether the node runs in NodeSync's drop-in container image for Redis. It also finds the
//! variables from which other Redis images take a password. A node ignores those, but the user may
//! believe that they protect it, so its health report warns about them.

use std::env::var_os;

use crate::config::environment::REDIS_IMAGE;

/// Bitnami's images take their password from these variables. The official images ignore them, and
/// compose files often set them only for a health check, so a node must not obey them.
const PASSWORD_VARIABLES: [&str; 4] =
    ["REDIS_PASSWORD", "REDIS_PASSWORD_FILE", "VALKEY_PASSWORD", "VALKEY_PASSWORD_FILE"];

/// The images of Bitnami and of Redis Stack add the flags in these variables to their command.
const FLAG_VARIABLES: [&str; 2] = ["REDIS_EXTRA_FLAGS", "REDIS_ARGS"];

/// True if this process runs in the image that replaces Redis's.
pub fn is_in_image() -> bool {
    var_os(REDIS_IMAGE).is_some_and(|value| value == "yes")
}

/// The name of a variable from which another image would take a password.
pub fn password_variable() -> Option<&'static str> {
    let value = |name: &str| var_os(name).unwrap_or_default();
    let has_flag = |name: &&str| value(name).to_string_lossy().contains("--requirepass");
    let own = PASSWORD_VARIABLES.into_iter().find(|name| !value(name).is_empty());
    own.or_else(|| FLAG_VARIABLES.into_iter().find(has_flag)).filter(|_| is_in_image())
}
