//! The commands from their words to their results, in one group and in several.

mod ranking;

use nodesync_base::rng::Rng;
use nodesync_search::testing::{index, slices, split};
use nodesync_search::{Budget, Index, KeyScope};

use super::*;
use crate::table::Reply;
use crate::testing::{caller, shard};

fn request(index: &Index, line: &str, is_single_shard: bool) -> ParsedRequest {
    let (words, definition) = (split(line), index.definition());
    search_row(&words[0])?.parse(&slices(&words), SearchTarget { definition, is_single_shard })
}

/// The result of a cluster with one group.
fn respond(index: &Index, line: &str, budget: &mut Budget<'_>) -> Result<SearchResponse, Error> {
    let scope = KeyScope::default();
    let shard = shard(index, &scope);
    request(index, line, true)?.run_local(&shard, budget)?(&caller(false), budget)
}

/// The result of FT.SEARCH as `total: key name=value …; …`, or its error.
fn search(index: &Index, arguments: &str) -> String {
    let line = format!("FT.SEARCH i {arguments}");
    let items = match respond(index, &line, &mut Budget::unlimited()) {
        Ok(SearchResponse::Reply(Reply::Array(items))) => items,
        other => return other.unwrap_err().to_string(),
    };
    let hits = items[1..].chunk_by(|_, next| matches!(next, Reply::Map(_)));
    let hits: Vec<String> = hits.map(|hit| hit.iter().map(text).collect()).collect();
    format!("{}: {}", text(&items[0]), hits.join("; "))
}

fn text(reply: &Reply) -> String {
    match reply {
        Reply::Simple(word) => word.to_string(),
        Reply::Status(line) | Reply::Decimal(line) => line.clone(),
        Reply::Null => "nil".into(),
        Reply::Integer(number) => number.to_string(),
        Reply::Double(number) => number.to_string(),
        Reply::Bulk(bytes) => String::from_utf8(bytes.to_vec()).unwrap(),
        Reply::Array(items) => items.iter().map(text).collect(),
        Reply::Map(pairs) => {
            pairs.iter().map(|(name, value)| format!(" {}={}", text(name), text(value))).collect()
        }
        other => panic!("{other:?}"),
    }
}

const SCHEMA: &str = "i SCHEMA t TEXT u TEXT g TAG number AS n NUMERIC \
    v VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2";

#[test]
fn options_choose_the_documents_their_order_and_their_fields() {
    let index = index(
        SCHEMA,
        ["a t red number 2 v 5", "b t red␣red␣fox number 10 v 3", "c u red v 4", "d t the"],
    );
    let knn = "PARAMS 2 v 1 DIALECT 2";
    for (arguments, expected) in [
        ("red SORTBY n NOCONTENT".into(), "3: a; b; c"),
        (
            "red sortby number desc RETURN 5 t AS x n n".into(),
            "3: b x=red red fox n=10; a x=red n=2; c",
        ),
        ("* LIMIT 1 1 SORTBY n".into(), "4: b n=10 t=red red fox number=10 v=3"),
        ("* LIMIT 9 1".into(), "4: "),
        ("* RETURN 2 __key none INKEYS 2 d none".into(), "1: d __key=d"),
        ("red INFIELDS 1 u RETURN 0".into(), "1: c"),
        ("red FILTER n (2 inf NOCONTENT".into(), "1: b"),
        ("reds VERBATIM".into(), "0: "),
        (format!("*=>[KNN␣2␣@v␣$v] RETURN 1 __v_score {knn}"), "2: b __v_score=4; c __v_score=9"),
        (format!("*=>[KNN␣2␣@v␣$v␣AS␣d] SORTBY d DESC RETURN 3 d AS e {knn}"), "2: c e=9; b e=4"),
        (format!("*=>[KNN␣1␣@v␣$v] FILTER n 0 5 NOCONTENT {knn}"), "1: a"),
        ("* SORTBY none".into(), "Property `none` not loaded nor in schema"),
        ("* LIMIT 0 1000001".into(), "LIMIT exceeds maximum of 1000000"),
        ("* NOCONTENT foo".into(), "Unknown argument `foo` at position 2 for <main>"),
        ("* EXPLAINSCORE".into(), "EXPLAINSCORE must be accompanied with WITHSCORES"),
    ] {
        let arguments: String = arguments;
        assert_eq!(search(&index, &arguments), expected, "{arguments}");
    }
}

