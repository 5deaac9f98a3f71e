//! Conditions on GEOSHAPE fields. The only tag of a shape is the key of its bounding box, so the
//! index finds candidates, and their texts decide.

use roaring::RoaringBitmap;

use super::contents::Index;
use super::fields::FieldIndex;
use crate::schema::{FieldId, FieldKind};
use crate::shape::{Relation, Shape, Window};
use crate::shared::Union;
use crate::{Budget, Error};

/// The work of a search among the keys.
const SEEK_WORK: u64 = 20;

impl Index {
    /// The documents of `within` whose shape has a relation to the one in `text`.
    pub(super) fn related_shapes(
        &self,
        field: FieldId,
        relation: Relation,
        text: &[u8],
        within: Option<&RoaringBitmap>,
        budget: &mut Budget<'_>,
    ) -> Result<RoaringBitmap, Error> {
        let (keys, field) = (&self.fields[field], &self.definition.fields[field]);
        let FieldKind::Shape(system) = field.kind else { return Ok(RoaringBitmap::new()) };
        let asked = Shape::parse(text, system, budget).map_err(|error| {
            let is_of_budget = error == Budget::OUT_OF_MEMORY || error.0 == Budget::TIMED_OUT;
            if is_of_budget {
                error
            } else {
                Error::new(format!("Error querying geoshape index: {error}"))
            }
        })?;
        let is_related = |text: &[u8], budget: &mut Budget<'_>| -> Result<bool, Error> {
            let held = budget.held();
            let is_related =
                Shape::parse_valid(text, system, budget)?.relates(relation, &asked, budget);
            budget.release(budget.held() - held);
            is_related
        };
        let near = in_window(keys, &asked.window(budget)?, budget)?.finish_within(within);
        let (mut found, mut all) = (Union::default(), Union::default());
        for id in &near {
            if self.document(id).any_string(field, budget, &is_related)? {
                found.add(id);
            }
        }
        if relation == Relation::Disjoint {
            for (_, set) in keys.tags.iter() {
                budget.spend(2 + set.len() as u64 / 4)?;
                all.add_set(set);
            }
        }
        Ok(found.finish() | (all.finish_within(within) - near))
    }
}

fn in_window(keys: &FieldIndex, window: &Window, budget: &mut Budget<'_>) -> Result<Union, Error> {
    let (mut found, mut entries) = (Union::default(), keys.tags.iter());
    while let Some((key, set)) = entries.next() {
        budget.spend(SEEK_WORK)?;
        let key = key.first_chunk().map_or(u128::MAX, |bytes| u128::from_be_bytes(*bytes));
        match window.gap_end(key) {
            None => found.add_set(set),
            Some(u128::MAX) => break,
            Some(end) => entries = keys.tags.iter_from(&(end + 1).to_be_bytes()[..].into()),
        }
    }
    Ok(found)
}
