//! HTTL, HPTTL, HEXPIRETIME and HPEXPIRETIME.

use nodesync_base::types::Lifetime;

use super::field_options::{FIELDS, only_fields, refuse};
use crate::collections::*;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("httl", -5, READ, &[key(1, "RO access")], Store(httl), "hash",
        "Returns the seconds until fields expire.").syntax(FIELDS),
    spec("hpttl", -5, READ, &[key(1, "RO access")], Store(hpttl), "hash",
        "Returns the milliseconds until fields expire.").syntax(FIELDS),
    spec("hexpiretime", -5, READ, &[key(1, "RO access")], Store(hexpiretime), "hash",
        "Returns the expiry of fields as a Unix time in seconds.").syntax(FIELDS),
    spec("hpexpiretime", -5, READ, &[key(1, "RO access")], Store(hpexpiretime), "hash",
        "Returns the expiry of fields as a Unix time in milliseconds.").syntax(FIELDS),
];

fn httl(args: Args<'_>) -> Parsed<'_> {
    parse(args, reply::<true, 1000>)
}

fn hpttl(args: Args<'_>) -> Parsed<'_> {
    parse(args, reply::<true, 1>)
}

fn hexpiretime(args: Args<'_>) -> Parsed<'_> {
    parse(args, reply::<false, 1000>)
}

fn hpexpiretime(args: Args<'_>) -> Parsed<'_> {
    parse(args, reply::<false, 1>)
}

fn parse(args: Args<'_>, format: fn(Outcome) -> Reply) -> Parsed<'_> {
    match only_fields(args) {
        Ok(fields) => formatted(Query::from(HTtl { fields }).at(args.at(1), Kind::Hash), format),
        Err(error) => refuse(args, error),
    }
}

/// The remaining time or the Unix time of each expiry, in units of `UNIT` milliseconds.
fn reply<const IS_RELATIVE: bool, const UNIT: i64>(outcome: Outcome) -> Reply {
    match outcome {
        Outcome::Nil => Reply::Integer(-2),
        Outcome::Lifetime(Lifetime { deadline: None, .. }) => Reply::Integer(-1),
        Outcome::Lifetime(Lifetime { deadline: Some(expiry), now, .. }) => {
            let millis = millis_until(expiry, if IS_RELATIVE { now } else { UnixTime(0) });
            // Redis rounds the seconds of a field up, unlike those of a key.
            Reply::Integer(millis.saturating_add(UNIT - 1) / UNIT)
        }
        outcome => Reply::of_nested(outcome, reply::<IS_RELATIVE, UNIT>),
    }
}

/// The expiries of fields → `All` of `Lifetime`, or of `Nil` without the field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HTtl<'a> {
    pub fields: Vec<&'a [u8]>,
}

encoding!(HTtl<'a> = 60 { fields });
bindings!(HTtl<'_> {});

impl<'a> CollectionQuery<'a> for HTtl<'a> {
    fn properties(&self) -> QueryProperties {
        QueryProperties { level: Level::STREAMS, ..QueryProperties::SHORT }
    }

    fn work(&self, _: &[u8], _: &Estimate<'a, impl Sizes>) -> u64 {
        0
    }

    fn answer(&self, found: Queried<'_>) -> Ran {
        let Some(hash) = found.collection()? else {
            return Ok(Outcome::All(vec![Outcome::Nil; self.fields.len()]));
        };
        let (time, now, written) = (found.time.unwrap_or_default(), found.now, UnixTime::default());
        let lifetime = |field: &&[u8]| match hash.deadline(field).map(UnixTime) {
            Some(expiry) if expiry < time => Outcome::Nil,
            None if !hash.has(field) => Outcome::Nil,
            expiry => Outcome::Lifetime(Lifetime { written, deadline: expiry, now }),
        };
        Ok(Outcome::All(self.fields.iter().map(lifetime).collect()))
    }

    fn fields(&self) -> Option<Vec<&'a [u8]>> {
        Some(self.fields.clone())
    }
}
