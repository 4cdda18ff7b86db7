//! Generates the UI's TypeScript bindings from the Rust types and checks that the committed file is up to
//! date.

#[path = "../../../host-runner/crates/clients/practice/tests/typescript/bindings.rs"]
mod bindings;

use std::collections::BTreeMap;
use std::path::PathBuf;

use api::client::{DesktopSignature, desktop_signatures};
use api::{ErrorCode, Hardware, HostSnapshot, SPEC_BOUNDS, SpecBounds, VIRTIO_WIN_IMAGE, windows_spec};
use millpond_backend::contract::{
    AccountChange, AccountOverview, Challenge, CommandError, PortalAction, PortalImage, PortalInstance,
    PortalOverview, SessionGrant, SignInOptions, SignInOutcome, SignInProof, TotpSetup, UiEvent,
    UploadedPackage,
};
use ts_rs::TypeVisitor;

use self::bindings::{DeclarationCollector, assert_up_to_date};
use millpond_backend::commands::{CommandRequest, CommandResults};

const HEADER: &str = "// Generated from Rust: src-tauri/crates/millpond-backend/src/contract, host-runner/crates/shared/api and host-runner/crates/shared/planner. Do not edit.\n\
    // To regenerate: make generate\n";

fn constant(doc: &str, name_and_type: &str, value: &impl serde::Serialize) -> String {
    let value = serde_json::to_string_pretty(value).expect("serialize constant");
    format!("/** {doc} */\nexport const {name_and_type} = {value};\n")
}

/// Returns the declarations of the values that the UI shares with the agent.
fn constants() -> [String; 5] {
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
            "The smallest disk that the USB stick installs on, in MiB.",
            "STICK_DISK_SIZE_MIN",
            &api::STICK_DISK_SIZE_MIN,
        ),
        constant(
            "The smallest guest that Windows 11 accepts, without a name or an installer.",
            "WINDOWS_PRESET: InstanceSpec",
            &windows_spec("", "", None, None),
        ),
    ]
}

/// Returns the types that unite the app's own commands with the calls to one host.
fn command_types(calls: &[DesktopSignature]) -> String {
    let (mut commands, mut results) = (Vec::new(), Vec::new());
    for DesktopSignature {
        operation,
        arguments,
        result,
    } in calls
    {
        let name = operation.name.to_ascii_lowercase();
        let arguments: Vec<String> = arguments
            .iter()
            .map(|(name, kind)| format!(", {name}: {kind}"))
            .collect();
        commands.push(format!(
            "\n  | {{ name: \"{name}\", args: {{ host: string{} }} }}",
            arguments.concat()
        ));
        results.push(format!("\n  {name}: {result},"));
    }
    let (commands, results) = (commands.concat(), results.concat());
    format!(
        "export type Command = AppCommand{commands};\n\nexport type CommandResults = AppCommandResults & {{{results}\n}};\n"
    )
}

fn generate_bindings() -> String {
    let mut declarations = DeclarationCollector::default();
    declarations.visit::<CommandRequest>();
    declarations.visit::<CommandResults>();
    declarations.visit::<CommandError>();
    declarations.visit::<UiEvent>();
    declarations.visit::<SessionGrant>();
    declarations.visit::<PortalOverview>();
    declarations.visit::<PortalAction>();
    declarations.visit::<api::StudentLab>();
    declarations.visit::<PortalImage>();
    declarations.visit::<PortalInstance>();
    declarations.visit::<SignInOptions>();
    declarations.visit::<SignInProof>();
    declarations.visit::<SignInOutcome>();
    declarations.visit::<Challenge>();
    declarations.visit::<AccountOverview>();
    declarations.visit::<AccountChange>();
    declarations.visit::<TotpSetup>();
    declarations.visit::<UploadedPackage>();
    declarations.visit::<api::ConsoleInvitation>();
    declarations.visit::<ErrorCode>();
    declarations.visit::<HostSnapshot>();
    declarations.visit::<SpecBounds>();
    let commands = command_types(&desktop_signatures(&mut declarations));
    declarations.render(HEADER, &[&[commands], &constants()[..]].concat())
}

#[test]
fn committed_typescript_matches_rust_types() {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../ui/src/api/generated/contract.ts");
    assert_up_to_date(&path, &generate_bindings());
}
