//! Value files under a model of the key files: the newest root of each key.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::Arc;

use nodesync_base::rng::Rng;
use nodesync_base::testing::rounds;
use nodesync_base::types::{Outcome, Record};
use nodesync_raft::testing::MemoryDisk;
use nodesync_raft::wal::Disk;
use nodesync_store::Writer;
use nodesync_store::testing::large_values::{ALL_TYPES, edit};
use nodesync_store::testing::requests::run;

use super::{AllRecords, Context, LoadMode, Placement, ValueFiles, ValueReader, ValueWriter};
use crate::files::{FileSink, LoadError, NewFile, StoredFile};
use crate::key_file::ApartBody;

const FILE_BYTES: u64 = 256 << 10;

struct Directory(Arc<MemoryDisk>, super::Directory);

impl Default for Directory {
    fn default() -> Directory {
        let disk = Arc::new(MemoryDisk::new());
        Directory(Arc::clone(&disk), super::Directory::on_disk(&disk))
    }
}

impl AllRecords for &[Record] {
    fn find(&self, key: &[u8]) -> Option<&Record> {
        self.iter().find(|record| record.key() == key)
    }

    fn visit(&self, see: &mut dyn FnMut(&Record)) {
        self.iter().for_each(see);
    }
}

struct Unnamed<'a>(&'a MemoryDisk, Vec<u8>);

impl FileSink for Directory {
    fn create(&self) -> io::Result<Box<dyn NewFile + '_>> {
        Ok(Box::new(Unnamed(&self.0, Vec::new())))
    }
}

impl Write for Unnamed<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.1.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl NewFile for Unnamed<'_> {
    fn finish(self: Box<Self>, suffix: &str) -> io::Result<StoredFile> {
        let name = format!("{:x}{suffix}", xxhash_rust::xxh3::xxh3_64(&self.1));
        self.0.write_at(&self.0.begin(&name)?, 0, &self.1)?;
        Ok(StoredFile { name, len: self.1.len() as u64 })
    }
}

