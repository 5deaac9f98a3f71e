//! Searchers create, alter and drop indexes, change their documents in every way, and query them,
//! in the seeds that have search. `oracle/search.rs` judges the answers.

use std::collections::BTreeMap;
use std::time::Duration;

use nodesync_base::clock::Now;

use super::cluster::Cluster;
use crate::features::Feature;
use crate::journal::Checked;
use crate::linearizability::Seen;
use crate::resp::{encoded, parse};
use crate::state::search::{Answer, Filter, INDEXES, KEYS, Query, QueryKind, key};
use crate::state::{SimEvent, is_unserved};

/// The number of searchers in a world.
const SEARCHERS: usize = 4;

/// The longest pause between two turns of any searcher, in microseconds.
const PAUSE_MICROS: u64 = 6_000;

/// A searcher hangs up after this time without all replies.
const REPLY_TIMEOUT: Duration = Duration::from_millis(1_500);

const DOCUMENT_TAGS: [&str; 2] = ["red", "blue"];

/// A cursor that a searcher reads.
#[derive(Debug)]
struct OpenCursor {
    id: i64,
    opened_at: Now,
    /// The numbers of the keys so far, each with its field `n`.
    rows: Vec<(usize, Option<u64>)>,
}

/// A client that writes documents, changes indexes and queries them, one pipeline at a time.
#[derive(Debug, Default)]
struct Searcher {
    /// Its place among the clients of its world.
    client: usize,
    sent_at: Now,
    /// The number of replies that it waits for.
    awaited: usize,
    /// The query among them, which is alone then.
    query: Option<Query>,
    /// The cursor of that query, between its first page and its last.
    cursor: Option<OpenCursor>,
    /// True at first, and after "no such index".
    lacks_index: bool,
    /// True once a query that it has sent in calm is answered.
    is_content: bool,
}

/// The searchers of one group.
///
/// Invariant: a query is alone in its pipeline, so each answer has the times of its own request.
#[derive(Debug, Default)]
pub struct Searchers {
    all: Vec<Searcher>,
    /// The answers that are not judged yet.
    answers: Vec<Answer>,
}

impl Searchers {
    /// Adds the searchers, and schedules their first turn.
    pub fn begin(&mut self, cluster: &mut impl Cluster) {
        for _ in 0..SEARCHERS {
            let client = cluster.new_client(0);
            self.all.push(Searcher { client, lacks_index: true, ..Searcher::default() });
        }
        cluster.wake_after(Duration::ZERO, SimEvent::SearcherTurn);
    }

    /// True if each has had an answer in calm.
    pub fn are_content(&self) -> bool {
        self.all.iter().all(|searcher| searcher.is_content)
    }

    /// Takes the answers that are not judged yet.
    pub fn take_answers(&mut self) -> Vec<Answer> {
        std::mem::take(&mut self.answers)
    }

    /// A searcher looks for its replies, or sends its next pipeline.
    pub fn turn(&mut self, cluster: &mut impl Cluster, may_send: bool) -> Checked {
        let pause = Duration::from_micros(1 + cluster.rng().below(PAUSE_MICROS));
        cluster.wake_after(pause, SimEvent::SearcherTurn);
        if !may_send {
            return Ok(());
        }
        let at = cluster.rng().below(SEARCHERS as u64) as usize;
        match self.all[at] {
            Searcher { awaited: 1.., .. } => self.look_for_replies(cluster, at)?,
            Searcher { cursor: Some(_), .. } => self.read_cursor(cluster, at),
            Searcher { is_content: false, .. } => self.send(cluster, at),
            _ => {}
        }
        Ok(())
    }

    fn send(&mut self, cluster: &mut impl Cluster, at: usize) {
        let query = (cluster.is_calm() || cluster.rng().chance(1, 2)).then(|| draw_query(cluster));
        let lines =
            query.map_or_else(|| self.draw_changes(cluster, at), |query| vec![line_of(query)]);
        let client = self.all[at].client;
        if !cluster.is_connected(client) || cluster.rng().chance(1, 4) {
            cluster.hang_up(client);
            cluster.move_to_any_node(client);
        }
        if !cluster.dial(client) {
            return;
        }
        cluster.trace(client, [62, 0, 0], || format!("is asked {lines:?}"));
        let bytes: Vec<u8> = lines.iter().flat_map(|line| encoded(line)).collect();
        cluster.write(client, &bytes, false);
        let searcher = &mut self.all[at];
        searcher.sent_at = cluster.now();
        searcher.awaited = lines.len();
        searcher.query = query;
    }

