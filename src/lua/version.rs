//! The version of Redis that scripts see. It is a setting of the process, so a run pays nothing.

use std::sync::atomic::{AtomicU32, Ordering};

/// `redis.REDIS_VERSION_NUM`: one byte for each part.
static VERSION: AtomicU32 = AtomicU32::new(0x07_04_00);

/// Sets major, minor and patch for all engines that have not run a script yet.
pub fn set_redis_version([major, minor, patch]: [u8; 3]) {
    VERSION.store(u32::from_be_bytes([0, major, minor, patch]), Ordering::Relaxed);
}

/// `redis.REDIS_VERSION_NUM`
pub(super) fn redis_version_number() -> u32 {
    VERSION.load(Ordering::Relaxed)
}

/// `redis.REDIS_VERSION`
pub fn redis_version() -> String {
    let [_, major, minor, patch] = redis_version_number().to_be_bytes();
    format!("{major}.{minor}.{patch}")
}
