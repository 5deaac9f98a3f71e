//! FT.PROFILE: runs another query, and adds its counts and times to its reply.

use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::codec::byte_form;
use nodesync_search::index::Options;
use nodesync_search::query::DEPTH_MAX;
use nodesync_search::words::{Words, is_keyword, keyword};
use nodesync_search::{Budget, Definition, Error, KeyScope, Profile, ProfileEntry, Query};

use super::ft_aggregate::FtAggregate;
use super::ft_hybrid::FtHybrid;
use super::ft_search::FtSearch;
use super::replies::{count, list, map, millis, name};
use super::request::*;
use crate::table::Reply;

#[rustfmt::skip]
pub const ROWS: &[SearchRow] = &[
    read_row("ft.profile", -5, FtProfile::HANDLER, "Runs a query, and measures each of its parts.")
        .syntax("name <SEARCH|AGGREGATE|HYBRID> [LIMITED] QUERY query [argument...]"),
];

/// The warning for a user who gets no iterators.
const HIDDEN_WARNING: &str = "The iterators need the right to read all documents of the index";

struct FtProfile {
    query: Box<dyn SearchRequest>,
    /// LIMITED: the terms of a pattern are only counted.
    is_limited: bool,
    /// The arguments of `parse`. Only a run has a clock, so it parses them again.
    words: Vec<Bytes>,
    definition: Arc<Definition>,
}

/// One group's share.
struct ProfiledPartial {
    /// The encoded partial of the query.
    partial: Bytes,
    profile: Profile,
    parsing_micros: u64,
}

byte_form!(struct ProfiledPartial { partial, profile, parsing_micros });

/// The way in which a reply shows a profile.
#[derive(Clone, Copy)]
struct ProfileFormat {
    is_limited: bool,
    is_redis_8: bool,
    /// True in RESP2 before Redis 8: the items of a list follow its name, without an array.
    is_flat: bool,
}

impl IndexQuery for FtProfile {
    type Partial = ProfiledPartial;

    const PARTIAL_TAG: u8 = 21;
    const NEEDS_DOCUMENTS: bool = true;

    fn parse(words: Words<'_>, target: SearchTarget<'_>) -> Result<Self, Error> {
        Ok(FtProfile {
            query: parse_query(words, target)?,
            is_limited: words.rest().get(1).is_some_and(|word| is_keyword(word, "LIMITED")),
            words: words.map(Bytes::copy_from_slice).collect(),
            definition: Arc::clone(target.definition),
        })
    }

    fn run(&self, shard: &IndexShard<'_>, budget: &mut Budget<'_>) -> Result<Self::Partial, Error> {
        let words: Vec<&[u8]> = self.words.iter().map(|word| &word[..]).collect();
        let target = SearchTarget { definition: &self.definition, is_single_shard: true };
        let began = budget.now_micros();
        parse_query(Words::new(&words), target)?;
        let parsing_micros = budget.now_micros().saturating_sub(began);
        budget.begin_profile();
        let partial = self.query.run_encoded(shard, budget)?;
        let mut profile = budget.end_profile();
        budget.reserve(partial.len())?;
        // The iterators show the words of all documents, and count the matches among them.
        if !may_read_all(shard, budget)? {
            profile.iterators.clear();
        }
        Ok(ProfiledPartial { partial, profile, parsing_micros })
    }

