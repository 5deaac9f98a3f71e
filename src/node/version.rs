//! The version of this program, for `--version` and INFO. `build.rs` finds the commit and its date;
//! a debug build has neither.

use std::sync::LazyLock;

use nodesync_base::types::date;

/// The release: `0.1.0`.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The commit that the program is built from, or `unknown`. The suffix `-changed` means that the
/// source differed from that commit.
pub const COMMIT: &str =
    if env!("NODESYNC_COMMIT").is_empty() { "unknown" } else { env!("NODESYNC_COMMIT") };

/// The release with its commit and date: `0.1.0 (d084a53a1ce2 2026-12-23)`.
pub fn full_version() -> &'static str {
    static TEXT: LazyLock<String> =
        LazyLock::new(|| described(env!("NODESYNC_COMMIT"), env!("NODESYNC_DATE")));
    &TEXT
}

/// The version with what is known of its source: a commit, and its time in seconds since 1970.
fn described(commit: &str, seconds: &str) -> String {
    let day = seconds.parse::<u64>().ok().map(|seconds| date(seconds / 86_400));
    let known: Vec<&str> = [Some(commit), day.as_deref()]
        .into_iter()
        .flatten()
        .filter(|part| !part.is_empty())
        .collect();
    if known.is_empty() { VERSION.into() } else { format!("{VERSION} ({})", known.join(" ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_names_what_is_known_of_its_source() {
        for (commit, seconds, wanted) in [
            ("d084a53a1ce2", "1798027200", " (d084a53a1ce2 2026-12-23)"),
            ("d084a53a1ce2", "", " (d084a53a1ce2)"),
            ("", "86399", " (1970-01-01)"),
            ("", "", ""),
        ] {
            assert_eq!(described(commit, seconds), format!("{VERSION}{wanted}"));
        }
    }
}
