//! Host probe: parses the `name=value` lines that a read-only script prints on a host before the agent is
//! installed.

use std::collections::{BTreeSet, HashMap};

use api_types::{Mib, Timestamp};
use packages::{LibcVersion, Platform};

use crate::types::{HostProbe, OtherRuntime};

/// The probe script. Its arguments are file paths; it reports those that do not exist.
pub const PROBE_SCRIPT: &str = include_str!("probe.sh");

/// Clock skew up to this many seconds is ignored, because the probe itself takes time.
const CLOCK_SKEW_TOLERANCE_S: i64 = 5;
/// Maximum number of addresses to display.
const ADDRESSES_MAX: usize = 8;
/// Maximum length of a text value accepted from the host.
const TEXT_CHARS_MAX: usize = 200;

/// Returns the command that runs [`PROBE_SCRIPT`] from its standard input, whichever shell the login has.
pub fn probe_command() -> String {
    // The host's platform is not known yet, so the probe looks for the files of each.
    let dependencies = Platform::ALL.into_iter().flat_map(Platform::dependencies);
    let required_files: BTreeSet<&str> = dependencies.map(|dependency| dependency.file).collect();

    let required_files = Vec::from_iter(required_files).join(" ");
    format!("exec sh -c 'eval \"$(cat)\"' look {required_files}")
}

/// Everything that the probe reported.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub struct ProbeFacts {
    /// The part that is shown to the user.
    pub summary: HostProbe,
    /// Kernel name, such as `Linux`.
    pub(crate) system: String,
    /// CPU architecture, such as `x86_64`.
    pub(crate) arch: String,
    /// Name of the login user.
    pub user: String,
    pub(crate) is_root: bool,
    /// `None` if `sudo` is not installed.
    pub(crate) sudo_needs_password: Option<bool>,
    /// `None` if the C library is not glibc.
    pub(crate) libc: Option<LibcVersion>,
    /// Whether systemd is the init system.
    pub(crate) has_systemd: bool,
    /// Whether the host uses Debian packages.
    pub(crate) is_debian: bool,
    /// Whether the host installs packages with dnf.
    pub(crate) uses_dnf: bool,
    /// Free space in the user's home directory.
    pub(crate) home_free_mib: Mib,
    /// Whether the agent's systemd unit is installed.
    pub(crate) has_unit: bool,
    /// Whether the login user has a per-user agent installed.
    pub(crate) has_user_agent: bool,
    /// Whether the system-wide agent's socket exists.
    pub(crate) has_system_socket: bool,
    /// Packages that are needed to run guests and are not installed, by the names of the host's distribution.
    pub(crate) missing_packages: Vec<String>,
}

impl ProbeFacts {
    /// Parses the script's output; `now` is this computer's time. Returns `None` if the output is incomplete.
    pub fn parse<'a>(lines: impl IntoIterator<Item = &'a str>, now: Timestamp) -> Option<Self> {
        let mut facts: HashMap<&str, Vec<&str>> = HashMap::new();
        for (name, value) in lines.into_iter().filter_map(|line| line.split_once('=')) {
            facts.entry(name).or_default().push(value.trim());
        }
        facts.get("end")?;
        let values = |name: &str| facts.get(name).map(Vec::as_slice).unwrap_or_default();
        let first = |name: &str| values(name).first().copied().unwrap_or_default();
        let number = |name: &str| first(name).parse::<u64>().unwrap_or_default();
        let seconds = first("now").parse::<i64>().ok();
        let ahead = seconds.map_or(0, |host_time| host_time.saturating_sub(now.unix_ms() / 1000));
        let guests = values("guest")
            .iter()
            .filter_map(|memory| guest_memory_mib(memory));
        let dependency_for = |file: &&str| {
            Platform::from_machine(first("arch"))?
                .dependencies()
                .find(|dependency| dependency.file == *file)
        };
        let is_debian = first("debian") == "yes";
        let uses_dnf = !is_debian && first("dnf") == "yes";

        Some(Self {
            summary: HostProbe {
                os: sanitize(first("os")),
                threads: u32::try_from(number("threads")).unwrap_or(u32::MAX),
                memory_mib: kib_to_mib(number("memory")),
                disk_free_mib: kib_to_mib(number("disk")),
                hardware_virtualization: first("virtualization") == "yes",
                clock_ahead_s: i32::try_from(ahead)
                    .unwrap_or(i32::MAX)
                    .saturating_mul(i32::from(ahead.abs() > CLOCK_SKEW_TOLERANCE_S)),
                addresses: values("address")
                    .iter()
                    .take(ADDRESSES_MAX)
                    .map(|address| sanitize(address))
                    .collect(),
                other_runtimes: values("neighbour")
                    .iter()
                    .filter_map(|name| parse_runtime(name))
                    .collect(),
                other_guests_memory_mib: Mib(guests.fold(0, u32::saturating_add)),
                agent_version: values("agent").first().map(|output| parse_version(output)),
            },
            system: sanitize(first("system")),
            arch: sanitize(first("arch")),
            user: first("user").to_owned(),
            is_root: first("uid") == "0",
            sudo_needs_password: values("sudo").first().map(|mode| *mode != "free"),
            libc: first("libc")
                .strip_prefix("glibc ")
                .and_then(|version| version.parse().ok()),
            has_systemd: first("systemd") == "yes",
            is_debian,
            uses_dnf,
            home_free_mib: kib_to_mib(number("home_disk")),
            has_unit: first("unit") == "yes",
            has_user_agent: first("own_agent") == "yes",
            has_system_socket: !values("socket").is_empty(),
            missing_packages: values("missing")
                .iter()
                .filter_map(dependency_for)
                .filter_map(|dependency| {
                    if uses_dnf {
                        dependency.rpm_package
                    } else {
                        Some(dependency.package)
                    }
                })
                .map(str::to_owned)
                .collect(),
        })
    }
}

