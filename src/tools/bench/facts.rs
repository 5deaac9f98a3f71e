//! Facts beside the figures: the load in full, and the machine. Another version, whose defaults may
//! differ, repeats the load with the command that stands among them.

use std::fmt::Write;

use nodesync_node::full_version;
use nodesync_sim::name_of;

use crate::tools::bench::args::{BenchPlan, MeasuredModes, SessionMode, To, Until};
use crate::tools::bench::command::CommandTemplate;
use crate::tools::bench::run::RunResult;
use crate::tools::chart::grouped;
use crate::tools::machine::{self, Machine};
use crate::tools::shell_word::in_quotes;

/// Facts about a measurement, each with a name.
pub fn facts(
    plan: &BenchPlan,
    machine: &Machine,
    outcomes: &[RunResult],
    names: &[String],
) -> Vec<(&'static str, String)> {
    let mut leaders: Vec<&str> = outcomes.iter().map(|run| &*names[run.leader]).collect();
    leaders.sort_unstable();
    leaders.dedup();
    vec![
        ("command", repeat(plan)),
        ("load", load(plan)),
        ("nodes", nodes(plan, names.len())),
        ("leader", leaders.join(", ")),
        ("date", machine::now()),
        ("version", full_version().into()),
        ("cores", machine.cores.to_string()),
        ("processor", machine.processor.clone()),
        ("kernel", machine.kernel.clone()),
        ("synced write of 176 bytes", machine.sync.clone()),
    ]
}

/// The load in words.
pub fn load(plan: &BenchPlan) -> String {
    let plural = |count: usize| if count == 1 { "" } else { "s" };
    let is_usual = plan.command == CommandTemplate::set();
    let command = if is_usual { "SET" } else { &plan.command.text };
    let kind = match plan.ratio {
        0.0 => command.into(),
        1.0 => "GET".into(),
        ratio => format!("{:.0} % GET, the rest {command}", ratio * 100.0),
    };
    let mut text = format!(
        "{kind}; {} client{} {}, pipeline {}, values of {} bytes, {} keys ({}), {} generator \
         thread{}",
        grouped(plan.clients as f64, 0),
        plural(plan.clients),
        match plan.to {
            To::Leader => "at the leader",
            To::Follower => "at the followers",
            To::All => "at all nodes",
        },
        plan.pipeline,
        plan.size,
        grouped(plan.keys as f64, 0),
        name_of(plan.distribution),
        plan.threads,
        plural(plan.threads)
    );
    if let Some(rate) = plan.rate {
        let _ = write!(text, ", {rate} operations a second");
    }
    if plan.one_by_one {
        text += ", requests one by one";
    }
    if let Some(replicas) = plan.wait {
        let _ = write!(text, ", WAIT {replicas}");
    }
    let _ = match plan.until {
        Until::Time(time) => write!(text, ", {} s", time.as_secs_f64()),
        Until::Requests(requests) => write!(text, ", {requests} operations"),
    };
    if plan.rounds > 1 {
        let _ = write!(text, ", {} rounds", plan.rounds);
    }
    text
}

/// The nodes in words.
pub fn nodes(plan: &BenchPlan, count: usize) -> String {
    let plural = if count == 1 { "" } else { "s" };
    let place = match plan.spawn {
        Some(_) => "on the machine of the load",
        None => "of a live cluster",
    };
    let flags = if plan.node_args.is_empty() { "" } else { ", with " };
    format!("{count} node{plural} {place}{flags}{}", plan.node_args.join(" "))
}

