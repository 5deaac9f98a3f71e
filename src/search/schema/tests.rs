//! The words of FT.CREATE, their logged form, and their refusals.

use nodesync_base::rng::Rng;

use super::*;
use crate::testing::{parsed, slices, split};

const EVERYTHING: &str = "i on json prefix 2 a: b: filter @n>1 language German language_field $.l \
    score 0.5 score_field $.s payload_field $.p stopwords 2 B a nooffsets nofreqs maxtextfields \
    schema $.t as t text sortable nostem weight 2.5 withsuffixtrie indexempty indexmissing \
    $.g[*] as g tag casesensitive separator ; $.n as n numeric noindex sortable $.p geo \
    $.v as v vector hnsw 12 m 8 dim 3 type bfloat16 distance_metric ip epsilon 0.5 initial_cap 9";

/// Logs and snapshots hold these words, so every later version must read them.
const EVERYTHING_LOGGED: &str = "i ON JSON PREFIX 2 a: b: LANGUAGE german SCORE 0.5 FILTER @n>1 \
    LANGUAGE_FIELD $.l SCORE_FIELD $.s PAYLOAD_FIELD $.p STOPWORDS 2 a b NOFREQS NOOFFSETS NOHL \
    MAXTEXTFIELDS SCHEMA $.t AS t TEXT WEIGHT 2.5 NOSTEM WITHSUFFIXTRIE INDEXEMPTY INDEXMISSING \
    SORTABLE UNF $.g[*] AS g TAG SEPARATOR ; CASESENSITIVE $.n AS n NUMERIC SORTABLE UNF NOINDEX \
    $.p AS $.p GEO $.v AS v VECTOR HNSW 14 TYPE BFLOAT16 DIM 3 DISTANCE_METRIC IP M 8 \
    EF_CONSTRUCTION 200 EF_RUNTIME 10 EPSILON 0.5";

#[test]
fn options_come_in_any_order_and_case_and_are_logged_in_one() {
    let definition = parsed(EVERYTHING).unwrap();
    assert_eq!(definition.words(), split(EVERYTHING_LOGGED));
    assert_eq!(parsed(EVERYTHING_LOGGED).unwrap(), definition);
    assert!(definition.covers(b"b:1") && !definition.covers(b"c:1"));
    assert!(definition.is_stop_word(b"b") && !definition.is_stop_word(b"the"));
}

#[test]
fn an_index_without_options_covers_all_hashes() {
    let definition = parsed("i SCHEMA g TAG").unwrap();
    assert!(definition.covers(b"") && definition.source == Source::Hash);
    assert!(DEFAULT_STOP_WORDS.iter().all(|word| definition.is_stop_word(word.as_bytes())));
    assert_eq!(definition.fields[0].tag().unwrap().separator, Some(b','));
}

#[test]
fn a_field_may_be_called_like_an_option() {
    let definition = parsed("i SCHEMA t TEXT weight NUMERIC sortable AS s TAG separator TAG");
    let names: Vec<_> = definition.unwrap().fields.into_iter().map(|field| field.name).collect();
    assert_eq!(names, ["t", "weight", "s", "separator"]);
}

#[test]
fn every_definition_comes_back_from_its_byte_form() {
    let vocabulary = split("a b AS AS TEXT TEXT TAG TAG NUMERIC SORTABLE UNF WEIGHT SEPARATOR 2 ");
    let (mut rng, mut count) = (Rng::new(1), 0);
    for _ in 0..3000 {
        let mut definition = parsed("i SCHEMA first TEXT").unwrap();
        for _ in 0..8 {
            let mut words: Vec<&[u8]> = vec![b"SCHEMA", b"ADD"];
            let len = 2 + rng.below(3);
            words.extend(
                (0..len).map(|_| &*vocabulary[rng.below(vocabulary.len() as u64) as usize]),
            );
            definition = definition.altered(&words).unwrap_or(definition);
        }
        count += definition.fields.len() - 1;
        assert_eq!(Definition::from_bytes(&definition.to_bytes()), Ok(definition));
    }
    assert!(count > 1000, "{count}");
}

#[test]
fn a_byte_form_is_checked_like_a_command() {
    let mut definition = parsed(EVERYTHING).unwrap();
    definition.fields.push(definition.fields[0].clone());
    assert!(Definition::from_bytes(&definition.to_bytes()).is_err());
}

#[test]
fn a_refusal_names_its_cause() {
    let vector = |options: &str| format!("i SCHEMA v VECTOR {options}");
    let fields = |count, kind| (0..count).map(|at| format!(" f{at} {kind}")).collect::<String>();
    for (line, cause) in [
        ("i TEMPORARY -5 SCHEMA t TEXT".into(), "Bad arguments for TEMPORARY"),
        ("i SCHEMA t TEXT PHONETIC".into(), "PHONETIC requires an argument"),
        ("i SCHEMA s GEOSHAPE ROUND".into(), "Field `ROUND` does not have a type"),
        ("i FILTER @a== SCHEMA t TEXT".into(), "Syntax error"),
        ("i SCHEMA t TEXT WEIGHT inf".into(), "weight"),
        ("i ON JSON SCHEMA $.[ TEXT".into(), "Invalid JSONPath '$.['"),
        ("i PREFIX 99999999999999 a".into(), "PREFIX"),
        (vector("FLAT 2 DIM 32769"), "from 1 to 32768"),
        (vector("HNSW 2 M 1"), "`M`"),
        (vector("FLAT 2 M 16"), "algorithm FLAT: M"),
        (vector("FLAT 4 DIM 2 TYPE INT8"), "DISTANCE_METRIC"),
        (format!("i SCHEMA{}", fields(TEXT_FIELDS_MAX + 1, "TEXT")), "128 TEXT fields"),
        (format!("i SCHEMA{}", fields(FIELDS_MAX + 1, "TAG")), "1024 fields"),
        // The logged form repeats the path as the name.
        (format!("i SCHEMA {} TAG", "x".repeat(DEFINITION_LEN_MAX / 2)), "262144 bytes"),
    ] {
        let error = parsed(&line).unwrap_err().to_string();
        assert!(error.contains(cause), "{cause}: {error}");
    }
}

#[test]
fn options_of_a_graph_are_clamped_before_the_log() {
    let field = |m: u32, ef: u32| {
        format!("v vector hnsw 10 m {m} TYPE INT8 DIM 300 DISTANCE_METRIC L2 EF_CONSTRUCTION {ef}")
    };
    let line =
        |m, ef| format!("i PREFIX 5 VECTOR HNSW 2 M 256 SCHEMA M AS 256 TAG {}", field(m, ef));
    let asked = split(&line(256, 5000));
    let mut words = slices(&asked);
    assert_eq!(Definition::clamp_and_parse(&mut words).unwrap(), parsed(&line(256, 5000)).unwrap());
    assert_eq!(words, slices(&split(&line(128, 4096))));
    // A released program has logged such words, and has refused them.
    let logged = split(&format!("SCHEMA ADD {}", field(256, 200)));
    assert!(parsed("i SCHEMA t TEXT").unwrap().altered(&slices(&logged)).is_err());
}
