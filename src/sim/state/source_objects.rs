//! The source's values beyond strings: one key for each feature of the run that has a type.
//!
//! A store of its own applies their commands one by one, without any fault. Its digests are the
//! expected ones, and its RDB file is their part of a full copy.

use nodesync_base::types::{Entry, NodeId, Payload, Proposal, RequestId, Stamp, UnixTime};
use nodesync_commands::rdb::{Decoder, Encoder, Format, Item};
use nodesync_store::Writer;
use nodesync_store::testing::replay::with_parsed;

use crate::features::Feature;

/// A key in database 0 that the source writes in the runs with a feature.
#[derive(Clone, Copy, Debug)]
pub struct ObjectKey {
    pub feature: Feature,
    pub name: &'static str,
    /// The commands that write it, of which the first creates it. `#` stands for a rising number,
    /// and `@` for an expiry.
    commands: [&'static str; 2],
}

/// All such keys. The searchers' indexes cover the last one.
pub const OBJECT_KEYS: [ObjectKey; 4] = [
    ObjectKey {
        feature: Feature::Json,
        name: "json",
        commands: ["JSON.SET json $ [#,0]", "JSON.NUMINCRBY json $[*] 1"],
    },
    ObjectKey {
        feature: Feature::Streams,
        name: "stream",
        commands: ["XADD stream #-0 f v", "XADD stream MAXLEN 3 #-0 f v"],
    },
    ObjectKey {
        feature: Feature::FieldExpiry,
        name: "fields",
        commands: ["HSETEX fields PXAT @ FIELDS 1 n #", "HINCRBY fields n 1"],
    },
    ObjectKey {
        feature: Feature::Search,
        name: "d:1{b}",
        commands: ["HSET d:1{b} n # t red", "HINCRBY d:1{b} n 1"],
    },
];

/// The values of these keys. Its time stands still, so no field expires in it.
#[derive(Debug)]
pub struct SourceObjects(Writer);

impl SourceObjects {
    /// No key exists yet.
    pub fn new() -> SourceObjects {
        SourceObjects(Writer::new())
    }

    /// Writes a key. Returns the command for the source's stream, and the new digest of the value.
    pub fn write(&mut self, key: ObjectKey, expiry: UnixTime) -> (String, u64) {
        let store = self.0.store();
        let index = self.0.applied().index + 1;
        let digest = || Some(store.overlays().newest(key.name.as_bytes())?.object()?.digest());
        let is_edit = digest().is_some() && !index.is_multiple_of(4);
        let line = key.commands[usize::from(is_edit)]
            .replace('#', &index.to_string())
            .replace('@', &expiry.0.to_string());
        let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
        let commands = with_parsed(&words, |it| it.to_vec()).expect("these commands are valid");
        let id = RequestId { node: NodeId(1), boot: 1, seq: index };
        let proposal = Proposal { id, floor: index, commands: commands.into() };
        let payload = Payload::Batch { stamp: Stamp::default(), proposal };
        self.0.apply(&Entry { index, term: 1, payload }, false).expect("the entry is well formed");
        (line, digest().expect("each command leaves its key"))
    }

    /// The keys as a full copy has them.
    pub fn items(&self) -> Vec<Item> {
        let encode = || {
            let mut encoder =
                Encoder::new(Vec::new(), Format::Redis88, UnixTime(0))?.with_json(true);
            for record in OBJECT_KEYS
                .iter()
                .filter_map(|it| self.0.store().overlays().newest(it.name.as_bytes()))
            {
                encoder.record(&record)?;
            }
            encoder.finish()
        };
        let file = encode().expect("a vector takes every write");
        let items: Result<Vec<Item>, _> = Decoder::new(&file[..]).and_then(Iterator::collect);
        let mut items = items.expect("the decoder reads the encoder's files");
        items.retain(|item| matches!(item, Item::Key(_)));
        items
    }
}