    fn merge(
        &self,
        shares: Vec<Self::Partial>,
        caller: &SearchCaller<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<SearchResponse, Error> {
        let partials: Vec<Bytes> = shares.iter().map(|it| it.partial.clone()).collect();
        budget.reserve(3 * partials.iter().map(Bytes::len).sum::<usize>())?;
        budget.begin_profile();
        let response = self.query.merge_encoded(&partials, caller, budget)?;
        let merge = budget.end_profile();
        let SearchResponse::Reply(results) = response else { return Ok(response) };
        let is_redis_8 = caller.announces_redis_8;
        let is_flat = !is_redis_8 && !caller.is_resp3;
        let format = ProfileFormat { is_limited: self.is_limited, is_redis_8, is_flat };
        let profile = if is_redis_8 {
            let mut shards = Vec::new();
            for share in shares.chunks(1) {
                shards.push(format.profile(share, &Profile::default(), budget)?);
            }
            let coordinator = map(vec![
                ("Total coordinator time", millis(merge.micros)),
                (
                    "Result processors profile",
                    Reply::Array(format.trees(&merge.processors, false, budget)?),
                ),
            ]);
            map(vec![("Shards", Reply::Array(shards)), ("Coordinator", coordinator)])
        } else {
            format.profile(&shares, &merge, budget)?
        };
        Ok(SearchResponse::Reply(match results {
            _ if !caller.is_resp3 => Reply::Array(vec![results, profile]),
            Reply::Map(mut pairs) if !is_redis_8 => {
                pairs.push((Reply::Simple("profile"), profile));
                Reply::Map(pairs)
            }
            _ => map(vec![("Results", results), ("Profile", profile)]),
        }))
    }

    fn timeout_ms(&self) -> Option<u64> {
        self.query.time_limit_ms()
    }
}

fn parse_query(mut words: Words<'_>, target: SearchTarget<'_>) -> ParsedRequest {
    let command = keyword(words.next().unwrap_or_default());
    if !["SEARCH", "AGGREGATE", "HYBRID"].contains(&command.as_str()) {
        return Err(Error::new("No `SEARCH`, `AGGREGATE` or `HYBRID` provided"));
    }
    words.accept("LIMITED");
    if !words.accept("QUERY") {
        return Err(Error::new("The QUERY keyword is expected"));
    }
    if words.rest().is_empty() {
        return Err(Error::new("No query string provided"));
    }
    let (cursor, query): (_, Box<dyn SearchRequest>) = match command.as_str() {
        "SEARCH" => (None, Box::new(FtSearch::parse(words, target)?)),
        "AGGREGATE" => {
            let query = FtAggregate::parse(words, target)?;
            (query.aggregation.cursor(), Box::new(query))
        }
        _ => {
            let query = FtHybrid::parse(words, target)?;
            (query.fusion.cursor(), Box::new(query))
        }
    };
    if cursor.is_some() { Err(Error::new("FT.PROFILE does not support cursor")) } else { Ok(query) }
}

/// True if the user may read each document of a shard, also those of slots that are moving.
fn may_read_all(shard: &IndexShard<'_>, budget: &mut Budget<'_>) -> Result<bool, Error> {
    let Some(may_read) = shard.scope.may_read else { return Ok(true) };
    let is_forbidden = |key: &[u8]| !may_read(key);
    let forbidden = KeyScope { may_read: Some(&is_forbidden), ..KeyScope::default() };
    Ok(shard.index.find(&Query::All, &Options::default(), &forbidden, budget)?.count() == 0)
}

impl ProfileFormat {
    /// The figures of some groups one after another, and then those of their merge.
    fn profile(
        self,
        shares: &[ProfiledPartial],
        merge: &Profile,
        budget: &mut Budget<'_>,
    ) -> Result<Reply, Error> {
        let (mut iterators, mut processors) = (Vec::new(), Vec::new());
        let (mut total, mut parsing) = (0, 0);
        let mut warning = if self.is_flat { Reply::Array(Vec::new()) } else { name(b"None") };
        for ProfiledPartial { profile, parsing_micros, .. } in shares {
            iterators.extend(self.trees(&profile.iterators, true, budget)?);
            processors.extend(self.trees(&profile.processors, false, budget)?);
            // The groups work at the same time.
            total = profile.micros.saturating_add(*parsing_micros).max(total);
            parsing = (*parsing_micros).max(parsing);
            if profile.iterators.is_empty() {
                warning = Reply::Simple(HIDDEN_WARNING);
            }
        }
        processors.extend(self.trees(&merge.processors, false, budget)?);
        let is_bare = self.is_redis_8 && iterators.len() == 1;
        let iterators = if is_bare { iterators.remove(0) } else { Reply::Array(iterators) };
        let sections = vec![
            ("Total profile time", millis(total.saturating_add(merge.micros))),
            ("Parsing time", millis(parsing)),
            // The parser plans the pipeline, so no step lies between it and the run.
            ("Pipeline creation time", millis(0)),
            ("Warning", warning),
            ("Iterators profile", iterators),
            ("Result processors profile", Reply::Array(processors)),
        ];
        if !self.is_flat {
            return Ok(map(sections));
        }
        let sections = sections.into_iter().map(|section| flattened(vec![section]));
        Ok(Reply::Array(sections.collect::<Result<_, _>>()?))
    }

