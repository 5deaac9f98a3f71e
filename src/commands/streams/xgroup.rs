//! XGROUP CREATE, SETID, DESTROY, CREATECONSUMER and DELCONSUMER.

use nodesync_base::values::{Group, Step, StreamId};

use super::args::{ArgReader, any_id, id, name, wrong};
use super::edit::*;
use super::groups::GroupConsumer;
use super::outcomes::{Answer, no_group};
use crate::collections::EditProperties;
use crate::prelude::*;

const KEY_REQUIRED: &str = "ERR The XGROUP subcommand requires the key to exist. Note that for \
                            CREATE you may want to use the MKSTREAM option to create an empty \
                            stream automatically.";

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("xgroup", -2, "", NO_KEY, Help, "stream",
        "A container for the commands on consumer groups.").categories(""),
    spec("xgroup|create", -5, "write denyoom", &[key(2, "RW insert")], Store(create),
        "stream", "Creates a consumer group.")
        .syntax("key group <id|$> [MKSTREAM] [ENTRIESREAD count]"),
    spec("xgroup|createconsumer", 5, "write denyoom", &[key(2, "RW insert")],
        Store(createconsumer), "stream", "Creates a consumer.").syntax("key group consumer"),
    spec("xgroup|delconsumer", 5, "write", &[key(2, "RW delete")], Store(delconsumer),
        "stream", "Deletes a consumer. Its entries are pending no more.")
        .syntax("key group consumer"),
    spec("xgroup|destroy", 4, "write", &[key(2, "RW delete")], Store(destroy), "stream",
        "Deletes a consumer group.").syntax("key group"),
    spec("xgroup|help", 2, ABOUT, NO_KEY, Help, "stream",
        "Returns helpful text about the different subcommands."),
    spec("xgroup|setid", -5, "write", &[key(2, "RW update")], Store(setid), "stream",
        "Sets the id after which a group delivers.")
        .syntax("key group <id|$> [ENTRIESREAD count]"),
];

