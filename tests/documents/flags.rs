//! Generates docs/reference/flags.md from a node's command line and the table of CONFIG SET.

use clap::{Arg, CommandFactory};
use nodesync::config::{NodeArgs, Scope, setting_name, settings};
use nodesync::protocol::Parameters;

use crate::generated::{Markdown, documented_row, listed};

const SETTINGS: &str = include_str!("../../src/protocol/server/setting.rs");
const PARAMETERS: &str = include_str!("../../src/protocol/server/parameters.rs");

fn flag_row(arg: &Arg) -> [String; 3] {
    let short = arg.get_short().map(|short| format!("-{short}, ")).unwrap_or_default();
    let long = arg.get_long().expect("each setting has a flag");
    let value = &arg.get_value_names().expect("each flag takes a value")[0];
    let mut help = arg.get_help().expect("each flag has a help").to_string();
    let mut default = listed(arg.get_default_values().iter().map(|value| value.display()));
    // The help describes a default that the node computes.
    if let Some((before, rest)) = help.split_once(" [default: ") {
        let (described, after) = rest.split_once(']').expect("the default ends");
        (default, help) = (described.into(), format!("{before}{after}"));
    }
    [format!("`{short}--{long} {value}`"), default, help]
}

fn add_flags(page: &mut Markdown, node: &clap::Command) {
    // The hidden flags are the settings of CONFIG SET, which have their own table.
    let flags = || node.get_arguments().filter(|arg| !arg.is_positional() && !arg.is_hide_set());
    let mut headings = vec![None];
    for heading in flags().map(Arg::get_help_heading) {
        if !headings.contains(&heading) {
            headings.push(heading);
        }
    }
    for heading in headings {
        if let Some(heading) = heading {
            page.heading(heading);
        }
        let flags = flags().filter(|arg| arg.get_help_heading() == heading);
        page.table(["flag", "default", "meaning"], flags.map(flag_row));
    }
}

fn add_scopes(page: &mut Markdown, node: &clap::Command) {
    let of_scope = |scope| {
        let names = settings(node).map(setting_name);
        let mut names: Vec<&str> = names.filter(|name| NodeArgs::scope(name) == scope).collect();
        names.sort_unstable();
        listed(names)
    };
    let (cluster, uniform) = (of_scope(Scope::Cluster), of_scope(Scope::Uniform));
    page.heading("Settings that concern other nodes");
    page.paragraph(&format!(
        "The cluster has [one value](configuration.md#which-value-wins) for each of {cluster}."
    ));
    page.paragraph(&format!("The members of a group must agree on {uniform}."));
}

fn setting_row(name: &str) -> [String; 3] {
    let (meaning, code) = documented_row(SETTINGS, name);
    let units = [("Time(Micros", " (µs)"), ("Time(Millis", " (ms)"), ("Time(Seconds", " (s)")];
    let unit = units.iter().find(|(kind, _)| code.contains(kind)).map_or("", |(_, unit)| unit);
    let value = Parameters::new(Vec::new()).get(name);
    // A node replaces the table's default of such a setting by the value of another flag.
    let is_replaced = meaning.contains("A node begins with");
    let default = if is_replaced || value.is_empty() { String::new() } else { listed([value]) };
    [format!("`{name}`{unit}"), default, meaning]
}

fn add_settings_at_run_time(page: &mut Markdown) {
    let further: Vec<&str> = Parameters::without_own_flag().collect();
    let flags = listed(Parameters::applied().filter(|name| !further.contains(name)));
    page.heading("Settings of CONFIG SET");
    page.paragraph(&format!(
        "[`CONFIG SET`](configuration.md#settings-at-run-time) changes these flags at a running \
         node: {flags}. It also changes the following settings, each of which is a flag too."
    ));
    page.table(["setting", "default", "meaning"], further.into_iter().map(setting_row));

    let table = PARAMETERS.split_once("static WITHOUT_EFFECT").unwrap().1;
    let rows = table.split_once("\n];").unwrap().0.lines();
    page.heading("Settings without an effect");
    page.paragraph(&format!(
        "`CONFIG SET` accepts and ignores these tuning settings of Redis: {}.",
        listed(rows.filter_map(|row| row.split('"').nth(1)))
    ));
}

#[test]
fn the_generated_page_of_flags_is_up_to_date() {
    let (node, mut page) = (NodeArgs::command(), Markdown::new("Flags"));
    page.paragraph(
        "These are the flags of a node. Each is also an environment variable and a key of the \
         settings file: see [Configuration](configuration.md). `MS` stands for milliseconds, and \
         `S` for seconds. `nodesync help COMMAND` lists the flags of a [tool](command-line.md).",
    );
    add_flags(&mut page, &node);
    add_scopes(&mut page, &node);
    add_settings_at_run_time(&mut page);
    page.assert_is_in("docs/reference/flags.md");
}
