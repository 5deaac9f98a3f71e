//! Lists the commands of Redis 8.8 and Valkey 9.1 that NodeSync lacks.
//!
//! Existing ACL rules and `rename-command` lines name such commands, and must be accepted. A
//! mistyped name must remain an error.
//!
//! `tests/processes/compatibility/redis_conf` tries all names that those servers have.

const NAMES: &str = "\
    @array @vectorset arcount ardel ardelrange arget argetrange argrep arinfo arinsert \
    arlastitems arlen armget armset arnext arop arring arscan arseek arset client|import-source \
    clusterscan cluster|addslots cluster|addslotsrange cluster|bumpepoch \
    cluster|cancelslotmigrations cluster|count-failure-reports cluster|delslots \
    cluster|delslotsrange cluster|failover cluster|flushslot cluster|flushslots cluster|forget \
    cluster|getslotmigrations cluster|links cluster|meet cluster|migrateslots cluster|migration \
    cluster|replicas cluster|replicate cluster|reset cluster|saveconfig cluster|set-config-epoch \
    cluster|setslot cluster|slaves cluster|slot-stats cluster|syncslots failover \
    ft._aliasaddifnx ft._aliasdelifx ft._alterifnx ft._createifnx ft._dropifx ft._dropindexifx \
    ft.debug latency|graph script|debug timeseries.clusterset \
    timeseries.clustersetfromshard timeseries.forceshardsconnection timeseries.hello \
    timeseries.infocluster timeseries.innercommunication timeseries.networktest \
    timeseries.refreshcluster trimslots vadd vcard vdim vemb vgetattr vinfo vismember vlinks \
    vrandmember vrange vrem vsetattr vsim xidmprecord";

/// True if `name` is a missing command, `command|subcommand` or `@category`.
pub fn is_missing(name: &[u8]) -> bool {
    NAMES.split(' ').any(|known| name.eq_ignore_ascii_case(known.as_bytes()))
}
