//! `redis.call` returns a command's reply to Lua. Encoding the reply as RESP and parsing it again
//! would be slow, so this file walks the reply and hands the interpreter the items that a RESP2 or
//! RESP3 client would read.

use nodesync_base::types::{Content, Elements, ReplyFormat};
use nodesync_base::values::time_series::RangeRow;
use nodesync_base::values::{Entry, Kind, Score, Shapes};
use nodesync_commands::table::Reply;
use nodesync_lua::{CallReply, ItemSink, ReplyItem, ReplyItems, Stopped};

use crate::framing::resp::{loading_text, unserved_text};

type Visited = Result<(), Stopped>;

/// Converts a command's reply into the result of `redis.call`.
pub fn call_reply(reply: Reply) -> CallReply {
    CallReply::Scalar(match reply {
        Reply::Integer(number) => ReplyItem::Integer(number),
        Reply::Simple(text) => ReplyItem::Status(text),
        Reply::Null => ReplyItem::Null,
        other => return CallReply::Items(Box::new(ItemsOf(other))),
    })
}

struct ItemsOf(Reply);

impl ReplyItems for ItemsOf {
    fn visit(&self, is_resp3: bool, sink: &mut ItemSink<'_>) -> Visited {
        Visitor { is_resp3, sink }.reply(&self.0)
    }
}

struct Visitor<'v, 's> {
    is_resp3: bool,
    sink: &'v mut ItemSink<'s>,
}

impl Visitor<'_, '_> {
    fn put(&mut self, item: ReplyItem<'_>) -> Visited {
        (self.sink)(item)
    }

    fn reply(&mut self, reply: &Reply) -> Visited {
        let is_resp3 = self.is_resp3;
        match reply {
            Reply::Simple(text) => self.put(ReplyItem::Status(text)),
            Reply::Status(text) => self.put(ReplyItem::Status(text)),
            Reply::Error(text) => self.put(ReplyItem::Error(text)),
            Reply::Unserved(unserved) => self.put(ReplyItem::Error(&unserved_text(unserved))),
            Reply::Loading(reason) => self.put(ReplyItem::Error(&loading_text(reason))),
            Reply::Integer(number) => self.put(ReplyItem::Integer(*number)),
            Reply::Double(score) => self.score(*score, is_resp3),
            Reply::Decimal(digits) if is_resp3 => {
                self.put(ReplyItem::Double(digits.parse().unwrap_or(f64::NAN)))
            }
            Reply::BigNumber(digits) if is_resp3 => self.put(ReplyItem::BigNumber(digits)),
            Reply::Verbatim(text) if is_resp3 => self.put(ReplyItem::Verbatim(text)),
            Reply::Decimal(text) | Reply::BigNumber(text) | Reply::Verbatim(text) => {
                self.put(ReplyItem::Bulk(text.as_bytes()))
            }
            Reply::Boolean(is_true) if is_resp3 => self.put(ReplyItem::Boolean(*is_true)),
            Reply::Boolean(is_true) => self.put(ReplyItem::Integer(i64::from(*is_true))),
            Reply::Text(text) => self.put(ReplyItem::Bulk(text.as_bytes())),
            Reply::Bulk(value) => match value.content() {
                Content::Whole(bytes) => self.put(ReplyItem::Bulk(bytes)),
                // Joining the chunks into one slice would keep the value in the store twice.
                chunks => self.put(ReplyItem::Pieces(chunks.len(), &|out: &mut Vec<u8>| {
                    chunks.pieces(0).for_each(|piece| out.extend_from_slice(piece));
                })),
            },
            Reply::Streamed(streamed) => {
                self.put(ReplyItem::Pieces(streamed.len(), &|out: &mut Vec<u8>| {
                    streamed
                        .encoder()
                        .advance(usize::MAX, &mut |piece| out.extend_from_slice(piece));
                }))
            }
            Reply::Null | Reply::NullArray => self.put(ReplyItem::Null),
            Reply::Set(items) if is_resp3 => self.all(ReplyItem::Set(items.len()), items),
            Reply::Array(items)
            | Reply::Set(items)
            | Reply::Push(items)
            | Reply::Several(items) => self.all(ReplyItem::Array(items.len()), items),
            Reply::Keyed(items) if is_resp3 => self.all(ReplyItem::Map(items.len() / 2), items),
            Reply::Keyed(items) => {
                self.put(ReplyItem::Array(items.len() / 2))?;
                items.chunks(2).try_for_each(|pair| self.all(ReplyItem::Array(2), pair))
            }
            Reply::Map(pairs) => {
                let len = pairs.len();
                self.put(if is_resp3 { ReplyItem::Map(len) } else { ReplyItem::Array(2 * len) })?;
                pairs.iter().try_for_each(|(name, value)| {
                    self.reply(name)?;
                    self.reply(value)
                })
            }
            Reply::ByProtocol(both) => self.reply(&both[usize::from(is_resp3)]),
            Reply::Elements(elements) => self.elements(elements),
            Reply::Deferred(deferred) => self.reply(&deferred.load()),
            Reply::Remote(_) => unreachable!("only a connection relays the bytes of another node"),
        }
    }

