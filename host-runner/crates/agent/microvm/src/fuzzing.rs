//! Fuzz targets: one entry point for each source of untrusted input.
//!
//! `make fuzz` runs each target through the separate package in `fuzz/`, and the unit tests replay the saved
//! corpus in `fuzz/corpus`. A panic, a hang or gigabytes of memory use counts as a finding.

use std::sync::Once;

use vmm_sys_util::signal::block_signal;

use crate::devices::serial;
use crate::devices::virtio::{balloon, block, console, entropy, mmio, net, vsock};
use crate::{api, boot, config, snapshot};

/// Entry point of a fuzz target. Processes the input as the VMM would.
pub type FuzzTarget = fn(&[u8]);

/// Fuzz targets by name. Each name is also that of the target's corpus directory.
pub const TARGETS: [(&str, FuzzTarget); 14] = [
    ("api", api::fuzz::fuzz),
    ("balloon", balloon::fuzz::fuzz),
    ("block_qcow2", block::fuzz::fuzz_qcow2),
    ("block_raw", block::fuzz::fuzz),
    ("config", config::fuzz::fuzz),
    ("console", console::fuzz::fuzz),
    ("entropy", entropy::fuzz::fuzz),
    ("kernel", boot::fuzz::fuzz),
    ("net", net::fuzz::fuzz),
    ("net_pairs", net::fuzz::fuzz_pairs),
    ("serial", serial::fuzz::fuzz),
    ("state", snapshot::fuzz::fuzz),
    ("transport", mmio::fuzz::fuzz),
    ("vsock", vsock::fuzz::fuzz),
];

/// Runs the named fuzz target.
///
/// # Panics
///
/// Panics if the name is unknown, or if the target panics, which is a fuzzer finding.
#[expect(clippy::panic, reason = "an unknown fuzz target should fail immediately")]
pub fn run(name: &str, data: &[u8]) {
    // Like every Rust program, the VMM ignores SIGPIPE. The fuzzer's own `main` does not, so a closed socket
    // would kill it.
    static BLOCK_SIGPIPE: Once = Once::new();
    BLOCK_SIGPIPE.call_once(|| {
        let _blocked_already = block_signal(libc::SIGPIPE);
    });
    match TARGETS.iter().find(|(known, _)| *known == name) {
        Some((_, target)) => target(data),
        None => panic!("unknown fuzz target {name}"),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;
    use std::path::{Path, PathBuf};

    use super::*;

    fn fuzz_dir() -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz")
    }

    fn file_stems(dir: &Path) -> BTreeSet<String> {
        let entries = fs::read_dir(dir).unwrap();
        entries
            .map(|entry| {
                entry
                    .unwrap()
                    .path()
                    .file_stem()
                    .unwrap()
                    .to_string_lossy()
                    .into_owned()
            })
            .collect()
    }

    #[test]
    fn every_target_has_source_and_corpus() {
        let names: BTreeSet<String> = TARGETS.iter().map(|(name, _)| (*name).to_owned()).collect();
        assert_eq!(file_stems(&fuzz_dir().join("fuzz_targets")), names);
        assert_eq!(file_stems(&fuzz_dir().join("corpus")), names);
        let manifest = fs::read_to_string(fuzz_dir().join("Cargo.toml")).unwrap();
        for name in names {
            assert!(manifest.contains(&format!("\nname = \"{name}\"\n")), "{name}");
        }
    }

    #[test]
    fn saved_corpus_replays_without_panic() {
        for (name, target) in TARGETS {
            let mut inputs = 0;
            for file in fs::read_dir(fuzz_dir().join("corpus").join(name)).unwrap() {
                target(&fs::read(file.unwrap().path()).unwrap());
                inputs += 1;
            }
            assert!(inputs > 0, "{name}");
        }
    }
}
