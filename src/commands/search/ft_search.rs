//! FT.SEARCH: its options, its order, its page and its reply.

use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::codec::{ByteForm, Malformed, Reader, byte_form};
use nodesync_base::values::Score;
use nodesync_search::aggregate::NamedRow;
use nodesync_search::document::DIALECT_OF_ARRAYS;
use nodesync_search::expression::Datum;
use nodesync_search::index::{Match, Matches, Normalization, Order};
use nodesync_search::query::{Knn, Query};
use nodesync_search::schema::{Definition, Language, Source};
use nodesync_search::words::{Words, keyword, quoted};
use nodesync_search::{Budget, Error};

use super::excerpts::{Excerpts, Writer};
use super::replies::{ResultParts, bulk, double, explanation, list, page, row};
use super::request::*;
use super::returned::{Returned, read_columns};
use super::selection::{NO_SCORES_TO_EXPLAIN, Selection, SelectionWords};
use crate::table::Reply;

#[rustfmt::skip]
pub const ROWS: &[SearchRow] = &[
    read_row("ft.search", -3, FtSearch::HANDLER, "Returns the documents that match a query.")
        .syntax("name query [NOCONTENT] [WITHSCORES] [RETURN count field...] \
                 [SORTBY field [ASC|DESC]] [LIMIT offset count] [PARAMS count name value...] \
                 [DIALECT dialect]"),
];

/// The greatest offset and the greatest count of LIMIT, as in Redis.
const RESULTS_MAX: u64 = 1_000_000;

/// A parsed FT.SEARCH.
#[derive(Debug)]
pub struct FtSearch {
    pub selection: Selection,
    definition: Arc<Definition>,
    order: Order,
    page: Range<usize>,
    format: HitFormat,
    returned: Returned,
    excerpts: Excerpts,
    /// True if only the documents of the page are read, and not those of the pages before.
    is_single_shard: bool,
}

/// The parts of a [`Hit`] that a reply has beside the key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct HitFormat {
    /// WITHSCORES.
    score: bool,
    /// EXPLAINSCORE.
    explanation: bool,
    /// WITHPAYLOADS.
    payload: bool,
    /// WITHSORTKEYS.
    sort_key: bool,
    /// False after NOCONTENT or RETURN 0.
    fields: bool,
}

/// One document in the results of FT.SEARCH.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Hit {
    /// Its key.
    key: Bytes,
    /// Its score.
    score: f64,
    /// Its distance in a KNN query; 0 in any other.
    distance: f64,
    /// The value of PAYLOAD_FIELD.
    payload: Option<Bytes>,
    /// The value by which SORTBY orders it.
    sort_key: Option<Datum>,
    /// The fields that it has of those that the client has asked for. With EXPLAINSCORE the
    /// explanation follows them, because the released byte form has no other place for it.
    fields: NamedRow,
}

byte_form!(struct Hit { key, score, distance, payload, sort_key, fields });

/// One group's share of FT.SEARCH.
pub struct PartialHits {
    /// The number of matches.
    total: u64,
    /// The hits that may be on the page.
    hits: Vec<Hit>,
    /// For BM25STD.NORM, the highest score of all matches. Older programs refuse that scorer, so
    /// the released byte form can go on with it.
    highest_score: Option<f64>,
}

impl ByteForm for PartialHits {
    fn put(&self, out: &mut Vec<u8>) {
        self.total.put(out);
        self.hits.put(out);
        if let Some(score) = self.highest_score {
            score.put(out);
        }
    }

    fn take(reader: &mut Reader<'_>) -> Result<PartialHits, Malformed> {
        let (total, hits) = ByteForm::take(reader)?;
        let highest_score = if reader.is_empty() { None } else { Some(ByteForm::take(reader)?) };
        Ok(PartialHits { total, hits, highest_score })
    }
}

/// The words after SORTBY.
struct SortBy {
    name: Bytes,
    is_descending: bool,
}

impl IndexQuery for FtSearch {
    type Partial = PartialHits;

    const PARTIAL_TAG: u8 = 0;
    const NEEDS_DOCUMENTS: bool = true;

