//! Single cases. The expected scores, reasons and values are replies of Redis.

use std::sync::Arc;

use nodesync_base::values::json::Json;
use nodesync_base::values::{Collection, Entry, Kind, Listed};

use super::*;
use crate::document::{Document, INDEXED_LEN_MAX};
use crate::expression::Datum;
use crate::query::Syntax;
use crate::testing::parsed;

/// A JSON document, or the hash with its members, which must be strings.
pub fn document(source: Source, key: &str, text: &str) -> Record {
    let json = Json::parse(text.as_bytes()).unwrap();
    if source == Source::Json {
        return Record::of_object(Version(1), key.as_bytes(), json.into_object(), None);
    }
    let mut hash = Collection::new(Kind::Hash);
    for (name, value) in json.root().children() {
        hash.put(Entry::two(name, &value.string().unwrap().join()));
    }
    Record::of_collection(Version(1), key.as_bytes(), hash, None)
}

/// An index of these documents under the keys `a`, `b` and so on.
fn index_of(definition: &str, documents: &[&str]) -> Index {
    let mut index = Index::new(Arc::new(parsed(definition).unwrap()));
    for (key, text) in ('a'..).zip(documents) {
        index.put(document(index.definition.source, &key.to_string(), text), UnixTime(0));
    }
    index
}

fn query(index: &Index, text: &str) -> Query {
    let syntax = Syntax { dialect: 2, ..Syntax::default() };
    Query::parse(text.as_bytes(), &index.definition, &syntax).unwrap()
}

/// The keys and scores of all matches, the best first.
fn ranked(index: &Index, text: &str, options: &Options) -> String {
    let budget = &mut Budget::unlimited();
    let matches = index.find(&query(index, text), options, &KeyScope::default(), budget).unwrap();
    let first = matches.first(usize::MAX, &Order::Score, budget).unwrap();
    let shown = first.iter().map(|it| format!("{} {}", it.key().escape_ascii(), it.score));
    shown.collect::<Vec<_>>().join(" ")
}

#[test]
fn scores_are_those_of_redis() {
    let index = index_of(
        "i SCORE_FIELD s SCHEMA t TEXT u TEXT WEIGHT 2.5 w TEXT WEIGHT 0.4 g TAG n NUMERIC",
        &[
            r#"{"t": "hello the big world hello", "u": "world foo", "g": "x,y", "n": "1"}"#,
            r#"{"t": "running runs run dog", "w": "hello hello hello", "g": "x", "n": "2",
                "s": "0.5"}"#,
            r#"{"g": "z", "n": "3"}"#,
            r#"{"t": "world aa bb cc hello dd foo", "n": "4"}"#,
            r#"{"w": "runs", "g": "x"}"#,
        ],
    );
    for (scorer, text, wanted) in [
        (Scorer::TfIdf, "hello", "d 1 a 0.6666666666666666 b 0.5"),
        (Scorer::TfIdf, "running", "e 2 b 1.3333333333333333"),
        (Scorer::TfIdf, "hello|world", "a 2.6666666666666665 d 0.75 b 0.5"),
        (Scorer::TfIdf, "(hello|foo) world", "a 4 d 1.25"),
        (Scorer::TfIdf, r#""hello world""#, "a 2.6666666666666665"),
        (Scorer::TfIdf, "hello ~dog", "d 1 b 0.8333333333333334 a 0.6666666666666666"),
        (Scorer::TfIdf, "@g:{x|y}", "a 1 e 1 b 0.16666666666666666"),
        (Scorer::TfIdf, "@g:{x} @n:[1 3]", "a 0.6666666666666666 b 0.3333333333333333"),
        (Scorer::TfIdfDocNorm, "(hello world)=>{$weight:3}", "a 3 d 0.32142857142857145"),
        (Scorer::Bm25, "@g:{x} @n:[1 3]", "a 0.4587155822832253 b 0.22935779114161264"),
        (Scorer::Bm25, "(hello world)=>{$weight:3}", "a 3.9495915770225785 d 0.5160550300686284"),
        (Scorer::Bm25Std, "@g:{x} @n:[1 3]", "a 0.4485727525838504 b 0.235927537875231"),
        (Scorer::Bm25Std, "running", "b 1.761858660680387 e 1.1130331743188377"),
        (Scorer::DisMax, "hello|world", "a 3 b 3 d 1"),
        (Scorer::DocScore, "hello", "a 1 d 1 b 0.5"),
    ] {
        let options = Options { scorer: Some(scorer), ..Options::default() };
        assert_eq!(ranked(&index, text, &options), wanted, "{scorer:?} {text}");
    }
}