/// The command with the meaning of every flag, defaults included. It has neither the login nor
/// the files of the results.
fn repeat(plan: &BenchPlan) -> String {
    let mut line = String::from("nodesync bench");
    let mut add = |flag: &str, value: &dyn std::fmt::Display| {
        let _ = write!(line, " --{flag} {value}");
    };
    match plan.spawn {
        Some(count) => add("spawn", &count),
        None if plan.database == 0 => add("node", &plan.peers.join(",")),
        None => {
            let url = |address| format!("redis://{address}/{}", plan.database);
            add("node", &plan.peers.iter().map(url).collect::<Vec<_>>().join(","));
        }
    }
    plan.node_args.iter().for_each(|flag| add("node-args", &flag));
    if let Some(at) = plan.kill_at {
        add("kill-leader-at", &at.as_secs_f64());
    }
    if let Some(at) = plan.return_at {
        add("return-leader-at", &at.as_secs_f64());
    }
    add("clients", &plan.clients);
    add("pipeline", &plan.pipeline);
    if let Some(replicas) = plan.wait {
        add("wait", &replicas);
    }
    add("command", &in_quotes(&plan.command.text));
    add("ratio", &plan.ratio);
    add("size", &plan.size);
    add("keys", &plan.keys);
    add("distribution", &name_of(plan.distribution));
    match plan.until {
        Until::Time(time) => add("seconds", &time.as_secs_f64()),
        Until::Requests(requests) => add("requests", &requests),
    }
    add("warmup", &plan.warmup.as_secs_f64());
    if let Some(rate) = plan.rate {
        add("rate", &rate);
    }
    add("to", &name_of(plan.to));
    let modes = match plan.modes[..] {
        [SessionMode::Strong] => MeasuredModes::Strong,
        [SessionMode::Eventual] => MeasuredModes::Eventual,
        [SessionMode::Default] => MeasuredModes::Default,
        _ => MeasuredModes::Both,
    };
    add("consistency", &name_of(modes));
    add("rounds", &plan.rounds);
    add("protocol", &name_of(plan.protocol));
    add("threads", &plan.threads);
    add("seed", &plan.seed);
    if let Some(command) = &plan.preload {
        add("preload", &in_quotes(&command.text));
    }
    if plan.one_by_one {
        line += " --one-by-one";
    }
    line + if plan.keep { " --keep" } else { "" }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;
    use crate::tools::bench::args::tests;

    fn plan(line: &str) -> BenchPlan {
        // The directory has a random name.
        let flags = line.strip_prefix("bench").unwrap();
        BenchPlan { dir: PathBuf::new(), ..tests::plan(flags).unwrap() }
    }

    #[test]
    fn the_command_repeats_the_load_without_any_default() {
        let lines = [
            "--spawn 3",
            "--spawn 3 --node-args --io=threads --kill-leader-at 1.5 --return-leader-at 2 \
             --consistency strong --warmup 0 --clients 3 --threads 9",
            "--node a:1,b:2 --keep --preload --requests 7 --rate 99.5 --to all --protocol line \
             --distribution zipfian --ratio 0.25 --keys 5 --size 6 --rounds 4 --pipeline 8",
            "--node redis://a:1/4 --wait 2 --consistency default --seed 3 --one-by-one",
            "--spawn 1 --command 'ZADD {key} {count} \"a b\"' --preload 'ZADD {key} 0 {value}'",
        ];
        for line in lines {
            let plan_of_line = plan(&format!("bench {line}"));
            let repeated = repeat(&plan_of_line);
            let again = plan(repeated.strip_prefix("nodesync ").unwrap());
            assert_eq!(format!("{again:?}"), format!("{plan_of_line:?}"), "{repeated}");
            let flags = repeated.matches(" --").count();
            assert!(flags >= 15, "{flags} flags: {repeated}");
        }
    }

    #[test]
    fn the_load_is_told_in_words() {
        let plan = plan("bench --spawn 1 --clients 1 --to all --ratio 0.25 --node-args --io=poll");
        assert_eq!(
            load(&plan),
            "25 % GET, the rest SET; 1 client at all nodes, pipeline 1, values of 64 bytes, \
             100,000 keys (uniform), 1 generator thread, 10 s"
        );
        assert_eq!(nodes(&plan, 1), "1 node on the machine of the load, with --io=poll");
        let plan = self::plan("bench --spawn 1 --command 'HGET {key} f'");
        assert!(load(&plan).starts_with("HGET {key} f; 64 clients at the leader, "));
        assert_eq!(in_quotes("GET 'a b' c"), r"'GET '\''a b'\'' c'");
    }
}
