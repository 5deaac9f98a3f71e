//! Searchers create, alter and drop indexes, change their documents in every way, and query them,
//! in the seeds that have search. `checks/search.rs` judges the answers.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::features::Feature;
use crate::linearizability::Seen;
use crate::resp::{encoded, parse};
use crate::state::search::{
    Answer, Filter, INDEXES, KEYS, OpenCursor, Query, QueryKind, Searcher, key,
};
use crate::state::{SimEvent, is_unserved};
use crate::world::World;

/// The number of searchers in a world.
const SEARCHERS: usize = 4;

/// The longest pause between two turns of any searcher, in microseconds.
const PAUSE_MICROS: u64 = 6_000;

/// A searcher hangs up after this time without all replies.
const PATIENCE: Duration = Duration::from_millis(1_500);

const DOCUMENT_TAGS: [&str; 2] = ["red", "blue"];

impl World {
    /// Adds the searchers, and schedules their first turn.
    pub fn begin_search(&mut self) {
        for _ in 0..SEARCHERS {
            let client = self.add_client(0);
            self.load.clients[client].is_inspector = true;
            self.searchers.all.push(Searcher { client, lacks_index: true, ..Searcher::default() });
        }
        self.scheduler.at_once(SimEvent::SearcherTurn);
    }

    /// A searcher looks for its replies, or sends its next pipeline.
    pub fn searcher_turn(&mut self) {
        if self.nemesis.is_calm() && self.searchers.are_content() {
            return;
        }
        let pause = Duration::from_micros(1 + self.rng.below(PAUSE_MICROS));
        self.scheduler.after(pause, SimEvent::SearcherTurn);
        // A cluster that holds data refuses REPLICAOF. Afterwards it refuses the searchers' writes.
        if self.source.as_ref().is_some_and(|source| !source.is_followed) {
            return;
        }
        let at = self.rng.below(SEARCHERS as u64) as usize;
        match self.searchers.all[at] {
            Searcher { awaited: 1.., .. } => self.look_for_search_replies(at),
            Searcher { cursor: Some(_), .. } => self.read_search_cursor(at),
            Searcher { is_content: false, .. } => self.send_search_requests(at),
            _ => {}
        }
    }

    fn send_search_requests(&mut self, at: usize) {
        let query = (self.nemesis.is_calm() || self.rng.chance(1, 2)).then(|| self.draw_query());
        let lines = query.map_or_else(|| self.draw_changes(at), |query| vec![line_of(query)]);
        let client = self.searchers.all[at].client;
        if self.load.clients[client].connection.is_none() || self.rng.chance(1, 4) {
            let old = self.load.clients[client].connection;
            old.into_iter().for_each(|connection| self.close_connection(connection));
            self.load.clients[client].node = self.rng.below(self.nodes.len() as u64) as usize;
        }
        let Some(connection) = self.connect_client(client) else { return };
        self.note(self.load.clients[client].node, [62, 0, 0], || format!("is asked {lines:?}"));
        let bytes: Vec<u8> = lines.iter().flat_map(|line| encoded(line)).collect();
        self.send_bytes(connection, &bytes, false);
        let searcher = &mut self.searchers.all[at];
        (searcher.sent_at, searcher.awaited, searcher.query) =
            (self.scheduler.now(), lines.len(), query);
    }

    /// Asks for the next page, also after a read that has failed.
    fn read_search_cursor(&mut self, at: usize) {
        let searcher = &mut self.searchers.all[at];
        let client = &self.load.clients[searcher.client];
        let (Some(connection), Some(cursor), Some(query)) =
            (client.connection, &searcher.cursor, searcher.query)
        else {
            return searcher.cursor = None;
        };
        let line = format!("FT.CURSOR READ {} {}", INDEXES[query.index].0, cursor.id);
        (searcher.sent_at, searcher.awaited) = (self.scheduler.now(), 1);
        let node = client.node;
        self.note(node, [62, 0, 0], || format!("is asked {line:?}"));
        self.send_bytes(connection, &encoded(&line), false);
    }

    fn draw_query_kind(&mut self) -> QueryKind {
        if self.plan.has(Feature::HybridSearch) && self.rng.chance(1, 2) {
            return QueryKind::Hybrid;
        }
        if !self.plan.has(Feature::SearchBatches) {
            return QueryKind::Search;
        }
        match self.rng.below(12) {
            0 if !self.nemesis.is_calm() => QueryKind::Drop,
            0..4 => QueryKind::Search,
            bits => QueryKind::Cursor { is_grouped: bits & 1 == 1, is_descending: bits & 2 == 2 },
        }
    }

    fn draw_query(&mut self) -> Query {
        let filter = match self.rng.below(4) {
            0 => Filter::Tag(DOCUMENT_TAGS[self.rng.below(2) as usize]),
            1 => Filter::AtLeast(self.load.moment().saturating_sub(self.rng.below(500))),
            _ => Filter::All,
        };
        if self.draws_series() {
            return Query { index: 0, filter, kind: QueryKind::Labels };
        }
        Query { index: usize::from(self.rng.chance(1, 4)), filter, kind: self.draw_query_kind() }
    }

