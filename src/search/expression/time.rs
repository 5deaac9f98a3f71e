//! Times in UTC, and the formats of C's `strftime` and `strptime` in the POSIX locale.

use nodesync_base::types::Date;

/// The seconds of a day.
pub const DAY: i64 = 86_400;

/// A printed time has at most this many bytes for each byte of its format.
pub const GROWTH_MAX: usize = 16;

/// Times farther from 1970 have no date. This is about a billion years.
const SECONDS_MAX: f64 = 3e16;

const WEEKDAYS: [&str; 7] =
    ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];

#[rustfmt::skip]
const MONTHS: [&str; 12] = [
    "January", "February", "March", "April", "May", "June", "July", "August", "September",
    "October", "November", "December",
];

/// The format that a letter abbreviates.
fn expansion(letter: u8) -> Option<&'static [u8]> {
    Some(match letter {
        b'c' => b"%a %b %e %T %Y",
        b'D' | b'x' => b"%m/%d/%y",
        b'F' => b"%Y-%m-%d",
        b'n' => b"\n",
        b'r' => b"%I:%M:%S %p",
        b'R' => b"%H:%M",
        b't' => b"\t",
        b'T' | b'X' => b"%H:%M:%S",
        _ => return None,
    })
}

/// A second, with its date.
pub struct Time {
    /// Since 1970.
    pub seconds: i64,
    pub date: Date,
}

impl Time {
    /// The time this many seconds after 1970.
    pub fn at(seconds: f64) -> Option<Time> {
        let seconds = (seconds.abs() < SECONDS_MAX).then_some(seconds as i64)?;
        Some(Time { seconds, date: Date::of_day(seconds.div_euclid(DAY)) })
    }

    /// 0 for Sunday.
    pub fn weekday(&self) -> i64 {
        (self.date.day_number() + 4).rem_euclid(7)
    }

    /// 0 for the first of January.
    pub fn day_of_year(&self) -> i64 {
        days_since_new_year(self.date)
    }

    /// Appends the time in a format. An unknown conversion stays as it is.
    pub fn print(&self, mut format: &[u8], out: &mut Vec<u8>) {
        loop {
            let (is_padded, letter, rest) = match format {
                [b'%', b'-', letter, rest @ ..] => (false, *letter, rest),
                [b'%', letter, rest @ ..] => (true, *letter, rest),
                [byte, rest @ ..] => {
                    out.push(*byte);
                    format = rest;
                    continue;
                }
                [] => return,
            };
            if let Some(expansion) = expansion(letter) {
                self.print(expansion, out);
            } else if let Some(word) = self.word(letter) {
                out.extend_from_slice(word.as_bytes());
            } else if let Some((number, width)) = self.number(letter) {
                let width = if is_padded { width } else { 0 };
                let text = match letter {
                    b'e' | b'k' | b'l' => format!("{number:width$}"),
                    _ => format!("{number:0width$}"),
                };
                out.extend_from_slice(text.as_bytes());
            } else {
                out.extend_from_slice(&format[..format.len() - rest.len()]);
            }
            format = rest;
        }
    }

    fn word(&self, letter: u8) -> Option<&'static str> {
        let weekday = WEEKDAYS[self.weekday() as usize];
        let month = MONTHS[self.date.month as usize - 1];
        let half = usize::from(self.seconds.rem_euclid(DAY) >= DAY / 2);
        Some(match letter {
            b'a' => &weekday[..3],
            b'A' => weekday,
            b'b' | b'h' => &month[..3],
            b'B' => month,
            b'p' => ["AM", "PM"][half],
            b'P' => ["am", "pm"][half],
            b'z' => "+0000",
            b'Z' => "GMT",
            b'%' => "%",
            _ => return None,
        })
    }

    /// The number for a letter, and its width.
    fn number(&self, letter: u8) -> Option<(i64, usize)> {
        let (date, hour) = (self.date, self.seconds.rem_euclid(DAY) / 3600);
        let since_monday = (self.weekday() + 6) % 7;
        // ISO 8601: a week belongs to the year of its Thursday.
        let thursday = || Date::of_day(date.day_number() - since_monday + 3);
        Some(match letter {
            b'C' => (date.year.div_euclid(100), 2),
            b'd' | b'e' => (date.day, 2),
            b'g' => (thursday().year.rem_euclid(100), 2),
            b'G' => (thursday().year, 1),
            b'H' | b'k' => (hour, 2),
            b'I' | b'l' => ((hour + 11) % 12 + 1, 2),
            b'j' => (self.day_of_year() + 1, 3),
            b'm' => (date.month, 2),
            b'M' => (self.seconds.rem_euclid(3600) / 60, 2),
            b's' => (self.seconds, 1),
            b'S' => (self.seconds.rem_euclid(60), 2),
            b'u' => (since_monday + 1, 1),
            b'U' => ((self.day_of_year() + 7 - self.weekday()) / 7, 2),
            b'V' => (days_since_new_year(thursday()) / 7 + 1, 2),
            b'w' => (self.weekday(), 1),
            b'W' => ((self.day_of_year() + 7 - since_monday) / 7, 2),
            b'y' => (date.year.rem_euclid(100), 2),
            b'Y' => (date.year, 1),
            _ => return None,
        })
    }
}

