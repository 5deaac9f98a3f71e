//! `--preload`: fills the directory of a new node with the data of a Redis, before the node starts.
//!
//! A private node runs in the directory, with a free port and a random password, and the code of
//! `nodesync import` writes to it. So no client sees a part of the data. The directory has a mark
//! until the real node is about to serve, and a start that finds the mark loads all data again:
//! after a failed start, Redis may have taken further writes.

use std::path::Path;
use std::time::Duration;

use clap::builder::Resettable;
use clap::{CommandFactory, FromArgMatches};
use log::LevelFilter;
use nodesync_client::Options;
use nodesync_node::config::{Config, ConnectionInfo, NodeArgs, PreloadPhase};
use nodesync_node::{Fatal, Node, data_dir_error, process_bytes, survey};
use nodesync_protocol::parse_renames;
use nodesync_raft::wal::{DataDir, PreloadMark};

use super::{Failure, import};

/// Loads the data of `--preload`, unless the directory has its data already.
///
/// # Errors
/// The data cannot be loaded whole. The node must not start.
pub fn preload(config: &mut Config) -> Result<(), Fatal> {
    let Some(source) = survey(config).map_err(Fatal::Config)?.load else {
        if let Some(source) = config.process.preload().filter(|it| it.exists()) {
            let (source, dir) = (source.display(), config.dir.display());
            // Advise no import: the file is usually older, and would overwrite the node's keys.
            log::warn!(
                target: "NodeSync",
                "{source} is not loaded, because {dir} has data already, which may be newer. Only \
                 a new single node loads a file"
            );
        }
        return Ok(());
    };
    log::info!(target: "NodeSync", "Loading {}", source.display());
    // The lines of the private node would announce a port that no client can use.
    let level = log::max_level();
    log::set_max_level(level.min(LevelFilter::Error));
    let loaded = load(config, source);
    log::set_max_level(level);
    loaded?;
    config.process.preload_phase = Some(PreloadPhase::Loaded);
    Ok(())
}

fn load(config: &Config, source: &Path) -> Result<(), Fatal> {
    // An AOF has the new names. The private node keeps the original ones, which the import sends.
    parse_renames(&config.renamed_commands()).map_err(Fatal::Config)?.register();
    let mark = PreloadMark(&config.dir);
    let is_repeated = DataDir::exists(&config.dir);
    mark.set_if_new().map_err(|error| data_dir_error(&error))?;
    let mut private = private_config(config)?;
    private.process.preload_phase = Some(PreloadPhase::Loading);
    let options = Options { password: private.password.clone(), ..Options::default() };
    Node::run_private(private, |port| {
        // The directory is locked only from here on, and another process may have completed it.
        if !mark.path().exists() {
            return Ok(());
        }
        let addresses = vec![format!("127.0.0.1:{port}")];
        let node = ConnectionInfo { addresses, options, database: 0, is_default: false };
        import::fill(node, source, is_repeated, config.loads_truncated_aof()).map_err(
            |Failure { text, .. }| {
                Fatal::Data(format!(
                    "cannot load all of {}: {text}. The next start tries again; remove {} to start \
                 with the keys that are loaded",
                    source.display(),
                    mark.path().display()
                ))
            },
        )
    })
}

/// The identity and the limits of `config`, without its listeners, users and eviction.
fn private_config(config: &Config) -> Result<Config, Fatal> {
    let random = || getrandom::u64().map_err(|error| Fatal::Io(error.to_string()));
    let password = format!("--requirepass={:016x}{:016x}", random()?, random()?);
    let command = NodeArgs::command().mut_args(|arg| arg.env(Resettable::Reset));
    let matches = command.try_get_matches_from(["nodesync", "0", "--http=off", &password]);
    let args = matches.and_then(|matches| NodeArgs::from_arg_matches(&matches));
    let defaults = Config::new(args.expect("these flags are valid")).map_err(Fatal::Config)?;
    // Like Redis, load a full cache beyond a low `maxmemory`. The real node then evicts.
    let is_low = |bytes: usize| (1..process_bytes() / 2).contains(&(bytes as u64));
    Ok(Config {
        id: config.id,
        cluster: config.cluster.clone(),
        dir: config.dir.clone(),
        level_max: config.level_max,
        request_timeout: config.request_timeout.max(defaults.request_timeout),
        snapshot_log_bytes: config.snapshot_log_bytes,
        segment_bytes: config.segment_bytes,
        keep_flushed: Duration::ZERO,
        databases: config.databases,
        key_bytes_max: config.key_bytes_max,
        value_bytes_max: config.value_bytes_max,
        memory_max: config.memory_max.filter(|bytes| config.disk_max > 0 || !is_low(*bytes)),
        disk_max: config.disk_max,
        ..defaults
    })
}
