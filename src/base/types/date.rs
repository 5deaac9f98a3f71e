//! The Gregorian calendar. Howard Hinnant, *chrono-Compatible Low-Level Date Algorithms*: years
//! begin in March, so that the leap day is the last of its year.

/// The days of 400 years, after which the calendar repeats.
const ERA_DAYS: i64 = 146_097;

/// The days from 0000-03-01 to 1970-01-01.
const EPOCH_DAYS: i64 = 719_468;

/// A day of the calendar.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Date {
    /// The year.
    pub year: i64,
    /// From 1 to 12.
    pub month: i64,
    /// From 1.
    pub day: i64,
}

impl Date {
    /// The date this many days after 1970-01-01.
    pub fn of_day(number: i64) -> Date {
        let days = number + EPOCH_DAYS;
        let (era, day_of_era) = (days.div_euclid(ERA_DAYS), days.rem_euclid(ERA_DAYS));
        let year_of_era =
            (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
        let day_of_year = day_of_era - days_before(year_of_era);
        let month = (5 * day_of_year + 2) / 153; // 0 is March
        let day = day_of_year - (153 * month + 2) / 5 + 1;
        let year = 400 * era + year_of_era + i64::from(month >= 10);
        Date { year, month: (month + 2) % 12 + 1, day }
    }

    /// The days since 1970-01-01. A day beyond the end of its month counts on into the next.
    pub fn day_number(self) -> i64 {
        let year = self.year - i64::from(self.month <= 2);
        let day_of_year = (153 * ((self.month + 9) % 12) + 2) / 5 + self.day - 1;
        year.div_euclid(400) * ERA_DAYS + days_before(year.rem_euclid(400)) + day_of_year
            - EPOCH_DAYS
    }
}

fn days_before(year_of_era: i64) -> i64 {
    365 * year_of_era + year_of_era / 4 - year_of_era / 100
}

/// The date of a day, counted from 1970-01-01, such as "2026-12-23".
pub fn date(days: u64) -> String {
    let Date { year, month, day } = Date::of_day(days as i64);
    format!("{year}-{month:02}-{day:02}")
}
