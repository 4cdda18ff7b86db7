//! Samples the CPU, memory and disk usage of the host and of guest processes.

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use api::{InstanceUsage, Mib, Timestamp};

use super::HostError;
use super::error::read_text;
use super::proc::{CpuTicks, MemoryInfo, parse_kib_field, parse_uptime_s};
use crate::hypervisor::cgroups::CgroupManager;
use crate::sys::fs::{FileError, file_error};
use crate::sys::process_stat::ProcessStat;

/// Resource usage of the host at one point in time. Combined with the allocations in the instance database,
/// it becomes an [`api::HostUsage`].
#[derive(Debug, Clone, PartialEq)]
pub struct HostSample {
    pub sampled_at: Timestamp,
    /// Utilization of all hardware threads since the previous sample (or since boot), 0..=100.
    pub cpu_percent: f64,
    /// Memory in use on the whole host, capped at the guests' cgroup limit.
    pub memory_used: Mib,
    /// Size of the file system that holds the state directory.
    pub disk_total: Mib,
    /// Space on that file system that is available to unprivileged users.
    pub disk_available: Mib,
    pub uptime_s: u32,
}

/// Samples the host's resource usage.
#[derive(Debug)]
pub struct UsageSampler {
    state_dir: PathBuf,
    /// Combined memory limit of all guests, if a cgroup imposes one.
    memory_limit: Option<Mib>,
    previous: CpuTicks,
}

impl UsageSampler {
    /// Creates a sampler that reports disk usage for the file system of `state_dir`.
    pub fn new(state_dir: &Path) -> Self {
        Self {
            state_dir: state_dir.to_owned(),
            memory_limit: CgroupManager::detect().memory_ceiling(),
            previous: CpuTicks::default(),
        }
    }

    /// Takes a sample. Does only a few small reads of `/proc`, so it can be called from an async task.
    pub fn sample(&mut self) -> Result<HostSample, HostError> {
        let ticks = read_and_parse("/proc/stat", "CPU counters", CpuTicks::parse)?;
        let memory = read_memory_info()?;
        let uptime_s = read_and_parse("/proc/uptime", "seconds", parse_uptime_s)?;
        let disk = fs_usage(&self.state_dir)?;
        let cpu_percent = ticks.percent_since(self.previous);
        self.previous = ticks;
        let used = memory.total_kib.saturating_sub(memory.available_kib);
        let used = Mib::ceil_from_bytes(used.saturating_mul(1_024));
        Ok(HostSample {
            sampled_at: Timestamp(jiff::Timestamp::now()),
            cpu_percent,
            memory_used: self
                .memory_limit
                .map_or(used, |memory_limit| used.min(memory_limit)),
            disk_total: disk.total,
            disk_available: disk.available,
            uptime_s,
        })
    }

    /// Returns the busy time of all hardware threads from boot until the last sample.
    pub fn cpu_time(&self) -> Duration {
        ticks_to_duration(self.previous.total.saturating_sub(self.previous.idle))
    }
}

/// Total and free space of a file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FsUsage {
    pub total: Mib,
    pub available: Mib,
}

/// Measures the file system that holds `dir`.
pub fn fs_usage(dir: &Path) -> Result<FsUsage, HostError> {
    let stat =
        rustix::fs::statvfs(dir).map_err(|err| file_error("measure the free space of", dir)(err.into()))?;
    let size = |blocks: u64| Mib::floor_from_bytes(blocks.saturating_mul(stat.f_frsize));
    Ok(FsUsage {
        total: size(stat.f_blocks),
        available: size(stat.f_bavail),
    })
}

/// Returns the memory that a new process can use without swapping, or `None` if the kernel does not tell.
pub fn available_memory() -> Option<Mib> {
    let memory = read_memory_info().ok()?;
    Some(Mib::floor_from_bytes(memory.available_kib.saturating_mul(1_024)))
}

pub(super) fn read_memory_info() -> Result<MemoryInfo, HostError> {
    let memory = read_and_parse("/proc/meminfo", "memory counters", MemoryInfo::parse)?;
    let arcstats = read_text(Path::new("/proc/spl/kstat/zfs/arcstats"));
    Ok(arcstats.map_or(memory, |text| memory.with_zfs_cache(&text)))
}

fn read_and_parse<T>(
    path: &str,
    expected: &'static str,
    parse: impl FnOnce(&str) -> Option<T>,
) -> Result<T, HostError> {
    let path = Path::new(path);
    let text = read_text(path)?;
    parse(&text).ok_or_else(|| HostError::Malformed {
        path: path.to_owned(),
        expected,
    })
}

/// Samples the resource usage of one guest's process.
#[derive(Debug)]
pub struct ProcessSampler {
    pid: u32,
    previous: Option<(Instant, ProcessStat)>,
}

impl ProcessSampler {
    pub fn new(pid: u32) -> Self {
        Self { pid, previous: None }
    }

    /// Takes a sample, or returns `None` if the process has exited or its PID was reused. The first sample
    /// reports 0% CPU.
    pub fn sample(&mut self) -> Result<Option<InstanceUsage>, HostError> {
        let stat_path = PathBuf::from(format!("/proc/{}/stat", self.pid));
        let Some(text) = none_if_exited(read_text(&stat_path))? else {
            return Ok(None);
        };
        let stat = ProcessStat::parse(&text).ok_or(HostError::Malformed {
            path: stat_path,
            expected: "process statistics",
        })?;
        let now = Instant::now();
        let is_pid_reused = self
            .previous
            .is_some_and(|(_, previous)| previous.start_ticks != stat.start_ticks);
        if !stat.alive || is_pid_reused {
            return Ok(None);
        }
        let cpu_percent = self
            .previous
            .map_or(0.0, |previous| cpu_percent(previous, (now, stat)));
        self.previous = Some((now, stat));
        let Some(memory_mib) = resident_memory(self.pid)? else {
            return Ok(None);
        };
        Ok(Some(InstanceUsage {
            cpu_percent,
            memory_mib,
            guest_memory_mib: None,
            loan: None,
        }))
    }

