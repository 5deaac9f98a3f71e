//! NodeSync beside real servers of Redis and Valkey, and beside its own releases: the same replies,
//! settings and files, and the transfer of data in both directions.

mod rdb;
pub mod real_redis;
pub mod redis_conf;
mod redis_shake;
pub mod redis_twin;
mod released;
mod replicaof;
mod transfer;
