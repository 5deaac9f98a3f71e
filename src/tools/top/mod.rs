//! `nodesync top`: load, latency and the members of a cluster on one screen, as the live page shows
//! them. `rates` compares two reports of a node.

mod rates;

use std::collections::{BTreeMap, VecDeque};
use std::io::{IsTerminal, stdout};
use std::thread;
use std::time::Duration;

use nodesync_base::types::size;
use nodesync_node::config::{ConnectionArgs, ConnectionInfo, NodeList, seconds_up_to};
use nodesync_node::health::Report;

use crate::stdio;
use crate::tools::exit::{IO, ToolError, USAGE};
use crate::tools::keyboard::Keyboard;
use crate::tools::paint;
use crate::tools::status::{ClusterView, Health, Member, ask_all_groups, member_table};
use crate::tools::table::{Column, span, table, terminal_width};
use rates::{Pair, Rate};

/// The sections of INFO with the sums of a node.
const SECTIONS: [&str; 7] =
    ["clients", "stats", "cpu", "commandstats", "executionstats", "stages", "keyspace"];

/// The seconds of a curve.
const CURVE_LEN: usize = 50;

/// Most commands in the list.
const COMMANDS_MAX: usize = 8;

/// Most rows of long executions.
const EXECUTIONS_MAX: usize = 4;

/// A command has such a row for this long after an execution …
const EXECUTION_AGE_MAX_MS: u64 = 60_000;

/// … of at least this time, and while its executions take as much of each second.
const EXECUTION_MIN_MICROS: f64 = 10_000.0;

/// Begins a terminal's screen at its top; what is left of a line, and of the screen.
const TOP: &str = "\x1b[H";
const REST_OF_LINE: &str = "\x1b[K\n";
const REST_OF_SCREEN: &str = "\x1b[J";

/// The flags of `nodesync top`.
#[derive(Debug, clap::Args)]
#[command(after_help = "The default node is 127.0.0.1:5000.

Exit codes: 0 ended by -n or `q`; 74 no node is reachable, or access is denied; 2 usage")]
pub struct TopArgs {
    /// An older form of --node
    #[arg(value_name = "NODE", hide = true)]
    nodes: Vec<NodeList>,

    /// Seconds between refreshes
    #[arg(short, long, value_name = "SECONDS", default_value_t = 1)]
    #[arg(value_parser = seconds_up_to(3600))]
    interval: u64,

    /// Exit after this many refreshes [default: at `q` or Ctrl-C]
    #[arg(short = 'n', long, value_name = "COUNT")]
    count: Option<u64>,

    #[command(flatten)]
    connection: ConnectionArgs,
}

/// Runs the tool. Returns the exit code of the process.
pub fn run(args: &TopArgs) -> Result<u8, ToolError> {
    let ConnectionInfo { mut addresses, options, .. } =
        args.connection.resolve(&args.nodes).map_err(|error| (USAGE, error))?;
    let is_terminal = stdout().is_terminal();
    let keyboard = is_terminal.then(Keyboard::new);
    let (mut before, mut curves) = (BTreeMap::new(), Curves::default());
    // The first answers only begin the first interval.
    for views in 0.. {
        let view = ClusterView::of_all_groups(&ask_all_groups(&addresses, &options, &SECTIONS));
        if views == 0 && view.health == Health::Unreachable {
            return Err((IO, view.concerns().join("\n")));
        }
        let now = reports(&view);
        if views > 0 {
            let width = terminal_width();
            let page = page(&view, &before, &now, &mut curves, width);
            let page = paint::verdicts(&page);
            let shown = match is_terminal {
                true => format!("{TOP}{}{REST_OF_SCREEN}", page.replace('\n', REST_OF_LINE)),
                false => format!("{page}\n"),
            };
            // Nobody reads it any more, or it was enough.
            if !stdio::print(shown) || args.count == Some(views) {
                return Ok(0);
            }
        } else if is_terminal {
            print!("\x1b[2J");
        }
        view.complete(&mut addresses);
        before = now;
        let pause = Duration::from_secs(args.interval);
        match &keyboard {
            Some(keyboard) if keyboard.wait(pause) => return Ok(0),
            Some(_) => {}
            None => thread::sleep(pause),
        }
    }
    Ok(0)
}

/// The reports by the groups and ids of their nodes.
type Reports = BTreeMap<(Option<u32>, u32), Report>;

fn reports(view: &ClusterView) -> Reports {
    let report = |member: &Member| Some(((member.group, member.id), member.report.clone()?));
    view.members.iter().filter_map(report).collect()
}

/// The latest values of the curves; `None` where nothing was measured.
#[derive(Default)]
struct Curves {
    commands: VecDeque<Option<f64>>,
    transactions: VecDeque<Option<f64>>,
    latency: VecDeque<Option<f64>>,
    sync: VecDeque<Option<f64>>,
    quorum: VecDeque<Option<f64>>,
}

