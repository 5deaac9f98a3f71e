//! Search queries over the keys of all Raft groups. `scatter_search` collects a partial result from
//! each owner of slots. `query_cut` checks that the results of a strongly consistent query show
//! each transaction wholly or not at all.

mod query_cut;
pub(crate) mod scatter_search;
