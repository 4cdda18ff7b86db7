//! Chooses how to install the agent on a host, as a pure function of the probe results.

use packages::{INSTALL_DIR, LibcVersion, Platform, is_needed_by_witness, is_older};

use crate::probe::ProbeFacts;
use crate::types::{InstallMethod, InstallPlan, InstallPrivileges};

/// Disk space needed for the agent and a first instance.
const DISK_MIN_MIB: u32 = 300;

/// The reason why the agent cannot be installed on a host.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnsupportedHost {
    /// The host does not run Linux.
    #[error("the host runs {system}; instances require Linux")]
    System { system: String },
    /// The CPU architecture is not supported.
    #[error("the host's CPU architecture is {arch}; the agent requires a 64-bit system on x86-64 or ARM")]
    Arch { arch: String },
    /// The C library is too old or is not glibc.
    #[error("the host's C library is {found}; the agent requires glibc {needed} or newer")]
    Libc { found: String, needed: String },
    /// The user has no access to the system-wide agent and lacks the privileges to grant it.
    #[error(
        "host-runner is running on the host, but {user} has no permission to use it; ask an administrator to add the user to its group (`usermod -aG millpond {user}`)"
    )]
    AccessDenied { user: String },
    /// There is not enough free disk space.
    #[error("not enough disk space on the host: needs {needed_mib} MiB, {free_mib} MiB free")]
    Disk { free_mib: u32, needed_mib: u32 },
}

impl UnsupportedHost {
    /// Returns a stable code for the reason, which the UI uses to select a message.
    pub fn code(&self) -> &'static str {
        match self {
            Self::System { .. } => "system",
            Self::Arch { .. } => "arch",
            Self::Libc { .. } => "libc",
            Self::AccessDenied { .. } => "not_admitted",
            Self::Disk { .. } => "disk",
        }
    }
}

/// Returns the possible installations, best first. `version` is the version of the bundled agent, and `libc`
/// is the oldest glibc that it supports.
pub fn install_plans(
    facts: &ProbeFacts,
    version: &str,
    libc: LibcVersion,
) -> Result<Vec<InstallPlan>, UnsupportedHost> {
    check_requirements(facts, libc)?;
    let user_plan = || InstallPlan {
        method: InstallMethod::Home,
        privileges: InstallPrivileges::Unprivileged,
        version: version.to_owned(),
        paths: vec![
            format!("~/.local/share/host-runner/{version}"),
            "~/.local/bin/host-runner".to_owned(),
            "~/.local/state/millpond".to_owned(),
        ],
        packages: Vec::new(),
        witness_packages: Vec::new(),
        starts_at_boot: facts.has_systemd,
    };
    // A new system-wide agent would not manage the per-user agent's instances.
    if facts.has_user_agent && !facts.has_system_socket {
        return Ok(vec![user_plan()]);
    }
    let privileges = match (facts.is_root, facts.sudo_needs_password) {
        (true, _) => InstallPrivileges::Root,
        (false, Some(false)) => InstallPrivileges::Sudo,
        (false, Some(true)) => InstallPrivileges::SudoPassword,
        (false, None) if facts.has_system_socket => {
            return Err(UnsupportedHost::AccessDenied {
                user: facts.user.clone(),
            });
        }
        (false, None) => return Ok(vec![user_plan()]),
    };
    let best = system_plan(facts, privileges, version);
    // Two agents on one host would allocate the same memory twice.
    let offer_user_plan = privileges == InstallPrivileges::SudoPassword && !facts.has_system_socket;
    Ok(std::iter::once(best)
        .chain(offer_user_plan.then(user_plan))
        .collect())
}

/// Returns the platform whose programs the host can run.
pub fn platform(facts: &ProbeFacts) -> Result<Platform, UnsupportedHost> {
    if facts.system != "Linux" {
        return Err(UnsupportedHost::System {
            system: facts.system.clone(),
        });
    }
    Platform::from_machine(&facts.arch).ok_or_else(|| UnsupportedHost::Arch {
        arch: facts.arch.clone(),
    })
}

