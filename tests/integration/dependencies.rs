//! Architecture checks: the allowed dependencies between workspace crates, and the determinism of the
//! planner.

use std::collections::BTreeSet;

use cargo_metadata::{DependencyKind, Metadata, MetadataCommand};

/// Each product crate, with the workspace crates that it may use outside its tests.
const ALLOWED_DEPENDENCIES: [(&str, &[&str]); 33] = [
    ("database", &[]),
    ("inert-derive", &[]),
    ("input", &[]),
    ("pki", &[]),
    ("http-client", &["pki"]),
    ("packages", &[]),
    ("planner", &["input"]),
    ("practice", &["input", "planner"]),
    ("microvm-api", &[]),
    ("microvm", &["microvm-api"]),
    ("api-types", &["input", "planner"]),
    ("api", &["api-types", "planner"]),
    ("ssh-client", &["api"]),
    ("vm-formats", &["api-types", "input"]),
    ("catalogue", &["api-types", "http-client", "input"]),
    ("compose", &["api", "input", "pool-ops"]),
    ("container-image", &["api-types", "http-client", "pki"]),
    ("millpond-init", &["api-types"]),
    ("agent-install", &["api-types", "packages"]),
    ("pool-ops", &["api", "input", "planner"]),
    ("pairing", &["api", "pki"]),
    ("millpond-stick", &["api", "host-runner-base", "pairing", "pki"]),
    (
        "host-runner-base",
        &[
            "api",
            "catalogue",
            "container-image",
            "database",
            "http-client",
            "input",
            "microvm-api",
            "packages",
            "pki",
            "planner",
        ],
    ),
    (
        "host-runner-compute",
        &[
            "api",
            "host-runner-base",
            "microvm-api",
            "planner",
            "ssh-client",
            "vm-formats",
        ],
    ),
    (
        "host-runner-cluster",
        &[
            "api",
            "catalogue",
            "host-runner-base",
            "host-runner-compute",
            "http-client",
            "packages",
            "pki",
            "planner",
            "pool-ops",
            "ssh-client",
        ],
    ),
    (
        "host-runner-backup",
        &[
            "api",
            "host-runner-base",
            "host-runner-cluster",
            "host-runner-compute",
            "http-client",
            "pki",
            "planner",
        ],
    ),
    (
        "host-runner-cli",
        &[
            "agent-install",
            "api",
            "catalogue",
            "compose",
            "host-runner-base",
            "host-runner-cluster",
            "host-runner-compute",
            "input",
            "packages",
            "planner",
            "pool-ops",
            "practice",
            "ssh-client",
            "vm-formats",
        ],
    ),
    (
        "host-runner-features",
        &[
            "api",
            "catalogue",
            "compose",
            "host-runner-backup",
            "host-runner-base",
            "host-runner-cluster",
            "host-runner-compute",
            "http-client",
            "pairing",
            "pki",
            "planner",
            "pool-ops",
        ],
    ),
    (
        "host-runner",
        &[
            "api",
            "host-runner-backup",
            "host-runner-base",
            "host-runner-cli",
            "host-runner-cluster",
            "host-runner-compute",
            "host-runner-features",
            "pairing",
            "pool-ops",
        ],
    ),
    (
        "millpond-backend",
        &[
            "agent-install",
            "api",
            "catalogue",
            "compose",
            "database",
            "packages",
            "planner",
            "pool-ops",
            "ssh-client",
        ],
    ),
    (
        "millpond-server",
        &["api", "http-client", "input", "millpond-backend", "pki"],
    ),
    (
        "millpond-desktop",
        &["api", "millpond-backend", "millpond-server"],
    ),
    (
        "millpond",
        &["millpond-backend", "millpond-desktop", "millpond-server"],
    ),
];

/// Large libraries, each with the only product crates that may use it. With [`ALLOWED_DEPENDENCIES`], this keeps the
/// SSH client out of a container's init, the window out of the web server, and the sign-in out of the backend.
const CONFINED_LIBRARIES: [(&str, &[&str]); 7] = [
    ("russh", &["host-runner-backup", "ssh-client"]),
    ("tauri", &["millpond", "millpond-desktop"]),
    ("gtk", &["millpond-desktop"]),
    ("ldap3", &["millpond-server"]),
    ("openidconnect", &["millpond-server"]),
    ("totp-rs", &["millpond-server"]),
    ("webauthn-rs", &["millpond-server"]),
];

/// Workspace crates that exist only for testing.
const TEST_CRATES: [&str; 4] = ["prerequisites", "lab", "support", "tests"];

/// Crates that would let the planner depend on time, randomness or I/O.
const IMPURE_CRATES: [&str; 7] = ["tokio", "hyper", "getrandom", "rustix", "libc", "jiff", "russh"];

/// Source patterns that access randomness, a clock or I/O directly. The planner must receive seeds, times and
/// input text as arguments.
const IMPURE_PATTERNS: [&str; 9] = [
    "rand::rng(",
    "thread_rng",
    "from_os_rng",
    "OsRng",
    "SysRng",
    "Instant::now",
    "SystemTime::now",
    "std::fs",
    "std::net",
];

