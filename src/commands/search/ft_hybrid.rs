//! FT.HYBRID of Redis 8.8: its arguments and its reply. `search/aggregate/fusion.rs` ranks.

use std::ops::RangeInclusive;

use bytes::Bytes;
use nodesync_search::aggregate::{Clauses, Fusion, FusionMethod, FusionOptions, PartialFusion};
use nodesync_search::index::{Normalization, Options, Scorer};
use nodesync_search::query::{FilterPolicy, Knn, Query, Syntax, VectorRange, vector_field};
use nodesync_search::schema::EF_MAX;
use nodesync_search::words::{Words, bad_arguments, is_keyword, keyword, quoted, unsupported};
use nodesync_search::{Budget, Definition, Error};

use super::replies::{count, list, map, millis, row};
use super::request::*;
use super::selection::{ScorerWords, read_timeout};
use crate::table::Reply;

#[rustfmt::skip]
pub const ROWS: &[SearchRow] = &[
    read_row("ft.hybrid", -7, FtHybrid::HANDLER,
        "Ranks documents by a query and by the distance of their vectors.")
        .syntax("name (SEARCH query) [SCORER scorer] (VSIM field vector) [KNN count argument...] \
                 [RANGE count argument...] [FILTER query] [COMBINE <RRF|LINEAR> count argument...] \
                 [LOAD count field...] [LIMIT offset count] [PARAMS count name value...]"),
];

/// The defaults of K, WINDOW and CONSTANT, as in Redis.
const K_DEFAULT: usize = 10;
const WINDOW_DEFAULT: usize = 20;
const CONSTANT_DEFAULT: f64 = 60.0;

/// LINEAR without ALPHA and BETA has the weights that RedisVL sends by default.
const LINEAR_DEFAULT: FusionMethod = FusionMethod::Linear(0.3, 0.7);

/// The greatest WINDOW: as many documents as FT.SEARCH returns.
const WINDOW_MAX: usize = 1_000_000;

/// A parsed FT.HYBRID.
pub struct FtHybrid {
    text: Query,
    text_options: Options,
    vector: Query,
    pub fusion: Fusion,
    /// The name of the index, not an alias.
    index: Bytes,
    timeout_ms: Option<u64>,
}

/// The words of VSIM.
#[derive(Default)]
struct VsimWords<'a> {
    field: &'a [u8],
    parameter: &'a [u8],
    k: Option<usize>,
    ef_runtime: Option<usize>,
    radius: Option<f64>,
    epsilon: Option<f64>,
    filter: Option<&'a [u8]>,
    /// POLICY ADHOC.
    is_exact: Option<bool>,
    batch_size: Option<usize>,
    alias: Option<&'a [u8]>,
}

/// The words of COMBINE.
struct CombineWords<'a> {
    method: FusionMethod,
    window: usize,
    alias: Option<&'a [u8]>,
}

impl IndexQuery for FtHybrid {
    /// The rows, and the microseconds that they took.
    type Partial = (PartialFusion, u64);

    const PARTIAL_TAG: u8 = 20;
    const NEEDS_DOCUMENTS: bool = true;

    fn parse(mut words: Words<'_>, target: SearchTarget<'_>) -> Result<Self, Error> {
        let (definition, words) = (target.definition, &mut words);
        // The number of subqueries is optional, and can only be 2.
        words.accept("2");
        expect(words, "SEARCH")?;
        let text = words.value("SEARCH")?;
        let (mut scorer, mut text_alias) = (ScorerWords::default(), None);
        while scorer.accept(words)? || accept_alias(words, &mut text_alias)? {}
        let (vsim, combine) = (VsimWords::read(words)?, CombineWords::read(words)?);
        let mut syntax = Syntax { dialect: 2, ..Syntax::default() };
        let (clauses, timeout_ms) = read_pipeline(words, &mut syntax)?;

        let mut text_options =
            Options { scorer: Some(Scorer::Bm25Std), scores_as_redis_8: true, ..leg_options() };
        scorer.apply_to(&mut text_options);
        let blob = vsim.blob(&syntax)?;
        let (field, metric) = vector_field(vsim.field, blob, definition)?;
        let k = if vsim.radius.is_some() { usize::MAX } else { vsim.k.unwrap_or(K_DEFAULT) };
        let options = FusionOptions {
            method: combine.method,
            text_count: combine.window,
            vector_count: k.min(combine.window),
            metric,
            normalizes_text: text_options.normalization == Normalization::ByHighest,
        };
        let aliases = [text_alias, vsim.alias, combine.alias];
        let fusion = Fusion::new(clauses, definition, syntax.dialect, aliases, options)?;
        text_options.keeps_terms = fusion.needs_terms();

        let filter = subquery(vsim.filter.unwrap_or(b"*"), "FILTER", definition, &syntax)?;
        let (vector, distance_name) = (Bytes::copy_from_slice(blob), Fusion::DISTANCE_NAME);
        let vector = if let Some(radius) = vsim.radius {
            let (epsilon, distance_name) = (vsim.epsilon, Some(distance_name));
            let range = VectorRange { field, vector, radius, epsilon, distance_name };
            let range = Query::VectorRange(Box::new(range));
            if filter == Query::All { range } else { Query::And(vec![filter, range]) }
        } else {
            let (k, ef_runtime) = (options.vector_count, vsim.ef_runtime);
            let mut knn = Knn { filter, k, field, vector, ef_runtime, distance_name };
            let is_exact = vsim.is_exact == Some(true);
            FilterPolicy { is_exact, batch_size: vsim.batch_size }.apply_to(&mut knn, definition);
            Query::Knn(Box::new(knn))
        };
        let text = subquery(text, "SEARCH", definition, &syntax)?;
        let index = definition.name.clone();
        Ok(FtHybrid { text, text_options, vector, fusion, index, timeout_ms })
    }

