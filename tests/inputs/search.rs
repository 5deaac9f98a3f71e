//! Definitions of indexes, and the commands that read an index. An input has up to three lines: the
//! words after FT.CREATE, a command, and the bytes of another group's partial result. Tabs separate
//! the words.
//!
//! - A definition comes back from its byte form.
//! - A command has the same result in one group as in two, whose partial results travel as bytes.
//! - A merge accepts or refuses any partial result.

use std::sync::Arc;

use bytes::Bytes;
use nodesync::codec::ByteForm;
use nodesync::commands::testing::{caller, shard};
use nodesync::commands::{
    ParsedRequest, SearchHandler, SearchRequest, SearchResponse, SearchTarget, search_row,
};
use nodesync::search::{Budget, Catalog, Definition, Error, Index, KeyScope};
use nodesync::types::{Record, UnixTime, Version};
use nodesync::values::Listed;
use nodesync::values::json::Json;

use super::{Case, Seeds};

/// The memory of one query: a query that takes all that a node gives would make the run long.
const BYTES_MAX: usize = 4 << 20;

const DOCUMENTS: [&str; 4] = [
    r#"{"t":"The red fox runs","g":["a-b","C"],"n":1.5,"p":"1,2","v":[1,2]}"#,
    r#"{"t":"red red\\.dog É","g":[""],"n":[-3,1e300],"v":[0,0]}"#,
    r#"{"t":"","g":[true],"p":"-179,85","v":[1,2]}"#,
    r#"{"t":"running foxes","n":"no number"}"#,
];