fn page(
    view: &ClusterView,
    before: &Reports,
    now: &Reports,
    curves: &mut Curves,
    width: Option<usize>,
) -> String {
    let pairs: BTreeMap<_, Pair> =
        now.iter().filter_map(|(id, now)| Some((*id, Pair::new(before.get(id)?, now)?))).collect();
    let mut commands: BTreeMap<&str, Rate> = BTreeMap::new();
    for (name, rate) in pairs.values().flat_map(Pair::commands) {
        let sum = commands.entry(name).or_default();
        *sum = sum.and(rate);
    }
    let all = |name| pairs.values().map(|pair| pair.rate(name)).fold(Rate::default(), Rate::and);
    let total = commands.values().copied().fold(Rate::default(), Rate::and);
    let transactions =
        pairs.values().fold(0.0, |sum, it| sum + it.per_second("transactions_across_groups"));
    let mut shown = vec![
        ("commands a second", &mut curves.commands, Some(total.count), count as fn(f64) -> String),
        ("mean latency", &mut curves.latency, total.mean(), time),
        ("disk sync", &mut curves.sync, all("stage_sync").mean(), time),
        ("time to quorum", &mut curves.quorum, all("stage_quorum").mean(), time),
    ];
    if !view.groups.is_empty() {
        shown.insert(1, ("across groups", &mut curves.transactions, Some(transactions), count));
    }
    let curves = shown.into_iter().map(|(name, values, value, unit)| {
        values.push_back(value);
        values.drain(..values.len().saturating_sub(CURVE_LEN));
        format!("{name:<17}  {:>7}  {}\n", value.map_or("-".into(), unit), curve(values))
    });
    let members: Vec<Vec<String>> =
        view.members.iter().map(|it| member_row(it, pairs.get(&(it.group, it.id)))).collect();
    let mut busy: Vec<(&str, Rate)> =
        commands.into_iter().filter(|(_, rate)| rate.count > 0.0).collect();
    busy.sort_by(|(_, one), (_, other)| other.count.total_cmp(&one.count));
    let rows: Vec<Vec<String>> = busy.iter().take(COMMANDS_MAX).map(command_row).collect();
    format!(
        "{}\n\n{}\n{}\n{}{}{}{}",
        view.headline(),
        curves.collect::<String>(),
        member_table(view, &MEMBER_COLUMNS, members, &LEAST, width),
        tiering_table(view, &pairs),
        execution_table(view, &pairs),
        if rows.is_empty() { String::new() } else { table(&COMMAND_COLUMNS, &rows) + "\n" },
        view.concern_lines(width),
    )
}

const MEMBER_COLUMNS: [Column; 11] = [
    Column::Right("id"),
    Column::Left("address"),
    Column::Left("role"),
    Column::Right("commands/s"),
    Column::Right("latency"),
    Column::Right("clients"),
    Column::Right("keys"),
    Column::Right("memory"),
    Column::Right("disk"),
    Column::Right("cpu"),
    Column::Right("behind"),
];

/// The columns that a narrow terminal does without, the least important one first.
const LEAST: [&str; 5] = ["disk", "keys", "clients", "memory", "cpu"];

fn member_row(member: &Member, pair: Option<&Pair>) -> Vec<String> {
    let report = member.report.as_ref();
    let number = |name| report.and_then(|report| report.number(name));
    let or_dash = |text: Option<String>| text.unwrap_or("-".into());
    let rate =
        pair.map(|pair| pair.commands().map(|(_, rate)| rate).fold(Rate::default(), Rate::and));
    let keys = report.map(|report| {
        report.names("db").filter_map(|name| report.parts(name).get("keys").copied()).sum::<u64>()
    });
    vec![
        member.id.to_string(),
        member.address.clone(),
        member.role().into(),
        or_dash(rate.map(|rate| count(rate.count))),
        or_dash(rate.and_then(|rate| rate.mean()).map(time)),
        or_dash(number("connected_clients").map(|clients| clients.to_string())),
        or_dash(keys.map(|keys| count(keys as f64))),
        or_dash(number("used_memory").map(size)),
        or_dash(number("dir_bytes").map(size)),
        or_dash(pair.map(|pair| format!("{:.0}%", pair.cores() * 100.0))),
        or_dash(number("raft_lag_ms").map(span)),
    ]
}

const TIERING_COLUMNS: [Column; 8] = [
    Column::Left("tiering"),
    Column::Right("resident"),
    Column::Right("cold"),
    Column::Right("hits"),
    Column::Right("reads/s"),
    Column::Right("read"),
    Column::Right("repaired"),
    Column::Right("damaged"),
];