fn kib_to_mib(kib: u64) -> Mib {
    Mib(u32::try_from(kib / 1024).unwrap_or(u32::MAX))
}

/// Removes control characters from text that the host sent, and truncates it for display.
fn sanitize(text: &str) -> String {
    let printable = text.chars().filter(|character| !character.is_control());
    printable.take(TEXT_CHARS_MAX).collect()
}

/// Extracts `0.1.0` from `host-runner 0.1.0`.
fn parse_version(output: &str) -> String {
    sanitize(output.rsplit(' ').next().unwrap_or_default())
}

fn parse_runtime(name: &str) -> Option<OtherRuntime> {
    Some(match name {
        "proxmox" => OtherRuntime::Proxmox,
        "libvirt" => OtherRuntime::Libvirt,
        "incus" => OtherRuntime::Incus,
        "lxd" => OtherRuntime::Lxd,
        "xen" => OtherRuntime::Xen,
        "virtualbox" => OtherRuntime::Virtualbox,
        "docker" => OtherRuntime::Docker,
        _ => return None,
    })
}

/// Parses the argument of QEMU's `-m` option, such as `4096`, `4G` or `size=4194304k,slots=16`. Source:
/// qemu(1).
fn guest_memory_mib(argument: &str) -> Option<u32> {
    let size = argument.split(',').next()?;
    let size = size.strip_prefix("size=").unwrap_or(size);
    let digits = size.trim_end_matches(|letter: char| letter.is_ascii_alphabetic());
    let number: u64 = digits.parse().ok()?;
    let mib = match size.get(digits.len()..)?.to_ascii_lowercase().as_str() {
        "" | "m" => number,
        "b" => number >> 20,
        "k" => number >> 10,
        "g" => number.checked_mul(1 << 10)?,
        "t" => number.checked_mul(1 << 20)?,
        _ => return None,
    };
    u32::try_from(mib).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(lines: &[&str]) -> Option<ProbeFacts> {
        ProbeFacts::parse(
            lines.iter().copied(),
            Timestamp::from_unix_ms(1_000_000_000).expect("valid timestamp"),
        )
    }

    #[test]
    fn truncated_output_is_rejected() {
        assert_eq!(parse(&["system=Linux", "arch=x86_64"]), None);
    }

    #[test]
    fn login_banner_is_ignored() {
        let facts = parse(&[
            "Welcome to atlas!",
            "system=Linux",
            "os=Debian GNU/Linux 12",
            "end=yes",
        ])
        .expect("complete output");
        assert_eq!(
            (facts.system.as_str(), facts.summary.os.as_str()),
            ("Linux", "Debian GNU/Linux 12")
        );
    }

    #[test]
    fn small_clock_skew_is_ignored() {
        for (host_time, ahead) in [("1000002", 0), ("1000100", 100), ("999000", -1000), ("", 0)] {
            let now = format!("now={host_time}");
            assert_eq!(
                parse(&[&now, "end=yes"])
                    .expect("complete output")
                    .summary
                    .clock_ahead_s,
                ahead,
                "{host_time}"
            );
        }
    }

    #[test]
    fn parses_qemu_memory_of_other_guests() {
        for (argument, mib) in [
            ("4096", Some(4096)),
            ("4G", Some(4096)),
            ("size=4194304k", Some(4096)),
            ("2048M,slots=16,maxmem=8G", Some(2048)),
            ("size=1073741824b", Some(1024)),
            ("nonsense", None),
            ("99999999999999999999", None),
            ("99999999999999T", None),
        ] {
            assert_eq!(guest_memory_mib(argument), mib, "{argument}");
        }
        let facts = parse(&[
            "guest=1024",
            "guest=2G",
            "neighbour=libvirt",
            "neighbour=somebody",
            "end=yes",
        ])
        .expect("complete output");
        assert_eq!(facts.summary.other_guests_memory_mib, Mib(3072));
        assert_eq!(facts.summary.other_runtimes, [OtherRuntime::Libvirt]);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn probes_local_host_and_maps_missing_files_to_packages() {
        let output = std::process::Command::new("sh")
            .args(["-c", PROBE_SCRIPT, "look", "/usr/bin/passt.missing", "/"])
            .output()
            .expect("sh runs");
        let stdout = String::from_utf8_lossy(&output.stdout);
        let now = Timestamp(std::time::SystemTime::now().try_into().expect("valid time"));
        let facts = ProbeFacts::parse(stdout.lines(), now).expect("complete output");
        assert_eq!(facts.system, "Linux");
        assert!(
            facts.summary.threads > 0 && facts.summary.memory_mib > Mib(100),
            "{facts:?}"
        );
        assert!(
            facts.summary.disk_free_mib > Mib(0) && facts.libc.is_some(),
            "{facts:?}"
        );
        assert_eq!(facts.summary.clock_ahead_s, 0);
        assert_eq!(
            facts.missing_packages, [""; 0],
            "files that belong to no known package are ignored"
        );
        assert_eq!(
            parse(&["arch=x86_64", "missing=/usr/bin/passt", "end=yes"])
                .expect("complete output")
                .missing_packages,
            ["passt"]
        );
    }
}
