//! Expressions, against replies of Redis and against arbitrary text.

use nodesync_base::rng::Rng;
use nodesync_base::types::Date;
use proptest::prelude::*;

use super::functions::MADE_BYTES_MAX;
use super::parser::{DEPTH_MAX, LEN_MAX};
use super::*;

pub fn shown(value: &Datum) -> String {
    match value {
        Datum::Null => "null".into(),
        Datum::List(items) => {
            format!("[{}]", items.iter().map(shown).collect::<Vec<_>>().join("|"))
        }
        _ => String::from_utf8_lossy(&value.text().unwrap()).into_owned(),
    }
}

/// The value or the error for a row with `@n`, `@s` and `@long`.
fn value_within(text: &str, budget: &mut Budget<'_>) -> String {
    let outcome = Expression::parse(text.as_bytes()).and_then(|expression| {
        let property = |position: usize| match &expression.properties()[position][..] {
            b"n" => Some(Datum::Number(1.5)),
            b"s" => Some(Datum::string(b"1.50")),
            b"long" => Some(Datum::String(vec![b'a'; 1 << 20].into())),
            _ => None,
        };
        expression.evaluate(&property, budget)
    });
    match outcome {
        Ok(value) => value.as_ref().map_or("missing".into(), shown),
        Err(error) => error.to_string(),
    }
}

fn value(text: &str) -> String {
    value_within(text, &mut Budget::unlimited())
}

/// Checks cases of the form `expression => value`, which ` ; ` or lines separate.
fn check(cases: &str) {
    for case in cases.lines().flat_map(|line| line.split(" ; ")) {
        let (text, expected) = case.split_once(" =>").unwrap();
        assert_eq!(value(text.trim()), expected.trim(), "{text}");
    }
}

#[test]
fn operators_give_the_values_of_redis() {
    check(
        r#"1+2*3 => 7 ; 2^3*2 => 16 ; -2^2 => 4 ; 7%3*2 => 2 ; 2*7%4 => 2 ; -7%3 => -1 ; 7%0 => nan
        0/0 => nan ; 1 - -2 => 3 ; 8/2/2 => 2 ; 8/2*2 => 8 ; @n - 1 => 0.5 ; @s => 1.50
        1<2<3 => 1 ; 3>2>1 => 0 ; 2==2<3 => 1 ; 0&&0||1 => 1 ; 2&&3 => 1 ; @s=="1.50" => 1
        !0+1 => 0 ; !1==0 => 1 ; !0&&0 => 0 ; !"" => 1 ; !"0" => 0 ; " 2"+1 => 3 ; -inf => -inf
        "a"==1 => 0 ; "a"!=1 => 1 ; "1.0"==1 => 1 ; "10"<"9" => 1 ; "10"<9 => 0 ; 1<=1 => 1
        NULL => null ; NULL==NULL => 1 ; NULL<1 => 1 ; NULL>=1 => 0 ; NULL==0 => 0
        "a"+1 => Could not convert value to a number ; 'a\'b' => a'b ; "a\"\n\-\\" => a"\n-\"#,
    );
}

/// Redis 7.4 refuses these, or departs from arithmetic.
#[test]
fn operators_follow_arithmetic() {
    check(
        "1-2-3 => -4 ; @n-1 => 0.5 ; -@n => -1.5 ; +1 => 1 ; .5 => 0.5 ; 1e-2+1 => 1.01
        2*3^2 => 18 ; 2^3^2 => 512 ; 2^-1 => 0.5 ; 1||0&&0 => 1 ; 7.5%2 => 1.5 ; 1/0 => inf
        1/(0*-1) => inf ; 0/0==0/0 => 0 ; 0/0!=1 => 1 ; 0/0<1 => 0",
    );
}

