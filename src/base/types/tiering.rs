//! What a node's store and its replica both know of tiering.

/// Whether a node moves values from its memory to its disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TieringMode {
    /// All values are resident, or on their way back.
    #[default]
    Off,
    /// The coldest values leave when memory is short (`--maxdisk`).
    On,
    /// For tests: each value leaves as soon as it can, and no read brings it back.
    Always,
}

/// The data of a node with `--maxdisk`, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TierMemory {
    /// `--maxdisk`: the bound on the size of all data, resident or not.
    pub disk_max: u64,
    /// The memory that the data takes now.
    pub resident: u64,
    /// The part of it that cannot leave: keys, stubs, short values and indexed documents.
    pub fixed: u64,
    /// The memory that writes may still take before they must wait for a snapshot.
    pub write_headroom: u64,
    /// The cold values of slots that are still arriving. Each snapshot copies all of them.
    pub arriving: u64,
}

impl TierMemory {
    /// The part of `maxmemory` for the values that are written while a snapshot runs.
    pub fn write_buffer(memory_max: u64) -> u64 {
        memory_max / 8
    }
}
