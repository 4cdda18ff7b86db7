//! Benchmarks everyday commands whose cost depends on a size, each against a peer in the same run. Prints each result
//! as `bench NAME VALUE UNIT`.
//!
//! Run as root with `make bench SUITE=everyday [ROWS="NAME..."]`. Arguments select rows, and `EVERYDAY_MIB` sets the
//! size of the data in place of 1024.
#![expect(
    clippy::expect_used,
    clippy::panic,
    dead_code,
    reason = "reuses the integration test harness"
)]

#[path = "../../integration/agent_host.rs"]
mod agent_host;
mod classes;
#[path = "../../integration/cluster_setup.rs"]
mod cluster_setup;
mod data;
#[path = "../../integration/guest_console.rs"]
mod guest_console;
#[path = "../../integration/idle_pool.rs"]
mod idle_pool;
#[path = "../../integration/foreign_vms/libvirt.rs"]
mod libvirt;
mod pool;

use std::error::Error;
use std::path::PathBuf;
use std::process::ExitCode;

type BenchResult<T> = Result<T, Box<dyn Error>>;

const DEFAULT_DATA_MIB: u64 = 1024;

struct Row {
    name: &'static str,
    /// The programs that it needs besides those of an agent.
    programs: &'static [&'static str],
    /// Takes the size of the data in MiB, prints the figures behind the row, and returns its ratio.
    measure: fn(u64) -> BenchResult<f64>,
}

const ROWS: [Row; 7] = [
    Row {
        name: "lab_assign_100_vs_10",
        programs: &[],
        measure: |_| classes::assign_lab(),
    },
    Row {
        name: "class_enrol_100_vs_10",
        programs: &[],
        measure: |_| classes::enrol(),
    },
    Row {
        name: "class_start_vs_virt_clone",
        programs: &["virt-clone", "virsh", "libvirtd", "sshd"],
        measure: |mib| classes::start(2 * mib),
    },
    Row {
        name: "upload_vs_cp",
        programs: &[],
        measure: data::upload,
    },
    Row {
        name: "export_vs_qemu_img",
        programs: &["qemu-img"],
        measure: data::export,
    },
    Row {
        name: "file_copy_vs_http",
        programs: &["curl", "skopeo", "umoci"],
        measure: data::copy_file,
    },
    Row {
        name: "unchanged_backup_vs_restic",
        programs: &["restic"],
        measure: data::back_up_unchanged,
    },
];

fn main() -> BenchResult<ExitCode> {
    let names = ROWS.map(|row| row.name);
    let selected: Vec<String> = std::env::args().skip(1).collect();
    if let Some(unknown) = selected.iter().find(|name| !names.contains(&name.as_str())) {
        eprintln!("unknown row {unknown}; expected one of: {}", names.join(", "));
        return Ok(ExitCode::from(2));
    }
    let is_selected = |row: &&Row| selected.is_empty() || selected.iter().any(|name| name == row.name);
    let data_mib = std::env::var("EVERYDAY_MIB").map_or(Ok(DEFAULT_DATA_MIB), |text| text.parse())?;

    let mut status = ExitCode::SUCCESS;
    for row in ROWS.iter().filter(is_selected) {
        if let Some(reason) = obstacle(row) {
            println!("skipped {}: {reason}", row.name);
            continue;
        }

        match (row.measure)(data_mib) {
            Ok(ratio) => println!("bench {} {ratio:.2} x", row.name),
            Err(error) => {
                eprintln!("failed {}: {error}", row.name);
                status = ExitCode::FAILURE;
            }
        }
    }
    Ok(status)
}

/// Returns why this computer cannot run a row.
fn obstacle(row: &Row) -> Option<String> {
    if !rustix::process::geteuid().is_root() {
        return Some("its hosts are network namespaces, which need root".to_owned());
    }

    let missing = row.programs.iter().find(|name| find_program(name).is_none())?;
    Some(format!(
        "{missing} is not installed; run `host-runner/tools/setup.sh bench`"
    ))
}

fn find_program(name: &str) -> Option<PathBuf> {
    std::env::split_paths(&std::env::var_os("PATH")?)
        .chain(["/usr/sbin".into()])
        .map(|dir| dir.join(name))
        .find(|path| path.is_file())
}