#[test]
fn excerpts_show_the_words_of_the_query() {
    let text = "1␣2␣Kings,␣3␣4␣5␣6␣7␣king␣\n␣8␣queen␣9␣10.";
    let index = index(SCHEMA, [format!("a t {text} u king␣b␣c␣d g king")]);
    for (arguments, expected) in [
        ("king HIGHLIGHT RETURN 2 u g", "u=<b>king</b> b c d g=king"),
        ("@t:king␣~@u:(%x%␣-king) HIGHLIGHT TAGS [ ] RETURN 1 u", "u=king [b] [c] [d]"),
        ("king HIGHLIGHT FIELDS 1 t RETURN 1 u", "u=king b c d"),
        ("king␣que* SUMMARIZE LEN 5 RETURN 1 t", "t=1 2 Kings, 3 4... 7 king 8 queen 9... "),
        (
            "king␣queen SUMMARIZE FRAGS 1 LEN 3 SEPARATOR | HIGHLIGHT TAGS [ ] RETURN 1 t",
            "t=[king] 8 [queen]|",
        ),
        ("kings VERBATIM SUMMARIZE LEN 1 RETURN 3 t AS x", "x=Kings... "),
        ("queen SUMMARIZE LEN 2 FRAGS 1 RETURN 1 u", "u=king b"),
        ("queen SUMMARIZE LEN 9223372036854775807 RETURN 1 u", "u=king b c d"),
    ] {
        assert_eq!(search(&index, arguments), format!("1: a {expected}"), "{arguments}");
    }
}

