//! The times on the command line.

use jiff::Timestamp;
use nodesync_base::clock::wall_micros;
use nodesync_base::types::UnixTime;
use nodesync_node::config::{Span, millis};

use crate::admin::Failure;
pub use nodesync_persistence::archive::history::exact_time as exact;

/// The output of `date -u` in the C locale and the English ones, and that of `date -R`.
const DATE_FORMATS: [&str; 5] = [
    "%a %b %d %T %z %Y",
    "%a %b %d %I:%M:%S %p %z %Y",
    "%a %d %b %T %z %Y",
    "%a %d %b %Y %I:%M:%S %p %z",
    "%a, %d %b %Y %T %z",
];

/// Reads RFC 3339, a time as the tools or `date -u` print it, `@SECONDS`, or `10m ago`.
pub fn parse(text: &str) -> Result<UnixTime, Failure> {
    parse_at(text.trim(), wall_micros() / 1000).map(UnixTime).ok_or_else(|| {
        let forms = "2026-12-31T14:05:00Z, 2026-12-31T15:05:00.250+01:00 or \"10m ago\"";
        Failure::usage(format!("{text:?} is no time with a zone, such as {forms}"))
    })
}

fn parse_at(text: &str, now_ms: u64) -> Option<u64> {
    if let Some(span) = text.strip_suffix("ago") {
        return now_ms.checked_sub(span.parse::<Span>().ok()?.0.as_millis().try_into().ok()?);
    }
    if let Some(seconds) = text.strip_prefix('@') {
        return millis(&format!("{seconds}s"))
            .ok()
            .filter(|_| !seconds.ends_with(char::is_alphabetic));
    }
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let joined = text.replace(" UTC", "Z").replace(" +", "+").replace(" -", "-");
    let with_offset = text.replace("UTC", "+0000").replace("GMT", "+0000");
    let of_date = || DATE_FORMATS.iter().find_map(|it| Timestamp::strptime(it, &with_offset).ok());
    joined.parse().ok().or_else(of_date)?.as_millisecond().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_absolute_with_a_zone_or_relative_with_a_unit() {
        let now = 1_798_725_900_250;
        assert_eq!(exact(UnixTime(now)), "2026-12-31T14:05:00.250Z");
        for (text, ago) in [
            ("2026-12-31T14:05:00.250Z", 0),
            ("2026-12-31T15:05:00+01:00", 250),
            ("2026-12-31 14:05:00 UTC", 250),
            ("2026-12-31 14:05:00 +0000", 250),
            ("2026-12-31T09:05:00-0500", 250),
            ("Thu Dec 31 14:05:00 UTC 2026", 250),
            ("Thu Dec 31 02:05:00 PM UTC 2026", 250),
            ("Thu Dec  3 14:05:00 UTC 2026", 28 * 86_400_000 + 250),
            ("Thu, 31 Dec 2026 15:05:00 +0100", 250),
            ("@1798725900", 250),
            ("8 seconds ago", 8000),
            ("10m ago", 600_000),
            ("1.5 h ago", 5_400_000),
        ] {
            assert_eq!(parse_at(text, now), Some(now - ago), "{text}");
        }
        let dates = ["2026-12-31T14:05:00", "2026-02-30T00:00:00Z", "1969-01-01T00:00:00Z"];
        for text in dates.into_iter().chain(["", "10 ago", "10m", "99999d ago"]) {
            assert_eq!(parse_at(text, now), None, "{text}");
        }
    }
}