/// A row for each member with `--maxdisk`.
fn tiering_table(view: &ClusterView, pairs: &BTreeMap<(Option<u32>, u32), Pair>) -> String {
    let row = |member: &Member| {
        let report = member.report.as_ref().filter(|it| it.is("tiering_enabled", "1"))?;
        let pair = pairs.get(&(member.group, member.id))?;
        let [hits, misses, reads, micros] =
            ["tiering_hits", "tiering_misses", "cold_reads", "cold_read_usec"]
                .map(|name| pair.per_second(name));
        let commands = hits + misses;
        Some(vec![
            member.address.clone(),
            size(report.number("resident_bytes")?),
            size(report.number("cold_bytes")?),
            if commands > 0.0 { format!("{:.0}%", 100.0 * hits / commands) } else { "-".into() },
            count(reads),
            if reads > 0.0 { time(micros / reads) } else { "-".into() },
            report.text("repaired_keys").into(),
            report.text("damaged_keys").into(),
        ])
    };
    let rows: Vec<Vec<String>> = view.members.iter().filter_map(row).collect();
    if rows.is_empty() { String::new() } else { table(&TIERING_COLUMNS, &rows) + "\n" }
}

const COMMAND_COLUMNS: [Column; 4] = [
    Column::Left("command"),
    Column::Right("a second"),
    Column::Right("latency"),
    Column::Right("failed"),
];

fn command_row((name, rate): &(&str, Rate)) -> Vec<String> {
    let mean = rate.mean().map_or("-".into(), time);
    vec![name.replace('|', " "), count(rate.count), mean, count(rate.failed)]
}

const EXECUTION_COLUMNS: [Column; 5] = [
    Column::Left("long execution"),
    Column::Right("longest"),
    Column::Right("ago"),
    Column::Right("busy"),
    Column::Left("node"),
];

/// The commands that others wait for, the worst first. They are too rare for the list by rate.
fn execution_table(view: &ClusterView, pairs: &BTreeMap<(Option<u32>, u32), Pair>) -> String {
    // By falling weight.
    let mut found: Vec<(f64, Vec<String>)> = Vec::new();
    for member in &view.members {
        let pair = pairs.get(&(member.group, member.id));
        let Some((report, pair)) = member.report.as_ref().zip(pair) else { continue };
        for field in report.names("execstat_") {
            let part = |name: &str| report.parts(field).get(name).copied().unwrap_or(0);
            let (longest, ago_ms) = (part("longest_usec") as f64, part("longest_ago_ms"));
            let busy = pair.rate(field).micros;
            let weight = if ago_ms <= EXECUTION_AGE_MAX_MS { busy.max(longest) } else { busy };
            let row = vec![
                field.trim_start_matches("execstat_").replace('|', " "),
                time(longest),
                span(ago_ms),
                format!("{:.0}%", busy / 1e4),
                member.address.clone(),
            ];
            found.insert(found.partition_point(|(other, _)| *other >= weight), (weight, row));
        }
    }
    let mut rows: Vec<Vec<String>> = Vec::new();
    for (weight, row) in found {
        // Every member of a group executes a write. The slowest one stands for all.
        let is_new = rows.iter().all(|shown| shown[0] != row[0]);
        if is_new && weight >= EXECUTION_MIN_MICROS && rows.len() < EXECUTIONS_MAX {
            rows.push(row);
        }
    }
    if rows.is_empty() { String::new() } else { table(&EXECUTION_COLUMNS, &rows) + "\n" }
}

/// A number in at most five characters.
fn count(value: f64) -> String {
    match value {
        _ if value >= 1e7 => format!("{:.0}M", value / 1e6),
        _ if value >= 1e6 => format!("{:.1}M", value / 1e6),
        _ if value >= 1e4 => format!("{:.0}k", value / 1e3),
        _ => format!("{value:.0}"),
    }
}

/// A time that is given in microseconds.
fn time(micros: f64) -> String {
    match micros {
        _ if micros >= 1e6 => format!("{:.1}s", micros / 1e6),
        _ if micros >= 1e3 => format!("{:.1}ms", micros / 1e3),
        _ => format!("{micros:.0}µs"),
    }
}

/// Values as a curve of small blocks, the highest one full. A value of 0 has the lowest block.
fn curve(values: &VecDeque<Option<f64>>) -> String {
    const BLOCKS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
    let highest = values.iter().flatten().copied().fold(f64::MIN_POSITIVE, f64::max);
    let block = |value: f64| BLOCKS[((value / highest * 7.0).round() as usize).min(7)];
    values.iter().map(|value| value.map_or(' ', block)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_short() {
        assert_eq!(
            [7.4, 9999.0, 12_345.0, 2.5e6, 4e7].map(count),
            ["7", "9999", "12k", "2.5M", "40M"]
        );
        assert_eq!([999.0, 1234.0, 2.5e6].map(time), ["999µs", "1.2ms", "2.5s"]);
    }

    #[test]
    fn a_curve_shows_gaps_and_the_highest_value() {
        let values = VecDeque::from([Some(0.0), None, Some(5.0), Some(10.0)]);
        assert_eq!(curve(&values), "▁ ▅█");
        assert_eq!(curve(&VecDeque::from([Some(0.0)])), "▁");
    }
}