#[test]
fn excerpts_of_json_need_its_strings() {
    let index = index("i ON JSON SCHEMA $.t AS t TEXT", [r#"a {"t":"red"}"#]);
    assert_eq!(search(&index, "red HIGHLIGHT RETURN 1 t"), "1: a t=<b>red</b>");
    for arguments in ["red HIGHLIGHT", "red SUMMARIZE RETURN 1 t DIALECT 3"] {
        assert!(search(&index, arguments).contains("on JSON need RETURN"), "{arguments}");
    }
}

#[test]
fn the_distance_of_words_counts_beside_filters_and_weights() {
    let index = index(SCHEMA, ["a t red␣far␣far␣fox g x number 1", "b t red␣fox g x number 1"]);
    for (arguments, expected) in [
        ("(red␣fox␣@g:{x})=>{$slop:0}", "1: b"),
        ("((red␣fox)=>{$weight:2})=>{$slop:0} DIALECT 2", "1: b"),
        ("red␣fox FILTER n 0 9", "2: b; a"),
    ] {
        assert_eq!(search(&index, &format!("{arguments} NOCONTENT")), expected, "{arguments}");
    }
}

#[test]
fn a_chinese_word_is_found_within_a_sentence() {
    let documents = ["a t 我喜欢编程，running", "b t 程编"];
    let chinese = index("i LANGUAGE chinese SCHEMA t TEXT", documents);
    for query in ["编程", "喜欢*␣runs", "\"欢编程␣running\"", "程␣-程编"] {
        assert_eq!(search(&chinese, &format!("{query} NOCONTENT")), "1: a", "{query}");
    }
    assert_eq!(search(&chinese, "喜欢 HIGHLIGHT TAGS [ ]"), "1: a t=我[喜][欢]编程，running");
    assert_eq!(search(&index("i SCHEMA t TEXT", documents), "编程"), "0: ");
}

#[test]
fn punctuation_separates_chinese_words() {
    let documents = [
        "a t 北京的天气很好，上海下雨 g x",
        "b t 飞在天上。海里有鱼 g x",
        "c t 北京,上海 u running",
        "d t 北京到上海",
        "e t 天上 u 海里",
    ];
    let index = index("i LANGUAGE chinese SCHEMA t TEXT u TEXT g TAG", documents);
    for (query, expected) in [
        ("上海", "3: a; c; d"),
        ("北京，上海", "3: a; c; d"),
        ("上海\u{3000}北京。", "3: a; c; d"),
        ("“␣北京␣，␣上海␣”", "3: a; c; d"),
        ("-北京，下雨", "4: b; c; d; e"),
        ("北京、the、runs", "1: c"),
        ("北京、runn*", "1: c"),
        ("\"北京，上海\"", "1: c"),
        ("\"北京␣上海\"=>{$slop:1}", "2: c; d"),
        ("\"上海␣下雨\"", "1: a"),
        ("\"上海␣里\"", "0: "),
        ("@g:{x}␣@t:，", "0: "),
        ("@g:{x}␣\"。\"", "0: "),
    ] {
        for dialect in [1, 2] {
            let arguments = format!("{query} NOCONTENT SCORER DOCSCORE DIALECT {dialect}");
            assert_eq!(search(&index, &arguments), expected, "{arguments}");
        }
    }
}

/// Redis has other answers or a syntax error for most of these, so no recording holds them.
#[test]
fn a_stop_word_in_a_phrase_must_be_in_the_document() {
    let owners = ["Ann␣Smith", "Will␣Smith", "will,␣will␣smith␣of␣York", "Smith␣in␣old␣York"];
    let keyed = || ["a", "b", "c", "d"].into_iter().zip(owners);
    let hashes = index(SCHEMA, keyed().map(|(key, owner)| format!("{key} u will t {owner}")));
    let documents = keyed().map(|(key, owner)| format!(r#"{key} {{"t":["will","{owner}"]}}"#));
    for index in [hashes, index("i ON JSON SCHEMA $.t AS t TEXT", documents)] {
        for (query, expected) in [
            (r#"smith␣@t:"Will""#, "0: "),
            (r#"smith␣@t:"?""#, "0: "),
            (r#"smith␣-@t:"?""#, "4: a; b; c; d"),
            (r#""Will␣Smith""#, "2: b; c"),
            (r#"-@t:"Will␣Smith""#, "2: a; d"),
            (r#""smith␣of""#, "1: c"),
            (r#""smith␣in␣york""#, "0: "),
            (r#""will␣smith␣york"=>{$slop:1}"#, "1: c"),
            (r#""smith␣in"=>{$slop:1}"#, "1: d"),
        ] {
            for dialect in [1, 2] {
                let arguments = format!("{query} NOCONTENT SCORER DOCSCORE DIALECT {dialect}");
                assert_eq!(search(&index, &arguments), expected, "{arguments}");
            }
        }
    }
}

#[test]
fn a_filter_of_stop_words_finds_neighbours_only_if_it_requires_none() {
    let index = index(SCHEMA, ["a t ann v 1"]);
    for (filter, expected) in [("@t:will", "0: "), ("will␣~the", "0: "), ("~@t:(the)␣-a", "1: a")]
    {
        let arguments = format!("({filter})=>[KNN␣1␣@v␣$v] NOCONTENT PARAMS 2 v 1 DIALECT 2");
        assert_eq!(search(&index, &arguments), expected, "{filter}");
    }
}

#[test]
fn any_split_into_groups_has_the_result_of_one_group() {
    let mut rng = Rng::new(44);
    let documents: Vec<_> = (0..60)
        .map(|key| {
            let mut line = format!("k{key} t {}x", "red␣".repeat(rng.below(3) as usize));
            for field in ["g", "number", "v"] {
                if rng.chance(4, 5) {
                    line += &format!(" {field} {}", rng.below(6));
                }
            }
            line
        })
        .collect();
    let index = index(SCHEMA, documents);
    let mut lines = vec!["FT.TAGVALS i g".to_owned(), "FT.DROPINDEX i DD".into()];
    for query in [
        "red|x",
        "*=>[KNN␣17␣@v␣$v␣AS␣d]",
        "~red=>[KNN␣99␣@v␣$v␣AS␣d]",
        "@v:[VECTOR_RANGE␣4␣$v]=>{$yield_distance_as:d}|red",
    ] {
        for order in ["WITHSCORES", "SORTBY n", "SORTBY g DESC", "SORTBY d DESC", "SORTBY t"] {
            for page in ["0 0", "0 5", "13 9", "0 100"] {
                lines.push(format!(
                    "FT.SEARCH i {query} {order} WITHSORTKEYS LIMIT {page} PARAMS 2 v 2 DIALECT 2"
                ));
            }
        }
    }
    for line in lines.iter().filter(|line| !line.contains("red|x SORTBY d")) {
        let (request, budget) = (request(&index, line, false).unwrap(), &mut Budget::unlimited());
        // The groups share the index here, so that they share the statistics of the scores.
        let salt = rng.below(100) as u8;
        let partials = (0..3).map(|group| {
            let is_own = |key: &[u8]| {
                key.iter().fold(salt, |sum, byte| sum.wrapping_mul(7) ^ byte) % 3 == group
            };
            let scope = KeyScope { may_read: Some(&is_own), ..KeyScope::default() };
            let shard = shard(&index, &scope);
            request.run_encoded(&shard, &mut Budget::unlimited()).unwrap()
        });
        assert_eq!(
            request.merge_encoded(&partials.collect::<Vec<_>>(), &caller(false), budget),
            respond(&index, line, budget),
            "{line}"
        );
    }
}

#[test]
fn info_adds_the_groups_and_waits_for_the_slowest() {
    let groups = [index(SCHEMA, ["a t x", "z number x"]), index(SCHEMA, ["b t x", "y number x"])];
    let info = request(&groups[0], "FT.INFO i", false).unwrap();
    let budget = &mut Budget::unlimited();
    let partials = [(&groups[0], 0.5), (&groups[1], 1.0)].map(|(index, progress)| {
        let scope = KeyScope::default();
        let shard = IndexShard { progress, ..shard(index, &scope) };
        info.run_encoded(&shard, budget).unwrap()
    });
    let merged = info.merge_encoded(&partials, &caller(false), budget);
    let Ok(SearchResponse::Reply(reply)) = merged else { panic!("{merged:?}") };
    for part in [
        " num_docs=2 ",
        " percent_indexed=0.5 ",
        " attribute=n Index Errors= indexing failures=2 ",
        " last indexing error key=y ",
    ] {
        assert!(text(&reply).contains(part), "{part} in {}", text(&reply));
    }
}

#[test]
fn a_partial_has_its_released_tag_and_no_other_command_takes_it() {
    let (index, budget) = (index(SCHEMA, ["a t x g y"]), &mut Budget::unlimited());
    let scope = KeyScope::default();
    let shard = shard(&index, &scope);
    let requests = [
        ("FT.SEARCH i x", 0),
        ("FT.AGGREGATE i x", 1),
        ("FT.INFO i", 2),
        ("FT.TAGVALS i g", 3),
        ("FT.DROP i", 3),
        ("FT.EXPLAIN i x", 4),
    ]
    .map(|(line, tag)| (request(&index, line, false).unwrap(), tag));
    for (sender, tag) in &requests {
        let partials = [sender.run_encoded(&shard, budget).unwrap()];
        assert_eq!(partials[0][0], *tag);
        for (receiver, own_tag) in &requests {
            let merged = receiver.merge_encoded(&partials, &caller(true), budget);
            assert_eq!(merged.is_ok(), tag == own_tag, "{tag} at {own_tag}");
        }
    }
}

#[test]
fn words_of_another_group_that_are_no_query_are_refused() {
    let index = index(SCHEMA, ["a t x"]);
    for line in ["FT.SEARCH", "FT.SEARCH i", "FT.INFO i x", "FT.CURSOR READ i 1", "FT.NEW i"] {
        assert!(request(&index, line, false).is_err(), "{line}");
    }
}

#[test]
fn a_reply_counts_against_the_memory_of_its_query() {
    let index = index(SCHEMA, (0..100).map(|key| format!("k{key:02} t {}", "red␣".repeat(250))));
    let fits = |options: &str| {
        let line = format!("FT.SEARCH i red {options}");
        respond(&index, &line, &mut Budget::new(&|| false, 60_000))
            .map_err(|it| assert!(it.0.starts_with("OOM")))
            .is_ok()
    };
    // The pages before the asked one are not read.
    assert!(fits("LIMIT 90 10") && fits("LIMIT 0 100 NOCONTENT") && fits("HIGHLIGHT"));
    assert!(!fits("LIMIT 0 100") && !fits("LIMIT 0 100 RETURN 1 t"));
    assert!(!fits(&format!("HIGHLIGHT TAGS {} x", "<".repeat(100))));
}

#[test]
fn a_drop_does_not_go_on_in_another_index_of_the_same_name() {
    let [own, other] = [SCHEMA, "i PREFIX 1 a SCHEMA t TEXT"].map(|it| index(it, ["a t x"]));
    let page = respond(&own, "FT.DROPINDEX i DELETE", &mut Budget::unlimited().with_batches_of(1));
    let Ok(SearchResponse::DropDocuments { next: Some(next), .. }) = page else {
        panic!("{page:?}")
    };
    let words: Vec<&[u8]> = next.iter().map(|word| &word[..]).collect();
    let goes_on = |index: &Index| {
        let target = SearchTarget { definition: index.definition(), is_single_shard: true };
        search_row(words[0]).unwrap().parse(&words, target).is_ok()
    };
    assert!(goes_on(&own) && !goes_on(&other));
}