    /// Asks for the next page, also after a read that has failed.
    fn read_cursor(&mut self, cluster: &mut impl Cluster, at: usize) {
        let searcher = &mut self.all[at];
        let client = searcher.client;
        let (true, Some(cursor), Some(query)) =
            (cluster.is_connected(client), &searcher.cursor, searcher.query)
        else {
            return searcher.cursor = None;
        };
        let line = format!("FT.CURSOR READ {} {}", INDEXES[query.index].0, cursor.id);
        searcher.sent_at = cluster.now();
        searcher.awaited = 1;
        cluster.trace(client, [62, 0, 0], || format!("is asked {line:?}"));
        cluster.write(client, &encoded(&line), false);
    }

    /// Commands that change documents or indexes. Their replies do not matter: the history has
    /// what they have done.
    fn draw_changes(&mut self, cluster: &mut impl Cluster, at: usize) -> Vec<String> {
        if draws_series(cluster) {
            return draw_series_changes(cluster);
        }
        let [a, b] = [(); 2].map(|()| key(cluster.rng().below(KEYS as u64) as usize));
        let (index, _) = INDEXES[cluster.rng().below(2) as usize];
        let tag = DOCUMENT_TAGS[cluster.rng().below(2) as usize];
        let millis = 1 + cluster.rng().below(400);
        let number = cluster.moment();
        let mut vector = String::new();
        let mut schema = String::from("n NUMERIC t TAG");
        if cluster.plan().has(Feature::HybridSearch) {
            vector = format!(" v {}", cluster.rng().below(10));
            schema += " v VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2";
        }
        let put = |key: &str| format!("HSET {key} n {number} t {tag}{vector}");
        let line = match cluster.rng().below(64) {
            // Faults leave time for few requests, so one of them brings a whole build.
            _ if self.all[at].lacks_index => {
                let create =
                    |(name, prefix)| format!("FT.CREATE {name} PREFIX 1 {prefix} SCHEMA {schema}");
                let documents = (0..KEYS).map(|number| put(&key(number)));
                self.all[at].lacks_index = false;
                return documents.chain(INDEXES.map(create)).collect();
            }
            0..8 => format!("FT.ALTER {index} SCHEMA ADD f{number} TEXT"),
            8 if cluster.rng().chance(1, 3) => format!("FT.DROPINDEX {index} DD"),
            8 => format!("FT.DROPINDEX {index}"),
            9 if cluster.plan().flushes_documents && cluster.rng().chance(1, 2) => "FLUSHDB".into(),
            9..12 => format!("DEL {a}"),
            12..16 | 40..44 => format!("RENAME {a} {b}"),
            16..18 => format!("COPY {a} {b} REPLACE"),
            18..22 => format!("PEXPIRE {a} {millis}"),
            22..26 => format!("HPEXPIRE {a} {millis} FIELDS 1 t"),
            26..28 => format!("HDEL {a} n"),
            28 => format!("HSET {a} n no-number"),
            29 => format!("SET {a} no-hash PX {millis}"),
            30..40 => return vec!["MULTI".into(), put(&a), put(&b), "EXEC".into()],
            _ => put(&a),
        };
        vec![line]
    }

    fn look_for_replies(&mut self, cluster: &mut impl Cluster, at: usize) -> Checked {
        let Searcher { client, sent_at, awaited, query, .. } = self.all[at];
        let Some((reply, len)) = parse(cluster.received(client)) else {
            if cluster.is_connected(client) && cluster.now() < sent_at + REPLY_TIMEOUT {
                return Ok(());
            }
            cluster.hang_up(client);
            self.all[at].cursor = None;
            self.all[at].awaited = 0;
            return Ok(());
        };
        cluster.received(client).drain(..len);
        self.all[at].awaited = awaited - 1;
        let Some(query) = query else { return Ok(()) };
        let found = match &reply {
            Ok(Seen::Done) if query.kind == QueryKind::Drop => Some(BTreeMap::new()),
            Ok(Seen::List(items))
                if query.kind == QueryKind::Labels
                    && let Some(found) = series_in(items) =>
            {
                Some(found)
            }
            // A drop that fails promises nothing.
            Err(_) if query.kind == QueryKind::Drop => return Ok(()),
            Ok(Seen::List(items))
                if let QueryKind::Cursor { is_descending, .. } = query.kind
                    && let Some(cursor) = add_page(&mut self.all[at], items, is_descending) =>
            {
                if cursor.id != 0 {
                    return Ok(());
                }
                Some(cursor.rows.iter().copied().collect())
            }
            Ok(Seen::List(items)) if query.kind == QueryKind::Hybrid => match fused_in(items) {
                None => {
                    return Err((
                        "a hybrid query ranks all documents together",
                        format!("{items:?}"),
                    ));
                }
                found => found,
            },
            Ok(Seen::List(items)) if let Some(found) = found_in(items) => Some(found),
            Err(error) if error.ends_with("no such index") => None,
            Err(error) if is_unserved(error) => return Ok(()),
            _ => return Err(("a query finds each key once", format!("{query:?}: {reply:?}"))),
        };
        let searcher = &mut self.all[at];
        searcher.is_content = cluster.is_calm();
        searcher.lacks_index = found.is_none();
        let sent_at = searcher.cursor.take().map_or(sent_at, |cursor| cursor.opened_at);
        self.answers.push(Answer { query, during: [sent_at, cluster.now()], found });
        Ok(())
    }
}