    fn parse(mut words: Words<'_>, target: SearchTarget<'_>) -> Result<Self, Error> {
        let SearchTarget { definition, is_single_shard } = target;
        let mut selection = SelectionWords::new(&mut words)?;
        let (mut page, mut sort_by, mut columns) = (0..10, None, None);
        let (mut format, mut excerpts) =
            (HitFormat { fields: true, ..HitFormat::default() }, Excerpts::default());
        loop {
            let mut rest = words;
            let Some(option) = rest.next() else { break };
            match keyword(option).as_str() {
                "NOCONTENT" => format.fields = false,
                "WITHSCORES" => format.score = true,
                "EXPLAINSCORE" => format.explanation = true,
                "WITHPAYLOADS" => format.payload = true,
                "WITHSORTKEYS" => format.sort_key = true,
                "LIMIT" => page = read_page(&mut rest)?,
                "RETURN" => columns = Some(read_columns(&mut rest)?),
                "SORTBY" if sort_by.is_some() => {
                    return Err(Error::new("Multiple SORTBY steps are not allowed"));
                }
                "SORTBY" => sort_by = Some(SortBy::read(&mut rest)?),
                "HIGHLIGHT" => excerpts.read_highlight(&mut rest, definition)?,
                "SUMMARIZE" => excerpts.read_summarize(&mut rest, definition)?,
                _ => {
                    rest = words;
                    selection.read_option(&mut rest, definition)?;
                }
            }
            words = rest;
        }
        if format.explanation && !format.score {
            return Err(Error::new(NO_SCORES_TO_EXPLAIN));
        }
        let mut selection = selection.finish(definition)?;
        selection.options.keeps_terms = format.explanation;
        let order = sort_by
            .as_ref()
            .map_or(Ok(Order::Score), |it| it.order(definition, &selection.query))?;
        selection.set_scored(!page.is_empty() && (format.score || order == Order::Score));
        format.fields &= columns.as_ref().is_none_or(|columns| !columns.is_empty());
        // These replies hold the text of JSON, and a tag or a cut would break it.
        let is_json_text = columns.is_none() || selection.dialect >= DIALECT_OF_ARRAYS;
        if definition.source == Source::Json && is_json_text && format.fields && excerpts.is_asked()
        {
            return Err(Error::new(
                "HIGHLIGHT and SUMMARIZE on JSON need RETURN, and DIALECT 1 or 2",
            ));
        }
        let returned = Returned::new(columns, sort_by.as_ref().map(|it| &it.name), &selection);
        let definition = Arc::clone(definition);
        Ok(FtSearch {
            selection,
            definition,
            order,
            page,
            format,
            returned,
            excerpts,
            is_single_shard,
        })
    }

    fn run(&self, shard: &IndexShard<'_>, budget: &mut Budget<'_>) -> Result<Self::Partial, Error> {
        let (mut matches, options) = (self.selection.find(shard, budget)?, &self.selection.options);
        let mut hits = self.hits(&matches, budget)?;
        if self.format.explanation {
            for hit in &mut hits {
                let text = matches.explain(&hit.key, options, budget)?;
                budget.push(&mut hit.fields, (Bytes::new(), Datum::String(text)))?;
            }
        }
        budget.lap("Loader", hits.len());
        let highest_score =
            (options.normalization == Normalization::ByHighest).then(|| matches.highest_score());
        Ok(PartialHits { total: matches.count() as u64, hits, highest_score })
    }

    fn merge(
        &self,
        partials: Vec<Self::Partial>,
        caller: &SearchCaller<'_>,
        budget: &mut Budget<'_>,
    ) -> Result<SearchResponse, Error> {
        let mut total = partials.iter().map(|it| it.total).fold(0, u64::saturating_add);
        let mut highest = partials.iter().filter_map(|it| it.highest_score).fold(0.0, f64::max);
        let mut hits: Vec<Hit> = budget.concat(partials.into_iter().map(|it| it.hits).collect())?;
        if !self.is_single_shard {
            if let Some(knn) = self.knn() {
                budget.sort(&mut hits, &by_distance)?;
                hits.truncate(knn.k);
                total = total.min(knn.k as u64);
                highest = hits.iter().map(|hit| hit.score).fold(0.0, f64::max);
            }
            budget.sort(&mut hits, &|a, b| self.compare(a, b))?;
            self.cut(&mut hits);
            budget.lap("Merger", hits.len());
        }
        let mut hits = hits.into_iter().map(|mut hit| {
            let score = self.format.score.then(|| self.score(&mut hit, highest)).transpose()?;
            parts(hit, score, self.format)
        });
        page(total, &mut hits, caller.is_resp3).map(SearchResponse::Reply)
    }