fn check_requirements(facts: &ProbeFacts, libc: LibcVersion) -> Result<(), UnsupportedHost> {
    platform(facts)?;
    if facts.libc.is_none_or(|installed| installed < libc) {
        return Err(UnsupportedHost::Libc {
            found: facts.libc.map_or_else(
                || "a different C library".to_owned(),
                |installed| format!("glibc {installed}"),
            ),
            needed: libc.to_string(),
        });
    }
    let free_mib = facts.summary.disk_free_mib.max(facts.home_free_mib).0;
    if free_mib < DISK_MIN_MIB {
        return Err(UnsupportedHost::Disk {
            free_mib,
            needed_mib: DISK_MIN_MIB,
        });
    }
    Ok(())
}

fn system_plan(facts: &ProbeFacts, privileges: InstallPrivileges, version: &str) -> InstallPlan {
    let installed = facts.summary.agent_version.as_deref();
    // Never downgrade: an older agent cannot read state written by a newer one.
    let (method, version) = match installed {
        Some(installed) if !is_older(installed, version) && (facts.has_unit || !facts.has_systemd) => {
            (InstallMethod::StartExisting, installed)
        }
        _ if facts.is_debian => (InstallMethod::Package, version),
        _ => (InstallMethod::Directory, version),
    };
    let paths = match method {
        InstallMethod::Package => vec![
            "/usr/bin/host-runner".to_owned(),
            "/usr/bin/microvm".to_owned(),
            "/usr/bin/millpond-init".to_owned(),
            "/usr/bin/millpond-web".to_owned(),
            "/usr/lib/systemd/system/host-runner*.service".to_owned(),
            "/var/lib/millpond".to_owned(),
        ],
        InstallMethod::Directory => vec![
            format!("{INSTALL_DIR}/{version}"),
            "/usr/local/bin/host-runner".to_owned(),
            "/etc/systemd/system/host-runner*.service".to_owned(),
            "/var/lib/millpond".to_owned(),
        ],
        InstallMethod::Home | InstallMethod::StartExisting => Vec::new(),
    };
    let can_install = facts.is_debian || facts.uses_dnf;
    let packages = || facts.missing_packages.iter().filter(|_| can_install).cloned();
    InstallPlan {
        method,
        privileges,
        version: version.to_owned(),
        paths,
        packages: packages().collect(),
        witness_packages: packages()
            .filter(|package| is_needed_by_witness(package))
            .collect(),
        starts_at_boot: facts.has_systemd,
    }
}

#[cfg(test)]
mod tests {
    use api_types::{Mib, Timestamp};

    use super::*;

    const LIBC: &str = "2.28";

    fn facts_with(overrides: &[&str]) -> ProbeFacts {
        let defaults = [
            "system=Linux",
            "arch=x86_64",
            "user=ada",
            "uid=1000",
            "libc=glibc 2.36",
            "disk=9000000",
            "home_disk=9000000",
            "systemd=yes",
            "end=yes",
        ];
        // The first value for a name takes precedence.
        let lines = overrides.iter().copied().chain(defaults);
        ProbeFacts::parse(lines, Timestamp::from_unix_ms(0).expect("valid timestamp"))
            .expect("complete output")
    }

    fn methods(overrides: &[&str]) -> Vec<(InstallMethod, InstallPrivileges)> {
        let plans = install_plans(
            &facts_with(overrides),
            "0.2.0",
            LIBC.parse().expect("valid version"),
        )
        .expect("supported host");
        plans.iter().map(|plan| (plan.method, plan.privileges)).collect()
    }