    fn all(&mut self, head: ReplyItem<'_>, items: &[Reply]) -> Visited {
        self.put(head)?;
        items.iter().try_for_each(|item| self.reply(item))
    }

    fn score(&mut self, score: Score, is_double: bool) -> Visited {
        if is_double {
            return self.put(ReplyItem::Double(score.get()));
        }
        self.put(ReplyItem::Bulk(score.to_string().as_bytes()))
    }

    fn elements(&mut self, elements: &Elements) -> Visited {
        let Elements { ref of, start, count, is_reversed, shown } = *elements;
        self.put(match shown {
            ReplyFormat::Set if self.is_resp3 => ReplyItem::Set(count),
            ReplyFormat::Map if self.is_resp3 => ReplyItem::Map(count),
            ReplyFormat::Pairs if self.is_resp3 => ReplyItem::Array(count),
            ReplyFormat::Map | ReplyFormat::Pairs | ReplyFormat::Flat | ReplyFormat::Texts => {
                ReplyItem::Array(2 * count)
            }
            ReplyFormat::Names
            | ReplyFormat::Values
            | ReplyFormat::Set
            | ReplyFormat::Nested
            | ReplyFormat::Entries
            | ReplyFormat::Samples => ReplyItem::Array(count),
        })?;
        let Some(collection) = of.as_ref().and_then(|it| it.collection()) else { return Ok(()) };
        let (mut forward, mut backward) = (collection.from(start), collection.back_from(start));
        let shapes = collection.stream().map(|stream| stream.shapes());
        for _ in 0..count {
            let entry = if is_reversed { backward.next() } else { forward.next() };
            let entry = entry.expect("the range lies within the collection");
            match &shapes {
                Some(shapes) => self.stream_entry(shapes, entry)?,
                None if shown == ReplyFormat::Samples => self.samples(RangeRow(entry.first))?,
                None => self.entry(entry, collection.kind(), shown)?,
            }
        }
        Ok(())
    }

    fn samples(&mut self, row: RangeRow<'_>) -> Visited {
        self.put(ReplyItem::Array(1 + row.values().len()))?;
        self.put(ReplyItem::Integer(row.timestamp().cast_signed()))?;
        for value in row.values() {
            if self.is_resp3 {
                self.put(ReplyItem::Double(value.0))?;
            } else {
                self.put(ReplyItem::Status(&value.to_string()))?;
            }
        }
        Ok(())
    }

