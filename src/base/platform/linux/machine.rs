//! The machine: its memory, its processor and its kernel.

use std::cell::Cell;
use std::fs::read_to_string;
use std::io;
use std::path::Path;

use rustix::io::Errno;

/// The machine's memory in bytes, or less if a control group of this process has a limit. `None`
/// if it is unknown now.
pub fn memory_bytes() -> Option<u64> {
    memory_bytes_in(|path| read_to_string(path))
}

fn memory_bytes_in(read_file: impl Fn(&Path) -> io::Result<String>) -> Option<u64> {
    let has_failed = Cell::new(false);
    let read = |path: &Path| {
        let text = read_file(path);
        // A file that cannot be opened for now may hold the lowest limit.
        let errno = text.as_ref().err().and_then(Errno::from_io_error);
        if matches!(errno, Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM)) {
            has_failed.set(true);
        }
        text.ok()
    };
    let meminfo = read(Path::new("/proc/meminfo")).unwrap_or_default();
    let groups = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    let limits = [machine_bytes(&meminfo), group_bytes(&groups, read)];
    limits.into_iter().flatten().min().filter(|_| !has_failed.get())
}

/// The model of the processor.
pub fn processor() -> Option<String> {
    let info = read_to_string("/proc/cpuinfo").ok()?;
    let model = info.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    model.map(|(_, model)| model.trim().into())
}

/// The name of the kernel.
pub fn kernel_name() -> String {
    "Linux".into()
}

/// The release of the kernel. Empty if it is unknown.
pub fn kernel_release() -> String {
    read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default().trim().into()
}

/// The machine's memory, from the text of `/proc/meminfo`.
fn machine_bytes(meminfo: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kib << 10)
}

/// The lowest memory limit of the process's control groups. `groups` is the text of
/// `/proc/self/cgroup`: version 2 has one line, `0::/path`, version 1 has a line for each
/// controller.
fn group_bytes(groups: &str, read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let mut least = None;
    for line in groups.lines() {
        let mut fields = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(path)) = (fields.next(), fields.next()) else { continue };
        // Each limit is a file, and the beginning of the line that has the number.
        let (root, files): (_, &[(&str, &str)]) = if controllers.is_empty() {
            // Above `memory.high` the kernel throttles the process, which then misses heartbeats.
            ("/sys/fs/cgroup", &[("memory.max", ""), ("memory.high", "")])
        } else if controllers.split(',').any(|controller| controller == "memory") {
            // A container sees no parent of its group. Only `memory.stat` has their limits
            // (Documentation/admin-guide/cgroup-v1/memory.rst, section 5.2).
            let inherited = ("memory.stat", "hierarchical_memory_limit ");
            ("/sys/fs/cgroup/memory", &[("memory.limit_in_bytes", ""), inherited])
        } else {
            continue;
        };
        // The limits of all parent groups hold too. In a container, the path may name a group that
        // only the host sees; then the root has the container's limit.
        let group = Path::new(root).join(path.trim_start_matches('/'));
        for place in group.ancestors().take_while(|place| place.starts_with(root)) {
            let limits = files.iter().filter_map(|(file, label)| {
                let text = read(&place.join(file))?;
                // The limit is "max" or a number.
                text.lines().find_map(|line| line.strip_prefix(label))?.trim().parse::<u64>().ok()
            });
            least = limits.chain(least).min();
        }
    }
    least
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn the_machines_memory_is_read_from_meminfo() {
        let text = "MemTotal:       24689508 kB\nMemFree:        20000000 kB\n";
        assert_eq!(machine_bytes(text), Some(24_689_508 << 10));
        assert_eq!(machine_bytes("MemFree: 1 kB"), None);
    }

    #[test]
    fn the_least_limit_of_all_groups_around_the_process_holds() {
        let files = |path: &Path| match path.to_str()? {
            "/sys/fs/cgroup/a/b/memory.max" => Some("max\n".to_string()),
            "/sys/fs/cgroup/a/memory.max" => Some(format!("{}\n", 300 * MIB)),
            "/sys/fs/cgroup/memory/docker/x/memory.limit_in_bytes" => None,
            "/sys/fs/cgroup/memory/memory.limit_in_bytes" => Some(format!("{}\n", 200 * MIB)),
            _ => None,
        };
        assert_eq!(group_bytes("0::/a/b\n", files), Some(300 * MIB));
        assert_eq!(group_bytes("0::/\n", files), None);
        assert_eq!(group_bytes("3:cpu,memory:/docker/x\n2:pids:/y\n", files), Some(200 * MIB));
        assert_eq!(group_bytes("", files), None);
    }

    #[test]
    fn version_1_has_the_limit_of_a_hidden_parent_only_in_its_statistics() {
        let files = |path: &Path| match path.to_str()? {
            "/sys/fs/cgroup/memory/memory.limit_in_bytes" => Some("9223372036854771712\n".into()),
            "/sys/fs/cgroup/memory/memory.stat" => Some(format!(
                "cache 4096\nhierarchical_memory_limit {}\nhierarchical_memsw_limit 1\n",
                512 * MIB
            )),
            _ => None,
        };
        assert_eq!(group_bytes("4:memory:/pods/a/b\n", files), Some(512 * MIB));
    }

    #[test]
    fn a_limit_is_read_anew_and_is_unknown_without_a_descriptor() {
        let limit = Cell::new(Ok(300 * MIB));
        let files = |path: &Path| match path.to_str().unwrap() {
            "/proc/meminfo" => Ok("MemTotal: 24689508 kB\n".to_string()),
            "/proc/self/cgroup" => Ok("0::/\n".to_string()),
            "/sys/fs/cgroup/memory.max" => Ok(limit.get()?.to_string()),
            _ => Err(io::Error::from(Errno::NOENT)),
        };
        assert_eq!(memory_bytes_in(files), Some(300 * MIB));
        limit.set(Ok(200 * MIB));
        assert_eq!(memory_bytes_in(files), Some(200 * MIB));
        limit.set(Err(Errno::MFILE));
        assert_eq!(memory_bytes_in(files), None);
    }

    #[test]
    fn the_threshold_of_throttling_is_a_limit_too() {
        for (max, high, limit) in [("max", "100", 100), ("300", "100", 100), ("50", "max", 50)] {
            let files = |path: &Path| match path.to_str()? {
                "/sys/fs/cgroup/a/b/memory.max" => Some(format!("{max}\n")),
                "/sys/fs/cgroup/a/memory.high" => Some(format!("{high}\n")),
                _ => None,
            };
            assert_eq!(group_bytes("0::/a/b\n", files), Some(limit), "{max} {high}");
        }
    }
}
