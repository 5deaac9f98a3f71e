//! Documents and paths. An input is a path, a line end, and the text or the encoding of a document.
//!
//! - A text is accepted if and only if `serde_json` accepts it, and then means the same.
//! - A document comes back from its text and from its encoding, and has only that encoding.
//! - A path that looks singular has at most one match.
//! - Removing, replacing or patching all matches leaves a document that equals its decoded copy.

use nodesync::values::ValueType;
use nodesync::values::json::{self, Change, Flat, Json, Path, Plan, STEPS_MAX, Search, StepBudget};
use serde_json::Value;

use super::{Case, Seeds};

/// The steps of one search: a path that takes the whole budget would make the run long.
const STEPS: u64 = 200_000;

pub fn run(case: &Case<'_>) -> bool {
    let mut lines = case.bytes.splitn(2, |byte| *byte == b'\n');
    let (text, rest) = (lines.next().unwrap_or_default(), lines.next().unwrap_or_default());
    let (path, document) = (Path::parse(text), document(rest));
    let (Ok(path), Some(document)) = (path, document) else { return false };
    assert!(path.is_singular() || !Path::looks_singular(text));
    // Copies side by side make a large container around flat or large values.
    let copies = vec![document.to_text(); 1 + json::FLAT_LEN_MAX / document.encoded_len()];
    let copies = [&b"["[..], &copies.join(&b','), b"]"].concat();
    for root in Json::parse(&copies).into_iter().chain([document.clone()]) {
        (0..3).for_each(|kind| edit(root.clone(), &path, kind, &document.root().to_flat()));
    }
    true
}

fn document(bytes: &[u8]) -> Option<Json> {
    let (parsed, expected) = (Json::parse(bytes).ok(), serde_json::from_slice::<Value>(bytes));
    // `Value` takes one level less.
    if !expected.as_ref().is_err_and(|error| error.to_string().starts_with("recursion")) {
        let value = parsed.as_ref().map(|it| serde_json::from_slice(&it.to_text()).unwrap());
        assert_eq!(value, expected.ok());
    }
    let decoded = Json::decode(bytes).ok();
    assert!(decoded.as_ref().is_none_or(|it| it.root().to_flat() == bytes));
    parsed.or(decoded).inspect(check)
}

fn check(document: &Json) {
    let decoded = Json::decode(&document.root().to_flat()).unwrap();
    assert_eq!((document.digest(), document.memory()), (decoded.digest(), decoded.memory()));
    assert!(Json::parse(&document.to_text()).unwrap() == *document);
}

fn edit(mut document: Json, path: &Path<'_>, kind: u8, value: &[u8]) {
    let (mut budget, value) = (StepBudget::default(), Flat::check(value).unwrap());
    budget.spend(STEPS_MAX - STEPS).unwrap();
    let mut plan = Plan::new(Search::new(document.root(), budget));
    let planned = plan.search.find(path).and_then(|matches| {
        assert!(matches.len() <= 1 || !path.is_singular());
        matches.into_iter().try_for_each(|found| match kind {
            0 if plan.search.location(found).is_empty() => Ok(()),
            0 => plan.change(found, Change::Remove),
            1 => plan.change(found, Change::Replace(Flat::EMPTY_ARRAY.into())),
            _ => plan.merge(found, value),
        })?;
        plan.finish(document.encoded_len())
    });
    if let Ok(changes) = planned {
        document.apply(&changes);
        check(&document);
    }
}

pub fn seeds() -> Seeds {
    let text =
        r#"{"a":[0,-200,1.5e300,"é\n",[true]],"b":{"a":{"p":1,"t":"ab"},"c d":null},"e":{}}"#;
    let encoded = json::parse(text.as_bytes()).unwrap();
    let seeds = [
        ("legacy", "b.a[\"p\"]", text.as_bytes()),
        ("descent", "$..a..*", text.as_bytes()),
        ("slice-and-union", "$..[-4:9:2][0,'\\u0061']", text.as_bytes()),
        (
            "filter",
            "$..[?(@.p>=1e0&&!(@.t=~'^(a|c)\\w*$')||$.a[4][?@==true]!=null)]",
            text.as_bytes(),
        ),
        ("encoded", "$.*.*", &encoded),
        ("refused-path", "$.a[1:2:0]", text.as_bytes()),
        ("refused-text", "$", b"{\"a\":1}x"),
    ];
    let seed = |(name, path, rest): (&str, &str, &[u8])| {
        (name.to_owned(), [path.as_bytes(), b"\n", rest].concat())
    };
    seeds.map(seed).to_vec()
}
