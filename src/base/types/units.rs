//! Sizes and times as people write them, in flags, in files and in CONFIG SET.

/// The meaning of the single letters `k`, `m`, `g` and `t`. `kb`, `Ki` and `KiB` are always 1024.
#[derive(Clone, Copy, Debug)]
pub enum Kilo {
    /// As in Redis.
    Decimal = 1000,
    /// As in the node's own flags.
    Binary = 1024,
}

/// The bytes of a size such as `512`, `64kb`, `512Mi` or `1.5 gb`.
///
/// # Errors
/// What to write instead.
pub fn parse_size(text: &str, kilo: Kilo) -> Result<u64, String> {
    let (number, unit) = split_unit(text);
    let power = |letter: &u8| (1..).zip(b"kmgt").find(|(_, it)| *it == letter).map(|(n, _)| n);
    let factor = match unit.to_ascii_lowercase().as_bytes() {
        b"" | b"b" | b"bytes" => Some(1),
        [letter] => power(letter).map(|power| (kilo as u64).pow(power)),
        [letter, b'b' | b'i'] | [letter, b'i', b'b'] => power(letter).map(|it| 1024u64.pow(it)),
        _ => None,
    };
    let factor = factor.ok_or_else(|| format!("unknown unit {unit:?}: use b, kb, mb, gb or tb"))?;
    scaled(number, factor).ok_or_else(|| "expected a size such as 512kb or 1.5gb".into())
}

/// The unit in which a setting counts. Each has its length in microseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeUnit {
    /// Microseconds.
    Micros = 1,
    /// Milliseconds.
    Millis = 1000,
    /// Seconds.
    Seconds = 1_000_000,
}

/// The number of `unit`s in a time such as `5s`, `1.5h` or `7 days`, or in a bare number.
///
/// # Errors
/// What to write instead.
pub fn parse_time(text: &str, unit: TimeUnit) -> Result<u64, String> {
    const SECOND: u64 = TimeUnit::Seconds as u64;
    let (number, name) = split_unit(text);
    let micros = match &*name.to_ascii_lowercase() {
        "" => unit as u64,
        "us" => 1,
        "ms" | "millisecond" | "milliseconds" => 1000,
        "s" | "sec" | "secs" | "second" | "seconds" => SECOND,
        "m" | "min" | "mins" | "minute" | "minutes" => 60 * SECOND,
        "h" | "hr" | "hrs" | "hour" | "hours" => 3600 * SECOND,
        "d" | "day" | "days" => 86_400 * SECOND,
        "w" | "week" | "weeks" => 7 * 86_400 * SECOND,
        _ => return Err(format!("unknown unit {name:?}: use ms, s, m, h, d or w")),
    };
    // Fractions are rounded down to milliseconds, unless the setting or the text is finer.
    let step = micros.min(unit as u64).min(1000);
    let steps = scaled(number, micros / step).ok_or("expected a time such as 500ms, 5s or 1h")?;
    match unit as u64 / step {
        per_unit if steps % per_unit == 0 => Ok(steps / per_unit),
        _ if unit == TimeUnit::Seconds => Err("expected whole seconds".into()),
        _ => Err("expected whole milliseconds".into()),
    }
}

/// The number of a value, and its unit. A blank may separate them.
pub fn split_unit(text: &str) -> (&str, &str) {
    let text = text.trim();
    let number = text.trim_end_matches(|c: char| c.is_alphabetic());
    (number.trim_end(), &text[number.len()..])
}

/// `number` times `factor`, rounded down. `None` if `number` is not a number or the result is too
/// large. Also for less than one: half a byte or half a millisecond is a forgotten unit.
fn scaled(number: &str, factor: u64) -> Option<u64> {
    if let Ok(number) = number.parse::<u64>() {
        return number.checked_mul(factor);
    }
    let (whole, fraction) = number.split_once('.')?;
    let is_number = |part: &str| !part.is_empty() && part.bytes().all(|c| c.is_ascii_digit());
    if factor == 1 || !is_number(whole) || !is_number(fraction) || fraction.len() > 9 {
        return None;
    }
    let parts = 10u128.pow(fraction.len() as u32);
    let rest = u64::try_from(u128::from(factor) * fraction.parse::<u128>().ok()? / parts).ok()?;
    whole.parse::<u64>().ok()?.checked_mul(factor)?.checked_add(rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_single_letters_depend_on_the_kilo() {
        for (text, decimal, binary) in [
            ("1tb", 1 << 40, 1 << 40),
            ("512Mi", 512 << 20, 512 << 20),
            ("0.500000000 TiB", 1 << 39, 1 << 39),
            ("2G", 2_000_000_000, 2 << 30),
        ] {
            assert_eq!(parse_size(text, Kilo::Decimal), Ok(decimal), "{text}");
            assert_eq!(parse_size(text, Kilo::Binary), Ok(binary), "{text}");
        }
    }

    #[test]
    fn a_time_is_a_whole_number_of_the_settings_unit() {
        for (text, unit, count) in [
            ("2w", TimeUnit::Seconds, Some(1_209_600)),
            ("7 days", TimeUnit::Seconds, Some(604_800)),
            ("6M", TimeUnit::Seconds, Some(360)),
            ("0.5ms", TimeUnit::Micros, Some(500)),
            ("500us", TimeUnit::Millis, None),
            ("6 months", TimeUnit::Seconds, None),
        ] {
            assert_eq!(parse_time(text, unit).ok(), count, "{text}");
        }
    }
}
