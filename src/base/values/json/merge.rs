//! Merge patches (RFC 7396), as the changes that they make. So a patch costs its own length.

use super::change::{Change, Encoded};
use super::flat::{Flat, JsonType, OpenContainer};
use super::limits::Limit;
use super::path::Match;
use super::plan::Plan;

impl<'d, 'v> Plan<'d, 'v> {
    /// Notes the changes by which a patch is merged into a match.
    pub fn merge(&mut self, target: Match<'d>, patch: Flat<'v>) -> Result<(), Limit> {
        if patch.json_type() != JsonType::Object || target.value.json_type() != JsonType::Object {
            let value = self.without_nulls(patch)?;
            return self.change(target, Change::Replace(value));
        }
        for (name, value) in patch.children() {
            self.search.budget.spend(target.value.lookup_steps() + name.len() as u64 / 64)?;
            let member = target.value.member(name).map(|found| self.search.child(target, found));
            match (member.transpose()?, value.json_type()) {
                (Some(member), JsonType::Null) => self.change(member, Change::Remove)?,
                (Some(member), _) => self.merge(member, value)?,
                (None, JsonType::Null) => {}
                (None, _) => {
                    let value = self.without_nulls(value)?;
                    self.change(target, Change::Add(name.into(), value))?;
                }
            }
        }
        Ok(())
    }

    /// The result of merging a patch into an empty object.
    fn without_nulls(&mut self, patch: Flat<'v>) -> Result<Encoded<'v>, Limit> {
        if patch.json_type() != JsonType::Object {
            return Ok(patch.into());
        }
        // Each match gets its own copy.
        self.search.budget.spend(patch.bytes().len() as u64 / 2)?;
        self.search.reserve(patch.bytes().len())?;
        let mut out = Vec::with_capacity(patch.bytes().len());
        put_without_nulls(&mut out, patch);
        Ok(Encoded(out.into()))
    }
}

fn put_without_nulls(out: &mut Vec<u8>, value: Flat<'_>) {
    if value.json_type() != JsonType::Object {
        return out.extend_from_slice(value.bytes());
    }
    let mut object = OpenContainer::new(out, true);
    for (name, member) in value.children().filter(|(_, it)| it.json_type() != JsonType::Null) {
        object.next_child(out, name);
        put_without_nulls(out, member);
    }
    object.close(out);
}