    fn timeout_ms(&self) -> Option<u64> {
        self.selection.timeout_ms
    }
}

impl FtSearch {
    /// The hits of one group that may be on the page. Those of a single shard are the page.
    fn hits(&self, matches: &Matches<'_>, budget: &mut Budget<'_>) -> Result<Vec<Hit>, Error> {
        if self.page.is_empty() {
            return Ok(Vec::new());
        }
        let mut first = match self.knn() {
            // Which of them are among the nearest of all groups is known only at the merge.
            Some(_) => budget.collect(matches.iter())?,
            None => matches.first(self.page.end, &self.order, budget)?,
        };
        if self.is_single_shard && self.knn().is_none() {
            self.cut(&mut first);
        }
        let mut ranked = budget.list(first.len())?;
        for found in first {
            ranked.push((self.ranked(&found, budget)?, found));
        }
        if self.is_single_shard && self.knn().is_some() {
            budget.sort(&mut ranked, &|a, b| self.compare(&a.0, &b.0))?;
            self.cut(&mut ranked);
        }
        budget.lap("Sorter", ranked.len());
        self.loaded(ranked, budget)
    }

    /// The score of a hit in the reply. It takes the explanation out of the hit.
    fn score(&self, hit: &mut Hit, highest: f64) -> Result<Reply, Error> {
        let normalization = self.selection.options.normalization;
        let divides = normalization == Normalization::ByHighest && highest > 0.0;
        let score = if divides { hit.score / highest } else { hit.score };
        let Some((_, Datum::String(text))) = hit.fields.pop_if(|_| self.format.explanation) else {
            return Ok(double(score));
        };
        let mut tree = explanation(&text)?;
        let formula = match normalization {
            Normalization::Tanh(factor) => Some(format!("tanh(Final BM25 / factor {factor})")),
            _ => divides.then(|| format!("Final BM25 / highest score {highest:.2}")),
        };
        if let Some(formula) = formula {
            let line = Reply::Status(format!("Normalized BM25 : {score:.2} = {formula}"));
            tree = Reply::Array(vec![line, Reply::Array(vec![tree])]);
        }
        Ok(Reply::Array(vec![double(score), tree]))
    }

    fn knn(&self) -> Option<&Knn> {
        if let Query::Knn(knn) = &self.selection.query { Some(knn) } else { None }
    }

    fn cut<T>(&self, items: &mut Vec<T>) {
        items.truncate(self.page.end);
        items.drain(..self.page.start.min(items.len()));
    }

    /// The parts of a hit that decide its rank.
    fn ranked(&self, found: &Match<'_>, budget: &mut Budget<'_>) -> Result<Hit, Error> {
        let sort_key = match &self.order {
            Order::Field { field, .. } => {
                let key = found.document().sort_key(*field, budget)?;
                key.map(|key| key.to_datum(budget)).transpose()?
            }
            Order::Distance { name, .. } => found.distance(name).map(Datum::Number),
            Order::Key | Order::Score => None,
        };
        let key = found.record.key();
        budget.spend(20)?;
        budget.hold(size_of::<Hit>() + key.len() + sort_key.as_ref().map_or(0, Datum::size))?;
        let distance = self.knn().and_then(|knn| found.distance(&knn.distance_name)).unwrap_or(0.0);
        let key = Bytes::copy_from_slice(key);
        Ok(Hit { key, score: found.score, distance, sort_key, ..Hit::default() })
    }

