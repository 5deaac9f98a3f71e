//! PFDEBUG.

use nodesync_base::values::hyperloglog::Run;

use super::registers::{SOURCE_WORK, cost_to_store, store, union, with};
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("pfdebug", 3, "write denyoom admin", &[key(2, "RW access")], Store(pfdebug),
        "hyperloglog", "Shows the inside of a HyperLogLog, or makes it dense.")
        .syntax("<ENCODING|GETREG|DECODE|TODENSE> key"),
];

fn pfdebug(args: Args<'_>) -> Parsed<'_> {
    let probes = [
        // The encoding is a status, like the reply of TYPE.
        ("encoding", Probe::Encoding, ReplyShape::Kind),
        ("getreg", Probe::Registers, ReplyShape::Plain),
        ("decode", Probe::Runs, ReplyShape::Plain),
        ("todense", Probe::MakeDense, ReplyShape::Plain),
    ];
    let Some((_, probe, shape)) = probes.into_iter().find(|(name, ..)| args.is(1, name)) else {
        let name = excerpt(args.at(1));
        return Err(Reply::error(format!("ERR Unknown PFDEBUG subcommand '{name}'")));
    };
    parsed(PfDebug { key: args.at(2), probe }, shape)
}

/// PFDEBUG. The HyperLogLog must exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PfDebug<'a> {
    pub key: &'a [u8],
    pub probe: Probe,
}

/// A subcommand of PFDEBUG.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    /// ENCODING → `Names`, `sparse` or `dense`.
    Encoding,
    /// GETREG → `All`, the values of the registers.
    Registers,
    /// DECODE → `Value`, the runs of a sparse HyperLogLog in words.
    Runs,
    /// TODENSE → `Integer`, 1 if it was sparse. Only this one writes.
    MakeDense,
}

const SUBTAG: u8 = 5;

scope!(PfDebug<'a> = keys { key });
opcodes!(PfDebug<'a> = opcode(COMPUTED, SUBTAG));
bindings!(PfDebug<'_> {});
borrowed_form!(enum Probe { 0 Encoding, 1 Registers, 2 Runs, 3 MakeDense });

/// The key is the destination of a write, and the source of a read.
impl<'a> BorrowedForm<'a> for PfDebug<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        let to = self.footprint().destination;
        out.push(COMPUTED);
        list_of_one::encode(&to.is_none().then_some(self.key), out);
        list_of_one::encode(&to, out);
        (SUBTAG, self.probe).encode(out);
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        reader.u8("tag")?;
        let (from, to) = (list_of_one::decode(reader)?, list_of_one::decode(reader)?);
        let (_subtag, probe) = <(u8, Probe)>::decode(reader)?;
        match (from, to, probe == Probe::MakeDense) {
            (None, Some(key), true) | (Some(key), None, false) => Ok(PfDebug { key, probe }),
            _ => Err(Malformed("keys of PFDEBUG")),
        }
    }
}

impl<'a> Operation<'a> for PfDebug<'a> {
    access!(Write if |it| it.probe == Probe::MakeDense);
    needs!(Value);

    fn properties(&self) -> Properties {
        match self.probe {
            Probe::MakeDense => Properties::new(Level::STREAMS, GROWS | AMPLIFIES),
            _ => Properties::new(Level::STREAMS, LONG),
        }
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let to = self.footprint().destination;
        to.map_or(Cost::of_work(SOURCE_WORK), |key| cost_to_store(key, estimate))
    }

    fn read(&self, keys: &impl Records) -> Ran {
        let held = keys.find(self.key).ok_or(Failure::NoSuchHyperLogLog)?;
        let words = |Run { value, len, is_wide }| match value {
            0 => format!("{}:{len}", if is_wide { 'Z' } else { 'z' }),
            _ => format!("v:{value},{len}"),
        };
        with(Some(&held), |counter| {
            if self.probe == Probe::Encoding {
                let name = if counter.is_dense() { "dense" } else { "sparse" };
                Ok(Outcome::Names(vec![name.as_bytes().into()]))
            } else if self.probe == Probe::Registers {
                let values = union(std::iter::once(&held))?.0.into_iter();
                Ok(Outcome::All(values.map(|value| Outcome::Integer(value.into())).collect()))
            } else if counter.is_dense() {
                Err(Failure::NotSparse)
            } else {
                let runs: Vec<_> = counter.runs().map(words).collect();
                Ok(Outcome::Value(runs.join(" ").into_bytes().into()))
            }
        })
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let held = keys.find(self.key).ok_or(Failure::NoSuchHyperLogLog)?;
        let new = with(Some(&held), |counter| {
            Ok((!counter.is_dense()).then(|| counter.dense()).transpose()?)
        })?;
        Ok(store(keys, self.key, Some(&held), new))
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::rebuilds((self.probe == Probe::MakeDense).then_some(self.key))
    }
}
