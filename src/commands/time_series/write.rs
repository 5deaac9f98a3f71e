//! The operation that changes the series at one key.

use super::edit::{SeriesChange, SeriesEdit};
use super::family::*;
use crate::collections::{CollectionEdit, EditProperties};
use crate::prelude::*;

/// Parses to a change of the series at the first argument.
pub fn change<'a>(args: Args<'a>, change: SeriesChange<'a>) -> Parsed<'a> {
    plain(TsWrite { key: args.at(1), edit: SeriesEdit::new(change) })
}

/// Changes the series at a key.
pub fn edit_series(keys: &mut impl Keyspace, key: &[u8], edit: SeriesEdit<'_>) -> Ran {
    let for_other_type = match *edit.change {
        SeriesChange::Create(_) => KEY_EXISTS,
        SeriesChange::Add { .. } | SeriesChange::AddAll(_) => NOT_A_SERIES,
        _ => WRONG_TYPE,
    };
    match keys.edit(key, &edit.into()) {
        Err(Failure::WrongType) => Ok(error(for_other_type)),
        ran => ran,
    }
}

/// TS.CREATE, ALTER, ADD, INCRBY, DECRBY and DEL → the outcome of the [`SeriesChange`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TsWrite<'a> {
    pub key: &'a [u8],
    pub edit: SeriesEdit<'a>,
}

scope!(TsWrite<'a> = keys { key });
encoding!(TsWrite<'a> = TIME_SERIES {} 0 { key, edit });
bindings!(TsWrite<'_>, |it, visit| it.edit.for_each_binding(visit));

impl<'a> Operation<'a> for TsWrite<'a> {
    access!(Write);

    fn needs(&self, visit: Needs<'_>) {
        visit(self.key, Need::Edit(&self.edit.clone().into()));
    }

    fn properties(&self) -> Properties {
        let EditProperties { level, flags, .. } = self.edit.properties();
        Properties::new(level, flags | RECOMPUTES)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        self.edit.cost(self.key, estimate)
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        edit_series(keys, self.key, self.edit.clone())
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }
}
