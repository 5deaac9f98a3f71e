//! The program at a terminal or under a service manager: its command line, its settings, and tools
//! such as `cli`, `bench` and `verify`.

mod bench_command;
mod cli;
mod closed_pipes;
mod cluster_script;
mod command_line;
mod lab;
mod late_commands;
mod node_flag;
mod permanent_settings;
mod platform;
mod service_manager;
mod sim_command;
pub mod terminal;
mod verify;