fn draw_query_kind(cluster: &mut impl Cluster) -> QueryKind {
    if cluster.plan().has(Feature::HybridSearch) && cluster.rng().chance(1, 2) {
        return QueryKind::Hybrid;
    }
    if !cluster.plan().has(Feature::SearchBatches) {
        return QueryKind::Search;
    }
    match cluster.rng().below(12) {
        0 if !cluster.is_calm() => QueryKind::Drop,
        0..4 => QueryKind::Search,
        bits => QueryKind::Cursor { is_grouped: bits & 1 == 1, is_descending: bits & 2 == 2 },
    }
}

fn draw_query(cluster: &mut impl Cluster) -> Query {
    let filter = match cluster.rng().below(4) {
        0 => Filter::Tag(DOCUMENT_TAGS[cluster.rng().below(2) as usize]),
        1 => Filter::AtLeast(cluster.moment().saturating_sub(cluster.rng().below(500))),
        _ => Filter::All,
    };
    if draws_series(cluster) {
        return Query { index: 0, filter, kind: QueryKind::Labels };
    }
    Query { index: usize::from(cluster.rng().chance(1, 4)), filter, kind: draw_query_kind(cluster) }
}

/// True if the next request concerns time series, and not documents.
fn draws_series(cluster: &mut impl Cluster) -> bool {
    cluster.plan().has(Feature::Labels)
        && (!cluster.plan().has_documents() || cluster.rng().chance(1, 2))
}

/// Commands that change time series, at the same keys as the documents.
fn draw_series_changes(cluster: &mut impl Cluster) -> Vec<String> {
    let [a, b] = [(); 2].map(|()| key(cluster.rng().below(KEYS as u64) as usize));
    let tag = DOCUMENT_TAGS[cluster.rng().below(2) as usize];
    let millis = 1 + cluster.rng().below(400);
    let time = cluster.moment();
    let add = |key: &str| format!("TS.ADD {key} {time} 1 LABELS of searchers t {tag}");
    let line = match cluster.rng().below(32) {
        0..3 => return (0..KEYS).map(|number| add(&key(number))).collect(),
        3..7 => format!("TS.ALTER {a} LABELS of searchers t {tag}"),
        7 => format!("TS.ALTER {a} LABELS of searchers"),
        8 if cluster.plan().flushes_documents && cluster.rng().chance(1, 4) => "FLUSHDB".into(),
        8..10 => format!("DEL {a}"),
        10..14 => format!("RENAME {a} {b}"),
        14 => format!("COPY {a} {b} REPLACE"),
        15..17 => format!("PEXPIRE {a} {millis}"),
        17 => format!("SET {a} no-series PX {millis}"),
        18..24 => return vec!["MULTI".into(), add(&a), add(&b), "EXEC".into()],
        24..27 => format!("TS.MADD {a} {time} 1 {b} {time} 1"),
        _ => return vec![format!("DEL {a}"), add(&a)],
    };
    vec![line]
}

fn line_of(Query { index, filter, kind }: Query) -> String {
    let text = match filter {
        Filter::All => "*".into(),
        Filter::Tag(tag) => format!("@t:{{{tag}}}"),
        // A line has no word with a blank.
        Filter::AtLeast(number) => format!("@n>={number}"),
    };
    let index = INDEXES[index].0;
    match kind {
        QueryKind::Search => {
            format!("FT.SEARCH {index} {text} RETURN 1 n LIMIT 0 {KEYS} DIALECT 2")
        }
        QueryKind::Labels => match filter {
            Filter::All => "TS.MREVRANGE - + LATEST COUNT 1 FILTER of=searchers".into(),
            Filter::Tag(tag) => format!("TS.MREVRANGE - + COUNT 1 FILTER t={tag}"),
            Filter::AtLeast(time) => format!("TS.MREVRANGE {time} + COUNT 1 FILTER of=searchers"),
        },
        QueryKind::Hybrid => format!(
            "FT.HYBRID {index} SEARCH {text} SCORER DOCSCORE VSIM @v $v KNN 2 K {KEYS} \
             FILTER {text} COMBINE RRF 4 WINDOW {KEYS} CONSTANT 0 LOAD 4 __key __score v n \
             LIMIT 0 {KEYS} PARAMS 2 v 0"
        ),
        QueryKind::Drop => format!("FT.DROPINDEX {index} DD"),
        QueryKind::Cursor { is_grouped, is_descending } => {
            let mut line = format!("FT.AGGREGATE {index} {text} LOAD 2 __key n");
            if is_grouped {
                line += " GROUPBY 1 @__key REDUCE FIRST_VALUE 1 @n AS n";
            }
            if is_descending {
                line += &format!(" SORTBY 2 @__key DESC MAX {KEYS}");
            }
            line + " WITHCURSOR COUNT 5 DIALECT 2"
        }
    }
}

