//! Time series. An input is a request, a line end, and the encoding of a series, as RESTORE may
//! bring it.
//!
//! - A parsed command comes back from its bytes.
//! - The timestamps of the samples rise, whatever the rows hold.
//! - After any change the series equals its decoded copy.

use nodesync::codec::Reader;
use nodesync::commands::{Command, Edit, EditContext};
use nodesync::testing::replay::with_parsed;
use nodesync::types::{Level, UnixTime, WorkingMemory};
use nodesync::values::time_series::{Options, Sample};
use nodesync::values::{Collection, Kind};

use super::{Case, Seeds};

const REQUESTS: [&str; 6] = [
    "TS.ADD k 95 1.5e3 ON_DUPLICATE SUM RETENTION 9 LABELS a b IGNORE 1 2",
    "TS.INCRBY k 2 TIMESTAMP 1200 CHUNK_SIZE 64",
    "TS.ALTER k RETENTION 300 ENCODING UNCOMPRESSED DUPLICATE_POLICY LAST",
    "TS.DEL k 200 +",
    "TS.RANGE k 5 900 ALIGN start AGGREGATION twa,last,std.s 7 BUCKETTIMESTAMP ~ EMPTY",
    "TS.REVRANGE k - + FILTER_BY_TS 5 500 FILTER_BY_VALUE 0 90 COUNT 9 AGGREGATION avg 400",
];

pub fn run(case: &Case<'_>) -> bool {
    let mut lines = case.bytes.splitn(2, |byte| *byte == b'\n');
    let words = Vec::from_iter(lines.next().unwrap_or_default().split(|byte| *byte == b' '));
    let (Ok(bytes), Ok(mut rows)) = (
        with_parsed(&words, |command| command.to_vec()),
        Collection::decode(Kind::TimeSeries, lines.next().unwrap_or_default()),
    ) else {
        return false;
    };
    let command = Command::decode(&mut Reader::new(&bytes)).unwrap();
    assert_eq!(command.to_vec(), bytes);
    match command {
        Command::TsRange(it) => {
            rows.as_ref().series().unwrap().range(&it.query, None).take(1_000).for_each(drop);
        }
        Command::TsWrite(it) => edit(&mut rows, &it.edit.into()),
        _ => return false,
    }
    let series = rows.as_ref().series().unwrap();
    assert!(series.samples(0..=u64::MAX).is_sorted_by(|a, b| a.timestamp < b.timestamp));
    series.describe_chunks(&mut drop);
    _ = (series.sample_count(), series.labels().count());
    assert_eq!(Collection::decode(Kind::TimeSeries, &encoded(&rows)).unwrap(), rows);
    true
}

fn edit(rows: &mut Collection, edit: &Edit<'_>) {
    let context = EditContext {
        key: b"k",
        now: UnixTime(1_000),
        time_of_fields: UnixTime(1_000),
        level: Level::NEWEST,
        wants_outcome: true,
        memory: &WorkingMemory::default(),
        moved: None,
        propagated: None,
    };
    edit.apply(rows, context).unwrap();
}

fn encoded(rows: &Collection) -> Vec<u8> {
    Vec::from_iter(rows.as_ref().pieces()).concat()
}

pub fn seeds() -> Seeds {
    let mut rows = Collection::new(Kind::TimeSeries);
    let mut series = rows.series_mut();
    series.set_options(Options { retention_ms: 750, chunk_size: 128, ..Options::default() });
    series.set_labels(&[(b"room", b"hall")]);
    for at in 0..163_u32 {
        let value = if at == 70 { f64::NAN } else { f64::from(at % 50) / 4.0 };
        series.add(Sample { timestamp: (5 * at).into(), value }, None).unwrap();
    }
    let seed = |request: &str| {
        let name = request["TS.".len()..].split(' ').next().unwrap().to_lowercase();
        (name, [request.as_bytes(), b"\n", &encoded(&rows)].concat())
    };
    REQUESTS.map(seed).into()
}
