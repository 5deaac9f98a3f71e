//! FT.HYBRID, the normalized scorers, `matched_terms` and FT.PROFILE.

use std::cell::Cell;

use super::*;

/// By DISMAX, `red` ranks b, a, c. The distances to the vector `1` rank d, c, a, b.
fn documents() -> Index {
    let documents = [
        "a t red␣red g x number 1 v 3",
        "b t red␣red␣red␣red g y number 2 v 4",
        "c t red␣foxes g x number 3 v 2",
        "d t blue g y number 4 v 1",
    ];
    index(SCHEMA, documents)
}

/// A reply as one line, without the parts of FT.HYBRID that are always the same.
fn shown(response: Result<SearchResponse, Error>) -> String {
    let line = match response {
        Ok(SearchResponse::Reply(reply)) => text(&reply),
        other => return other.unwrap_err().to_string(),
    };
    let noise = [" total_results=", " results=", " warnings= execution_time=0", "__key="];
    noise.iter().fold(line, |line, noise| line.replace(noise, ""))
}

/// The reply of one group, after a check that three groups give the same.
fn ask(index: &Index, line: &str) -> String {
    let line = format!("{line} PARAMS 2 v 1 DIALECT 2");
    let whole = shown(respond(index, &line, &mut Budget::unlimited()));
    if let Ok(request) = request(index, &line, false) {
        let partials = [2, 0, 1].map(|group| {
            let is_own = |key: &[u8]| key[key.len() - 1] % 3 == group;
            let scope = KeyScope { may_read: Some(&is_own), ..KeyScope::default() };
            request.run_encoded(&shard(index, &scope), &mut Budget::unlimited()).unwrap()
        });
        let merged = request.merge_encoded(&partials, &caller(false), &mut Budget::unlimited());
        assert_eq!(shown(merged), whole, "{line}");
    }
    whole
}

#[test]
fn a_hybrid_query_fuses_the_ranks_of_all_groups() {
    let index = documents();
    for (arguments, expected) in [
        ("LIMIT 0 1", "4 b __score=0.032018442623"),
        ("COMBINE RRF 6 CONSTANT 0 WINDOW 2 YIELD_SCORE_AS s", "4 b s=1 d s=1 a s=0.5 c s=0.5"),
        (
            "KNN 2 K 3 YIELD_SCORE_AS y COMBINE LINEAR 4 ALPHA 1 BETA 10 YIELD_SCORE_AS s",
            "4 d y=1 s=10 c y=0.5 s=6 a y=0.2 s=4 b s=4",
        ),
        ("RANGE 2 RADIUS 1 FILTER @g:{x} COMBINE RRF LOAD 1 @__key", "3 c b a"),
        ("KNN 2 K 1 FILTER 3 @n<3 POLICY ADHOC LOAD 3 @vector_distance AS d", "3 d=4"),
        ("KNN 2 K 1 FILTER * POLICY BATCHES BATCH_SIZE 9 FILTER @n>3 LOAD 1 @g", "1 n=4 g=y"),
        ("LOAD 1 @__key SORTBY 2 g DESC LIMIT 1 2", "4 d g=y a g=x"),
        ("COMBINE RRF 2 CONSTANT 0 GROUPBY 0 REDUCE MAX 1 @__score AS m", "1 m=1.25"),
        ("LOAD 0 APPLY matched_terms() AS m", "4 m=red m=red m=red m=nil"),
        ("LOAD * NOSORT LIMIT 3 9", "4 t=blue g=y number=4 v=1"),
        ("KNN 4 K 4 SHARD_K_RATIO 0.1 LOAD 3 @vector_distance AS d", "4 d=9 d=4 d=1 d=0"),
        ("LIMIT 0 0", "4"),
    ] {
        let line = format!("FT.HYBRID i SEARCH red SCORER DISMAX VSIM @v $v {arguments}");
        assert_eq!(ask(&index, &line), expected, "{arguments}");
    }
}