#[test]
fn a_missing_property_gives_no_value_unless_the_other_side_decides() {
    check(
        "@x => missing ; @x+1 => missing ; @x!=1 => missing ; !@x => missing ; upper(@x) => missing
        0&&@x => 0 ; @x&&0 => 0 ; @x&&1 => missing ; 1||@x => 1 ; @x||1 => 1 ; 0||@x => missing
        exists(@x) => 0 ; exists(@n) => 1 ; exists(NULL) => 1 ; !exists(@x) => 1 ; 1||'a'+1 => 1
        case(@x, 1, 2) => 2 ; case(exists(@n), @n, 'a'+1) => 1.5",
    );
}

#[test]
fn numbers_are_printed_as_redis_does() {
    check(
        "1/3 => 0.333333333333 ; 1e21 => 1e+21 ; 1e15 => 1000000000000000 ; 0.00001 => 1e-05
        123456789012345678 => 123456789012345680 ; 1234567890123.5 => 1.23456789012e+12
        0.0001 => 0.0001 ; 999999999999.9 => 1e+12 ; 100000000000.1 => 100000000000
        -1.5e-300 => -1.5e-300 ; 2^63 => 9.22337203685e+18 ; ceil(-0.5) => 0",
    );
}

#[test]
fn functions_of_numbers_strings_and_places() {
    check(
        r#"abs("a") => nan ; abs("-2") => 2 ; log(0) => -inf ; log2(8) => 3
        sqrt(2) => 1.41421356237 ; floor(1.5) => 1 ; UPPER("aé") => Aé ; lower("AÉ") => aÉ
        upper(1) => null ; strlen("é") => 2 ; startswith("hello","he") => 1
        startswith("h","e") => 0 ; exp(1) => 2.71828182846
        substr("hello",1,2) => el ; substr("hello",-2,5) => lo ; substr("hello",9,2) =>
        substr("hello",1,-1) => ello ; substr("hello",1,-20) => ; substr("ab",-inf,inf) => ab
        contains("aaaa","aa") => 3 ; contains("abc","") => 4 ; contains("abc","d") => 0
        format("%s-%s%%",1.5,"a") => 1.5-a% ; format("%s",NULL,2) => (null)
        format("%s %s",1) => Not enough arguments for format ; format("a%") => Bad format string!
        split("a, b,,c ") => [a|b|c] ; split("a;b|c",";|","a") => [b|c] ; split("") => []
        to_number("1.5") => 1.5 ; strlen(to_str(1.5)) => 3 ; to_str(NULL) =>
        strlen(12) => Invalid type for argument 0 in function 'strlen': expected a string
        geodistance("1,2","2,3") => 157221.9 ; geodistance("1 2",2,3) => 157221.9
        geodistance(1,2,2,3) => 157221.9 ; geodistance(1,2) => nan
        geodistance("x","2,3") => Invalid geo string"#,
    );
}

#[test]
fn functions_of_times() {
    check(
        r#"day(17e8) => 1699920000 ; hour(17e8) => 1699999200 ; minute(17e8+0.5) => 1699999980
        month(17e8) => 1698796800 ; dayofweek(17e8) => 2 ; dayofmonth(17e8) => 14
        dayofyear(17e8) => 317 ; year(17e8) => 2023 ; monthofyear(17e8) => 10 ; year(-1) => null
        timefmt(17e8) => 2023-11-14T22:13:20Z ; timefmt(-1.5) => 1969-12-31T23:59:59Z
        timefmt("x") => null ; timefmt(1e18) => null ; timefmt(0, "%-d|%e|%q|%") => 1| 1|%q|%
        timefmt(17e8, "%A %B|%c|%C %D") => Tuesday November|Tue Nov 14 22:13:20 2023|20 11/14/23
        timefmt(17e8, "%j %r %s %u %U %V %W %z") => 318 10:13:20 PM 1700000000 2 46 46 46 +0000
        timefmt(1609459200, "%G %g %V %U %W %I") => 2020 20 53 00 00 12
        parsetime("2023-11-14T22:13:20Z", "%FT%TZ") => 1700000000 ; parsetime("x", "%Y") => null
        parsetime("2023-11-14 rest", "%F") => 1699920000 ; parsetime("13", "%m") => null
        parsetime("nov 3 69 3pm", "%b %d %y %I%p") => -5043600 ; parsetime("10:00", "%R") => 36000
        parsetime("2023-11-14 +01:30", "%F %z") => 1699914600"#,
    );
}

