//! The types of settings, such as yes/no, a number or a size.
//!
//! A value from a flag or from CONFIG SET is checked against its type, and converted to the
//! canonical text that CONFIG GET returns. The errors are those of Redis.

use nodesync_base::types::parse_integer;
use nodesync_base::types::units::{Kilo, TimeUnit, parse_size, parse_time, split_unit};

use super::event_classes::EventClasses;
use super::user_limits::UserLimits;

/// The longest name of a zone, in bytes. It is the limit on a label's value in Kubernetes.
const ZONE_BYTES_MAX: usize = 63;

/// The values that a setting takes.
pub(super) enum SettingType {
    YesNo,
    /// An integer from the first bound to the second, both included.
    Number(i64, i64),
    /// A bounded integer in this unit, or a time with an explicit unit.
    Time(TimeUnit, i64, i64),
    /// Bytes, with a unit such as `10mb`.
    Bytes,
    /// Bytes, or a part of `maxmemory` such as `5%`.
    BytesOrPercent,
    OneOf(&'static [&'static str]),
    /// Numbers from 0 to 100.
    Percentiles,
    /// Letters of `notify-keyspace-events`.
    Events,
    /// The name of an availability zone, or nothing.
    Zone,
    /// Numbers of clients by user, such as `200,worker:1000`.
    PerUser,
    Text,
}

use SettingType::{
    Bytes, BytesOrPercent, Events, Number, OneOf, PerUser, Percentiles, Text, Time, YesNo, Zone,
};

pub(super) const COUNT: SettingType = Number(0, i64::MAX);

impl SettingType {
    /// A canonical value as a number. For a text, the number only tells whether the text is empty.
    pub fn number(&self, value: &str) -> i64 {
        match self {
            YesNo => i64::from(value == "yes"),
            Number(..) | Time(..) => value.parse().unwrap_or(i64::MAX),
            Bytes => value.parse().map_or(0, u64::cast_signed),
            // As in Redis, a percentage is negative.
            BytesOrPercent => match value.strip_suffix('%') {
                Some(percent) => -percent.parse().unwrap_or(0_i64),
                None => value.parse().unwrap_or(i64::MAX),
            },
            Events => EventClasses::parse(value).unwrap_or_default().bits().into(),
            OneOf(_) | PerUser | Percentiles | Zone | Text => i64::from(!value.is_empty()),
        }
    }

    /// The canonical form of `value`. An error is the reason in Redis's words.
    pub fn parse(&self, value: &str) -> Result<String, String> {
        match *self {
            YesNo if ["yes", "no"].iter().any(|word| value.eq_ignore_ascii_case(word)) => {
                Ok(value.to_ascii_lowercase())
            }
            YesNo => Err("argument must be 'yes' or 'no'".into()),
            Number(min, max) => {
                let number = parse_integer(value.as_bytes())
                    .ok_or("argument couldn't be parsed into an integer")?;
                let is_within = (min..=max).contains(&number);
                let range = || format!("argument must be between {min} and {max} inclusive");
                is_within.then(|| number.to_string()).ok_or_else(range)
            }
            Time(unit, min, max) => {
                let count =
                    parse_time(value, unit).ok().filter(|_| !split_unit(value).1.is_empty());
                Number(min, max).parse(&count.map_or(value.into(), |count| count.to_string()))
            }
            Bytes => {
                let bytes = parse_bytes(value).ok_or("argument must be a memory value")?;
                Ok(bytes.to_string())
            }
            BytesOrPercent => match value.strip_suffix('%').map(str::parse) {
                Some(Ok(0..=100)) => Ok(value.into()),
                Some(Ok(101u64..)) => {
                    Err("percentage argument must be less or equal to 100".into())
                }
                Some(Err(_)) => Err("argument must be a memory or percent value".into()),
                None => parse_bytes(value)
                    .map(|bytes| bytes.to_string())
                    .ok_or_else(|| "argument must be a memory or percent value".into()),
            },
            OneOf(words) => {
                let found = words.iter().find(|word| value.eq_ignore_ascii_case(word));
                let others = || {
                    let words = words.join(", ");
                    format!("argument(s) must be one of the following: {words}")
                };
                found.map(|word| String::from(*word)).ok_or_else(others)
            }
            Percentiles => {
                let name = "latency-tracking-info-percentiles parameters";
                let numbers = value.split_whitespace().map(str::parse::<f64>);
                let numbers: Vec<f64> =
                    numbers.collect::<Result<_, _>>().map_err(|_| format!("Invalid {name}"))?;
                if !numbers.iter().all(|number| (0.0..=100.0).contains(number)) {
                    return Err(format!("{name} should sit between [0.0,100.0]"));
                }
                Ok(numbers.iter().map(f64::to_string).collect::<Vec<_>>().join(" "))
            }
            Events => {
                EventClasses::parse(value).map(|classes| classes.to_string()).ok_or_else(|| {
                    "Invalid event class character. Use 'Ag$lshzxeKEtmdnocaSTIV'.".into()
                })
            }
            Zone => zone_name(value),
            PerUser => value.parse().map(|limits: UserLimits| limits.to_string()),
            Text => Ok(value.to_owned()),
        }
    }
}

/// Checks the name of an availability zone.
///
/// The name appears in lines of INFO, which clients split at `,`, `=` and `:`.
pub fn zone_name(text: &str) -> Result<String, String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if text.len() > ZONE_BYTES_MAX || !text.chars().all(is_plain) {
        return Err(format!("expected at most {ZONE_BYTES_MAX} letters, digits, `-`, `_` and `.`"));
    }
    Ok(text.to_owned())
}

/// A number of bytes, with Redis's units: `k` is 1000 and `kb` 1024.
pub fn parse_bytes(value: &str) -> Option<u64> {
    parse_size(value, Kilo::Decimal).ok()
}
