//! The creation of an empty sketch.

use nodesync_base::values::sketch::Layout;

use super::family::*;
use crate::prelude::*;

/// Creates a sketch → `Done`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reserve<'a, T: Family> {
    pub key: &'a [u8],
    pub options: OptionsOf<T>,
}

impl<'a, T: Family> Operation<'a> for Reserve<'a, T>
where
    Self: Scoped<'a> + Opcodes + Bindings,
{
    access!(Write);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(LEVEL, GROWS | AMPLIFIES)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        estimate.may_replace(self.key, size_of_sketch(T::Layout::new(self.options).as_ref()))
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let mut headroom = keys.write_headroom();
        keys.modify::<T>(self.key, false, |held, propagation| {
            let Held::Absent(place) = held else { return Ok(error(T::EXISTS)) };
            let Some(layout) = T::Layout::new(self.options) else {
                return Ok(error(T::BEYOND_LIMITS));
            };
            headroom.take(layout.memory() as u64)?;
            T::propagate_new(self.options, propagation);
            *place = Some(T::new(layout));
            Ok(Outcome::Done)
        })
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }
}
