//! Queries as FT.EXPLAIN shows them, their errors and their limits.

use super::*;
use crate::testing::parsed;
use crate::{Budget, Definition};

fn definition() -> Definition {
    parsed(
        "i SCHEMA t TEXT u TEXT INDEXEMPTY g TAG INDEXEMPTY INDEXMISSING \
         h TAG CASESENSITIVE n NUMERIC p GEO a.b TAG \
         v VECTOR FLAT 6 TYPE INT8 DIM 2 DISTANCE_METRIC L2 \
         w VECTOR HNSW 6 TYPE INT8 DIM 2 DISTANCE_METRIC L2",
    )
    .unwrap()
}

fn parse(text: &str, dialect: u8) -> Result<Query, Error> {
    static LONG: [u8; 1000] = [b'x'; 1000];
    let parameters: [(&[u8], &[u8]); 5] =
        [(b"s", b"A-b c"), (b"n", b"5"), (b"open", b"(1"), (b"v", b"\x01\x02"), (b"long", &LONG)];
    let syntax = Syntax { dialect, parameters: parameters.into(), ..Syntax::default() };
    Query::parse(text.as_bytes(), &definition(), &syntax)
}

/// The explanation in one line, with `&`, `|`, `-` and `~` for the operators; or the error.
fn read(text: &str, dialect: u8) -> String {
    let explained = parse(text, dialect)
        .and_then(|it| it.explain(&definition(), None, &mut Budget::unlimited()));
    let text = explained.unwrap_or_else(|error| error.to_string());
    let mut line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    for (long, short) in [("INTERSECT ", "&"), ("UNION ", "|"), ("NOT", "-"), ("OPTIONAL", "~")] {
        line = line.replace(long, short);
    }
    line.replace("{ ", "{").replace(" }", "}").replace(".000000", "")
}

fn assert_reads(cases: &[(&str, &str)]) {
    for (text, expected) in cases {
        assert_eq!(read(text, 2), *expected, "{text}");
    }
}

#[test]
fn the_dialects_differ_in_precedence() {
    for (text, first, second) in [
        ("b c | d", "|{&{b c} d}", "|{&{b c} d}"),
        ("(b) (c) | (d) (e)", "&{b |{c d} e}", "|{&{b c} &{d e}}"),
        ("b | c @t:d", "&{|{b c} @t:d}", "|{b &{c @t:d}}"),
        ("-b c", "-{&{b c}}", "&{-{b} c}"),
        ("-b | c", "-{|{b c}}", "|{-{b} c}"),
        ("-b c -d", "&{-{&{b c}} -{d}}", "&{-{b} c -{d}}"),
        ("-b \"c\"", "&{-{b} EXACT {c}}", "&{-{b} EXACT {c}}"),
        ("~b -c ~d", "&{~{&{b -{c}}} ~{d}}", "&{~{b} -{c} ~{d}}"),
        ("@t:b c | d", "|{&{@t:b @t:c} @t:d}", "|{&{@t:b c} d}"),
        ("@t:b c* d", "&{@t:b PREFIX{c*} d}", "&{@t:b PREFIX{c*} d}"),
        ("@t:(b) c", "&{@t:b c}", "&{@t:b c}"),
        ("@t:(@u:b)", "<empty>", "Syntax error at offset 4 near u"),
        ("(*)", "Syntax error at offset 1 near", "<WILDCARD>"),
        ("$n", "Syntax error at offset 1 near n", "5"),
    ] {
        assert_eq!([read(text, 1), read(text, 2)], [first, second], "{text}");
    }
}

#[test]
fn words_are_cut_and_folded_like_those_of_documents() {
    assert_reads(&[
        ("Hello, ÉCOLE! it's", "&{hello école s}"),
        ("b-c 1.5 -3", "&{b -{c} 1.5 -3}"),
        (
            r#"@t:(mem\.Ann "mem\.Ann" mem\.a*)"#,
            "&{@t:mem.ann @t:EXACT {@t:mem.ann} @t:PREFIX{mem.a*}}",
        ),
        ("\"King of the-Hill\" 'b c'", "&{EXACT {king of the hill} EXACT {b c}}"),
        ("(fish) AND @g:{x}", "&{fish TAG:@g {x}}"),
        ("-the | \"of a\"", "<empty>"),
        ("", "<empty>"),
        (
            "*B *c* %%D%% $s* w'[E]?*'",
            r"&{SUFFIX{*b} INFIX{*c*} FUZZY{d} PREFIX{a-b c*} WILDCARD{\[e]?*}}",
        ),
        ("@t|u:b @u:''", "&{@t|u:b @u:\"\"}"),
        ("@n:b | @none:b | @g:b | @t:{b} | @t:[1 2]", "|{<empty> <empty> <empty> <empty> <empty>}"),
    ]);
}