    fn stream_entry<'e>(&mut self, shapes: &Shapes<'e>, entry: Entry<'e>) -> Visited {
        let (id, fields) = shapes.read(entry);
        self.put(ReplyItem::Array(2))?;
        self.put(ReplyItem::Bulk(id.to_string().as_bytes()))?;
        self.put(ReplyItem::Array(2 * fields.clone().count()))?;
        fields.flatten().try_for_each(|word| self.put(ReplyItem::Bulk(word)))
    }

    fn entry(&mut self, entry: Entry<'_>, kind: Kind, shown: ReplyFormat) -> Visited {
        if shown == ReplyFormat::Nested || shown == ReplyFormat::Pairs && self.is_resp3 {
            self.put(ReplyItem::Array(2))?;
        }
        if shown != ReplyFormat::Values {
            self.put(ReplyItem::Bulk(entry.first))?;
        }
        match shown {
            ReplyFormat::Names | ReplyFormat::Set => Ok(()),
            _ if kind != Kind::SortedSet => self.put(ReplyItem::Bulk(entry.second)),
            ReplyFormat::Texts => self.score(Score::unpack(entry.second), false),
            _ => self.score(Score::unpack(entry.second), self.is_resp3),
        }
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::types::{Record, Rejected, Version};
    use nodesync_base::values::{Collection, Head, StreamId};

    use super::*;
    use crate::framing::output::Output;
    use crate::framing::resp;

    fn encoded(item: ReplyItem<'_>, is_resp3: bool) -> String {
        match item {
            ReplyItem::Status(text) => format!("+{text}"),
            ReplyItem::Error(text) => format!("-{text}"),
            ReplyItem::Integer(number) => format!(":{number}"),
            ReplyItem::Bulk(bytes) => format!("${}\r\n{}", bytes.len(), bytes.escape_ascii()),
            ReplyItem::Pieces(len, append) => {
                let mut bytes = Vec::new();
                append(&mut bytes);
                format!("${len}\r\n{}", bytes.escape_ascii())
            }
            ReplyItem::Null => String::from(if is_resp3 { "_" } else { "$-1" }),
            ReplyItem::Array(len) => format!("*{len}"),
            ReplyItem::Double(number) => format!(",{number}"),
            ReplyItem::Boolean(is_true) => String::from(if is_true { "#t" } else { "#f" }),
            ReplyItem::Map(len) => format!("%{len}"),
            ReplyItem::Set(len) => format!("~{len}"),
            ReplyItem::BigNumber(digits) => format!("({digits}"),
            ReplyItem::Verbatim(text) => format!("={}\r\ntxt:{text}", text.len() + 4),
        }
    }

    fn assert_as_for_a_client(reply: &Reply) {
        for is_resp3 in [false, true] {
            let (mut items, mut out) = (String::new(), Output::default());
            let visited = ItemsOf(reply.clone()).visit(is_resp3, &mut |item: ReplyItem<'_>| {
                items.push_str(&encoded(item, is_resp3));
                items.push_str("\r\n");
                Ok(())
            });
            resp::write(&mut out, reply, is_resp3);
            assert_eq!((visited, items), (Ok(()), String::from_utf8(out.take()).unwrap()));
        }
    }

    #[test]
    fn a_script_gets_each_kind_of_reply_as_a_client_does() {
        let long = Record::new(Version(1), b"k", Some(&vec![b'x'; 100_000]));
        let chunked = Record::with_value_of(&long, Version(1), b"k", None);
        let two = || vec![Reply::text("a"), Reply::Integer(-1)];
        assert_as_for_a_client(&Reply::Array(vec![
            Reply::OK,
            Reply::Status("fine".into()),
            Reply::error("ERR no"),
            Reply::Unserved(Rejected::OutOfMemory.into()),
            Reply::Loading("soon".into()),
            Reply::Double(Score::new(1.5).unwrap()),
            Reply::Decimal("0.25".into()),
            Reply::BigNumber("12".into()),
            Reply::Boolean(true),
            Reply::bulk(b"value"),
            Reply::Bulk(chunked.share_value().unwrap()),
            Reply::Null,
            Reply::Set(two()),
            Reply::Keyed(two()),
            Reply::fields([("name", Reply::Array(Vec::new()))]),
            Reply::ByProtocol(Box::new([Reply::Integer(2), Reply::Integer(3)])),
            Reply::Verbatim("a b".into()),
        ]));
    }

    #[test]
    fn a_script_gets_the_entries_of_a_collection_as_a_client_does() {
        use ReplyFormat::*;
        let mut all = [Kind::Hash, Kind::SortedSet, Kind::Stream].map(Collection::new);
        all[2].stream_mut().set_head(Head::default());
        for ms in 1..9 {
            let name = ms.to_string().into_bytes();
            _ = all[0].put(Entry::two(&name, b"v"));
            all[1].set_score(&name, Score::new(0.5).unwrap());
            all[2].stream_mut().add(StreamId { ms, seq: 0 }, &[&b"f"[..], &name[..]]);
        }
        for collection in all {
            let record = Record::of_collection(Version(1), b"k", collection, None);
            for shown in [Names, Values, Set, Map, Pairs, Nested, Flat, Texts, Entries] {
                for is_reversed in [false, true] {
                    let of = record.share_object();
                    let elements = Elements { of, start: 5, count: 2, is_reversed, shown };
                    assert_as_for_a_client(&Reply::Elements(elements));
                }
            }
        }
    }
}
