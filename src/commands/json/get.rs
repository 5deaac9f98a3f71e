//! JSON.GET and JSON.MGET.

use std::collections::BTreeSet;

use nodesync_base::codec::pieces;
use nodesync_base::codec::resumable::Encoder;
use nodesync_base::types::Streamed;
use nodesync_base::values::Listed;
use nodesync_base::values::json::{
    Format, Json, Limit, Path, Printer, Search, StepBudget, TEXT_LEN_MAX, TextPieces,
};

use super::target::*;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("json.get", -2, "readonly", ACCESSED, get,
        "Returns the JSON values at one or more paths as text.")
        .syntax("key [INDENT indent] [NEWLINE newline] [SPACE space] [path...]"),
    row("json.mget", -3, "readonly", &[range(1, -2, 1, "RO access")], mget,
        "Returns the JSON values at a path of one or more keys.")
        .syntax("key... path"),
];

fn get(args: Args<'_>) -> Parsed<'_> {
    let (mut format, mut paths, mut words) = (Format::default(), Vec::new(), args.rest(2));
    while let Some(word) = words.next() {
        let is = |option: &str| word.eq_ignore_ascii_case(option.as_bytes());
        let mut value = || words.next().ok_or_else(|| wrong_count("json.get"));
        if is("indent") {
            format.indent = value()?;
        } else if is("newline") {
            format.newline = value()?;
        } else if is("space") {
            format.space = value()?;
        } else if is("format") {
            // RedisJSON's other formats are undocumented. As paths they would give wrong replies.
            if !value()?.eq_ignore_ascii_case(b"string") {
                return Err(Reply::error("ERR only FORMAT STRING is supported"));
            }
        } else if !is("noescape") {
            // Clients still send NOESCAPE, which has had no meaning since RedisJSON 2.
            paths.push(valid_path(word)?);
        }
    }
    if paths.is_empty() {
        paths.push(b".");
    }
    let format = (format != Format::default()).then(|| Box::new(format));
    plain(JsonGet { key: args.at(1), paths, format })
}

/// The refusal of a text that is longer than the node's headroom or than any reply.
fn refusal(limit: Limit, headroom: Headroom) -> Refusal {
    let lacks_memory = limit == Limit::Text && text_len_max(headroom) < TEXT_LEN_MAX;
    if lacks_memory { Failure::OUT_OF_MEMORY.into() } else { limit.into() }
}

/// The text is copied once, into its outcome.
fn text_len_max(headroom: Headroom) -> usize {
    (headroom.0 / 2).min(TEXT_LEN_MAX as u64) as usize
}

/// Prints the first match of a path, or the array of all. False if it needs a first one in vain.
fn print_matches(
    printer: &mut Printer<'_>,
    search: &mut Search<'_>,
    path: &Path<'_>,
    only_first: bool,
) -> Result<bool, Limit> {
    let matches = search.find(path)?;
    match matches.first() {
        _ if !only_first => printer.array(matches.iter().map(|found| found.value))?,
        Some(first) => printer.value(first.value)?,
        None => return Ok(false),
    }
    Ok(true)
}

fn document_of(value: &Value) -> &Json {
    value.object().and_then(<Json as Listed>::of).expect("only a document is streamed")
}

/// The text of a whole document. It has at most six times the length of the encoding, so it stays
/// below [`TEXT_LEN_MAX`].
pub fn streamed_root(value: Value, is_in_array: bool) -> Streamed {
    let (before, after) = if is_in_array { ("[", "]") } else { ("", "") };
    let measure = move |value: &Value| {
        before.len() + pieces::len(|put| document_of(value).root().print(put)) + after.len()
    };
    Streamed::new(value, measure, move |value| {
        Encoder::new(move |out| async move {
            let mut text = TextPieces::of(document_of(&value).root());
            out.put(before.as_bytes()).await;
            while let Some(piece) = text.next_piece() {
                out.put(piece).await;
            }
            out.put(after.as_bytes()).await;
        })
    })
}

/// JSON.GET → `Value`, `Streamed` or `Nil`. Several paths make an object with one member each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonGet<'a> {
    pub key: &'a [u8],
    pub paths: Vec<&'a [u8]>,
    pub format: Option<Box<Format<'a>>>,
}

