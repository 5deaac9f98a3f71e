//! Search queries over all groups.

mod query_cut;
pub(crate) mod scatter_search;
