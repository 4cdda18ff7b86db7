//! Parsers for `/proc` and `/etc/os-release`. All are pure functions that accept arbitrary text.

/// CPU time since boot, in clock ticks summed over all hardware threads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct CpuTicks {
    pub(super) total: u64,
    pub(super) idle: u64,
}

impl CpuTicks {
    /// Parses the first line of `/proc/stat`.
    pub(super) fn parse(stat: &str) -> Option<Self> {
        let mut fields = stat.lines().next()?.split_ascii_whitespace();
        if fields.next()? != "cpu" {
            return None;
        }
        // Columns: user nice system idle iowait irq softirq steal. The guest columns that follow are already
        // included in user and nice.
        let counters: Vec<u64> = fields.take(8).map_while(|word| word.parse().ok()).collect();
        let idle = *counters.get(3)?;
        let iowait = counters.get(4).copied().unwrap_or(0);
        Some(Self {
            total: counters.iter().fold(0, |sum, &count| sum.saturating_add(count)),
            idle: idle.saturating_add(iowait),
        })
    }

    /// Returns the CPU utilization since `earlier`, 0..=100. Returns 0 if no time has passed or the counters
    /// went backwards.
    pub(super) fn percent_since(self, earlier: Self) -> f64 {
        let total = self.total.saturating_sub(earlier.total);
        let idle = self.idle.saturating_sub(earlier.idle).min(total);
        percent(total - idle, total)
    }
}

/// Returns `part` as a percentage of `total`, or 0 if `total` is 0.
#[expect(
    clippy::cast_precision_loss,
    reason = "a percentage needs no more than 52 bits"
)]
pub(super) fn percent(part: u64, total: u64) -> f64 {
    if total == 0 {
        return 0.0;
    }
    // Rounding can push the result just above 100.
    (part as f64 * 100.0 / total as f64).min(100.0)
}

/// Memory counters from `/proc/meminfo`, in KiB. Reserved huge pages are excluded, because neither programs
/// nor guests can use them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct MemoryInfo {
    pub(super) total_kib: u64,
    pub(super) available_kib: u64,
}

impl MemoryInfo {
    pub(super) fn parse(meminfo: &str) -> Option<Self> {
        Some(Self {
            total_kib: parse_kib_field(meminfo, "MemTotal")?.saturating_sub(huge_pages_kib(meminfo)),
            // Kernels before 3.14 have no `MemAvailable`; `MemFree` is the conservative substitute.
            available_kib: parse_kib_field(meminfo, "MemAvailable")
                .or_else(|| parse_kib_field(meminfo, "MemFree"))?,
        })
    }

    /// Adds the reclaimable part of the ZFS ARC, which the kernel does not count as available. `arcstats` is
    /// the contents of `/proc/spl/kstat/zfs/arcstats`.
    pub(super) fn with_zfs_cache(self, arcstats: &str) -> Self {
        let bytes = |name: &str| {
            arcstats.lines().find_map(|line| {
                let mut fields = line.split_ascii_whitespace();
                (fields.next() == Some(name)).then(|| fields.nth(1)?.parse::<u64>().ok())?
            })
        };
        let reclaimable = bytes("size")
            .unwrap_or(0)
            .saturating_sub(bytes("c_min").unwrap_or(0));
        Self {
            available_kib: self
                .available_kib
                .saturating_add(reclaimable / 1_024)
                .min(self.total_kib),
            ..self
        }
    }
}

/// Returns the memory reserved as huge pages of any size. Kernels before 4.19 report only the default size.
fn huge_pages_kib(meminfo: &str) -> u64 {
    parse_kib_field(meminfo, "Hugetlb").unwrap_or_else(|| {
        let count = meminfo
            .lines()
            .find_map(|line| line.strip_prefix("HugePages_Total:")?.trim().parse().ok());
        let count: u64 = count.unwrap_or(0);
        count.saturating_mul(parse_kib_field(meminfo, "Hugepagesize").unwrap_or(0))
    })
}

/// Returns the value of `key` in text with lines like `Key:   123 kB`.
pub(super) fn parse_kib_field(text: &str, key: &str) -> Option<u64> {
    text.lines().find_map(|line| {
        let (name, value) = line.split_once(':')?;
        if name != key {
            return None;
        }
        value.trim().strip_suffix("kB")?.trim_end().parse().ok()
    })
}

/// Parses `/proc/uptime` into whole seconds since boot.
pub(super) fn parse_uptime_s(uptime: &str) -> Option<u32> {
    let (seconds, _) = uptime.split_ascii_whitespace().next()?.split_once('.')?;
    let seconds: u64 = seconds.parse().ok()?;
    Some(u32::try_from(seconds).unwrap_or(u32::MAX))
}

/// Properties of the first CPU in `/proc/cpuinfo`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct CpuInfo {
    /// Model name; empty if the CPU reports none.
    pub(super) model: String,
    pub(super) virtualization: Option<CpuVirtualization>,
    /// Whether this host is itself a VM.
    pub(super) is_guest: bool,
}

/// Hardware virtualization extension of a CPU.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CpuVirtualization {
    /// Intel's VT-x.
    Vmx,
    /// AMD's SVM.
    Svm,
}

impl CpuInfo {
    pub(super) fn parse(cpuinfo: &str) -> Self {
        let value = |key: &str| {
            cpuinfo.lines().find_map(|line| {
                let (name, value) = line.split_once(':')?;
                (name.trim() == key).then(|| value.trim())
            })
        };
        let flags = value("flags").unwrap_or_default();
        let has_flag = |flag: &str| flags.split_ascii_whitespace().any(|word| word == flag);
        Self {
            model: sanitize(value("model name").unwrap_or_default()),
            virtualization: match (has_flag("vmx"), has_flag("svm")) {
                (true, _) => Some(CpuVirtualization::Vmx),
                (_, true) => Some(CpuVirtualization::Svm),
                _ => None,
            },
            is_guest: has_flag("hypervisor"),
        }
    }
}