    /// Returns the CPU time that the process had used at the last sample.
    pub fn cpu_time(&self) -> Duration {
        ticks_to_duration(self.previous.map_or(0, |(_, stat)| stat.cpu_ticks))
    }
}

fn ticks_to_duration(ticks: u64) -> Duration {
    Duration::from_millis(ticks.saturating_mul(1_000) / rustix::param::clock_ticks_per_second().max(1))
}

/// Returns the CPU usage between two samples, where 100 is one fully busy thread.
#[expect(
    clippy::cast_precision_loss,
    reason = "a percentage needs no more than 52 bits"
)]
fn cpu_percent(previous: (Instant, ProcessStat), now: (Instant, ProcessStat)) -> f64 {
    let seconds = now.0.duration_since(previous.0).as_secs_f64();
    if seconds <= 0.0 {
        return 0.0;
    }
    let ticks = now.1.cpu_ticks.saturating_sub(previous.1.cpu_ticks);
    let per_second = rustix::param::clock_ticks_per_second().max(1);
    ticks as f64 / per_second as f64 * 100.0 / seconds
}

/// Returns the resident memory of a process that no file backs, or `None` if it has exited.
///
/// Uses the kernel's RSS counters. `smaps_rollup` is exact but walks every page, at 33 ms per GiB.
/// File-backed pages are excluded, because guests restored from the same snapshot share them.
fn resident_memory(pid: u32) -> Result<Option<Mib>, HostError> {
    let path = PathBuf::from(format!("/proc/{pid}/status"));
    let Some(status) = none_if_exited(read_text(&path))? else {
        return Ok(None);
    };
    // An exiting process no longer has memory counters.
    Ok(non_file_rss_kib(&status).map(|kib| Mib::ceil_from_bytes(kib.saturating_mul(1_024))))
}

/// Sums the anonymous, shared-memory and huge pages in `/proc/PID/status`. Source: proc(5).
fn non_file_rss_kib(status: &str) -> Option<u64> {
    let others = ["RssShmem", "HugetlbPages"].map(|key| parse_kib_field(status, key).unwrap_or(0));
    Some(parse_kib_field(status, "RssAnon")?.saturating_add(others.iter().sum()))
}

/// Maps the errors of an exited process to `None`: `ENOENT`, or `ESRCH` if it exits during the read.
fn none_if_exited(result: Result<String, HostError>) -> Result<Option<String>, HostError> {
    match result {
        Ok(text) => Ok(Some(text)),
        Err(HostError::File(FileError { err, .. }))
            if err.kind() == io::ErrorKind::NotFound
                || err.raw_os_error() == Some(rustix::io::Errno::SRCH.raw_os_error()) =>
        {
            Ok(None)
        }
        Err(err) => Err(err),
    }
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn host_sample_has_plausible_values() {
        let mut sampler = UsageSampler::new(Path::new("/"));
        for _ in 0..2 {
            let sample = sampler.sample().unwrap();
            assert!((0.0..=100.0).contains(&sample.cpu_percent));
            assert!(sample.memory_used > Mib::ZERO && sample.disk_total >= sample.disk_available);
            assert!(sample.uptime_s > 0);
        }
    }

    #[test]
    fn missing_state_dir_is_named_in_error() {
        let err = UsageSampler::new(Path::new("/no/such/folder"))
            .sample()
            .unwrap_err();
        assert!(err.to_string().contains("/no/such/folder"), "{err}");
    }

    #[test]
    fn exited_process_yields_no_sample() {
        let mut child = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        let mut sampler = ProcessSampler::new(child.id());
        let usage = sampler.sample().unwrap().unwrap();
        assert!(usage.memory_mib > Mib::ZERO);
        child.kill().unwrap();
        // Until this wait the process is a zombie, which also counts as exited.
        child.wait().unwrap();
        assert_eq!(sampler.sample().unwrap(), None);
    }

    #[test]
    fn guest_memory_excludes_file_backed_pages() {
        let status = "Name:\tqemu\nVmRSS:\t  900 kB\nRssAnon:\t  500 kB\nRssFile:\t  300 kB\nRssShmem:\t  100 kB\nHugetlbPages:\t 2048 kB\n";
        assert_eq!(non_file_rss_kib(status), Some(2_648));
        assert_eq!(non_file_rss_kib("Name:\tzombie\n"), None);
    }

    #[test]
    fn cpu_percent_is_relative_to_one_thread() {
        let stat = |ticks| ProcessStat {
            cpu_ticks: ticks,
            start_ticks: 1,
            alive: true,
        };
        let start = Instant::now();
        let end = start + std::time::Duration::from_secs(2);
        let per_second = rustix::param::clock_ticks_per_second();
        let percent = cpu_percent((start, stat(0)), (end, stat(per_second)));
        assert!((percent - 50.0).abs() < 1e-6, "{percent}");
        assert!(cpu_percent((end, stat(9)), (end, stat(9))) < 1e-9);
    }
}
