//! Turns a plan into the inputs of the [install script](packages::INSTALL_SCRIPT).

use std::fmt::Write as _;

use api_types::Mib;
use packages::{AgentBinaries, PackageError};
use sha2::{Digest as _, Sha256};

use crate::probe::ProbeFacts;
use crate::types::{HostProbe, InstallMethod, InstallPlan};

/// What has been uploaded to the host.
#[derive(Clone, Copy)]
pub struct Upload<'a> {
    /// The directory that has the install script as `script`, and the package as `agent.deb`.
    pub dir: &'a str,
    /// The result of [`build_package`].
    pub package: &'a [u8],
}

/// Builds the package or archive that the plan requires. Returns no bytes if the agent is already installed.
pub fn build_package(binaries: &AgentBinaries, plan: &InstallPlan) -> Result<Vec<u8>, PackageError> {
    match plan.method {
        InstallMethod::Package => binaries.build_deb(&plan.version),
        InstallMethod::Directory | InstallMethod::Home => binaries.build_archive(),
        InstallMethod::StartExisting => Ok(Vec::new()),
    }
}

/// Returns the arguments with which `sh` carries out the plan: the script's path, and then the script's own.
pub fn script_arguments(
    facts: &ProbeFacts,
    plan: &InstallPlan,
    upload: Upload<'_>,
    is_witness: bool,
) -> Vec<String> {
    let method = match plan.method {
        InstallMethod::Package => "package",
        InstallMethod::Directory => "folder",
        InstallMethod::Home => "home",
        InstallMethod::StartExisting => "start",
    };
    let (memory, packages) = if is_witness {
        ("witness".to_owned(), &plan.witness_packages)
    } else {
        (allocatable_memory_mib(&facts.summary).to_string(), &plan.packages)
    };

    let mut arguments = vec![
        format!("{}/script", upload.dir),
        method.to_owned(),
        format!("{}/agent.deb", upload.dir),
        hex(&Sha256::digest(upload.package)),
        plan.version.clone(),
        facts.user.clone(),
        memory,
    ];
    arguments.extend_from_slice(packages);
    arguments
}

fn hex(bytes: &[u8]) -> String {
    let mut text = String::new();
    for byte in bytes {
        let _infallible = write!(text, "{byte:02x}");
    }
    text
}

/// Returns the memory to make allocatable on a host that also runs other guests. 0 selects the agent's
/// default.
fn allocatable_memory_mib(probe: &HostProbe) -> u32 {
    let Mib(other_guests) = probe.other_guests_memory_mib;
    let Mib(total) = probe.memory_mib;
    if other_guests == 0 {
        return 0;
    }
    // Matches the memory that the agent reserves for the host by default.
    let reserved = (total / 10).max(512);
    total.saturating_sub(reserved).saturating_sub(other_guests).max(1)
}

#[cfg(test)]
mod tests {
    use api_types::Timestamp;

    use super::*;
    use crate::install_plans;

    /// A Debian host with 16,000 MiB, of which a libvirt guest has 4,000.
    const PROBE_OUTPUT: &str = "system=Linux\narch=x86_64\nuser=ada\nuid=1000\nlibc=glibc 2.36\nmemory=16384000\n\
        disk=9000000\ndebian=yes\nsudo=free\nneighbour=libvirt\nguest=4000\nmissing=/usr/bin/passt\nend=yes\n";

    fn arguments(is_witness: bool) -> Vec<String> {
        let facts = ProbeFacts::parse(PROBE_OUTPUT.lines(), Timestamp::default()).unwrap();
        let plans = install_plans(&facts, "0.3.0", "2.28".parse().unwrap()).unwrap();
        let upload = Upload {
            dir: "/tmp/upload",
            package: b"",
        };

        script_arguments(&facts, &plans[0], upload, is_witness)
    }

    #[test]
    fn script_offers_only_the_memory_that_other_guests_leave() {
        assert_eq!(
            arguments(false),
            [
                "/tmp/upload/script",
                "package",
                "/tmp/upload/agent.deb",
                "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855",
                "0.3.0",
                "ada",
                "10400",
                "passt",
            ]
        );
    }

    #[test]
    fn witness_gets_neither_memory_nor_the_packages_for_guests() {
        assert_eq!(arguments(true)[6..], ["witness"]);
    }

    #[test]
    fn memory_of_other_guests_is_not_allocatable() {
        let probe = |total, other_guests| HostProbe {
            os: String::new(),
            threads: 4,
            memory_mib: Mib(total),
            disk_free_mib: Mib(0),
            hardware_virtualization: true,
            clock_ahead_s: 0,
            addresses: Vec::new(),
            other_runtimes: Vec::new(),
            other_guests_memory_mib: Mib(other_guests),
            agent_version: None,
        };
        assert_eq!(allocatable_memory_mib(&probe(16_000, 0)), 0);
        assert_eq!(allocatable_memory_mib(&probe(16_000, 4_000)), 10_400);
        assert_eq!(
            allocatable_memory_mib(&probe(4_000, 6_000)),
            1,
            "no memory remains"
        );
    }
}