#[test]
fn hamming_compares_payloads_of_one_length() {
    let documents = [r#"{"p": "ab"}"#, r#"{"p": "aa"}"#, r#"{"p": "a"}"#];
    let index = index_of("i PAYLOAD_FIELD p SCHEMA t TEXT", &documents);
    let payload = Some("aa".into());
    let options = Options { scorer: Some(Scorer::Hamming), payload, ..Options::default() };
    assert_eq!(ranked(&index, "*", &options), "b 1 a 0.3333333333333333 c 0");
}

/// LangGraph's store writes its namespaces so.
#[test]
fn an_escaped_word_is_found_bare_quoted_and_by_its_prefix() {
    let documents = [r#"{"t": "memories\\.ann"}"#, r#"{"t": "memories.ann"}"#];
    let index = index_of("i ON JSON SCHEMA $.t AS t TEXT", &documents);
    for text in [r"@t:memories\.ann", r#"@t:"memories\.ann""#, r"@t:memories\.a*"] {
        assert_eq!(ranked(&index, text, &Options::default()), "a 0", "{text}");
    }
}

#[test]
fn the_strings_of_an_array_are_a_hundred_words_apart() {
    let index = index_of("i ON JSON SCHEMA $.t TEXT", &[r#"{"t": ["aa bb", "cc"]}"#]);
    let with = |slop| ranked(&index, "bb cc", &Options { slop: Some(slop), ..Options::default() });
    assert_eq!([with(98), with(99)], ["", "a 0"]);
}

/// The tags of the field, or the reason why the document does not fit.
fn indexed(field: &str, value: &str) -> String {
    let source = if field.starts_with('$') { "JSON" } else { "HASH" };
    let index =
        index_of(&format!("i ON {source} SCHEMA {field}"), &[&format!(r#"{{"f": {value}}}"#)]);
    let (scope, budget) = (KeyScope::default(), &mut Budget::unlimited());
    match &index.statistics(&scope, budget).unwrap().misfits[0].first {
        Some((_, reason)) => reason.to_string(),
        None => {
            String::from_utf8(index.tag_values(0, &scope, budget).unwrap().join(&b'|')).unwrap()
        }
    }
}

#[test]
fn values_fit_or_say_why_not() {
    let vector = "$.f VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2";
    for (field, value, wanted) in [
        ("f TAG INDEXEMPTY", r#"" A b ,c\\,d,,""#, r"|a b|c\|d"),
        ("f TAG SEPARATOR ; CASESENSITIVE", r#""A,b;;c""#, "A,b|c"),
        ("$.f TAG", r#"" A,b ""#, " a,b "),
        ("$.f TAG", r#"["B", null, true]"#, "b|true"),
        ("$.f TAG", "1.5", "Invalid JSON type: Numeric type can represent only NUMERIC field"),
        ("$.f TEXT", "{}", "Invalid JSON type: Object type can represent only GEOMETRY fields"),
        ("$.f NUMERIC", "null", ""),
        ("f NUMERIC", r#""inf""#, ""),
        ("f NUMERIC", r#""nan""#, "Invalid numeric value: 'nan'"),
        ("f NUMERIC NOINDEX", r#""nan""#, ""),
        ("f GEO", r#""1, 2""#, ""),
        ("f GEO", r#""x""#, "Invalid geo string"),
        ("f GEO", r#""1,89""#, "Invalid geo coordinates: 1.000000, 89.000000"),
        (vector, "[1]", "Invalid vector length. Expected 2, got 1"),
        (vector, "[1, null]", "Invalid vector element at index 1"),
    ] {
        assert_eq!(indexed(field, value), wanted, "{field} {value}");
    }
}

#[test]
fn a_path_cannot_multiply_a_value_beyond_the_limit() {
    let value = format!(r#"["{}"]"#, "x".repeat(INDEXED_LEN_MAX / 256));
    let field = format!("$.f[{}0] TEXT", "0,".repeat(256));
    assert_eq!(indexed(&field, &value), "The indexed values exceed 16777216 bytes");
}

#[test]
fn return_and_load_read_aliases_and_paths() {
    let definition = parsed("i ON JSON SCHEMA $.a[*] AS a NUMERIC").unwrap();
    let text = r#"{"a":[0.1234567890123456,2],"b":true,"n":null,"o":{"z":1.0},"s":"1.0"}"#;
    let (record, budget) = (document(Source::Json, "k", text), &mut Budget::unlimited());
    let document = Document::of(&record, UnixTime(0), &definition).unwrap();
    let string = |text: &str| Some(Datum::string(text.as_bytes()));
    for (name, dialect, wanted) in [
        ("a", 2, string("0.1234567890123456")),
        ("a", 3, string("[0.1234567890123456,2]")),
        ("$.b", 2, string("1")),
        ("$.n", 2, Some(Datum::Null)),
        ("$.o", 2, string(r#"{"z":1.0}"#)),
        ("$.o.z", 2, string("1")),
        ("$.s", 2, string("1.0")),
        ("$", 2, string(text)),
        ("$.none", 3, None),
        ("s", 2, None),
        ("$[", 2, None),
    ] {
        assert_eq!(document.returned(name.as_bytes(), dialect, budget), Ok(wanted), "{name}");
    }
    assert_eq!(document.datum(b"$.a[1]", 2, budget), Ok(Some(Datum::Number(2.0))));
}

#[test]
fn an_expired_field_is_neither_found_nor_returned() {
    let mut index = index_of("i FILTER !exists(@x) SCORE_FIELD s SCHEMA t TEXT", &[]);
    let record = document(Source::Hash, "k", r#"{"t": "word", "x": "", "s": "1", "y": "stays"}"#);
    let mut hash = record.collection().unwrap().to_owned();
    hash.set_deadline(b"x", Some(10));
    hash.set_deadline(b"t", Some(20));
    index.put(Record::of_collection(Version(1), b"k", hash, Some(UnixTime(30))), UnixTime(0));
    let mut at = |time| {
        super::advance(&mut index, UnixTime(time));
        let budget = &mut Budget::unlimited();
        let all =
            index.find(&Query::All, &Options::default(), &KeyScope::default(), budget).unwrap();
        let fields = all.iter().flat_map(|it| it.document().all(2, budget).unwrap());
        (fields.count(), !ranked(&index, "word", &Options::default()).is_empty())
    };
    let wanted = [(0, false), (2, true), (2, true), (1, false), (1, false), (0, false)];
    assert_eq!([10, 11, 20, 21, 30, 31].map(&mut at), wanted);
    assert_eq!(index.memory(), Index::new(index.definition.clone()).memory());
}

#[test]
fn a_write_to_another_field_leaves_the_graph_alone() {
    let definition = "i SCHEMA g TAG v VECTOR HNSW 6 TYPE INT8 DIM 2 DISTANCE_METRIC L2";
    let mut index = index_of(definition, &[r#"{"v": "aa"}"#, r#"{"v": "bb"}"#]);
    while index.has_work() {
        index.work();
    }
    index.put(document(Source::Hash, "a", r#"{"v": "aa", "g": "x"}"#), UnixTime(0));
    assert!(!index.has_work());
    index.put(document(Source::Hash, "a", r#"{"v": "cc"}"#), UnixTime(0));
    assert!(index.has_work());
}

#[test]
fn ever_new_keys_and_values_take_no_more_memory() {
    let mut index = index_of("i SCHEMA t TEXT g TAG n NUMERIC", &[]);
    let key = |number: usize| format!("{number:030}");
    let mut memories = BTreeSet::new();
    for number in 100..2_000 {
        let name = key(number);
        let text = format!(r#"{{"t": "common {name}", "g": "all,{name}", "n": "{number}"}}"#);
        index.put(document(Source::Hash, &name, &text), UnixTime(0));
        index.put(Record::new(Version(1), key(number - 100).as_bytes(), None), UnixTime(0));
        memories.extend((number >= 300).then(|| index.memory()));
    }
    assert!(memories.last().unwrap() - memories.first().unwrap() < 1_000, "{memories:?}");
}

#[test]
fn a_query_ends_with_its_budget() {
    let words: String = (0..30_000).map(|number| format!("w{number} ")).collect();
    let index = index_of("i SCHEMA t TEXT", &[&format!(r#"{{"t": "{words}"}}"#)]);
    let error = |text, mut budget| {
        let (options, scope) = (Options::default(), KeyScope::default());
        index.find(&query(&index, text), &options, &scope, &mut budget).err().unwrap().to_string()
    };
    for text in ["*zz", "%%%zzzzz%%%", "w'*z?'"] {
        assert_eq!(error(text, Budget::new(&|| true, usize::MAX)), Budget::TIMED_OUT, "{text}");
    }
    assert!(error("w1*", Budget::new(&|| false, 100_000)).starts_with("OOM"));
}

#[test]
fn the_deepest_query_fits_a_small_stack() {
    let index = index_of("i NOFREQS SCHEMA t TEXT", &[r#"{"t": "aa aa bb"}"#]);
    let depth = crate::query::DEPTH_MAX - 1;
    let opening: String = (0..depth).map(|level| ["(aa ", "(zz|"][level % 2]).collect();
    let text = format!("{opening}bb{}", ")".repeat(depth));
    let options = Options { scorer: Some(Scorer::DisMax), slop: Some(1), ..Options::default() };
    let run = move || ranked(&index, &text, &options);
    let thread = std::thread::Builder::new().stack_size(1 << 20).spawn(run).unwrap();
    assert_eq!(thread.join().unwrap(), "a 65");
}

#[test]
fn a_document_fails_a_filter_that_takes_too_long_for_it() {
    // Each of these occurrences is compared in full: the work is quadratic.
    let hash = |len: usize| format!(r#"{{"a": "{0}{0}", "b": "{0}"}}"#, "a".repeat(len));
    let index = index_of("i FILTER contains(@a,@b) SCHEMA t TEXT", &[&hash(9), &hash(20_000)]);
    assert_eq!(ranked(&index, "*", &Options::default()), "a 0");
}

#[test]
fn a_path_with_many_matches_ends_at_a_limit() {
    let record = document(Source::Json, "k", &format!(r#"[[{}1]]"#, "null,".repeat(30_000)));
    let definition = parsed("i ON JSON SCHEMA $[0,0] NUMERIC").unwrap();
    let document = Document::of(&record, UnixTime(0), &definition).unwrap();
    assert!(document.sort_key(0, &mut Budget::of_work(10_000, usize::MAX)).is_err());
    let path = format!("$[{}0][*]", "0,".repeat(20));
    assert!(document.returned(path.as_bytes(), 2, &mut Budget::unlimited()).is_err());
}

#[test]
fn a_vector_shares_only_the_latest_record_of_its_hash() {
    for algorithm in ["FLAT", "HNSW"] {
        let field = format!("v VECTOR {algorithm} 6 TYPE FLOAT32 DIM 1000 DISTANCE_METRIC L2");
        let mut index = index_of(&format!("i SCHEMA {field}"), &[]);
        let mut former: Option<Record> = None;
        // The second write leaves the vector as it is, and the third one changes it.
        for (element, count) in [("a", 1), ("a", 2), ("b", 3)] {
            let text = format!(r#"{{"v":"{}","count":"{count}"}}"#, element.repeat(4_000));
            let record = document(Source::Hash, "key", &text);
            index.put(record.clone(), UnixTime(0));
            assert!(former.replace(record).is_none_or(|former| !former.is_shared()));
            index.work();
        }
    }
}