/// Here a blank separates the words, `␣` is a blank within one, and `…` stands for the parameters.
const COMMANDS: [(&str, &str); 21] = [
    ("dialect-1", r#"FT.SEARCH i @t:red␣fox|-(dog␣~run*)␣"red␣fox" SLOP 1 WITHSCORES LIMIT 0 9"#),
    ("patterns", "FT.SEARCH i (*ox|*un*|%%rad%%|w'f?x*'|'')=>{$weight:$k} SCORER BM25STD …"),
    ("tags", r#"FT.SEARCH i @g:{a\-b|"c"|tr*}|ismissing(@g) SORTBY g RETURN 3 $..g AS x …"#),
    ("numbers", "FT.SEARCH i @n:[(1␣+inf]|@n<=-$k|@p:[1␣2␣3␣km] FILTER n 0 2 …"),
    ("knn", "FT.SEARCH i ~red=>[KNN␣$k␣@v␣$v␣EF_RUNTIME␣5␣AS␣d] SORTBY n DESC …"),
    ("range", "FT.SEARCH i @v:[VECTOR_RANGE␣9e9␣$v]=>{$yield_distance_as:d} SORTBY d …"),
    ("excerpts", "FT.SEARCH i (red␣fox)=>{$slop:1} RETURN 1 t HIGHLIGHT TAGS [ ] SUMMARIZE LEN 3"),
    ("explain", r#"FT.EXPLAINCLI i @t|g:(runs␣-"a␣b")|@n:[1] …"#),
    (
        "aggregate",
        "FT.AGGREGATE i * LOAD 1 @t APPLY upper(substr(@t,0,3)) AS u \
         GROUPBY 1 @u REDUCE SUM 1 @n AS s SORTBY 2 @s DESC",
    ),
    (
        "expressions",
        "FT.AGGREGATE i * LOAD * FILTER !exists(@x)||@n%2>=-1.5e0^2&&@t!='\\'' \
         APPLY case(@n,parsetime(to_str(timefmt(day(@n),'%c')),'%c'),geodistance(@p,1,2)) AS x \
         APPLY format('%s%%',contains(@t,\"e\")) LIMIT 1 2",
    ),
    (
        "reducers",
        "FT.AGGREGATE i * APPLY split(@t,'␣') AS w GROUPBY 1 @w REDUCE STDDEV 1 n \
         REDUCE QUANTILE 2 n 0.5 REDUCE FIRST_VALUE 4 t BY n DESC REDUCE RANDOM_SAMPLE 2 g 2 \
         REDUCE COUNT_DISTINCTISH 1 t REDUCE TOLIST 1 w REDUCE MIN 1 n WITHCURSOR COUNT 2",
    ),
    (
        "hybrid",
        "FT.HYBRID i SEARCH red SCORER BM25STD.NORM YIELD_SCORE_AS a VSIM @v $v KNN 2 K 2 \
         FILTER 3 -dog POLICY ADHOC COMBINE LINEAR 4 ALPHA 1 BETA 2 SORTBY 1 @a …",
    ),
    (
        "hybrid-range",
        "FT.HYBRID i SEARCH ~fox VSIM @v $v RANGE 4 RADIUS 9e9 EPSILON 1 \
         COMBINE RRF 4 WINDOW 2 CONSTANT 1 LOAD 1 @__score APPLY matched_terms(1) …",
    ),
    ("scores", "FT.SEARCH i ru*|(red␣~@g:{c}) WITHSCORES EXPLAINSCORE SCORER BM25STD.TANH …"),
    ("profile", "FT.PROFILE i AGGREGATE LIMITED QUERY r*␣-dog GROUPBY 1 @n …"),
    ("spelling", r#"FT.SPELLCHECK i @t:rad␣-"fix␣dog"␣é DISTANCE 2 TERMS INCLUDE d …"#),
    ("sounds", "FT.SEARCH i phocks|(schlaugh␣rat)=>{$phonetic:0} EXPANDER DEFAULT WITHSCORES"),
    ("documents", "FT.MGET i b none a b"),
    ("info", "FT.INFO i"),
    ("tag-values", "FT.TAGVALS i g"),
    ("refused-query", "FT.SEARCH i (red"),
];

pub fn run(case: &Case<'_>) -> bool {
    let mut lines = case.bytes.splitn(3, |byte| *byte == b'\n');
    let mut words = || lines.next().unwrap_or_default().split(|byte| *byte == b'\t').collect();
    let [schema, command]: [Vec<_>; 2] = [words(), words()];
    let Ok(definition) = Definition::parse(&schema).map(Arc::new) else { return false };
    assert_eq!(Definition::from_bytes(&definition.to_bytes()).as_ref(), Ok(&*definition));
    let requests = [true, false].map(|is_single| parse(&command, &definition, is_single));
    let [Ok(alone), Ok(split)] = requests else { return false };
    if let Some(foreign) = lines.next().map(Bytes::copy_from_slice) {
        _ = split.merge_encoded(&[foreign], &caller(false), &mut budget());
    }
    let index = index(&definition);
    let whole = respond(&*alone, &index, 1);
    // Both groups have the whole index here, so FT.INFO and FT.PROFILE count it twice.
    if let (Ok(whole), Ok(merged)) = (&whole, respond(&*split, &index, 2))
        && !command[0].eq_ignore_ascii_case(b"ft.info")
        && !command[0].eq_ignore_ascii_case(b"ft.profile")
    {
        assert_eq!(*whole, merged);
    }
    whole.is_ok()
}

fn parse(words: &[&[u8]], definition: &Arc<Definition>, is_single_shard: bool) -> ParsedRequest {
    let row = search_row(words[0])?;
    // A spell check reads the catalog first, and then goes on as a query.
    if let (SearchHandler::Catalog(read), true) = (row.handler, row.takes(words.len())) {
        let mut catalog = Catalog::default();
        catalog.create(Definition::clone(definition))?;
        catalog.put_dictionary(b"d", catalog.dictionary(b"d").changed(&[b"Rod"], b"", true)?)?;
        if let SearchResponse::Continue(next) = read(&words[1..], &catalog, &mut budget())? {
            return parse(
                &Vec::from_iter(next.iter().map(|it| &it[..])),
                definition,
                is_single_shard,
            );
        }
    }
    row.parse(words, SearchTarget { definition, is_single_shard })
}

fn budget() -> Budget<'static> {
    Budget::new(&|| false, BYTES_MAX)
}

fn index(definition: &Arc<Definition>) -> Index {
    let mut index = Index::new(Arc::clone(definition));
    for (key, text) in (b'a'..).zip(DOCUMENTS) {
        let object = Json::parse(text.as_bytes()).unwrap().into_object();
        index.put(Record::of_object(Version(1), &[key], object, None), UnixTime(1));
    }
    index
}

fn partial(
    request: &dyn SearchRequest,
    index: &Index,
    is_own: &dyn Fn(&[u8]) -> bool,
) -> Result<Bytes, Error> {
    let scope = KeyScope { may_read: Some(is_own), ..KeyScope::default() };
    request.run_encoded(&shard(index, &scope), &mut budget())
}

fn respond(
    request: &dyn SearchRequest,
    index: &Index,
    group_count: u8,
) -> Result<SearchResponse, Error> {
    let partial = |group| partial(request, index, &|key| key[0] % group_count == group);
    let partials = (0..group_count).map(partial).collect::<Result<Vec<_>, _>>()?;
    request.merge_encoded(&partials, &caller(true), &mut budget())
}

pub fn seeds() -> Seeds {
    let line = |text: &str| text.replace(' ', "\t").replace('␣', " ");
    let schema = line(
        "i ON JSON FILTER @__key!='x' STOPWORDS 1 the SCHEMA $.t AS t TEXT WEIGHT 2 INDEXEMPTY \
         $.g[*] AS g TAG INDEXEMPTY INDEXMISSING $.n AS n NUMERIC SORTABLE $.p AS p GEO \
         $.v AS v VECTOR HNSW 6 TYPE INT8 DIM 2 DISTANCE_METRIC L2",
    );
    let words: Vec<_> = schema.split('\t').map(str::as_bytes).collect();
    let definition = Arc::new(Definition::parse(&words).unwrap());
    let seed = |(name, command): (&str, &str)| {
        let command = line(&command.replace("…", "PARAMS 4 v 12 k 2 DIALECT 2"));
        let words: Vec<_> = command.split('\t').map(str::as_bytes).collect();
        // Scores and the figures of FT.INFO would change the corpus with each change of the index.
        let is_stable = ["tags", "aggregate", "reducers", "tag-values", "hybrid-range", "profile"]
            .contains(&name);
        let request = parse(&words, &definition, false).ok().filter(|_| is_stable);
        let foreign =
            request.map(|it| partial(&*it, &index(&definition), &|key| key == b"a").unwrap());
        let text = if name == "sounds" { "TEXT\tPHONETIC\tdm:en" } else { "TEXT" };
        let schema = schema.replace("TEXT", text);
        let lines = [schema.as_bytes(), command.as_bytes(), &foreign.unwrap_or_default()];
        (name.to_owned(), lines.join(&b'\n'))
    };
    COMMANDS.map(seed).to_vec()
}