#[test]
fn filters_have_their_own_punctuation() {
    assert_reads(&[
        (r"@g : { New  York | B\-\|c | the }", "TAG:@g {new york b-|c the}"),
        (
            r#"@h:{"It's, B"|$s|ann@b.c|B*|*C|w'D?'}"#,
            "TAG:@h {It's, B A-b c ann@b.c PREFIX{B*} SUFFIX{*C} WILDCARD{D?}}",
        ),
        (r#"@a\.b:{x} @g:{""} -ismissing(@g)"#, "&{TAG:@a.b {x} TAG:@g {\"\"} -{ISMISSING{g}}}"),
        ("@n:[-inf (.5e+1]", "NUMERIC {-inf <= @n < 5}"),
        ("@n:[$open,-$n]", "NUMERIC {1 < @n <= -5}"),
        ("@n:[4] @n<-1", "&{NUMERIC {4 <= @n <= 4} NUMERIC {-inf <= @n < -1}}"),
        ("@n != $n | @n>=2", "|{-{NUMERIC {5 <= @n <= 5}} NUMERIC {2 <= @n <= inf}}"),
        ("@p:[-1 2 $n KM]", "GEO p:{-1,2 --> 5 km}"),
        (
            "(b c)=>{$slop:1; $weight: $n;}",
            "&{b c} => {$slop: 1; $inorder: false;} => {$weight: 5;}",
        ),
    ]);
}

#[test]
fn vectors_take_their_options_in_brackets_or_as_attributes() {
    let Ok(Query::Knn(knn)) = parse("@g:{x}=>[knn $n @w $v EF_RUNTIME 7 as d]", 2) else {
        panic!()
    };
    assert_eq!((knn.k, knn.ef_runtime, &*knn.vector), (5, Some(7), &b"\x01\x02"[..]));
    let attributed = parse("(@g:{x}) => [KNN 5 @w $v]=>{$yield_distance_as: d; $EF_RUNTIME: 7}", 2);
    assert_eq!(attributed, Ok(Query::Knn(knn)));
    let both = parse("@w:[VECTOR_RANGE 2 $v]=>{$YIELD_DISTANCE_AS:r;$EPSILON:1}=>[KNN 1 @v $v]", 2);
    assert_eq!(both.unwrap().distance_names(), ["__v_score", "r"]);
}

#[test]
fn a_refusal_names_its_cause() {
    for (text, cause) in [
        ("b)", "Syntax error at offset 1 near b"),
        ("(b", "Syntax error"),
        ("b |", "Syntax error"),
        ("\"b\\\"", "Syntax error"),
        ("@g:{}", "Syntax error"),
        ("@g:{b", "Syntax error"),
        ("@t:*", "Syntax error"),
        ("%%%%b%%%%", "Syntax error"),
        ("@n:[1 nan]", "Syntax error"),
        ("(*=>[KNN 1 @v $v])", "Syntax error"),
        ("$none", "No such parameter `none`"),
        ("@n:[$s 1]", "Bad lower range: A-b c"),
        ("@p:[1 89 1 m]", "lat/lon"),
        ("@t:\"\"", "INDEXEMPTY"),
        ("@h:{\"\"}", "INDEXEMPTY"),
        ("ismissing(@h)", "INDEXMISSING"),
        ("b=>{$phonetic: true}", "field does not support phonetics"),
        ("b=>{$epsilon: 1}", "Invalid attribute epsilon"),
        ("(b=>{$weight: 1e9})=>{$weight: 2}", "limited to a weight"),
        ("*=>[KNN 1 @v $s]", "blob size (5) does not match index's expected size (2)"),
        ("*=>[KNN 1 @t $v]", "Expected a VECTOR field"),
        ("*=>[KNN 1 @v $v EF_RUNTIME 5]", "Invalid option"),
        ("*=>[KNN 1 @v $v AS t]", "`t` already exists"),
        ("@v:[VECTOR_RANGE -1 $v]", "negative radius"),
    ] {
        assert!(read(text, 2).contains(cause), "{text}: {}", read(text, 2));
    }
}

#[test]
fn a_query_beyond_a_limit_is_refused() {
    let nested = |depth| format!("{}b{}", "(c | d ".repeat(depth), ")=>{$weight:1}".repeat(depth));
    for dialect in [1, 2] {
        assert!(read(&nested(DEPTH_MAX), dialect).contains("d b"));
        for deep in [nested(DEPTH_MAX + 1), "-".repeat(100_000), "(".repeat(100_000)] {
            assert!(read(&deep, dialect).contains("limited to a depth"));
        }
    }
    assert!(parse(&"b ".repeat(TERMS_MAX), 2).is_ok());
    for many in ["b ".repeat(TERMS_MAX + 1), format!("\"{}\"", "b ".repeat(TERMS_MAX))] {
        assert!(read(&many, 2).contains("32768 terms"));
    }
    for long in [" ".repeat(QUERY_LEN_MAX + 1), "$long ".repeat(1100)] {
        assert!(read(&long, 2).contains("1048576 bytes"));
    }
}