/// Adds a page to the searcher's cursor. `None` if the reply has another form, a key twice, or the
/// keys in another order.
fn add_page<'a>(
    searcher: &'a mut Searcher,
    reply: &[Seen],
    is_descending: bool,
) -> Option<&'a OpenCursor> {
    let [Seen::List(page), Seen::Integer(id)] = reply else { return None };
    let opened = OpenCursor { id: *id, opened_at: searcher.sent_at, rows: Vec::new() };
    let cursor = searcher.cursor.get_or_insert(opened);
    cursor.id = *id;
    for row in page.get(1..)? {
        let Seen::List(row) = row else { return None };
        let [_, Seen::Value(name), fields @ ..] = &row[..] else { return None };
        cursor.rows.push(document_in(name, fields)?);
    }
    let keys = cursor.rows.iter().map(|(number, _)| key(*number));
    keys.is_sorted_by(|a, b| if is_descending { a > b } else { a < b }).then_some(&*cursor)
}

/// The series with a sample in a reply to TS.MREVRANGE, each with its timestamp. `None` if the
/// reply has another form, or a key twice.
fn series_in(items: &[Seen]) -> Option<BTreeMap<usize, Option<u64>>> {
    let mut found = BTreeMap::new();
    for item in items {
        let Seen::List(item) = item else { return None };
        let [Seen::Value(name), _, Seen::List(samples)] = &item[..] else { return None };
        if let [Seen::List(sample)] = &samples[..]
            && let [Seen::Integer(time), _] = sample[..]
            && found.insert(document_in(name, &[])?.0, Some(time.cast_unsigned())).is_some()
        {
            return None;
        }
    }
    Some(found)
}

/// The number of a key, and the field `n` among its fields.
fn document_in(name: &[u8], fields: &[Seen]) -> Option<(usize, Option<u64>)> {
    let number = match fields {
        [] | [_, Seen::Nil] => None,
        [_, Seen::Value(text)] => Some(str::from_utf8(text).ok()?.parse().ok()?),
        _ => return None,
    };
    Some(((0..KEYS).find(|it| key(*it).as_bytes() == name)?, number))
}

/// The keys in a reply to FT.SEARCH, each with its field `n`. `None` if the reply has another form,
/// a key twice, or another count.
fn found_in(items: &[Seen]) -> Option<BTreeMap<usize, Option<u64>>> {
    let (count, results) = items.split_first()?;
    let result = |pair: &[Seen]| {
        let [Seen::Value(name), Seen::List(fields)] = pair else { return None };
        document_in(name, fields)
    };
    let found: BTreeMap<_, _> = results.chunks(2).map(result).collect::<Option<_>>()?;
    (*count == Seen::Integer(found.len() as i64) && 2 * found.len() == results.len())
        .then_some(found)
}

/// The keys in a reply to FT.HYBRID, each with its field `n`. `None` unless the scores descend, and
/// each follows from its document's two ranks among all of them.
fn fused_in(items: &[Seen]) -> Option<BTreeMap<usize, Option<u64>>> {
    let [_, Seen::Integer(total), _, Seen::List(results), ..] = items else { return None };
    let mut found = BTreeMap::new();
    let mut rows = Vec::new();
    for result in results {
        let Seen::List(row) = result else { return None };
        let [_, Seen::Value(name), _, Seen::Value(score), _, Seen::Value(vector), fields @ ..] =
            &row[..]
        else {
            return None;
        };
        found.extend([document_in(name, fields)?]);
        let score: f64 = str::from_utf8(score).ok()?.parse().ok()?;
        rows.push((score, vector, (name.len(), name)));
    }
    // All scores of SEARCH are equal. The query's vector is below those of the documents.
    let are_fused = rows.iter().all(|&(score, vector, name)| {
        let by_text = rows.iter().filter(|it| it.2 <= name).count();
        let by_vector = rows.iter().filter(|it| (it.1, it.2) <= (vector, name)).count();
        (1.0 / by_text as f64 + 1.0 / by_vector as f64 - score).abs() < 1e-9
    });
    let is_complete = found.len() == rows.len() && *total == rows.len() as i64;
    (are_fused && is_complete && rows.is_sorted_by(|a, b| a.0 >= b.0)).then_some(found)
}
