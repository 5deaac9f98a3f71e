//! Paths. The recorded replies of Redis in `tests/processes` cover the dialect; here are the
//! matches in large values, our own additions, and the limits.

use super::model::Model;
use super::{document, nested};
use crate::rng::Rng;
use crate::values::json::*;

fn matches(document: &Json, path: &str) -> Result<String, Limit> {
    let found = Search::new(document.root(), StepBudget::default())
        .find(&Path::parse(path.as_bytes()).unwrap())?;
    let mut printer = Printer::new(Format::default(), TEXT_LEN_MAX);
    printer.array(found.iter().map(|it| it.value))?;
    Ok(String::from_utf8(printer.finish()).unwrap())
}

/// A selector, and the children that it selects in a plain tree.
type Selector = (&'static str, fn(&Model) -> Vec<&Model>);

const SELECTORS: [Selector; 6] = [
    ("[*]", Model::children),
    ("['m3']", |value| member(value, "m3").into_iter().collect()),
    ("['m2','m600']", |value| ["m2", "m600"].iter().filter_map(|it| member(value, it)).collect()),
    ("[-1]", |value| elements(value).last().into_iter().collect()),
    ("[1:500:3]", |value| elements(value).iter().take(500).skip(1).step_by(3).collect()),
    ("[?@.m3<0]", |value| {
        let holds = |it: &&Model| matches!(member(it, "m3"), Some(Model::Integer(..0)));
        value.children().into_iter().filter(holds).collect()
    }),
];

fn elements(value: &Model) -> &[Model] {
    if let Model::Array(elements) = value { elements } else { &[] }
}

fn member<'m>(value: &'m Model, name: &str) -> Option<&'m Model> {
    let Model::Object(members) = value else { return None };
    members.iter().find(|member| member.0 == name).map(|member| &member.1)
}

fn with_descendants(value: &Model) -> Vec<&Model> {
    [value].into_iter().chain(value.children().into_iter().flat_map(with_descendants)).collect()
}

#[test]
fn random_paths_match_what_they_match_in_a_plain_tree() {
    let mut with_matches = 0;
    for seed in 0..40 {
        let mut rng = Rng::new(seed);
        let model = Model::random(&mut rng, 4);
        let document = document(&model.to_string());
        for _ in 0..10 {
            let (mut path, mut expected) = ("$".to_owned(), vec![&model]);
            for _ in 0..=rng.below(3) {
                let (text, select) = SELECTORS[rng.below(6) as usize];
                if rng.chance(1, 2) {
                    path += "..";
                    expected = expected.into_iter().flat_map(with_descendants).collect();
                }
                path += text;
                expected = expected.into_iter().flat_map(select).collect();
            }
            with_matches += usize::from(!expected.is_empty());
            let expected = Model::Array(expected.into_iter().cloned().collect());
            assert_eq!(matches(&document, &path), Ok(expected.to_string()), "seed {seed}: {path}");
        }
    }
    assert!(with_matches >= 50, "{with_matches}");
}

#[test]
fn paths_have_the_escapes_and_the_negation_of_the_standard() {
    let document =
        document(r#"{"b":[{"\b":0}],"é":1,"😀\n":2,"l":[{"t":"a b","n":1e3},{"t":"ab7"}]}"#);
    for (path, expected) in [
        ("$.é", "[1]"),
        (r"$.b[?@['\b']==0].*", "[0]"),
        (r"$['\u00e9', '\ud83d\ude00\n']", "[1,2]"),
        ("$.l[?!@.n].t", r#"["ab7"]"#),
        ("$.l[?@.n==1e3].t", r#"["a b"]"#),
        (r"$.l[?@.t=~'\d'].t", r#"["ab7"]"#),
        (r"$.l[?@.t=~'\bb'].t", r#"["a b"]"#),
        ("$.l[99999999999999999999,-99999999999999999999]", "[]"),
    ] {
        assert_eq!(matches(&document, path).as_deref(), Ok(expected), "{path}");
    }
}

#[test]
fn a_path_that_looks_singular_is() {
    for path in ["$", ".", "a", ".a[0].b", "$.a['b'][-1]", "..a", "$..a", "$.*", "$[0,1]", "$[:]"] {
        let is_singular = Path::parse(path.as_bytes()).unwrap().is_singular();
        assert_eq!(Path::looks_singular(path.as_bytes()), is_singular, "{path}");
    }
}

#[test]
fn paths_beyond_the_limits_are_refused() {
    let error = |path: String| Path::parse(path.as_bytes()).err();
    assert_eq!(error(format!("${}", ".a".repeat(256))), None);
    assert_eq!(error(format!("${}", ".a".repeat(257))), Some(PathError::TooDeep));
    for opening in ["(", "!", "@[?"] {
        assert_eq!(error(format!("$[?{}", opening.repeat(40_000))), Some(PathError::TooDeep));
    }
    assert_eq!(error("a".repeat((128 << 10) + 1)), Some(PathError::TooLong));
}

#[test]
fn a_search_ends_with_its_budget() {
    let deep = document(&nested(DEPTH_MAX, "1"));
    let spent = |document: &Json, path: &str| {
        let mut budget = StepBudget::default();
        budget.spend(STEPS_MAX - 1_000_000).unwrap();
        let mut search = Search::new(document.root(), budget);
        search.find(&Path::parse(path.as_bytes()).unwrap()).map(|matches| matches.len())
    };
    assert_eq!(spent(&deep, "$..*..*"), Ok(127 * 128 / 2));
    assert_eq!(spent(&deep, "$..*..*..*"), Err(Limit::Steps));
    assert_eq!(spent(&deep, "$..[?$..[?$..b]]"), Err(Limit::Steps));
    // A matcher that backtracks would take 2^1000 steps.
    let string = document(&format!("[\"{}!\"]", "a".repeat(1_000)));
    assert_eq!(spent(&string, "$[?@=~'^(a+)+$']"), Ok(0));
    assert_eq!(spent(&string, "$[?@=~'(a{80}){80}']"), Err(Limit::Steps));
    assert_eq!(matches(&string, "$[?@=~'(a{1000}){1000}']"), Err(Limit::Regex));
    // The matcher would take 94 MB for these groups.
    let groups = format!("$[?@=~'{}']", "()".repeat(1_000));
    assert_eq!(matches(&document("[\"a\"]"), &groups), Err(Limit::Steps));
}