#[test]
fn a_large_batch_finds_the_neighbours_that_a_narrow_beam_misses() {
    let blob = |n: u64| format!("{:016x}", nodesync_base::rng::mix(n + 1));
    let schema = "i SCHEMA v VECTOR HNSW 10 TYPE INT8 DIM 16 DISTANCE_METRIC L2 M 2 EF_RUNTIME 1";
    let mut index = index(schema, (0..500).map(|n| format!("key{n}. v {}", blob(n))));
    while index.has_work() {
        index.work();
    }
    let hybrid = "FT.HYBRID i SEARCH nothing VSIM @v $v KNN 2 K 1 FILTER *";
    for (query, finds_all) in [
        (hybrid, false),
        (&*format!("{hybrid} BATCH_SIZE 500"), true),
        ("FT.SEARCH i *=>[KNN␣1␣@v␣$v␣BATCH_SIZE␣500]", true),
        ("FT.SEARCH i *=>[KNN␣1␣@v␣$v␣HYBRID_POLICY␣ADHOC_BF␣EF_RUNTIME␣1]", true),
    ] {
        let finds = |n: &u64| {
            let line = format!("{query} PARAMS 2 v {} DIALECT 2", blob(*n));
            shown(respond(&index, &line, &mut Budget::unlimited())).contains(&format!("key{n}."))
        };
        assert_eq!((0..50).filter(finds).count() == 50, finds_all, "{query}");
    }
}

#[test]
fn a_hybrid_query_has_the_bm25std_of_redis_8() {
    // ln(1 + 3.5 / 1.5) · 2.2 / (1 + 1.2 (0.25 + 0.75 / 2.25)), and nothing for tags.
    for query in ["blue", "blue␣@g:{y}", "blue␣@g:{x|y}"] {
        let line = format!("FT.HYBRID i SEARCH {query} YIELD_SCORE_AS s VSIM @v $v LOAD 0");
        let reply = ask(&documents(), &line);
        assert!(reply.starts_with("4 s=1.55808"), "{query}: {reply}");
    }
}

#[test]
fn a_wrong_hybrid_query_is_refused_with_its_reason() {
    let index = documents();
    for (arguments, reason) in [
        ("red VERBATIM VSIM @v $v", "Expected VSIM"),
        ("*=>[KNN␣1␣@v␣$v] VSIM @v $v", "Only VSIM"),
        ("red VSIM @t $v", "Expected a VECTOR field"),
        ("red VSIM @v 1", "$parameter"),
        ("red VSIM @v $w", "No such parameter"),
        ("red VSIM @v $v KNN 0", "Expected K"),
        ("red VSIM @v $v KNN 4 K 1 K 2", "more than once"),
        ("red VSIM @v $v RANGE 2 RADIUS -1", "bounds"),
        ("red VSIM @v $v COMBINE RRF 2 WINDOW 1000001", "bounds"),
        ("red VSIM @v $v COMBINE RRF 2 ALPHA 1", "Unknown argument `ALPHA`"),
        ("red VSIM @v $v COMBINE LINEAR 2 ALPHA 1", "both ALPHA and BETA"),
        ("red YIELD_SCORE_AS s VSIM @v $v YIELD_SCORE_AS s", "more than once"),
        ("red YIELD_SCORE_AS n VSIM @v $v", "already exists in schema"),
        ("red VSIM @v $v NOSORT SORTBY 1 @n", "NOSORT"),
        ("red VSIM @v $v LIMIT 1 0", "offset"),
    ] {
        let error = ask(&index, &format!("FT.HYBRID i SEARCH {arguments}"));
        assert!(error.contains(reason), "{arguments}: {error}");
    }
}

#[test]
fn ties_of_a_hybrid_query_go_to_the_lower_number() {
    let index = index(SCHEMA, (0..400).rev().map(|n| format!("k{n} g g{} v 5", n % 48)));
    for (query, expected) in [("*", "3 k0 k1 k2"), ("@g:{g9}", "3 k9 k57 k105")] {
        let legs = format!("SEARCH {query} VSIM @v $v FILTER {query}");
        let line = format!("FT.HYBRID i {legs} COMBINE RRF 2 WINDOW 3 LOAD 1 @__key");
        assert_eq!(ask(&index, &line), expected);
    }
}