fn create(args: Args<'_>) -> Parsed<'_> {
    let (read, makes_stream) = group_options(args, true)?;
    let (group, last) = (name(args.at(3))?, (args.at(4) != b"$").then(|| id(args.at(4))));
    change(args.at(2), XGroupCreate { group, last: last.transpose()?, read, makes_stream })
}

fn setid(args: Args<'_>) -> Parsed<'_> {
    let (read, _) = group_options(args, false)?;
    let (group, last) = (name(args.at(3))?, (args.at(4) != b"$").then(|| any_id(args.at(4), 0)));
    change(args.at(2), XGroupSetId { group, last: last.transpose()?, read })
}

/// ENTRIESREAD and MKSTREAM.
fn group_options(args: Args<'_>, is_new: bool) -> Result<(Option<u64>, bool), Reply> {
    let (mut words, mut read, mut makes_stream) = (ArgReader::new(args, 5), None, false);
    while words.len() > 0 {
        if is_new && words.flag("mkstream") {
            makes_stream = true;
            continue;
        }
        let [count] = words.option("entriesread").ok_or_else(|| misused(args))?;
        read = match integer(count)? {
            ..-1 => return wrong("value for ENTRIESREAD must be positive or -1"),
            count => count.try_into().ok(),
        };
    }
    Ok((read, makes_stream))
}

fn destroy(args: Args<'_>) -> Parsed<'_> {
    change(args.at(2), XGroupDestroy { group: name(args.at(3))? })
}

fn createconsumer(args: Args<'_>) -> Parsed<'_> {
    change(args.at(2), XGroupCreateConsumer { of: GroupConsumer::parse(args, 3)? })
}

fn delconsumer(args: Args<'_>) -> Parsed<'_> {
    change(args.at(2), XGroupDelConsumer { of: GroupConsumer::parse(args, 3)? })
}

/// Creates a group → `Done`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XGroupCreate<'a> {
    pub group: &'a [u8],
    /// The group delivers the entries after this id. `None` for `$`.
    pub last: Option<StreamId>,
    /// ENTRIESREAD.
    pub read: Option<u64>,
    pub makes_stream: bool,
}

encoding!(XGroupCreate<'a> = 6 { group, last, read, makes_stream });
bindings!(XGroupCreate<'_> {});

impl<'a> ChangesStream<'a> for XGroupCreate<'a> {
    fn properties(&self) -> EditProperties {
        short(GROWS)
    }

    fn cost(&self, key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        estimate.new_consumer_groups += 1;
        estimate.add(key, Kind::Stream, row_size(self.group.len()) + row_size(0))
    }

    fn apply(&self, editor: &mut Editor<'_>) -> Answer {
        if !self.makes_stream && !editor.held().exists() {
            return Err(error(KEY_REQUIRED));
        }
        if editor.held().group(self.group).is_some() {
            return Err(error("BUSYGROUP Consumer Group name already exists"));
        }
        let place = position(editor, self.last, self.read);
        editor.take("xgroup-create", Step::SetGroup { group: self.group, place, is_new: true });
        Ok(Outcome::Done)
    }
}

/// Moves a group to another id → `Done`. The fields are those of [`XGroupCreate`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XGroupSetId<'a> {
    pub group: &'a [u8],
    pub last: Option<StreamId>,
    pub read: Option<u64>,
}

encoding!(XGroupSetId<'a> = 7 { group, last, read });
bindings!(XGroupSetId<'_> {});

impl<'a> ChangesStream<'a> for XGroupSetId<'a> {
    fn properties(&self) -> EditProperties {
        short(CHEAP)
    }

    fn cost(&self, key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        estimate.add(key, Kind::Stream, row_size(0))
    }

    fn apply(&self, editor: &mut Editor<'_>) -> Answer {
        check_group(editor, self.group)?;
        let place = position(editor, self.last, self.read);
        editor.take("xgroup-setid", Step::SetGroup { group: self.group, place, is_new: false });
        Ok(Outcome::Done)
    }
}

/// Deletes a group → `Integer`, 1 if it existed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XGroupDestroy<'a> {
    pub group: &'a [u8],
}

encoding!(XGroupDestroy<'a> = 8 { group });
bindings!(XGroupDestroy<'_> {});

impl<'a> ChangesStream<'a> for XGroupDestroy<'a> {
    fn properties(&self) -> EditProperties {
        bulk(CHEAP)
    }

    fn cost(&self, _: &'a [u8], _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }

    fn apply(&self, editor: &mut Editor<'_>) -> Answer {
        match check_group(editor, self.group) {
            Ok(()) => editor.take("xgroup-destroy", Step::RemoveGroup { group: self.group }),
            Err(_) if editor.held().exists() => return Ok(Outcome::Integer(0)),
            Err(no_key) => return Err(no_key),
        }
        Ok(Outcome::Integer(1))
    }
}

/// Creates a consumer → `Integer`, 1 if it is new.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XGroupCreateConsumer<'a> {
    pub of: GroupConsumer<'a>,
}

encoding!(XGroupCreateConsumer<'a> = 9 { of });
bindings!(XGroupCreateConsumer<'_> {});

impl<'a> ChangesStream<'a> for XGroupCreateConsumer<'a> {
    fn properties(&self) -> EditProperties {
        short(GROWS)
    }

    fn cost(&self, key: &'a [u8], estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        estimate.add(key, Kind::Stream, self.of.size(0))
    }

    fn apply(&self, editor: &mut Editor<'_>) -> Answer {
        let GroupConsumer { group, consumer } = self.of;
        check_group(editor, group)?;
        let is_new = editor.held().consumer(group, consumer).is_none();
        if is_new {
            editor.take("xgroup-createconsumer", Step::AddConsumer { group, consumer });
        }
        Ok(Outcome::Integer(is_new.into()))
    }
}

/// Deletes a consumer → `Integer`, the number of its pending entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct XGroupDelConsumer<'a> {
    pub of: GroupConsumer<'a>,
}

encoding!(XGroupDelConsumer<'a> = 10 { of });
bindings!(XGroupDelConsumer<'_> {});

impl<'a> ChangesStream<'a> for XGroupDelConsumer<'a> {
    fn properties(&self) -> EditProperties {
        bulk(CHEAP)
    }

    fn cost(&self, _: &'a [u8], _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }

    fn apply(&self, editor: &mut Editor<'_>) -> Answer {
        let GroupConsumer { group, consumer } = self.of;
        check_group(editor, group)?;
        let pending = editor.held().pending_count(group, Some(consumer));
        if editor.held().consumer(group, consumer).is_some() {
            editor.take("xgroup-delconsumer", Step::RemoveConsumer { group, consumer });
        }
        Ok(Outcome::count(pending))
    }

    /// Each of its pending entries needs a search among those of the group.
    fn element_work(&self) -> u64 {
        ELEMENT_WORK / 2
    }
}

/// The position of a group with these arguments.
fn position(editor: &Editor<'_>, last: Option<StreamId>, read: Option<u64>) -> Group {
    let head = editor.held().head();
    Group { last: last.unwrap_or(head.last), read: read.map(|read| read.min(head.added)) }
}

/// Refuses a missing key or group with the errors of XGROUP.
fn check_group(editor: &Editor<'_>, name: &[u8]) -> Result<(), Outcome> {
    match editor.held().group(name) {
        Some(_) => Ok(()),
        None if editor.held().exists() => Err(no_group(editor.context.key, name)),
        None => Err(error(KEY_REQUIRED)),
    }
}
