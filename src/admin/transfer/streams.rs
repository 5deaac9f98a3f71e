//! Streams in the text forms: the [`Step`]s that build them. In RESP each is a command, in JSON an
//! object in the list of the value:
//!
//! | fields | step |
//! |---|---|
//! | `id`, `fields` | an entry; names and values in turn |
//! | `empty` | a stream without entries |
//! | `last_id`, `entries_added`, `max_deleted_id` | as XSETID |
//! | `idmp_duration`, `idmp_maxsize` | as XCFGSET |
//! | `group`, `last_id`, `entries_read` | a group |
//! | `group`, `consumer` | a consumer |
//! | `group`, `id`, `consumer`, `delivered_at_ms`, `deliveries` | a pending entry |

use std::collections::BTreeMap;

use nodesync_base::clock::wall_micros;
use nodesync_base::values::{Collection, CollectionRef, Group, Kind, Pending, Step, StreamId};
use serde_json::{Value, json};

use super::PART_BYTES;
use super::json_text::{bytes_of, text};

/// Steps that own their words, as commands without a key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Steps {
    commands: Vec<Vec<Vec<u8>>>,
    pub(super) bytes: usize,
}

impl Steps {
    /// All steps of a stream, in parts.
    pub fn of(stream: CollectionRef<'_>) -> impl Iterator<Item = Steps> {
        let (first, mut done) = (stream.stream().map_or(0, |it| it.entries().start), 0);
        std::iter::from_fn(move || {
            // A window is longer than a part.
            let window = stream.windows(first + done..usize::MAX, false).next();
            let loaded = window.as_ref().map_or(stream, |window| window.collection());
            let part = Steps::in_parts(loaded.stream()?.steps(done)).next()?;
            done += part.commands.len();
            Some(part)
        })
    }

    /// The same steps, in parts.
    pub fn parts(&self) -> impl Iterator<Item = Steps> {
        Steps::in_parts(self.iter())
    }

