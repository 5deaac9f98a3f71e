//! Some settings have a value for each database, and share one spelling: in `a,5:b` a bare value
//! sets all databases, and a value after a number sets that database.

use std::fmt;

use super::Database;

/// Values for one database, or with `None` for all. They are applied in order.
pub(super) type DatabaseList<T> = Vec<(Option<Database>, T)>;

/// Reads a list of `plural`. `value` reads one of them, and `expected` says how to write it.
pub(super) fn parse<T>(
    text: &str,
    plural: &str,
    value: impl Fn(&str) -> Option<T>,
    expected: impl FnOnce() -> String,
) -> Result<DatabaseList<T>, String> {
    let item = |item: &str| match item.trim().split_once(':') {
        Some((number, text)) => Some((Some(Database(number.parse().ok()?)), value(text)?)),
        None => Some((None, value(item.trim())?)),
    };
    if text.split(',').nth(Database::COUNT_MAX + 1).is_some() {
        return Err(format!("the list has more {plural} than there are databases"));
    }
    let list = text.split(',').map(item).collect::<Option<_>>();
    list.ok_or_else(|| {
        format!("{}; for one database, write its number and a colon first", expected())
    })
}

/// Checks that a list names none but the first `databases`.
pub(super) fn check_databases<T>(
    list: &[(Option<Database>, T)],
    databases: usize,
) -> Result<(), String> {
    let mut named = list.iter().filter_map(|(database, _)| *database);
    match named.find(|database| usize::from(database.0) >= databases) {
        Some(database) => Err(format!("there is no database {database}")),
        None => Ok(()),
    }
}

/// Changes the values of the databases by a list.
pub(super) fn apply<T: Copy>(list: &[(Option<Database>, T)], all: &mut [T; Database::COUNT_MAX]) {
    for &(database, value) in list {
        match database {
            Some(database) => all[usize::from(database.0)] = value,
            None => all.fill(value),
        }
    }
}

/// Writes the list that sets `all` values: the `common` one, then the others.
pub(super) fn write<T: fmt::Display + PartialEq>(
    f: &mut fmt::Formatter<'_>,
    common: T,
    all: [T; Database::COUNT_MAX],
) -> fmt::Result {
    write!(f, "{common}")?;
    let mut others = Database::all().zip(all).filter(|(_, value)| *value != common);
    others.try_for_each(|(database, value)| write!(f, ",{database}:{value}"))
}