    #[test]
    fn install_method_depends_on_distribution_and_privileges() {
        use InstallMethod::{Directory, Home, Package};
        use InstallPrivileges::{Root, Sudo, SudoPassword, Unprivileged};
        assert_eq!(methods(&["uid=0", "debian=yes"]), [(Package, Root)]);
        assert_eq!(methods(&["sudo=free", "debian=yes"]), [(Package, Sudo)]);
        assert_eq!(methods(&["sudo=free"]), [(Directory, Sudo)]);
        assert_eq!(
            methods(&["sudo=password"]),
            [(Directory, SudoPassword), (Home, Unprivileged)]
        );
        assert_eq!(methods(&[]), [(Home, Unprivileged)]);
    }

    #[test]
    fn current_agent_is_started_and_older_agent_replaced() {
        let method = |agent: &str| {
            methods(&[
                "uid=0",
                "debian=yes",
                "unit=yes",
                &format!("agent=host-runner {agent}"),
            ])[0]
                .0
        };
        assert_eq!(method("0.1.9"), InstallMethod::Package);
        assert_eq!(method("0.2.0"), InstallMethod::StartExisting);
        assert_eq!(method("0.10.0"), InstallMethod::StartExisting);
        assert_eq!(method("what?"), InstallMethod::Package);
        assert_eq!(
            methods(&["uid=0", "debian=yes", "agent=host-runner 0.2.0"])[0].0,
            InstallMethod::Package,
            "an agent without a systemd unit is reinstalled"
        );
    }

    #[test]
    fn no_user_agent_is_offered_beside_system_agent() {
        assert_eq!(methods(&["sudo=password", "socket=closed"]).len(), 1);
        let without_sudo = install_plans(
            &facts_with(&["socket=closed"]),
            "0.2.0",
            LIBC.parse().expect("valid version"),
        );
        assert_eq!(
            without_sudo.expect_err("the user cannot get access").code(),
            "not_admitted"
        );
    }

    #[test]
    fn existing_user_agent_is_upgraded_in_place() {
        use InstallPrivileges::Unprivileged;
        assert_eq!(
            methods(&["sudo=free", "own_agent=yes", "debian=yes"]),
            [(InstallMethod::Home, Unprivileged)]
        );
    }

    #[test]
    fn unsupported_host_reports_reason() {
        for (fact, code) in [
            ("system=Darwin", "system"),
            ("arch=aarch64 (32-bit system)", "arch"),
            ("libc=glibc 2.17", "libc"),
            ("libc=", "libc"),
        ] {
            let error = install_plans(
                &facts_with(&[fact]),
                "0.2.0",
                LIBC.parse().expect("valid version"),
            )
            .expect_err("unsupported host");
            assert_eq!(error.code(), code, "{error}");
        }
        let mut full = facts_with(&[]);
        (full.summary.disk_free_mib, full.home_free_mib) = (Mib(12), Mib(12));
        let error = install_plans(&full, "0.2.0", LIBC.parse().expect("valid version"))
            .expect_err("unsupported host");
        assert_eq!(
            error.to_string(),
            "not enough disk space on the host: needs 300 MiB, 12 MiB free"
        );
    }

    #[test]
    fn missing_packages_have_the_names_of_the_hosts_distribution() {
        let packages = |distribution: &[&str]| {
            let missing = [
                "missing=/usr/bin/qemu-img",
                "missing=/usr/sbin/dnsmasq",
                "missing=/bin/busybox",
            ];
            let facts = facts_with(&[distribution, &missing].concat());
            let plan = system_plan(&facts, InstallPrivileges::Root, "0.2.0");
            [plan.packages.join(" "), plan.witness_packages.join(" ")]
        };

        assert_eq!(packages(&["dnf=yes"]), ["qemu-img dnsmasq", "dnsmasq"]);
        assert_eq!(
            packages(&["debian=yes", "dnf=yes"]),
            ["qemu-utils dnsmasq-base busybox-static", "dnsmasq-base"]
        );
        assert_eq!(packages(&[]), ["", ""]);
    }
}