/// Float functions that `std` leaves to the platform, so that their last bits differ between the native build
/// and WebAssembly. The `libm` crate has portable ones. `log` is missing because other types have such a method.
const PLATFORM_FLOAT_FUNCTIONS: [&str; 21] = [
    "exp", "exp2", "exp_m1", "ln", "ln_1p", "log2", "log10", "powf", "powi", "cbrt", "hypot", "sin", "cos",
    "sin_cos", "tan", "asin", "acos", "atan", "atan2", "sinh", "tanh",
];

fn workspace_metadata() -> Metadata {
    let manifest = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../Cargo.toml");
    MetadataCommand::new()
        .manifest_path(manifest)
        .no_deps()
        .other_options(["--offline".to_owned()])
        .exec()
        .expect("cargo metadata succeeds")
}

#[test]
fn workspace_crates_have_only_allowed_dependencies() {
    let metadata = workspace_metadata();
    let workspace_crates: BTreeSet<&str> = metadata
        .packages
        .iter()
        .map(|package| package.name.as_str())
        .collect();
    for package in &metadata.packages {
        let Some((_, allowed)) = ALLOWED_DEPENDENCIES
            .iter()
            .find(|(name, _)| *name == package.name.as_str())
        else {
            assert!(
                TEST_CRATES.contains(&package.name.as_str()),
                "crate {} is missing from this test's dependency rules",
                package.name
            );
            continue;
        };
        let is_non_dev =
            |dependency: &&cargo_metadata::Dependency| dependency.kind != DependencyKind::Development;
        for dependency in package.dependencies.iter().filter(is_non_dev) {
            let name = dependency.name.as_str();
            assert!(
                !workspace_crates.contains(name) || allowed.contains(&name) || name == "inert-derive",
                "{} must not depend on {name}",
                package.name
            );
            assert!(
                package.name.as_str() != "planner" || !IMPURE_CRATES.contains(&name),
                "planner must stay deterministic and cannot depend on {name}"
            );
            assert!(
                package.name.as_str() != "microvm-api" || name == "serde",
                "microvm-api only defines the API contract and cannot depend on {name}"
            );
        }
    }
}

#[test]
fn crates_use_only_their_own_group_and_the_shared_one() {
    let metadata = workspace_metadata();
    let group_of = |name: &str| {
        let package = metadata
            .packages
            .iter()
            .find(|package| package.name.as_str() == name);
        package?.manifest_path.ancestors().nth(2)?.file_name()
    };

    // The clients are not checked, because the CLI also inspects a host with the agent's code.
    for group in ["agent", "guest", "shared"] {
        let members: Vec<_> = (ALLOWED_DEPENDENCIES.iter())
            .filter(|(name, _)| group_of(name) == Some(group))
            .collect();
        assert!(!members.is_empty(), "no crate is in the group {group}");

        for (name, dependencies) in members {
            for dependency in *dependencies {
                let allowed = [Some(group), Some("shared")];
                assert!(
                    allowed.contains(&group_of(dependency)),
                    "{name} must not depend on {dependency}"
                );
            }
        }
    }
}

#[test]
fn large_libraries_stay_in_their_crates() {
    let metadata = workspace_metadata();

    for (library, allowed) in CONFINED_LIBRARIES {
        let users: BTreeSet<&str> = metadata
            .packages
            .iter()
            .filter(|package| {
                package.dependencies.iter().any(|dependency| {
                    dependency.name == library && dependency.kind != DependencyKind::Development
                })
            })
            .map(|package| package.name.as_str())
            .filter(|name| !TEST_CRATES.contains(name))
            .collect();

        assert_eq!(users, allowed.iter().copied().collect(), "the users of {library}");
    }
}

#[test]
fn planner_uses_no_randomness_clock_or_io() {
    assert_sources_avoid("shared/planner", &IMPURE_PATTERNS);
}

#[test]
fn simulation_uses_no_platform_dependent_float_functions() {
    let calls = PLATFORM_FLOAT_FUNCTIONS.map(|name| {
        [
            format!(".{name}("),
            format!("f64::{name}"),
            format!("f32::{name}"),
        ]
    });
    for name in ["shared/planner", "clients/practice"] {
        assert_sources_avoid(name, calls.as_flattened());
    }
}

fn assert_sources_avoid(crate_name: &str, patterns: &[impl AsRef<str>]) {
    let crates = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../host-runner/crates");
    let mut dirs = vec![crates.join(crate_name).join("src")];
    let mut file_count = 0;
    while let Some(dir) = dirs.pop() {
        for entry in std::fs::read_dir(dir).expect("source directory is readable") {
            let path = entry.expect("directory entry is readable").path();
            if path.is_dir() {
                dirs.push(path);
                continue;
            }
            let text = std::fs::read_to_string(&path).expect("source file is readable");
            file_count += 1;
            for pattern in patterns.iter().map(AsRef::as_ref) {
                assert!(!text.contains(pattern), "{} contains {pattern}", path.display());
            }
        }
    }
    assert!(file_count > 0, "{crate_name} has no source files");
}