    fn run(&self, shard: &IndexShard<'_>, budget: &mut Budget<'_>) -> Result<Self::Partial, Error> {
        let (began, mut partial) = (budget.now_micros(), PartialFusion::default());
        // A shard is one version of the index, so both queries see the same point of the log.
        for (query, options, is_text) in
            [(&self.text, &self.text_options, true), (&self.vector, &leg_options(), false)]
        {
            let matches = shard.index.find(query, options, shard.scope, budget)?;
            self.fusion.run(&matches, is_text, &mut partial, budget)?;
        }
        Ok((partial, budget.now_micros().saturating_sub(began)))
    }

    fn merge(
        &self,
        partials: Vec<Self::Partial>,
        caller: &SearchCaller<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<SearchResponse, Error> {
        let began = budget.now_micros();
        let slowest = partials.iter().map(|it| it.1).max().unwrap_or(0);
        let partials = partials.into_iter().map(|it| it.0).collect();
        if let Some(options) = self.fusion.cursor() {
            let [text, vector] = self.fusion.merge_apart(partials, budget)?;
            let (owner, now_ms) = ((caller.cursor_owner)(&self.index), (caller.now_ms)());
            let mut cursors = (caller.cursors)();
            let text = cursors.open_unread(text, options, owner.clone(), now_ms)?;
            let vector = cursors.open_unread(vector, options, owner.clone(), now_ms);
            let vector = vector.inspect_err(|_| _ = cursors.delete(text, &owner, now_ms))?;
            let ids = map(vec![("SEARCH", count(text)), ("VSIM", count(vector))]);
            return Ok(SearchResponse::Reply(ids));
        }
        let fused = self.fusion.merge(partials, budget)?;
        let mut results = list(fused.rows.len())?;
        for named in fused.rows {
            results.push(row(named)?);
        }
        let micros = slowest.saturating_add(budget.now_micros().saturating_sub(began));
        Ok(SearchResponse::Reply(map(vec![
            ("total_results", count(fused.total)),
            ("results", Reply::Array(results)),
            ("warnings", Reply::Array(Vec::new())),
            ("execution_time", millis(micros)),
        ])))
    }

    fn timeout_ms(&self) -> Option<u64> {
        self.timeout_ms
    }
}

impl<'a> VsimWords<'a> {
    fn read(words: &mut Words<'a>) -> Result<VsimWords<'a>, Error> {
        expect(words, "VSIM")?;
        let field = words.value("VSIM")?.strip_prefix(b"@");
        let Some((field, parameter)) = field.zip(words.value("VSIM")?.strip_prefix(b"$")) else {
            return Err(bad_arguments("VSIM", "Expected @field and $parameter"));
        };
        let mut vsim = VsimWords { field, parameter, ..VsimWords::default() };
        if let Some(method) = ["KNN", "RANGE"].into_iter().find(|it| words.accept(it)) {
            vsim.read_method(method, &mut Words::new(words.list(method)?))?;
        }
        loop {
            // A second FILTER belongs to the pipeline.
            if vsim.filter.is_none() && words.accept("FILTER") {
                vsim.read_filter(words)?;
            } else if !(accept_alias(words, &mut vsim.alias)? || vsim.accept_tuning(words)?) {
                return Ok(vsim);
            }
        }
    }

    fn read_method(&mut self, method: &str, list: &mut Words<'a>) -> Result<(), Error> {
        loop {
            while accept_alias(list, &mut self.alias)? || self.accept_tuning(list)? {}
            let Some(word) = list.next() else { break };
            match (method, keyword(word).as_str()) {
                ("KNN", it @ "K") => once(&mut self.k, positive(list, it, usize::MAX)?, it)?,
                ("KNN", it @ "EF_RUNTIME") => {
                    once(&mut self.ef_runtime, positive(list, it, EF_MAX)?, it)?;
                }
                ("RANGE", it @ "RADIUS") => {
                    once(&mut self.radius, number(list, it, 0.0..=f64::INFINITY)?, it)?;
                }
                ("RANGE", it @ "EPSILON") => {
                    once(&mut self.epsilon, number(list, it, 0.0..=f64::MAX)?, it)?;
                }
                _ => return Err(unknown(word, method)),
            }
        }
        match method {
            "KNN" if self.k.is_none() => Err(bad_arguments(method, "Expected K")),
            "RANGE" if self.radius.is_none() => Err(bad_arguments(method, "Expected RADIUS")),
            "RANGE" if self.is_exact.is_some() => Err(unknown(b"POLICY", method)),
            "RANGE" if self.batch_size.is_some() => Err(unknown(b"BATCH_SIZE", method)),
            _ => Ok(()),
        }
    }

    /// Reads a query, or a counted list of a query and its policy.
    fn read_filter(&mut self, words: &mut Words<'a>) -> Result<(), Error> {
        let mut ahead = *words;
        if ahead.unsigned("FILTER").is_err() {
            self.filter = Some(words.value("FILTER")?);
            return Ok(());
        }
        let mut list = Words::new(words.list("FILTER")?);
        self.filter = Some(list.value("FILTER")?);
        while self.accept_tuning(&mut list)? {}
        list.next().map_or(Ok(()), |word| Err(unknown(word, "FILTER")))
    }

    /// Reads an option that tunes KNN. Clients put these inside and outside of the counted lists.
    fn accept_tuning(&mut self, words: &mut Words<'a>) -> Result<bool, Error> {
        if self.radius.is_some() {
            return Ok(false);
        }
        if words.accept("POLICY") {
            let is_exact = words.accept("ADHOC") || words.accept("ADHOC_BF");
            if !is_exact && !words.accept("BATCHES") {
                return Err(bad_arguments("POLICY", "Expected ADHOC or BATCHES"));
            }
            once(&mut self.is_exact, is_exact, "POLICY")?;
        } else if words.accept("BATCH_SIZE") {
            once(&mut self.batch_size, positive(words, "BATCH_SIZE", usize::MAX)?, "BATCH_SIZE")?;
        } else if words.accept("SHARD_K_RATIO") {
            // It has no effect in a Redis of one shard, whose result all groups together give.
            number(words, "SHARD_K_RATIO", f64::MIN_POSITIVE..=1.0)?;
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    fn blob(&self, syntax: &Syntax<'a>) -> Result<&'a [u8], Error> {
        let missing = || Error::new(format!("No such parameter `{}`", quoted(self.parameter)));
        syntax.parameters.get(self.parameter).copied().ok_or_else(missing)
    }
}

impl<'a> CombineWords<'a> {
    fn read(words: &mut Words<'a>) -> Result<CombineWords<'a>, Error> {
        let (mut window, mut constant, mut alpha, mut beta) = (None, None, None, None);
        let (mut alias, mut is_linear, mut list) = (None, false, Words::new(&[]));
        if words.accept("COMBINE") {
            is_linear = words.accept("LINEAR");
            if !is_linear && !words.accept("RRF") {
                return Err(bad_arguments("COMBINE", "Expected RRF or LINEAR"));
            }
            // Without arguments, redis-py and go-redis send no count.
            let mut ahead = *words;
            if ahead.number("COMBINE").is_ok() {
                list = Words::new(words.list("COMBINE")?);
            }
            accept_alias(words, &mut alias)?;
        }
        let list = &mut list;
        while let Some(word) = list.next() {
            match (keyword(word).as_str(), is_linear) {
                (it @ "YIELD_SCORE_AS", _) => once(&mut alias, list.value(it)?, it)?,
                (it @ "WINDOW", _) => once(&mut window, positive(list, it, WINDOW_MAX)?, it)?,
                (it @ "CONSTANT", false) => {
                    once(&mut constant, number(list, it, 0.0..=f64::MAX)?, it)?;
                }
                (it @ ("ALPHA" | "BETA"), true) => {
                    let weight = if it == "ALPHA" { &mut alpha } else { &mut beta };
                    once(weight, number(list, it, f64::MIN..=f64::MAX)?, it)?;
                }
                _ => return Err(unknown(word, "COMBINE")),
            }
        }
        let method = match (alpha, beta) {
            _ if !is_linear => FusionMethod::Rrf(constant.unwrap_or(CONSTANT_DEFAULT)),
            (Some(alpha), Some(beta)) => FusionMethod::Linear(alpha, beta),
            (None, None) => LINEAR_DEFAULT,
            _ => return Err(bad_arguments("LINEAR", "Expected both ALPHA and BETA")),
        };
        Ok(CombineWords { method, window: window.unwrap_or(WINDOW_DEFAULT), alias })
    }
}

/// Reads all words after COMBINE. Returns the clauses, and the argument of TIMEOUT.
fn read_pipeline<'a>(
    words: &mut Words<'a>,
    syntax: &mut Syntax<'a>,
) -> Result<(Clauses<'a>, Option<u64>), Error> {
    let (mut clauses, mut timeout_ms) = (Clauses::of_hybrid(), None);
    let (mut is_sorted, mut is_unsorted) = (false, false);
    while let Some(&word) = words.rest().first() {
        is_sorted |= is_keyword(word, "SORTBY");
        if clauses.accept(words)? {
            continue;
        }
        words.next();
        match keyword(word).as_str() {
            // It allows any order, and so that of the scores.
            "NOSORT" => is_unsorted = true,
            "TIMEOUT" => timeout_ms = Some(read_timeout(words)?),
            "FORMAT" if words.accept("STRING") => {}
            it @ ("EXPLAINSCORE" | "FORMAT") => {
                return Err(unsupported(&format!("{it} of FT.HYBRID")));
            }
            _ if syntax.read_option(word, words)? => {}
            _ => return Err(unknown(word, "FT.HYBRID")),
        }
    }
    if is_sorted && is_unsorted {
        return Err(Error::new("NOSORT is not allowed with SORTBY"));
    }
    if syntax.dialect == 1 {
        return Err(Error::new("FT.HYBRID needs DIALECT 2 or more"));
    }
    Ok((clauses, timeout_ms))
}

/// The options of both queries. A tie changes ranks, and so the fused scores. Redis puts the older
/// document first, and among numbered keys the shorter one is older.
fn leg_options() -> Options {
    Options { shorter_keys_first: true, ..Options::default() }
}

fn subquery(
    text: &[u8],
    clause: &str,
    definition: &Definition,
    syntax: &Syntax<'_>,
) -> Result<Query, Error> {
    let query = Query::parse(text, definition, syntax)?;
    if !query.distance_names().is_empty() {
        return Err(bad_arguments(clause, "Only VSIM can yield a distance"));
    }
    Ok(query)
}

fn expect(words: &mut Words<'_>, clause: &str) -> Result<(), Error> {
    if words.accept(clause) {
        return Ok(());
    }
    let found = quoted(words.next().unwrap_or_default());
    Err(Error::new(format!("Expected {clause}, but found `{found}`")))
}

fn accept_alias<'a>(words: &mut Words<'a>, alias: &mut Option<&'a [u8]>) -> Result<bool, Error> {
    let option = "YIELD_SCORE_AS";
    if !words.accept(option) {
        return Ok(false);
    }
    once(alias, words.value(option)?, option).map(|()| true)
}

fn once<T>(place: &mut Option<T>, value: T, option: &str) -> Result<(), Error> {
    place.replace(value).map_or(Ok(()), |_| Err(bad_arguments(option, "Specified more than once")))
}

fn positive(words: &mut Words<'_>, option: &str, max: usize) -> Result<usize, Error> {
    let number = usize::try_from(words.unsigned(option)?).ok();
    number.filter(|it| (1..=max).contains(it)).ok_or_else(|| out_of_bounds(option))
}

fn number(words: &mut Words<'_>, option: &str, range: RangeInclusive<f64>) -> Result<f64, Error> {
    let number = words.number(option)?;
    if range.contains(&number) { Ok(number) } else { Err(out_of_bounds(option)) }
}

fn out_of_bounds(option: &str) -> Error {
    bad_arguments(option, "Value is outside acceptable bounds")
}

fn unknown(word: &[u8], clause: &str) -> Error {
    Error::new(format!("Unknown argument `{}` for {clause}", quoted(word)))
}
