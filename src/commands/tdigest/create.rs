//! TDIGEST.CREATE, TDIGEST.RESET, and TDIGEST.LOAD, which Redis lacks.

use nodesync_base::values::ObjectType;
use nodesync_base::values::tdigest::TDigest;

use super::family::*;
use crate::Restore;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("tdigest.create", -2, WRITE, CHANGED, create, "Creates an empty t-digest.")
        .syntax("key [COMPRESSION compression]"),
    row("tdigest.reset", 2, "write fast", CHANGED, reset, "Removes all values from a t-digest.")
        .syntax("key"),
    row("tdigest.load", 3, "write denyoom", CHANGED, load,
        "Creates a t-digest from the data in an export or in CHANGES.")
        .syntax("key data"),
];

const COMPRESSION_DEFAULT: u32 = 100;

const EXISTS: &str = "ERR T-Digest: key already exists";

fn create(args: Args<'_>) -> Parsed<'_> {
    let compression = match args.count() {
        2 => COMPRESSION_DEFAULT,
        4 if args.is(2, "compression") => parse_compression(args.at(3))?,
        4 => return Err(Reply::error(WRONG_KEYWORD)),
        _ => return Err(wrong_count("tdigest.create")),
    };
    plain(TDigestCreate { key: args.at(1), compression })
}

/// TDIGEST.CREATE → `Done`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TDigestCreate<'a> {
    pub key: &'a [u8],
    pub compression: u32,
}

scope!(TDigestCreate<'a> = keys { key });
encoding!(TDigestCreate<'a> = TDIGEST {} 0 { key, compression });
bindings!(TDigestCreate<'_> {});

impl<'a> Operation<'a> for TDigestCreate<'a> {
    access!(Write);
    needs!(Value);

    fn properties(&self) -> Properties {
        // Memory is taken as values arrive, whatever the compression is.
        Properties::new(LEVEL, GROWS)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let empty = Size { weight: TDigest::memory_of_merged(0), ..Size::default() };
        estimate.may_replace(self.key, empty)
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        keys.modify::<TDigest>(self.key, false, |held, propagation| {
            let Held::Absent(place) = held else { return Ok(error(EXISTS)) };
            match TDigest::new(self.compression) {
                Ok(empty) => *place = Some(empty),
                Err(refused) => return Ok(error(refusal(refused))),
            }
            let arguments = ["COMPRESSION".into(), self.compression.to_string()];
            propagation.command("tdigest.create", "TDIGEST.CREATE", arguments);
            Ok(Outcome::Done)
        })
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }
}

fn reset(args: Args<'_>) -> Parsed<'_> {
    plain(TDigestReset { key: args.at(1) })
}

/// TDIGEST.RESET → `Done`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TDigestReset<'a> {
    pub key: &'a [u8],
}

scope!(TDigestReset<'a> = keys { key });
encoding!(TDigestReset<'a> = TDIGEST {} 1 { key });
bindings!(TDigestReset<'_> {});

impl<'a> Operation<'a> for TDigestReset<'a> {
    access!(Write);
    needs!(Value);

    fn properties(&self) -> Properties {
        // It frees memory, so unlike in Redis it works at `maxmemory`.
        Properties::new(LEVEL, CHEAP)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        estimate.may_remove(self.key)
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        keys.modify::<TDigest>(self.key, false, |held, propagation| {
            let Held::Present(digest) = held else { return Ok(error(NOT_FOUND)) };
            digest.reset();
            propagation.command("tdigest.reset", "TDIGEST.RESET", [""; 0]);
            Ok(Outcome::Done)
        })
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }
}

fn load(args: Args<'_>) -> Parsed<'_> {
    let (key, value) = (args.at(1), args.at(2));
    // To the connection, an empty value means that RESTORE has a payload of Redis.
    if value.is_empty() {
        return Err(Reply::of(Outcome::Failed(Failure::Malformed)));
    }
    let (kind, expiry) = (ObjectType::TDigest, Expiry::Never);
    formatted(Restore { key, kind, value, replace: false, expiry }, |outcome| match outcome {
        Outcome::Nil => Reply::error(EXISTS),
        outcome => Reply::of(outcome),
    })
}