#[test]
fn a_printed_time_parses_back() {
    let mut rng = Rng::new(1);
    for format in ["%FT%T%z", "%c", "%A %e %B %Y %r", "%Y %j %X", "%s"].repeat(100) {
        let seconds = rng.below(1 << 37);
        let text = format!("parsetime(timefmt({seconds}, '{format}'), '{format}')");
        assert_eq!(value(&text), seconds.to_string(), "{text}");
        let day = rng.below(1 << 30) as i64 - (1 << 29);
        assert_eq!(Date::of_day(day).day_number(), day);
    }
}

#[test]
fn errors_of_syntax_say_where() {
    check(
        r#"foo => Unknown symbol 'foo' ; foo(1) => Unknown function name 'foo'
        upper() => Invalid arguments for function 'upper' ; (1 => Syntax error at offset 2 near ''
        exists(1,2) => Invalid arguments for function 'exists'
        @ => Syntax error at offset 1 near ''
        1 = 1 => Syntax error at offset 2 near '= 1' ; "abc => Syntax error at offset 0 near '"abc'
        abs(1,) => Syntax error at offset 6 near ')' ; 1x => Syntax error at offset 0 near '1x'"#,
    );
}

#[test]
fn length_depth_memory_and_time_have_limits() {
    let chain = |len: usize| format!("0{}", "+1".repeat(len / 2));
    assert_eq!(value(&chain(LEN_MAX - 1)), (LEN_MAX / 2 - 1).to_string());
    assert!(value(&chain(LEN_MAX)).contains("longer than"));
    for (open, close) in [("(", ")"), ("abs(", ")"), ("!", ""), ("-", ""), ("1^", "")] {
        let nested = |depth| value(&format!("{}1{}", open.repeat(depth), close.repeat(depth)));
        assert!(nested(DEPTH_MAX - 1).parse::<i8>().is_ok(), "{open}");
        assert!(nested(DEPTH_MAX).contains("deeper than"), "{open}");
    }
    let copies =
        |count| format!("strlen(format('{}'{}))", "%s".repeat(count), ",@long".repeat(count));
    assert_eq!(value(&copies(3)), (3 << 20).to_string());
    assert!(value(&copies(MADE_BYTES_MAX >> 20)).contains("makes more than"));
    // The operands cost only a few looks at the clock, so the search itself must report.
    let looks = std::cell::Cell::new(0);
    let is_over = || looks.replace(looks.get() + 1) > 20;
    let quadratic = "contains(@long, substr(@long, 0, 100000))";
    assert_eq!(value_within(quadratic, &mut Budget::new(&is_over, 0)), Budget::TIMED_OUT);
}

#[test]
fn a_byte_form_cannot_nest_lists_without_end() {
    let nested = |depth| (0..depth).fold(Datum::Null, |inner, _| Datum::List(vec![inner].into()));
    assert_eq!(Datum::from_bytes(&nested(LIST_DEPTH_MAX).to_bytes()), Ok(nested(LIST_DEPTH_MAX)));
    assert!(Datum::from_bytes(&nested(LIST_DEPTH_MAX + 1).to_bytes()).is_err());
}

proptest! {
    #[test]
    fn no_text_panics(text in r#"([-+*/%^!<>=&|(),'"\\ @.e019é]|@n|abs\(|NULL){0,12}"#) {
        value(&text);
    }

    #[test]
    fn no_arguments_panic(
        name in "substr|format|split|timefmt|parsetime|geodistance|month|contains",
        arguments in prop::collection::vec(
            r"-?(inf|0|2\.9e16|1e19|0/0)|NULL|split('a')|'(%-?[a-zA-Z%]|[0-9, ]){0,6}'",
            1..5,
        ),
    ) {
        value(&format!("{name}({})", arguments.join(",")));
    }
}
