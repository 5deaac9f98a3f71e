//! The requests of `cases.txt` and `data.txt`, at a size `n`.
//!
//! | text | stands for |
//! |---|---|
//! | `;` | the end of a request |
//! | `"a b"` | one word |
//! | `!GET` | a request whose reply must be an error; no other reply may hold one |
//! | `n{a #}` | `a 1 a 2 …`, n times; likewise `k{…}` and `few{…}` |
//! | `$n`, `$half`, `$k`, `$k+1`, `$few` | the numbers n, n/2, n/10, one more, and n/200 |
//! | `$long`, `$word`, `$line` | texts of 100 n bytes, of n/10, and of 200 |
//! | `$tag` | a hash tag, of slot 8338 |
//! | `$library` | a library with `few` times ten functions: `f1`, `f2`, … |
//! | `$document` | JSON with `count`, `flag`, a long `text`, a `list` and a `map` of 10 n items |
//! | `$quoted`, `$patch` | a short JSON string; a short merge patch for `$document` |
//! | `$reply` | the string with which the previous request was answered |

/// One request.
pub struct Request {
    pub words: Vec<String>,
    pub must_fail: bool,
}

/// The requests of a text.
pub fn requests(text: &str, n: usize) -> Vec<Request> {
    let words = words(&repeated(text, n));
    let requests = words.split(|word| word == ";").filter(|words| !words.is_empty());
    let request = |words: &[String]| {
        let mut words: Vec<_> = words.iter().map(|word| substituted(word, n)).collect();
        let must_fail = words[0].starts_with('!');
        words[0] = words[0].trim_start_matches('!').to_owned();
        Request { words, must_fail }
    };
    requests.map(request).collect()
}

/// The text with all repetitions written out.
fn repeated(text: &str, n: usize) -> String {
    let Some((before, rest)) = text.split_once('{') else { return text.to_owned() };
    let (body, after) = rest.split_once('}').expect("a repetition ends");
    let (before, name) = before.rsplit_once(' ').unwrap_or(("", before));
    let count = number(name, n).unwrap_or_else(|| panic!("no number is called {name}"));
    let bodies = (1..=count).map(|number| body.replace('#', &number.to_string()));
    format!("{before} {} {}", bodies.collect::<Vec<_>>().join(" "), repeated(after, n))
}

/// The names of the numbers. A name stands before those that begin it.
const NUMBERS: [&str; 5] = ["n", "half", "k+1", "k", "few"];

fn number(name: &str, n: usize) -> Option<usize> {
    let values = [n, n / 2, n / 10 + 1, n / 10, n / 200];
    NUMBERS.iter().position(|known| *known == name).map(|at| values[at])
}

fn words(text: &str) -> Vec<String> {
    let mut words = Vec::new();
    for (at, part) in text.split('"').enumerate() {
        let is_quoted = at % 2 == 1;
        if is_quoted {
            words.push(part.to_owned());
        } else {
            words.extend(part.split_whitespace().map(str::to_owned));
        }
    }
    words
}

fn substituted(word: &str, n: usize) -> String {
    let Some((before, rest)) = word.split_once('$') else { return word.to_owned() };
    let value = |name: &str| match name {
        "long" => "x".repeat(100 * n),
        "word" => "x".repeat(n / 10),
        "line" => "x".repeat(200),
        "tag" => "{tag}".to_owned(),
        "document" => document(n),
        "quoted" => r#""tail""#.to_owned(),
        "patch" => r#"{"map":{"name-7":null,"new":{"id":1}}}"#.to_owned(),
        "library" => library(n / 20),
        _ => number(name, n).expect("the other names are numbers").to_string(),
    };
    let texts = ["long", "word", "line", "tag", "library", "document", "quoted", "patch"];
    let mut names = texts.into_iter().chain(NUMBERS);
    match names.find_map(|name| Some((name, rest.strip_prefix(name)?))) {
        Some((name, after)) => format!("{before}{}{}", value(name), substituted(after, n)),
        None => word.to_owned(),
    }
}

fn library(functions: usize) -> String {
    let function = |number| {
        format!(
            "redis.register_function{{function_name='f{number}', flags={{'no-writes'}}, \
             callback=function() return {number} end}}\n"
        )
    };
    format!("#!lua name=library\n{}", (1..=functions).map(function).collect::<String>())
}

fn document(n: usize) -> String {
    let item = |number| format!(r#"{{"id":{number},"tags":["a","b"]}}"#);
    let list: Vec<_> = (0..10 * n).map(item).collect();
    let map: Vec<_> = (0..10 * n).map(|number| format!(r#""name-{number}":{number}"#)).collect();
    let (list, map, text) = (list.join(","), map.join(","), "x".repeat(100 * n));
    format!(r#"{{"count":0,"flag":true,"text":"{text}","list":[{list}],"map":{{{map}}}}}"#)
}
