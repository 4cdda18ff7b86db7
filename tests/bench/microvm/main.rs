//! Benchmarks the speed and footprint of our VMM against QEMU (`-M microvm`) in the same run. Prints each
//! result as `bench NAME VALUE UNIT`.
//!
//! Run with `make bench SUITE=microvm` (release mode), or select parts with `bench-microvm
//! launch|disks|network|growth…`. The binary prepares a guest and re-executes itself inside the lab, where
//! kvm-amd runs on an emulated CPU. Times there are about ten times those on hardware, so only ratios are
//! meaningful. One figure is measured on the real CPU: the VMM's own work before the guest's first
//! instruction.

mod guest;
mod in_lab;
mod qemu;
mod throughput;
mod tools;
#[path = "../tools_guest.rs"]
mod tools_guest;

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Enough for the fifty guests of the `growth` part.
const LAB_MEMORY_MIB: &str = "10240";
/// Timeout for one part. The longest takes half of this on an idle host.
const LAB_TIMEOUT_S: &str = "900";
/// Two CPUs, so that VMM threads can perform I/O while the guest computes, as on hardware.
const LAB_CPUS: &str = "2";
/// With multi-threaded emulation, one CPU sometimes runs stale code that another has patched, and hangs. A
/// part that does not finish is therefore retried.
const MAX_ATTEMPTS: u32 = 3;

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.as_slice() {
        [] => run_parts(&in_lab::PARTS.map(str::to_owned)),
        [mode, dir, part] if mode == "inside" => in_lab::run(Path::new(dir), part),
        parts => run_parts(parts),
    }
}

fn run_parts(parts: &[String]) -> Result<(), Box<dyn Error>> {
    if let Some(other) = parts.iter().find(|part| !in_lab::PARTS.contains(&part.as_str())) {
        return Err(format!(
            "unknown part {other}; expected one of: {}",
            in_lab::PARTS.join(", ")
        )
        .into());
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").canonicalize()?;
    let current_exe = std::env::current_exe()?;
    let dir: PathBuf = current_exe
        .parent()
        .ok_or("the current executable has no parent directory")?
        .join("../bench-microvm");
    std::fs::create_dir_all(&dir)?;
    let dir = dir.canonicalize()?;
    guest::prepare(&dir)?;
    if parts.iter().any(|part| part == "launch") {
        bench_native_startup_cpu(&dir)?;
    }
    for part in parts {
        let mut attempt = 1;
        while let Err(err) = run_part_in_lab(&root, &current_exe, &dir, part) {
            eprintln!("bench-microvm: {part}, attempt {attempt} of {MAX_ATTEMPTS}: {err}");
            if attempt == MAX_ATTEMPTS {
                return Err(format!("part {part} did not finish in the lab").into());
            }
            attempt += 1;
        }
    }
    Ok(())
}

/// Runs one part in a fresh lab and prints its results once it has finished.
fn run_part_in_lab(root: &Path, current_exe: &Path, dir: &Path, part: &str) -> Result<(), Box<dyn Error>> {
    // Fifty concurrent guests trigger the bugs of multi-threaded emulation.
    let cpus = if part == "growth" { "1" } else { LAB_CPUS };
    let status = Command::new(root.join("tests/lab/run-in-lab"))
        .args(["-t", LAB_TIMEOUT_S, "-m", LAB_MEMORY_MIB, "-c", cpus, "-o"])
        .arg(dir.join("out"))
        .arg("--")
        .arg(current_exe)
        .arg("inside")
        .arg(dir)
        .arg(part)
        .stdout(std::process::Stdio::null())
        .status()?;
    let read = |file: &str| std::fs::read_to_string(dir.join("out").join(file)).unwrap_or_default();
    if !status.success() {
        return Err(format!("the lab failed with {status}: {}", read("trouble").trim()).into());
    }
    print!("{}", read("bench"));
    Ok(())
}

/// Measures the VMM's own share of a launch on the real CPU. In the lab the same code takes about ten times
/// as long, and even starting `/bin/true` takes 40 ms.
fn bench_native_startup_cpu(dir: &Path) -> Result<(), Box<dyn Error>> {
    if std::fs::File::options()
        .read(true)
        .write(true)
        .open("/dev/kvm")
        .is_ok()
    {
        in_lab::bench_startup_cpu(dir, "vmm_first_instruction_cpu_ms", &mut std::io::stdout())
    } else {
        println!(
            "cannot open /dev/kvm: skipping vmm_first_instruction_cpu_ms; see vmm_first_instruction_lab_cpu_ms instead"
        );
        Ok(())
    }
}
