//! Redis's commands that make a collection of its entries.

use std::borrow::Cow;

use super::{CollectionRef, Entry, Kind, Score};

impl Kind {
    /// The command that adds entries, those of a list at its end. The key and
    /// [the entries](CollectionRef::arguments) follow.
    pub fn adding_command(self) -> &'static str {
        match self {
            Kind::List => "RPUSH",
            Kind::Hash => "HSET",
            Kind::Set => "SADD",
            Kind::SortedSet => "ZADD",
            Kind::Stream => "XADD",
        }
    }

    fn arguments(self, entry: Entry<'_>) -> impl Iterator<Item = Cow<'_, [u8]>> {
        let Entry { first, second } = entry;
        let (first, second) = match self {
            Kind::List | Kind::Set => (first.into(), None),
            Kind::Stream => unreachable!("steps build a stream"),
            Kind::Hash => (first.into(), Some(second.into())),
            Kind::SortedSet => {
                let score = Score::unpack(second).to_string().into_bytes();
                (score.into(), Some(first.into()))
            }
        };
        [first].into_iter().chain(second)
    }
}

impl<'a> CollectionRef<'a> {
    /// The arguments that add the entries from this number on: at least one entry, and no more
    /// after `bytes_max` bytes. Also the number of the next entry.
    pub fn arguments(self, from: usize, bytes_max: usize) -> (Vec<Cow<'a, [u8]>>, usize) {
        let (mut arguments, mut bytes, mut number) = (Vec::new(), 0, from);
        for entry in self.from(from) {
            if bytes > bytes_max {
                break;
            }
            arguments.extend(self.kind.arguments(entry));
            bytes += entry.packed_len(self.kind.width());
            number += 1;
        }
        (arguments, number)
    }

    /// The arguments of HPEXPIREAT behind the key, for the deadline with this number and for equal
    /// ones, but no more after `bytes_max` bytes. Also the number of its fields. `None` behind the
    /// last deadline.
    pub fn expiring_arguments(
        self,
        from: usize,
        bytes_max: usize,
    ) -> Option<(Vec<Cow<'a, [u8]>>, usize)> {
        let mut timed = self.deadlines_from(from).peekable();
        let (deadline, mut fields, mut bytes) = (timed.peek()?.1, Vec::new(), 0);
        while let Some((field, _)) = timed.next_if(|it| it.1 == deadline && bytes <= bytes_max) {
            bytes += field.len() + 1;
            fields.push(Cow::from(field));
        }
        let count = fields.len();
        let head = [deadline.to_string(), "FIELDS".into(), count.to_string()];
        Some((head.map(|word| word.into_bytes().into()).into_iter().chain(fields).collect(), count))
    }
}