    fn in_parts<'a>(mut steps: impl Iterator<Item = Step<'a>>) -> impl Iterator<Item = Steps> {
        std::iter::from_fn(move || {
            let mut part = Steps::default();
            while !part.is_full()
                && let Some(step) = steps.next()
            {
                part.push(&step);
            }
            (part.bytes > 0).then_some(part)
        })
    }

    /// Appends a step.
    pub fn push(&mut self, step: &Step<'_>) {
        let command: Vec<Vec<u8>> = step.command(b"").into_iter().map(Vec::from).collect();
        self.bytes += command.iter().map(|word| word.len() + 1).sum::<usize>();
        self.commands.push(command);
    }

    /// True if a further step belongs into the next part.
    pub fn is_full(&self) -> bool {
        self.bytes >= PART_BYTES
    }

    /// The steps in order.
    pub fn iter(&self) -> impl Iterator<Item = Step<'_>> {
        self.commands.iter().filter_map(|command| step_of(command)).map(|(_, step)| step)
    }

    /// The commands that take them at a key.
    pub fn commands(&self, key: &[u8]) -> Vec<Vec<Vec<u8>>> {
        self.iter().map(|step| step.command(key).into_iter().map(Vec::from).collect()).collect()
    }

    /// The stream that they build.
    pub fn build(&self) -> Collection {
        let (mut stream, now) = (Collection::new(Kind::Stream), wall_micros() / 1000);
        self.iter().for_each(|step| stream.stream_mut().take(&step, now));
        stream
    }

    /// Their list in JSON, and true unless its texts are in base64.
    pub fn to_json(&self) -> (Value, bool) {
        let is_text = self.commands.iter().flatten().all(|word| str::from_utf8(word).is_ok());
        (self.iter().map(|step| object(&step, is_text)).collect(), is_text)
    }

    /// Reads such a list. The error says what is wrong.
    pub fn of_json(list: &Value, is_base64: bool) -> Result<Steps, String> {
        let objects = list.as_array().filter(|objects| !objects.is_empty());
        let mut steps = Steps::default();
        for object in objects.ok_or("the `value` of a stream is a list of objects")? {
            steps.push_object(object, is_base64).ok_or_else(|| {
                format!(
                    "a stream has entries such as {{\"id\":\"1-0\",\"fields\":[\"a\",\"1\"]}}, \
                     and what `export` writes of its groups, not {object}"
                )
            })?;
        }
        Ok(steps)
    }

    fn push_object(&mut self, object: &Value, is_base64: bool) -> Option<()> {
        let bytes = |value: &Value| bytes_of("value", value, is_base64).ok();
        let id = |name: &str| StreamId::parse(object[name].as_str()?.as_bytes(), 0);
        let number = |name: &str| object[name].as_u64();
        let (group, consumer) = (bytes(&object["group"]), bytes(&object["consumer"]));
        let words = object["fields"].as_array().into_iter().flatten();
        let words: Vec<Vec<u8>> = words.map(bytes).collect::<Option<_>>()?;
        // The names of the fields tell the step.
        let names: BTreeMap<_, _> = object.as_object()?.iter().collect();
        let names: Vec<&str> = names.into_keys().map(String::as_str).collect();
        let step = match (&names[..], group.as_deref()) {
            (["fields", "id"], _) => {
                Step::Add { id: id("id")?, words: words.iter().map(Vec::as_slice).collect() }
            }
            (["empty"], _) => Step::Begin,
            (["entries_added", "last_id", "max_deleted_id"], _) => {
                let (last, deleted) = (id("last_id")?, id("max_deleted_id")?);
                Step::SetHead { last, added: number("entries_added")?, deleted }
            }
            (["idmp_duration", "idmp_maxsize"], _) => Step::Configure {
                seconds: number("idmp_duration")?,
                count: number("idmp_maxsize")?,
            },
            (["entries_read", "group", "last_id"], Some(group)) => {
                let place = Group { last: id("last_id")?, read: number("entries_read") };
                Step::SetGroup { group, place, is_new: true }
            }
            (["consumer", "group"], Some(group)) => {
                Step::AddConsumer { group, consumer: consumer.as_deref()? }
            }
            (["consumer", "delivered_at_ms", "deliveries", "group", "id"], Some(group)) => {
                let (time, count) = (number("delivered_at_ms")?, number("deliveries")?);
                let pending = Pending { owner: consumer.as_deref(), time, count };
                Step::SetPending { group, id: id("id")?, pending }
            }
            _ => return None,
        };
        self.push(&step);
        // Its command checks the rest, such as the number of words.
        step_of(self.commands.last()?).map(drop)
    }
}

/// See [`Step::of_command`].
pub fn step_of(command: &[Vec<u8>]) -> Option<(&[u8], Step<'_>)> {
    Step::of_command(&command.iter().map(Vec::as_slice).collect::<Vec<_>>())
}

fn object(step: &Step<'_>, is_text: bool) -> Value {
    let text = |bytes: &[u8]| text(bytes, is_text);
    match *step {
        Step::Add { id, ref words } => {
            let fields: Value = words.iter().map(|word| text(word)).collect();
            json!({ "id": id.to_string(), "fields": fields })
        }
        Step::SetHead { last, added, deleted } => json!({
            "last_id": last.to_string(), "entries_added": added,
            "max_deleted_id": deleted.to_string(),
        }),
        Step::Configure { seconds, count } => {
            json!({ "idmp_duration": seconds, "idmp_maxsize": count })
        }
        Step::SetGroup { group, place: Group { last, read }, .. } => {
            json!({ "group": text(group), "last_id": last.to_string(), "entries_read": read })
        }
        Step::AddConsumer { group, consumer } => {
            json!({ "group": text(group), "consumer": text(consumer) })
        }
        Step::SetPending { group, id, pending: Pending { owner, time, count } } => json!({
            "group": text(group), "id": id.to_string(), "consumer": owner.map(text),
            "delivered_at_ms": time, "deliveries": count,
        }),
        // Steps that remove something build no stream.
        _ => json!({ "empty": true }),
    }
}