#[test]
fn normalized_scores_follow_from_the_plain_ones_of_all_groups() {
    let index = documents();
    for command in [
        "FT.SEARCH i red SCORER … NOCONTENT WITHSCORES",
        "FT.SEARCH i red=>[KNN␣2␣@v␣$v] SCORER … NOCONTENT WITHSCORES",
        "FT.AGGREGATE i red SCORER … ADDSCORES FILTER @__score>0",
        "FT.HYBRID i SEARCH red SCORER … YIELD_SCORE_AS s VSIM @v $v LOAD 0",
    ] {
        let scores = |scorer: &str| -> Vec<f64> {
            let reply = ask(&index, &command.replace('…', scorer));
            let numbers = reply.split(|it: char| it != '.' && !it.is_ascii_digit());
            numbers.filter_map(|it| it.parse().ok()).skip(1).collect()
        };
        let plain = scores("BM25STD");
        let highest = plain.iter().copied().reduce(f64::max).unwrap();
        let [norm, tanh, steep] =
            ["BM25STD.NORM", "BM25STD.TANH", "bm25std.tanh BM25STD_TANH_FACTOR 1"].map(scores);
        for (at, it) in plain.iter().enumerate() {
            let errors =
                [norm[at] - it / highest, tanh[at] - (it / 4.0).tanh(), steep[at] - it.tanh()];
            assert!(errors.iter().all(|error| error.abs() < 1e-9), "{command}: {errors:?}");
        }
    }
    // No group sends the best document for this page.
    let page = "SORTBY n LIMIT 0 1 RETURN 1 g WITHSCORES EXPLAINSCORE";
    let reply = ask(&index, &format!("FT.SEARCH i red SCORER BM25STD.NORM {page}"));
    assert!(reply.starts_with("3a0.") && reply.contains("/ highest score"), "{reply}");
    assert!(reply.ends_with("))) g=x"), "{reply}");
}

#[test]
fn matched_terms_are_in_the_order_of_the_query() {
    let index = documents();
    for (query, limit, expected) in [
        ("@g:{x}␣~fox␣re*", "", "2 m=xred m=x+foxred"),
        ("@g:{x}␣~fox␣re*", "2", "2 m=xred m=x+fox"),
        ("(red␣blue)|@g:{y}", "", "2 m=y m=y"),
        ("-red", "", "1 m=nil"),
    ] {
        let line = format!("FT.AGGREGATE i {query} APPLY matched_terms({limit}) AS m");
        assert_eq!(ask(&index, &line), expected, "{query}");
    }
    // An older program could not read such a definition.
    assert!(nodesync_search::testing::parsed("i FILTER matched_terms() SCHEMA t TEXT").is_err());
}

#[test]
fn a_profile_counts_and_times_each_step_and_other_queries_read_no_clock() {
    let (index, micros) = (documents(), Cell::new(0));
    let clock = || micros.replace(micros.get() + 1000);
    let run =
        |line: &str| shown(respond(&index, line, &mut Budget::unlimited().with_clock(&clock)));
    let query = "red␣-@n:[2␣2] FILTER @n>1 GROUPBY 0 REDUCE COUNT 0 AS c";
    assert_eq!((run(&format!("FT.AGGREGATE i {query}")), micros.get()), ("1 c=1".into(), 0));
    let reply = run(&format!("FT.PROFILE i AGGREGATE QUERY {query}"));
    for part in [
        "1 c=1Total profile time",
        "TypeTEXTTermredTime1Counter3Size3",
        "TypeNOTTime3Counter2Child iteratorTypeNUMERICTerm2 - 2Time1Counter1",
        "TypeLoaderTime2Counter2TypeFilterTime2Counter1TypeGrouperTime2Counter1",
    ] {
        assert!(reply.contains(part), "{part} in {reply}");
    }
    let reply = run("FT.PROFILE i HYBRID QUERY SEARCH red VSIM @v $v PARAMS 2 v 1");
    assert!(reply.contains("TypeVECTOR") && reply.contains("TypeHybrid Merger"), "{reply}");
}

#[test]
fn a_profile_shows_no_word_of_a_document_that_the_user_may_not_read() {
    let (index, budget) = (documents(), &mut Budget::unlimited());
    let request = request(&index, "FT.PROFILE i SEARCH QUERY bl* NOCONTENT", false).unwrap();
    for (forbidden, shows_word) in [(b"d", false), (b"z", true)] {
        let may_read = |key: &[u8]| key != forbidden;
        let scope = KeyScope { may_read: Some(&may_read), ..KeyScope::default() };
        let partials = [request.run_encoded(&shard(&index, &scope), budget).unwrap()];
        for announces_redis_8 in [false, true] {
            let caller = SearchCaller { announces_redis_8, ..caller(true) };
            let reply = shown(request.merge_encoded(&partials, &caller, budget));
            assert_eq!(reply.contains("blue"), shows_word, "{reply}");
            assert_eq!(reply.contains("Profile= Shards="), announces_redis_8, "{reply}");
        }
    }
}
