//! HSCAN, SSCAN and ZSCAN, and the options that they share with SCAN.

use nodesync_base::types::glob::Glob;

use super::elements::{drop_hidden_values, listed};
use super::lookup::late;
use super::query::{CollectionQuery, Queried, QueryProperties, query};
use crate::prelude::*;

/// Redis's default for COUNT.
const SCAN_COUNT: u64 = 10;

/// The most elements of one call, whatever its COUNT: about a millisecond.
const SCAN_COUNT_MAX: u64 = 10_000;

/// One page of a collection → `All`: the next cursor, and `Elements`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanElements<'a> {
    pub cursor: u64,
    pub pattern: Option<&'a [u8]>,
    pub count: u64,
    pub shown: ReplyFormat,
}

encoding!(ScanElements<'a> = 3 { cursor, pattern as list_of_one, count, shown });
bindings!(ScanElements<'_>, |it, visit| visit(Binding::Pattern(it.pattern.unwrap_or_default())));

/// Parses `key cursor [MATCH pattern] [COUNT count]`.
pub(crate) fn scan_elements(kind: Kind, args: Args<'_>, shown: ReplyFormat) -> Parsed<'_> {
    let cursor = cursor(args.at(2))?;
    match ScanOptions::read(args, 3, Some(kind)) {
        Ok(ScanOptions { pattern, count, omits_values, .. }) => {
            let shown = if omits_values { ReplyFormat::Names } else { shown };
            query(kind, args, ScanElements { cursor, pattern, count, shown })
        }
        Err(error) => late(kind, args.at(1), error, Keyless::EmptyPage),
    }
}

impl<'a> CollectionQuery<'a> for ScanElements<'a> {
    fn properties(&self) -> QueryProperties {
        QueryProperties { level: Level::COLLECTIONS, flags: LONG, is_bulk: true }
    }

    fn work(&self, key: &[u8], estimate: &Estimate<'a, impl Sizes>) -> u64 {
        estimate.work_to_scan(key, self.count)
    }

    fn answer(&self, found: Queried<'_>) -> Ran {
        let (mut entries, mut next) = (Vec::new(), 0);
        if let Some(held) = found.collection()? {
            let (glob, time) = (self.pattern.map(Glob::new), found.time.unwrap_or_default());
            next = held.scan(self.cursor, self.count.min(SCAN_COUNT_MAX) as usize, &mut |entry| {
                let is_wanted = glob.as_ref().is_none_or(|glob| glob.matches(entry.first));
                if is_wanted && !held.is_expired(entry.first, time.0) {
                    entries.push(entry);
                }
            });
            drop_hidden_values(held, &mut entries, self.shown);
        }
        found.admit_copy(&entries)?;
        let page = listed(found.kind, &mut entries.into_iter(), self.shown);
        Ok(Outcome::All(vec![Outcome::string(next.to_string().as_bytes()), page]))
    }
}

/// The cursor of a walk.
pub fn cursor(word: &[u8]) -> Result<u64, Reply> {
    parse_u64(word).ok_or_else(|| Reply::error("ERR invalid cursor"))
}

/// The options of SCAN and its relatives.
pub struct ScanOptions<'a> {
    pub pattern: Option<&'a [u8]>,
    pub count: u64,
    /// The name of the only type.
    pub only: Option<&'a [u8]>,
    /// NOVALUES of HSCAN, or NOSCORES of ZSCAN (Valkey 8).
    pub omits_values: bool,
}

/// The options that leave out the values, each with its type and the error for any other type.
const OMISSIONS: [(&str, Kind, &str); 2] = [
    ("novalues", Kind::Hash, "ERR NOVALUES option can only be used in HSCAN"),
    ("noscores", Kind::SortedSet, "ERR NOSCORES option can only be used in ZSCAN"),
];

impl<'a> ScanOptions<'a> {
    /// Reads the words from `from` on. `of` is the type of the collection, and `None` for SCAN.
    pub fn read(args: Args<'a>, from: usize, of: Option<Kind>) -> Result<Self, &'static str> {
        let mut options =
            ScanOptions { pattern: None, count: SCAN_COUNT, only: None, omits_values: false };
        let mut places = from..args.count();
        while let Some(index) = places.next() {
            if let Some((_, kind, error)) = OMISSIONS.iter().find(|it| args.is(index, it.0)) {
                if of != Some(*kind) {
                    return Err(*error);
                }
                options.omits_values = true;
                continue;
            }
            let value = args.at(places.next().ok_or(SYNTAX_ERROR)?);
            if args.is(index, "match") {
                options.pattern = Some(value);
            } else if args.is(index, "count") {
                let count = parse_integer(value).ok_or(NOT_AN_INTEGER)?;
                let count = u64::try_from(count).ok().filter(|&count| count > 0);
                options.count = count.ok_or(SYNTAX_ERROR)?;
            } else if of.is_none() && args.is(index, "type") {
                options.only = Some(value);
            } else {
                return Err(SYNTAX_ERROR);
            }
        }
        Ok(options)
    }
}
