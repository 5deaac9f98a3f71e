//! The operations that bring eventual writes and expiries into the log.

use nodesync_base::types::{Database, Version, Write};

use crate::prelude::*;

/// An eventual write of the proposing node that the log may not hold yet; no outcome. It stands
/// before an eventual session's commands, which must see it. Its key counts as none of theirs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Merge {
    pub write: Write,
}

const MERGE: u8 = 23;
const MERGE_DELETION: u8 = 24;
const MERGE_EXPIRING: u8 = 26;

scope!(Merge = Scope::Preamble);
opcodes!(Merge = MERGE, MERGE_DELETION, MERGE_EXPIRING);
bindings!(Merge {});

impl BorrowedForm<'_> for Merge {
    fn encode(&self, out: &mut Vec<u8>) {
        let (key, expiry) = (self.write.key(), self.write.deadline());
        // The fields after a long value must not double the buffer.
        out.reserve(self.write.encoded_len());
        match self.write.value() {
            None => (MERGE_DELETION, key).encode(out),
            Some(value) if expiry.is_some() => (MERGE_EXPIRING, [key, value]).encode(out),
            Some(value) => (MERGE, [key, value]).encode(out),
        }
        self.write.version().0.encode(out);
        expiry.iter().for_each(|expiry| expiry.encode(out));
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Merge, Malformed> {
        let (tag, key) = <(u8, &[u8])>::decode(reader)?;
        let value = (tag != MERGE_DELETION).then(|| reader.bytes("value")).transpose()?;
        let version = Version(reader.u64("version")?);
        let expiry = (tag == MERGE_EXPIRING).then(|| UnixTime::decode(reader)).transpose()?;
        Ok(Merge { write: Write::expiring(version, key, value, expiry) })
    }
}

impl<'a> Operation<'a> for Merge {
    access!(Write by store);
    needs!(nothing);

    fn properties(&self) -> Properties {
        // The write is in memory already.
        Properties::new(Database::of(self.write.key()).level(), CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }
}

/// Removes those of the keys that have expired → `Integer`, their number. The leader proposes it,
/// also without keys, to bring its time into the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeleteExpired<'a> {
    pub keys: Vec<&'a [u8]>,
}

scope!(DeleteExpired<'a> = keys { keys }, |it| {
    if it.keys.is_empty() { Scope::Control } else { Scope::Cleanup }
});
encoding!(DeleteExpired<'a> = 32 { keys });
bindings!(DeleteExpired<'_> {});

impl<'a> Operation<'a> for DeleteExpired<'a> {
    access!(Write by store);
    needs!(nothing);

    fn properties(&self) -> Properties {
        Properties::new(Level::FIRST, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }
}