    /// True if the next request concerns time series, and not documents.
    fn draws_series(&mut self) -> bool {
        self.plan.has(Feature::Labels) && (!self.plan.has_documents() || self.rng.chance(1, 2))
    }

    /// Commands that change time series, at the same keys as the documents.
    fn draw_series_changes(&mut self) -> Vec<String> {
        let [a, b] = [(); 2].map(|()| key(self.rng.below(KEYS as u64) as usize));
        let (tag, millis) = (DOCUMENT_TAGS[self.rng.below(2) as usize], 1 + self.rng.below(400));
        let time = self.load.moment();
        let add = |key: &str| format!("TS.ADD {key} {time} 1 LABELS of searchers t {tag}");
        let line = match self.rng.below(32) {
            0..3 => return (0..KEYS).map(|number| add(&key(number))).collect(),
            3..7 => format!("TS.ALTER {a} LABELS of searchers t {tag}"),
            7 => format!("TS.ALTER {a} LABELS of searchers"),
            8 if self.plan.flushes_documents && self.rng.chance(1, 4) => "FLUSHDB".into(),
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

    /// Commands that change documents or indexes. Their replies do not matter: the history has
    /// what they have done.
    fn draw_changes(&mut self, at: usize) -> Vec<String> {
        if self.draws_series() {
            return self.draw_series_changes();
        }
        let [a, b] = [(); 2].map(|()| key(self.rng.below(KEYS as u64) as usize));
        let (index, _) = INDEXES[self.rng.below(2) as usize];
        let (tag, millis) = (DOCUMENT_TAGS[self.rng.below(2) as usize], 1 + self.rng.below(400));
        let number = self.load.moment();
        let (mut vector, mut schema) = (String::new(), String::from("n NUMERIC t TAG"));
        if self.plan.has(Feature::HybridSearch) {
            vector = format!(" v {}", self.rng.below(10));
            schema += " v VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2";
        }
        let put = |key: &str| format!("HSET {key} n {number} t {tag}{vector}");
        let line = match self.rng.below(64) {
            // Faults leave time for few requests, so one of them brings a whole build.
            _ if self.searchers.all[at].lacks_index => {
                let create =
                    |(name, prefix)| format!("FT.CREATE {name} PREFIX 1 {prefix} SCHEMA {schema}");
                let documents = (0..KEYS).map(|number| put(&key(number)));
                self.searchers.all[at].lacks_index = false;
                return documents.chain(INDEXES.map(create)).collect();
            }
            0..8 => format!("FT.ALTER {index} SCHEMA ADD f{number} TEXT"),
            8 if self.rng.chance(1, 3) => format!("FT.DROPINDEX {index} DD"),
            8 => format!("FT.DROPINDEX {index}"),
            9 if self.plan.flushes_documents && self.rng.chance(1, 2) => "FLUSHDB".into(),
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

    fn look_for_search_replies(&mut self, at: usize) {
        let Searcher { client, sent_at, awaited, query, .. } = self.searchers.all[at];
        let client = &mut self.load.clients[client];
        let Some((reply, len)) = parse(&client.replies) else {
            match client.connection {
                Some(_) if self.scheduler.now() < sent_at + PATIENCE => return,
                Some(connection) => self.close_connection(connection),
                None => {}
            }
            self.searchers.all[at].cursor = None;
            return self.searchers.all[at].awaited = 0;
        };
        client.replies.drain(..len);
        self.searchers.all[at].awaited = awaited - 1;
        let Some(query) = query else { return };
        let found = match &reply {
            Ok(Seen::Done) if query.kind == QueryKind::Drop => Some(BTreeMap::new()),
            Ok(Seen::List(items))
                if query.kind == QueryKind::Labels
                    && let Some(found) = series_in(items) =>
            {
                Some(found)
            }
            // A drop that fails promises nothing.
            Err(_) if query.kind == QueryKind::Drop => return,
            Ok(Seen::List(items))
                if let QueryKind::Cursor { is_descending, .. } = query.kind
                    && let Some(cursor) =
                        add_page(&mut self.searchers.all[at], items, is_descending) =>
            {
                if cursor.id != 0 {
                    return;
                }
                Some(cursor.rows.iter().copied().collect())
            }
            Ok(Seen::List(items)) if query.kind == QueryKind::Hybrid => match fused_in(items) {
                None => {
                    return self
                        .fail("a hybrid query ranks all documents together", format!("{items:?}"));
                }
                found => found,
            },
            Ok(Seen::List(items)) if let Some(found) = found_in(items) => Some(found),
            Err(error) if error.ends_with("no such index") => None,
            Err(error) if is_unserved(error) => return,
            _ => return self.fail("a query finds each key once", format!("{query:?}: {reply:?}")),
        };
        let searcher = &mut self.searchers.all[at];
        (searcher.is_content, searcher.lacks_index) = (self.nemesis.is_calm(), found.is_none());
        let sent_at = searcher.cursor.take().map_or(sent_at, |cursor| cursor.opened_at);
        self.searchers.answers.push(Answer {
            query,
            during: [sent_at, self.scheduler.now()],
            found,
        });
        // With several groups the federation judges them, by the histories of all.
        if self.membership.is_none() {
            self.judge_own_answers();
        }
    }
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
    let (mut found, mut rows) = (BTreeMap::new(), Vec::new());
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