/// The disk of a node. It keeps no record, so that values are changed in place.
#[derive(Default)]
struct Stored {
    directory: Directory,
    values: ValueFiles,
    roots: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl Stored {
    /// Takes a snapshot that puts the changed and the moved keys. Returns the bytes that it wrote.
    fn save(&mut self, records: &[Record], is_changed: &dyn Fn(&[u8]) -> bool) -> u64 {
        let (old, disk) = (self.values.files().to_vec(), &self.directory.0);
        let data_bytes = records.iter().map(|it| it.value_weight() as u64).sum();
        let (values, sink) = (std::mem::take(&mut self.values), &self.directory);
        let context = Context {
            directory: &sink.1,
            data_bytes,
            file_bytes: FILE_BYTES,
            value_file_bytes: FILE_BYTES,
            free_bytes: 0,
            lacks_headroom: false,
            garbage_max: &|live, _| live / 2,
        };
        let (mut moved, mut written) = (Vec::new(), 0);
        let mut rewrite = |key: &[u8]| moved.push(key.to_vec());
        let mut writer = ValueWriter::begin(values, sink, &records, context, None, &mut rewrite);
        for record in records {
            let key = record.key().to_vec();
            if is_changed(&key) || moved.contains(&key) {
                self.roots.remove(&key);
                let mut root = Vec::new();
                if writer.put(record, &mut root).unwrap() == Placement::Paged {
                    written += root.len() as u64;
                    self.roots.insert(key, root);
                }
            }
        }
        self.values = writer.finish().unwrap();
        self.values.publish(&sink.1);
        let files = self.values.files();
        for (name, _) in disk.list().unwrap() {
            if !files.iter().any(|it| it.1.name == name) {
                disk.remove(&name).unwrap();
            }
        }
        written + files.iter().filter(|it| !old.contains(it)).map(|it| it.1.len).sum::<u64>()
    }

    fn save_all(&mut self, writer: &Writer) -> u64 {
        self.save(&records(writer), &|_| true)
    }

    fn bytes(&self) -> u64 {
        self.values.files().iter().map(|it| it.1.len).sum()
    }

    fn reader(&self) -> ValueReader {
        ValueReader::new(&self.directory.1, self.values.files(), LoadMode::Resident)
    }

    fn load(&self, reader: &mut ValueReader, of: &Record) -> Result<Record, LoadError> {
        let rest = &self.roots[of.key()];
        reader.load(of.key(), ApartBody { code: of.code(), version: of.version(), rest })
    }

    fn stream(&self, reader: &mut ValueReader, of: &Record) -> Result<Vec<u8>, LoadError> {
        let (mut stream, mut bytes) = (reader.open(&self.roots[of.key()])?, Vec::new());
        while reader.next(&mut stream, &mut bytes)? {}
        assert_eq!((stream.len, stream.expiry), (bytes.len() as u64, of.deadline()));
        Ok(bytes)
    }

    /// Checks that the files hold the large ones of these records. Returns what a start would have.
    fn check(&self, records: &[Record]) -> (Vec<Record>, ValueFiles) {
        let (mut reader, mut all) = (self.reader(), Vec::new());
        for record in records.iter().filter(|it| self.roots.contains_key(it.key())) {
            let (key, mut encoded) = (record.key().escape_ascii(), Vec::new());
            let loaded = self.load(&mut reader, record).unwrap_or_else(|it| panic!("{key}: {it}"));
            assert!(loaded == *record && loaded.value_weight() == record.value_weight(), "{key}");
            record.encode_value(&mut encoded);
            let value = &encoded[4..encoded.len() - record.deadline().map_or(0, |_| 8)];
            assert!(self.stream(&mut reader, record).unwrap() == value, "the stream of {key}");
            all.push(loaded);
        }
        (all, reader.into_files(0))
    }
}

fn records(writer: &Writer) -> Vec<Record> {
    let mut records = writer.store().slots.base_records();
    records.sort_by(|a, b| a.key().cmp(b.key()));
    records
}

/// Runs a request for each number, which replaces `#`. A kilobyte replaces `@`.
fn run_each(writer: &mut Writer, request: &str, numbers: impl IntoIterator<Item = u64>) {
    for number in numbers {
        let words = request.replace('#', &number.to_string()).replace('@', &"x".repeat(1_000));
        let outcome = run(writer, &words);
        assert!(!matches!(outcome, Outcome::Failed(_)), "{request}: {outcome:?}");
    }
}

#[test]
fn a_small_change_of_any_large_value_writes_little_and_a_restart_nothing() {
    let cases = [
        ("DEL k", "RPUSH k #@", "LSET k 500 new"),
        ("DEL k", "HSET k # @", "HSET k 500 new"),
        ("DEL k", "HSET k #@ v; HPEXPIREAT k 9999# FIELDS 1 #@", "HPERSIST k FIELDS 1 500@"),
        ("DEL k", "SADD k #@", "SREM k 500@"),
        ("DEL k", "ZADD k # #@", "ZINCRBY k 300 500@"),
        ("DEL k", "XADD k #-1 f @", "XDEL k 500-1"),
        ("DEL k", "APPEND k #@", "SETRANGE k 500000 new"),
        ("JSON.SET k $ [[]]", r#"JSON.ARRAPPEND k $[0] "@""#, "JSON.SET k $[0][500] 1"),
        ("JSON.SET k $ {}", r#"JSON.SET k $.m# "@""#, "JSON.DEL k $.m500"),
        (r#"JSON.SET k $ [""]"#, r#"JSON.STRAPPEND k $[0] "@""#, r#"JSON.STRAPPEND k $[0] "y""#),
        ("DEL k", "FT.SUGADD k # 1 PAYLOAD @", "FT.SUGADD k 500 1 INCR"),
        ("BF.RESERVE k 0.1 2000000", "BF.ADD k #", "BF.ADD k new"),
        ("CF.RESERVE k 1000000", "CF.ADD k #", "CF.DEL k 500"),
        ("CMS.INITBYDIM k 100000 3", "CMS.INCRBY k # 1", "CMS.INCRBY k 500 1"),
        ("TOPK.RESERVE k 300 70000 2 0.9", "TOPK.ADD k #", "TOPK.INCRBY k new 9"),
    ];
    for (create, fill, change) in cases {
        let (mut writer, mut stored) = (Writer::new(), Stored::default());
        run_each(&mut writer, create, [0]);
        run_each(&mut writer, fill, 0..1_000);
        let whole = stored.save_all(&writer);
        assert!(whole > 800_000, "{fill}: {whole}");
        run_each(&mut writer, change, [0]);
        let changed = stored.save_all(&writer);
        assert!((500..30_000).contains(&changed), "{change}: {changed}");
        run_each(&mut writer, "COPY k copy; RENAME k new; PEXPIREAT new 99999999", [0]);
        let shared = stored.save_all(&writer);
        assert!(shared < 500, "a copy after {fill}: {shared}");

        let loaded;
        (loaded, stored.values) = stored.check(&records(&writer));
        assert_eq!(loaded.len(), 2, "{fill}");
        assert_eq!(stored.save(&loaded, &|_| false), 0, "a restart after {fill}");
        stored.check(&loaded);
    }
}

#[test]
fn garbage_is_bounded_and_cheap_to_collect() {
    // With the most bytes that snapshots write for each 100 of new values.
    let cases = [
        ("RPUSH k #@", "RPUSH k #@; LPOP k", 2_000, 110),
        ("HSET k # @", "HSET k # #@", 20, 25),
        ("HSET k # @", "HSET k # #@", 2_000, 200),
    ];
    for (fill, change, hot, percent_max) in cases {
        let (mut writer, mut stored, mut rng) = (Writer::new(), Stored::default(), Rng::new(1));
        run_each(&mut writer, fill, 0..2_000);
        let (whole, mut written) = (stored.save_all(&writer), 0);
        for round in 0..24 {
            let change = change.replace('@', &format!("@{round}"));
            run_each(&mut writer, &change, (0..250).map(|_| rng.below(hot)));
            written += stored.save_all(&writer);
            assert!(stored.bytes() < whole * 9 / 4, "{change}: {} of {whole}", stored.bytes());
        }
        assert!(written < 24 * 250 * 10 * percent_max, "{change} of {hot}: {written}");
        stored.check(&records(&writer));
        run(&mut writer, "DEL k");
        assert_eq!((stored.save_all(&writer), stored.bytes()), (0, 0));
    }
}

#[test]
fn short_files_are_merged() {
    let (mut writer, mut stored) = (Writer::new(), Stored::default());
    for number in 0..60 {
        run_each(&mut writer, "RPUSH # #@ @ @", [number]);
        stored.save(&records(&writer), &|key| key == number.to_string().as_bytes());
        assert!(stored.values.files().len() <= 20);
    }
    assert_eq!(stored.check(&records(&writer)).0.len(), 60);
}

#[test]
fn a_version_that_returns_after_its_files_are_gone_is_written_again() {
    let (mut writer, mut stored) = (Writer::new(), Stored::default());
    run_each(&mut writer, "RPUSH k #@", 0..600);
    stored.save_all(&writer);
    // A transaction or a script may hold it. Its root is in the last file, which stays.
    let held = records(&writer);
    run(&mut writer, "LTRIM k -90 -1");
    stored.save_all(&writer);
    assert!(stored.bytes() < FILE_BYTES);
    stored.save(&held, &|_| true);
    stored.check(&held);
}

#[test]
fn random_edits_come_back_from_each_snapshot() {
    let (mut writer, mut stored, mut rng) = (Writer::new(), Stored::default(), Rng::new(1));
    let mut edit_some = |writer: &mut Writer, changed: &mut Vec<Vec<u8>>| {
        for _ in 0..rng.below(200) {
            let request = edit(&mut rng, "k", ALL_TYPES, 200);
            changed.extend(request.split(' ').take(3).map(Vec::from));
            run(writer, &request);
        }
    };
    let mut changed = Vec::new();
    for _ in 0..rounds(160) {
        edit_some(&mut writer, &mut changed);
        let (snapshot, keys) = (records(&writer), std::mem::take(&mut changed));
        // These edits copy pages whose blocks are not written yet.
        edit_some(&mut writer, &mut changed);
        stored.save(&snapshot, &|key| keys.iter().any(|it| it == key));
        stored.check(&snapshot);
    }
    assert!(stored.roots.len() as u64 > ALL_TYPES * 3 / 2, "{}", stored.roots.len());
}

#[test]
fn the_deepest_document_a_long_element_and_a_t_digest_come_back() {
    let (mut writer, mut stored) = (Writer::new(), Stored::default());
    let deepest = format!(r#"JSON.SET deep $ {}"@@@@@"{}"#, "[".repeat(127), "]".repeat(127));
    run_each(&mut writer, &deepest, [0]);
    run_each(&mut writer, &format!("RPUSH long a {} z", "@".repeat(700)), [0]);
    run_each(&mut writer, "TDIGEST.CREATE digest", [0]);
    run_each(&mut writer, "TDIGEST.ADD digest #", 0..900);
    stored.save_all(&writer);
    assert_eq!(stored.check(&records(&writer)).0.len(), 3);
}

#[test]
fn a_damaged_cut_or_missing_file_is_named() {
    let (mut writer, mut stored) = (Writer::new(), Stored::default());
    run_each(&mut writer, "HSET k # @", 0..3);
    stored.save_all(&writer);
    let (record, disk) = (&records(&writer)[0], &stored.directory.0);
    let name = &stored.values.files()[0].1.name;
    let is_named = || {
        let loaded = stored.load(&mut stored.reader(), record).err();
        let streamed = stored.stream(&mut stored.reader(), record).err();
        [loaded, streamed].into_iter().all(|error| error.is_some_and(|it| it.file == *name))
    };
    let sound = disk.read(name).unwrap();
    let replace = |bytes: &[u8]| disk.write_at(&disk.begin(name).unwrap(), 0, bytes).unwrap();
    for at in 0..sound.len() {
        let mut bytes = sound.clone();
        bytes[at] ^= 1;
        replace(&bytes);
        assert!(is_named(), "byte {at}");
    }
    replace(&sound[..sound.len() - 1]);
    assert!(is_named());
    disk.remove(name).unwrap();
    assert!(is_named());
}