scope!(JsonGet<'a> = keys { key });
encoding!(JsonGet<'a> = JSON {} 11 { key, paths, format });
bindings!(JsonGet<'_> {});

impl<'a> JsonGet<'a> {
    fn targets(&self) -> impl Iterator<Item = Target<'a>> {
        self.paths.iter().map(|path| Target { key: self.key, path })
    }

    fn get(&self, keys: &impl Records) -> Result<Outcome, Refusal> {
        let held = keys.find(self.key);
        let Some(document) = typed::<Json>(held.as_ref())? else { return Ok(Outcome::Nil) };
        if document.root().encoded_len() >= Streamed::LEN_MIN
            && let (&[path], None) = (&self.paths[..], &self.format)
            && (Target { key: self.key, path }).is_root()
            && let Some(value) = held.as_ref().and_then(Record::share_object)
        {
            return Ok(Outcome::Streamed(streamed_root(value, !Path::is_legacy(path))));
        }
        with_search(keys, document, &mut StepBudget::default(), |it| {
            self.print(it, keys.headroom())
        })
    }

    fn print(&self, search: &mut Search<'_>, headroom: Headroom) -> Result<Outcome, Refusal> {
        let format = self.format.as_deref().copied().unwrap_or_default();
        let mut printer = Printer::new(format, text_len_max(headroom));
        let refuse = |limit| refusal(limit, headroom);
        // One JSONPath among the paths makes each result an array.
        let only_first = self.targets().all(Target::is_legacy);
        let (is_object, mut printed) = (self.paths.len() > 1, BTreeSet::new());
        if is_object {
            printer.open(b'{');
        }
        for target in self.targets().filter(|target| !is_object || printed.insert(target.path)) {
            let path = Path::parse(target.path)?;
            if is_object {
                printer.next_child(Some(target.path)).map_err(refuse)?;
            }
            if !print_matches(&mut printer, search, &path, only_first).map_err(refuse)? {
                let no_match = if is_object { Target::no_match_as_typed } else { Target::no_match };
                return Err(no_match(target, ""));
            }
        }
        if is_object {
            printer.close(b'}').map_err(refuse)?;
        }
        Ok(Outcome::string(&printer.finish()))
    }
}

impl<'a> Operation<'a> for JsonGet<'a> {
    access!(Read);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(LEVEL, self.targets().fold(CHEAP, |flags, it| flags | it.flags()))
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        with_one_budget(self.targets().map(|target| target.cost(estimate)))
    }

    fn read(&self, keys: &impl Records) -> Ran {
        ran(self.get(keys))
    }
}

/// The cost of searches that share one budget.
fn with_one_budget(costs: impl Iterator<Item = Cost>) -> Cost {
    Cost::of_work(costs.fold(Cost::BY_LENGTH, |sum, cost| sum + cost).work.min(COMMAND_WORK_MAX))
}

fn mget(args: Args<'_>) -> Parsed<'_> {
    let path = valid_path(args.at(args.count() - 1))?;
    plain(JsonMGet { keys: args.rest(1).take(args.count() - 2).collect(), path })
}

/// JSON.MGET → `Values`: a text for each key that has a document, and a match of a legacy path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonMGet<'a> {
    pub keys: Vec<&'a [u8]>,
    pub path: &'a [u8],
}

scope!(JsonMGet<'a> = keys { keys });
encoding!(JsonMGet<'a> = JSON {} 12 { keys, path });
bindings!(JsonMGet<'_> {});

impl JsonMGet<'_> {
    fn get(&self, keys: &impl Records) -> Result<Outcome, Refusal> {
        let (mut records, headroom) = (Vec::with_capacity(self.keys.len()), keys.headroom());
        keys.see_all_stored(&self.keys, |held| records.push(held.cloned()));
        let (path, only_first) = (Path::parse(self.path)?, Path::is_legacy(self.path));
        let (mut budget, mut len_max) = (StepBudget::default(), text_len_max(headroom));
        let mut text_of = |document: &Json| {
            let mut printer = Printer::new(Format::default(), len_max);
            let has_text = with_search(keys, document, &mut budget, |search| {
                print_matches(&mut printer, search, &path, only_first)
            })?;
            let text = printer.finish();
            len_max = len_max.checked_sub(text.len()).ok_or(Limit::Text)?;
            Ok(has_text.then(|| Value::from(text)))
        };
        // One cold document at a time: together they may exceed the memory.
        let texts = records.into_iter().map(|stored| {
            let held = stored.and_then(|stored| keys.load(stored));
            typed::<Json>(held.as_ref()).ok().flatten().map_or(Ok(None), &mut text_of)
        });
        texts.collect::<Result<_, _>>().map(Outcome::Values).map_err(|it| refusal(it, headroom))
    }
}

impl<'a> Operation<'a> for JsonMGet<'a> {
    access!(Read);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(LEVEL, Target { key: &[], path: self.path }.flags())
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        with_one_budget(self.keys.iter().map(|key| Target { key, path: self.path }.cost(estimate)))
    }

    fn read(&self, keys: &impl Records) -> Ran {
        ran(self.get(keys))
    }

    fn split(&self, part: Part<'_>) -> Option<Outcome> {
        let of_key = |key| part(JsonMGet { keys: vec![key], path: self.path }.into());
        Some(Outcome::joined_values(self.keys.iter().copied().map(of_key).collect()))
    }
}
