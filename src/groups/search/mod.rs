//! Search queries over the keys of all groups. `scatter_search` collects a partial result from each
//! owner of slots, and `query_cut` checks that the results of a strong query fit together.

mod query_cut;
pub(crate) mod scatter_search;