    /// The entries that have no parent, each with its children.
    fn trees(
        self,
        entries: &[ProfileEntry],
        are_iterators: bool,
        budget: &mut Budget<'_>,
    ) -> Result<Vec<Reply>, Error> {
        let damaged = || Error::new("ERR another group's profile is damaged");
        let (mut trees, mut heights) = (list(entries.len())?, list::<usize>(entries.len())?);
        for entry in entries {
            budget.spend(100)?;
            budget.hold(6 * size_of::<Reply>() + entry.detail.len())?;
            let first = trees.len().checked_sub(entry.child_count as usize).ok_or_else(damaged)?;
            // A reply is written by recursion. Each level of a query has only a few parts.
            let height = 1 + heights.drain(first..).max().unwrap_or(0);
            if height > 4 * DEPTH_MAX {
                return Err(damaged());
            }
            let children = budget.collect(trees.drain(first..))?;
            trees.push(self.entry(entry, children, are_iterators)?);
            heights.push(height);
        }
        Ok(trees)
    }

    fn entry(
        self,
        entry: &ProfileEntry,
        mut children: Vec<Reply>,
        is_iterator: bool,
    ) -> Result<Reply, Error> {
        let (counter, size) = match (self.is_redis_8, is_iterator) {
            (false, _) => ("Counter", "Size"),
            (true, true) => ("Number of reading operations", "Estimated number of matches"),
            (true, false) => ("Results processed", "Size"),
        };
        let is_union = entry.kind == "UNION";
        let mut pairs = vec![("Type", name(entry.kind.as_bytes()))];
        if !entry.detail.is_empty() {
            let label = if is_union { "Query type" } else { "Term" };
            pairs.push((label, name(entry.detail.as_bytes())));
        }
        pairs.extend([("Time", millis(entry.micros)), (counter, count(entry.count))]);
        pairs.extend(entry.size.map(|it| (size, count(it))));
        if is_union && self.is_limited && entry.detail != "UNION" {
            let text = format!("The number of iterators in the union is {}", children.len());
            pairs.push(("Child iterators", Reply::Status(text)));
        } else if is_union || entry.kind == "INTERSECT" || children.len() > 1 {
            pairs.push(("Child iterators", Reply::Array(children)));
        } else if !children.is_empty() {
            let child = if self.is_flat { Reply::Array(children) } else { children.remove(0) };
            pairs.push(("Child iterator", child));
        }
        if self.is_flat { flattened(pairs) } else { Ok(map(pairs)) }
    }
}

/// Names and values in one array. A value that is an array gives its items.
fn flattened(pairs: Vec<(&'static str, Reply)>) -> Result<Reply, Error> {
    let mut all = Vec::with_capacity(2 * pairs.len());
    for (label, value) in pairs {
        all.push(Reply::Simple(label));
        let items = if let Reply::Array(items) = value { items } else { vec![value] };
        all.try_reserve(items.len()).map_err(|_| Budget::OUT_OF_MEMORY)?;
        all.extend(items);
    }
    Ok(Reply::Array(all))
}
