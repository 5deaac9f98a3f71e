//! Redis's commands that build a collection.

use std::borrow::Cow;

use super::{CollectionRef, CommandWords, Entry, Kind, Score};

/// A command of a rewrite ends after the entry that brings it to this many bytes.
const COMMAND_BYTES: usize = 1 << 20;

/// Calls `put` with commands that are numbered from `from` on, until it returns false. Returns the
/// number of the next command, if there is one.
pub(super) fn put_numbered<'a>(
    commands: impl Iterator<Item = CommandWords<'a>>,
    from: usize,
    put: &mut dyn FnMut(CommandWords<'a>) -> bool,
) -> Option<usize> {
    let mut wants_more = true;
    for (done, command) in commands.enumerate() {
        if !wants_more {
            return Some(from + done);
        }
        wants_more = put(command);
    }
    None
}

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
            Kind::TimeSeries => "TS.MADD",
        }
    }

    fn arguments(self, entry: Entry<'_>) -> impl Iterator<Item = Cow<'_, [u8]>> {
        let Entry { first, second } = entry;
        let (first, second) = match self {
            Kind::List | Kind::Set => (first.into(), None),
            Kind::Stream | Kind::TimeSeries => unreachable!("rows are no arguments"),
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
    /// Its commands for [`ObjectRef::rewrite`](super::ObjectRef::rewrite). A position counts the
    /// steps of a stream, the time in a series, or else the entries and then the expiries.
    pub(super) fn rewrite(
        self,
        key: &'a [u8],
        from: usize,
        put: &mut dyn FnMut(CommandWords<'a>) -> bool,
    ) -> Option<usize> {
        if let Some(stream) = self.stream() {
            return put_numbered(stream.steps(from).map(|step| step.command(key)), from, put);
        }
        if let Some(series) = self.series() {
            return series.rewrite(key, from, put);
        }
        let command = |name: &'static str, arguments: CommandWords<'a>| {
            [name.as_bytes().into(), key.into()].into_iter().chain(arguments).collect()
        };
        let (mut next, mut wants_more) = (from, true);
        while next < self.count() {
            if !wants_more {
                return Some(next);
            }
            let (arguments, end) = self.arguments(next, COMMAND_BYTES);
            (next, wants_more) = (end, put(command(self.kind.adding_command(), arguments)));
        }
        while let Some((arguments, count)) = self.expiring_arguments(next - self.count()) {
            if !wants_more {
                return Some(next);
            }
            (next, wants_more) = (next + count, put(command("HPEXPIREAT", arguments)));
        }
        None
    }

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

    /// The arguments of HPEXPIREAT after the key, for the expiry with this number and for equal
    /// ones. Also the number of its fields. `None` after the last expiry.
    fn expiring_arguments(self, from: usize) -> Option<(CommandWords<'a>, usize)> {
        let mut timed = self.deadlines_from(from).peekable();
        let (deadline, mut fields, mut bytes) = (timed.peek()?.1, Vec::new(), 0);
        while let Some((field, _)) = timed.next_if(|it| it.1 == deadline && bytes <= COMMAND_BYTES)
        {
            bytes += field.len() + 1;
            fields.push(Cow::from(field));
        }
        let count = fields.len();
        let head = [deadline.to_string(), "FIELDS".into(), count.to_string()];
        Some((head.map(|word| word.into_bytes().into()).into_iter().chain(fields).collect(), count))
    }
}
