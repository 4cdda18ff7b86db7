//! Inspects other processes through `/proc`.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// CPU time, start time and liveness of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProcessStat {
    /// User plus system time, in clock ticks.
    pub cpu_ticks: u64,
    /// Start time in clock ticks since boot. Distinguishes processes that reuse a PID.
    pub start_ticks: u64,
    /// False for a zombie or dead process.
    pub alive: bool,
}

impl ProcessStat {
    /// Parses the file's contents. Returns `None` if they are malformed.
    pub fn parse(stat: &str) -> Option<Self> {
        // The command name is in parentheses and may itself contain any character, including `)`.
        let (_, rest) = stat.rsplit_once(')')?;
        let fields: Vec<&str> = rest.split_ascii_whitespace().collect();
        // `fields` starts at field 3 (state), so field N of proc(5) has index N - 3.
        let number = |field: usize| fields.get(field - 3)?.parse::<u64>().ok();
        Some(Self {
            cpu_ticks: number(14)?.saturating_add(number(15)?),
            start_ticks: number(22)?,
            alive: !matches!(*fields.first()?, "Z" | "X" | "x"),
        })
    }
}

/// Returns a process's start time in clock ticks since boot, or `None` if it does not exist. PID and start
/// time together identify a process uniquely.
pub fn process_start_ticks(pid: u32) -> Option<u64> {
    let text = std::fs::read(format!("/proc/{pid}/stat")).ok()?;
    ProcessStat::parse(&String::from_utf8_lossy(&text)).map(|stat| stat.start_ticks)
}

/// Returns whether the process has the file open, or `None` if that cannot be determined.
pub fn has_file_open(pid: u32, path: &Path) -> Option<bool> {
    let identity = |path: &Path| {
        let metadata = std::fs::metadata(path).ok()?;
        Some((metadata.dev(), metadata.ino()))
    };
    let expected = identity(path)?;
    let mut open_files = std::fs::read_dir(format!("/proc/{pid}/fd")).ok()?.flatten();
    Some(open_files.any(|file| identity(&file.path()) == Some(expected)))
}

/// Names another process that has one of these files open, as `NAME (process PID)`. Blocks.
pub fn find_user_of(paths: &[std::path::PathBuf]) -> Option<String> {
    let is_user = |process: &std::fs::DirEntry| {
        let mut descriptors = std::fs::read_dir(process.path().join("fd"))
            .into_iter()
            .flatten()
            .flatten();
        descriptors.any(|descriptor| {
            std::fs::read_link(descriptor.path()).is_ok_and(|target| paths.contains(&target))
        })
    };

    for process in std::fs::read_dir("/proc").ok()?.flatten() {
        let pid = process
            .file_name()
            .to_str()
            .and_then(|name| name.parse::<u32>().ok());
        if let Some(pid) = pid.filter(|pid| *pid != std::process::id() && is_user(&process)) {
            let name = std::fs::read_to_string(process.path().join("comm")).unwrap_or_default();
            return Some(format!("{} (process {pid})", name.trim().escape_debug()));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_command_name_with_parentheses() {
        let stat = "42 (a) R 1 (b)) S 1 42 42 0 -1 0 0 0 0 0 7 5 0 0 20 0 1 0 99 0 0";
        assert_eq!(
            ProcessStat::parse(stat),
            Some(ProcessStat {
                cpu_ticks: 12,
                start_ticks: 99,
                alive: true
            })
        );
        let dead = stat.replace(")) S", ")) Z");
        assert!(!ProcessStat::parse(&dead).unwrap().alive);
    }
}
