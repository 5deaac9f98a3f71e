//! The machine: its memory, its processor and its kernel.

use sysinfo::{CpuRefreshKind, MemoryRefreshKind, System};

/// The machine's memory. There are no control groups.
pub fn memory_bytes() -> Option<u64> {
    let mut system = System::new().ok()?;
    system.refresh_memory_specifics(MemoryRefreshKind::nothing().with_ram());
    Some(system.total_memory()).filter(|bytes| *bytes > 0)
}

/// The model of the first core.
pub fn processor() -> Option<String> {
    let mut system = System::new().ok()?;
    system.refresh_cpu_list(CpuRefreshKind::nothing());
    system.cpus().first().map(|core| core.brand().trim().into())
}

/// On macOS this is `Darwin`.
pub fn kernel_name() -> String {
    System::name().unwrap_or_default()
}

/// The release of the kernel.
pub fn kernel_release() -> String {
    System::kernel_version().unwrap_or_default()
}