/// Returns `PRETTY_NAME` from the contents of `/etc/os-release`.
pub(super) fn parse_os_name(os_release: &str) -> Option<String> {
    let value = os_release
        .lines()
        .find_map(|line| line.trim().strip_prefix("PRETTY_NAME="))?
        .trim();
    let unquoted = [('"', '"'), ('\'', '\'')]
        .iter()
        .find_map(|&(open, close)| value.strip_prefix(open)?.strip_suffix(close))
        .unwrap_or(value);
    Some(sanitize(unquoted)).filter(|name| !name.is_empty())
}

/// Makes untrusted text safe to display: strips control characters and keeps at most 128 characters.
pub(super) fn sanitize(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(128).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn cpu_load_is_non_idle_share_between_readings() {
        let before = CpuTicks::parse("cpu  100 0 100 700 100 0 0 0 0 0\ncpu0 1 2 3\n").unwrap();
        let after = CpuTicks::parse("cpu  150 0 150 750 150 0 0 0 0 0\n").unwrap();
        assert_eq!(
            before,
            CpuTicks {
                total: 1_000,
                idle: 800
            }
        );
        assert!((after.percent_since(before) - 50.0).abs() < 1e-9);
        // No elapsed time, and counters that went backwards after a resume, both yield zero load.
        assert!(before.percent_since(before) < 1e-9);
        assert!(before.percent_since(after) < 1e-9);
    }

    #[test]
    fn guest_time_is_not_counted_twice() {
        let ticks = CpuTicks::parse("cpu 10 0 0 10 0 0 0 0 10 0").unwrap();
        assert_eq!(ticks.total, 20);
    }

    #[test]
    fn meminfo_is_parsed_by_key() {
        let memory = MemoryInfo::parse("MemAvailable:  1024 kB\nMemTotal:       4096 kB\n").unwrap();
        assert_eq!(
            memory,
            MemoryInfo {
                total_kib: 4_096,
                available_kib: 1_024
            }
        );
        assert_eq!(MemoryInfo::parse("MemTotal: 4096 MB\n"), None);
        assert_eq!(MemoryInfo::parse("MemTotal: -1 kB\nMemFree: 1 kB\n"), None);
    }

    #[test]
    fn huge_pages_are_excluded_and_zfs_arc_is_available() {
        let base =
            "MemTotal: 65536 kB\nMemAvailable: 9000 kB\nHugePages_Total:  10\nHugepagesize:  2048 kB\n";
        let older = MemoryInfo::parse(base).unwrap();
        let newer = MemoryInfo::parse(&format!("{base}Hugetlb:  20480 kB\n")).unwrap();
        assert_eq!((older.total_kib, newer.total_kib), (45_056, 45_056));
        let arc = "9 1 0x01 123 33456 7 8\nname   type data\nc_min  4    1048576\nsize   4    11534336\n";
        assert_eq!(newer.with_zfs_cache(arc).available_kib, 9_000 + 10_240);
        assert_eq!(newer.with_zfs_cache(""), newer);
        assert_eq!(
            newer.with_zfs_cache("size 4 99999999999999").available_kib,
            45_056
        );
    }

    #[test]
    fn cpu_flags_match_whole_words() {
        let cpu = CpuInfo::parse("model name\t: EPYC\nflags\t\t: fpu svm_lock npt hypervisor\n");
        assert_eq!((cpu.virtualization, cpu.is_guest), (None, true));
        assert_eq!(
            CpuInfo::parse("flags : fpu svm npt").virtualization,
            Some(CpuVirtualization::Svm)
        );
        assert_eq!(
            CpuInfo::parse("flags : vmx").virtualization,
            Some(CpuVirtualization::Vmx)
        );
    }

    #[test]
    fn os_name_is_unquoted_and_sanitized() {
        assert_eq!(
            parse_os_name("NAME=x\nPRETTY_NAME=\"Debian GNU/Linux 12 (bookworm)\"\n").as_deref(),
            Some("Debian GNU/Linux 12 (bookworm)")
        );
        assert_eq!(parse_os_name("PRETTY_NAME='Arch'").as_deref(), Some("Arch"));
        assert_eq!(
            parse_os_name("PRETTY_NAME=\"a\u{1b}[2Jb\"").as_deref(),
            Some("a[2Jb")
        );
        assert_eq!(parse_os_name("PRETTY_NAME=\"\""), None);
    }

    #[test]
    fn uptime_is_truncated_to_seconds() {
        assert_eq!(parse_uptime_s("12345.67 999.0\n"), Some(12_345));
    }

    proptest! {
        #[test]
        fn parsers_never_panic(text in "\\PC*|[a-z0-9 :().\n]*") {
            let _ = CpuTicks::parse(&text);
            let _ = CpuTicks::parse(&format!("cpu {text}"));
            let _ = MemoryInfo::parse(&text).map(|memory| memory.with_zfs_cache(&text));
            let _ = crate::sys::process_stat::ProcessStat::parse(&text);
            let _ = parse_uptime_s(&text);
            let _ = CpuInfo::parse(&text);
            let _ = parse_os_name(&text);
        }

        #[test]
        fn load_stays_a_percentage(
            a in any::<(u64, u64)>(),
            b in any::<(u64, u64)>(),
        ) {
            let ticks = |(total, idle)| CpuTicks { total, idle };
            let load = ticks(a).percent_since(ticks(b));
            prop_assert!((0.0..=100.0).contains(&load), "{load}");
        }
    }
}