fn days_since_new_year(date: Date) -> i64 {
    date.day_number() - Date { month: 1, day: 1, ..date }.day_number()
}

/// The seconds since 1970 of the time at the start of a text. A part that the format lacks is that
/// of 1970-01-01 00:00:00 UTC.
pub fn parse(text: &[u8], format: &[u8]) -> Option<i64> {
    let mut scanner = Scanner { text, date: Date::of_day(0), hour: 0, seconds: 0, is_pm: None };
    scanner.scan(format)?;
    let hour = scanner.is_pm.map_or(scanner.hour, |pm| scanner.hour % 12 + 12 * i64::from(pm));
    (scanner.date.day_number() * DAY + hour * 3600).checked_add(scanner.seconds)
}

struct Scanner<'a> {
    text: &'a [u8],
    date: Date,
    hour: i64,
    /// The sum of minutes, seconds and the offset of the zone.
    seconds: i64,
    is_pm: Option<bool>,
}

impl Scanner<'_> {
    fn scan(&mut self, format: &[u8]) -> Option<()> {
        let mut bytes = format.iter().copied();
        while let Some(byte) = bytes.next() {
            match byte {
                b'%' => self.convert(bytes.next()?)?,
                _ if byte.is_ascii_whitespace() => self.text = self.text.trim_ascii_start(),
                _ => self.text = self.text.strip_prefix(&[byte])?,
            }
        }
        Some(())
    }

    fn convert(&mut self, letter: u8) -> Option<()> {
        let mut seconds = 0;
        match letter {
            b'a' | b'A' => _ = self.word(&WEEKDAYS)?,
            b'b' | b'B' | b'h' => self.date.month = self.word(&MONTHS)? + 1,
            b'd' | b'e' => self.date.day = self.number(1, 31)?,
            b'H' | b'k' => self.hour = self.number(0, 23)?,
            b'I' | b'l' => self.hour = self.number(1, 12)? % 12,
            b'j' => (self.date.month, self.date.day) = (1, self.number(1, 366)?),
            b'm' => self.date.month = self.number(1, 12)?,
            b'M' => seconds = self.number(0, 59)? * 60,
            b'p' | b'P' => self.is_pm = Some(self.word(&["AM", "PM"])? == 1),
            b's' => seconds = self.number(0, SECONDS_MAX as i64)?,
            b'S' => seconds = self.number(0, 61)?,
            // POSIX: 69 is 1969, and 68 is 2068.
            b'y' => self.date.year = (self.number(0, 99)? + 31) % 100 + 1969,
            b'Y' => self.date.year = self.number(0, 9999)?,
            b'z' => seconds = -self.offset()?,
            b'Z' => _ = self.word(&["UTC", "GMT", "Z"])?,
            b'%' => self.text = self.text.strip_prefix(b"%")?,
            _ => self.scan(expansion(letter)?)?,
        }
        self.seconds = self.seconds.checked_add(seconds)?;
        Some(())
    }

    /// A number of at most as many digits as `max` has.
    fn number(&mut self, min: i64, max: i64) -> Option<i64> {
        let text = self.text.trim_ascii_start();
        let digits = text.iter().take(max.ilog10() as usize + 1);
        let (digits, rest) = text.split_at(digits.take_while(|it| it.is_ascii_digit()).count());
        self.text = rest;
        str::from_utf8(digits).ok()?.parse().ok().filter(|number| (min..=max).contains(number))
    }

    /// The position of the word that follows, in full or as its first three letters.
    fn word(&mut self, words: &[&str]) -> Option<i64> {
        for (position, word) in (0..).zip(words) {
            for form in [*word, &word[..word.len().min(3)]] {
                if let Some((head, rest)) = self.text.split_at_checked(form.len())
                    && head.eq_ignore_ascii_case(form.as_bytes())
                {
                    self.text = rest;
                    return Some(position);
                }
            }
        }
        None
    }

    /// The seconds by which a zone is ahead of UTC: `Z`, `+01`, `+0100` or `+01:00`.
    fn offset(&mut self) -> Option<i64> {
        let sign = self.word(&["-", "Z", "+"])? - 1;
        if sign == 0 {
            return Some(0);
        }
        let hours = self.number(0, 24)?;
        self.text = self.text.strip_prefix(b":").unwrap_or(self.text);
        let has_minutes = self.text.first().is_some_and(u8::is_ascii_digit);
        let minutes = if has_minutes { self.number(0, 59)? } else { 0 };
        Some(sign * (hours * 3600 + minutes * 60))
    }
}
