//! Generates the UI's TypeScript bindings from the Rust types and checks that the committed file is up to
//! date.

use std::any::TypeId;
use std::collections::{BTreeMap, HashSet};
use std::path::PathBuf;

use api::{ErrorCode, Hardware, HostSnapshot, SPEC_BOUNDS, SpecBounds, VIRTIO_WIN_IMAGE, windows_spec};
use millpond::contract::{CommandError, CommandRequest, CommandResults, PortalAction, PortalOverview, SessionGrant, UiEvent};
use ts_rs::{Config, TS, TypeVisitor};

/// Set this environment variable to `1` to regenerate the file.
const UPDATE_ENV_VAR: &str = "UPDATE_GENERATED";

const HEADER: &str = "// Generated from Rust: src-tauri/src/contract, host-runner/api and host-runner/planner. Do not edit.\n\
    // To regenerate: UPDATE_GENERATED=1 cargo test -p millpond --test desktop typescript\n";

/// Collects TypeScript declarations, sorted by name so that the output is deterministic.
struct DeclarationCollector {
    config: Config,
    visited: HashSet<TypeId>,
    by_name: BTreeMap<String, String>,
}

impl TypeVisitor for DeclarationCollector {
    fn visit<T: TS + 'static + ?Sized>(&mut self) {
        if !self.visited.insert(TypeId::of::<T>()) {
            return;
        }
        // Declare only types that would get their own file. Wrappers such as `Vec` and `Option` are inlined.
        if T::output_path().is_some() {
            let mut text = T::docs().unwrap_or_default();
            text.push_str("export ");
            text.push_str(&T::decl(&self.config));
            text.push('\n');
            let previous = self.by_name.insert(T::ident(&self.config), text);
            assert_eq!(previous, None, "two types are named {}", T::ident(&self.config));
        }
        T::visit_dependencies(self);
        T::visit_generics(self);
    }
}

fn constant(doc: &str, name_and_type: &str, value: &impl serde::Serialize) -> String {
    let value = serde_json::to_string_pretty(value).expect("serialize constant");
    format!("/** {doc} */\nexport const {name_and_type} = {value};\n")
}

/// Returns the declarations of the values that the UI shares with the agent.
fn constants() -> [String; 4] {
    let hardware_bounds = BTreeMap::from([
        ("cd_drives", Hardware::CD_DRIVES),
        ("devices", Hardware::DEVICES),
        ("shared_folders", Hardware::SHARED_FOLDERS),
    ]);
    [
        constant(
            "The ranges that every host accepts. Placement decides whether an instance fits.",
            "SPEC_BOUNDS: SpecBounds",
            &SPEC_BOUNDS,
        ),
        constant(
            "The allowed lengths of the hardware section's lists.",
            "HARDWARE_BOUNDS",
            &hardware_bounds,
        ),
        constant(
            "Name of the CD image with the VirtIO drivers for Windows.",
            "VIRTIO_WIN_IMAGE",
            &VIRTIO_WIN_IMAGE,
        ),
        constant(
            "The smallest guest that Windows 11 accepts, without a name or an installer.",
            "WINDOWS_PRESET: InstanceSpec",
            &windows_spec("", "", None, None),
        ),
    ]
}

fn generate_bindings() -> String {
    let mut declarations = DeclarationCollector {
        config: Config::new(),
        visited: HashSet::new(),
        by_name: BTreeMap::new(),
    };
    declarations.visit::<CommandRequest>();
    declarations.visit::<CommandResults>();
    declarations.visit::<CommandError>();
    declarations.visit::<UiEvent>();
    declarations.visit::<SessionGrant>();
    declarations.visit::<PortalOverview>();
    declarations.visit::<PortalAction>();
    declarations.visit::<ErrorCode>();
    declarations.visit::<HostSnapshot>();
    declarations.visit::<SpecBounds>();
    let constants = constants();
    let types = declarations.by_name.values().map(String::as_str);
    types
        .chain(constants.iter().map(String::as_str))
        .fold(HEADER.to_owned(), |file, declaration| file + "\n" + declaration)
}

#[test]
fn committed_typescript_matches_rust_types() {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../ui/src/api/generated/contract.ts");
    let expected = generate_bindings();
    if std::env::var(UPDATE_ENV_VAR).is_ok_and(|value| value == "1") {
        std::fs::create_dir_all(path.parent().expect("path has a parent")).expect("create output directory");
        std::fs::write(&path, &expected).expect("write bindings");
    }
    let committed = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(
        committed == expected,
        "{} is out of date; regenerate it with {UPDATE_ENV_VAR}=1",
        path.display()
    );
}