    /// Adds the parts that only the reply needs.
    fn loaded(
        &self,
        ranked: Vec<(Hit, Match<'_>)>,
        budget: &mut Budget<'_>,
    ) -> Result<Vec<Hit>, Error> {
        let language = self.selection.language(&self.definition);
        let mut writer = self.excerpts.writer(&self.selection.query, language, budget)?;
        let mut hits = budget.list(ranked.len())?;
        for (mut hit, found) in ranked {
            if self.format.payload || writer.is_some() {
                found.document().reserve_for_special_fields(budget)?;
            }
            if self.format.payload
                && let Some(payload) = found.document().payload()
            {
                hit.payload = Some(budget.copy(&payload)?);
                budget.hold(payload.len())?;
            }
            if self.format.fields {
                hit.fields = self.returned.load(&found, budget)?;
            }
            if let Some(writer) = &mut writer {
                self.rewrite(&mut hit.fields, writer, found.document().language(), budget)?;
            }
            hits.push(hit);
        }
        Ok(hits)
    }

    /// Applies HIGHLIGHT and SUMMARIZE to the fields of a document of this language.
    fn rewrite(
        &self,
        row: &mut NamedRow,
        writer: &mut Writer<'_>,
        language: Language,
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        let fields = &self.definition.fields;
        let work = (fields.len() + self.returned.column_count()) as u64;
        for (name, value) in row {
            budget.spend(work)?;
            let field = self.definition.find(self.returned.source(name));
            if let (Some(field), Datum::String(text)) = (field, value) {
                writer.rewrite(&fields[field], language, text, budget)?;
            }
        }
        Ok(())
    }

    /// The order of [`Matches::first`]. Without SORTBY, the nearer of two equal scores is first.
    fn compare(&self, a: &Hit, b: &Hit) -> Ordering {
        let (Order::Field { is_descending, .. } | Order::Distance { is_descending, .. }) =
            self.order
        else {
            return by_number(b.score, a.score).then_with(|| by_distance(a, b));
        };
        let by_value = match (&a.sort_key, &b.sort_key) {
            (Some(a), Some(b)) if is_descending => b.cmp(a),
            (Some(a), Some(b)) => a.cmp(b),
            (a, b) => a.is_none().cmp(&b.is_none()),
        };
        by_value.then_with(|| a.key.cmp(&b.key))
    }
}

impl SortBy {
    fn read(words: &mut Words<'_>) -> Result<SortBy, Error> {
        let name = Bytes::copy_from_slice(words.next().ok_or(Error::new("Bad SORTBY arguments"))?);
        Ok(SortBy { name, is_descending: !words.accept("ASC") && words.accept("DESC") })
    }

    fn order(&self, definition: &Definition, query: &Query) -> Result<Order, Error> {
        let SortBy { ref name, is_descending } = *self;
        if query.distance_names().contains(&name) {
            return Ok(Order::Distance { name: name.clone(), is_descending });
        }
        match definition.find(name) {
            Some(field) => Ok(Order::Field { field, is_descending }),
            None => {
                Err(Error::new(format!("Property `{}` not loaded nor in schema", quoted(name))))
            }
        }
    }
}

/// The parts of a hit, each with its name in RESP3.
fn parts(hit: Hit, score: Option<Reply>, format: HitFormat) -> Result<ResultParts, Error> {
    let mut parts = vec![("id", Reply::bulk(&hit.key))];
    parts.extend(score.map(|score| ("score", score)));
    if format.payload {
        parts.push(("payload", hit.payload.map_or(Reply::Null, |it| bulk(&it))));
    }
    if format.sort_key {
        parts.push(("sortkey", hit.sort_key.map_or(Ok(Reply::Null), sort_key)?));
    }
    if format.fields {
        parts.push(("extra_attributes", row(hit.fields)?));
    }
    Ok(parts)
}

/// A sort key starts with a sign of its type.
fn sort_key(key: Datum) -> Result<Reply, Error> {
    Ok(match key {
        Datum::Number(number) => {
            Score::new(number).map_or(Reply::Null, |it| Reply::text(format!("#{it}")))
        }
        Datum::String(string) => {
            let mut signed = list(1 + string.len())?;
            signed.push(b'$');
            signed.extend_from_slice(&string);
            bulk(&signed)
        }
        Datum::Null | Datum::List(_) => Reply::Null,
    })
}

fn read_page(words: &mut Words<'_>) -> Result<Range<usize>, Error> {
    if words.rest().len() < 2 {
        return Err(Error::new("LIMIT requires two arguments"));
    }
    let (Ok(offset), Ok(count)) = (words.unsigned("LIMIT"), words.unsigned("LIMIT")) else {
        return Err(Error::new("LIMIT needs two numeric arguments"));
    };
    for (name, number) in [("LIMIT", count), ("OFFSET", offset)] {
        if number > RESULTS_MAX {
            return Err(Error::new(format!("{name} exceeds maximum of {RESULTS_MAX}")));
        }
    }
    Ok(offset as usize..(offset + count) as usize)
}

fn by_distance(a: &Hit, b: &Hit) -> Ordering {
    by_number(a.distance, b.distance).then_with(|| a.key.cmp(&b.key))
}

/// A total order in which the two zeros are equal.
fn by_number(a: f64, b: f64) -> Ordering {
    Datum::Number(a).cmp(&Datum::Number(b))
}
