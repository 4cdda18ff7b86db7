//! The scripts of a deployment's steps.

use api::shell_quote;
use api::stream_digest::StreamDigest;
use api::{DeviceRequest, InstanceSpec, PathLocation};
use compose::{ComposeInvocation, DEFAULT_PROJECT_NAME, FolderIndex, GuestPlan, LineCondition};

use super::boot::boot_script;
use super::script::Script;
use super::sources::ImageSources;
use crate::state::db::AppRecord;

/// The firmware package for the GPUs of each PCI vendor.
const GPU_FIRMWARE: [(&str, &str); 2] = [
    ("1002:", "firmware-amd-graphics"),
    ("8086:", "firmware-intel-graphics"),
];

/// A long step that runs in the guest by itself.
#[derive(Debug)]
pub(in crate::apps) struct Job<'a> {
    /// Differs between deployments and between steps.
    pub name: String,
    pub step: JobStep<'a>,
    pub app: &'a AppRecord,
    /// Whether the record's project is deployed. Otherwise only the images of the guest's project change.
    pub has_new_project: bool,
}

#[derive(Debug)]
pub(in crate::apps) enum JobStep<'a> {
    Install(ImageSources, &'a InstanceSpec),
    Pull(ImageSources),
    Start,
}

impl Job<'_> {
    /// Returns the calls of the functions in `setup.sh` and `project.sh`.
    pub(super) fn script(&self) -> Script {
        let app = self.app;
        let plan = self
            .has_new_project
            .then(|| GuestPlan::new(&app.project, &app.resources));
        let mut script = Script::default();

        match &self.step {
            JobStep::Install(sources, spec) => {
                script.append(&sources.script(&app.project));
                script.line("install_docker");
                if let Some(plan) = &plan {
                    install_extras(&mut script, app, plan, spec);
                }
            }
            JobStep::Pull(sources) => {
                script.append(&sources.script(&app.project));
                if let Some(plan) = &plan {
                    stage(&mut script, app, plan);
                }
                script.line("pull_images");
            }
            JobStep::Start => {
                if let Some(plan) = &plan {
                    stage(&mut script, app, plan);
                    create_externals(&mut script, plan);
                }
                script.call("start_containers", &[&app.settings.health_timeout_s.to_string()]);
            }
        }
        script
    }
}

/// Installs what the app's shares and devices need.
fn install_extras(script: &mut Script, app: &AppRecord, plan: &GuestPlan, spec: &InstanceSpec) {
    for location in app.resources.paths.values() {
        match location {
            PathLocation::Nfs { .. } => script.line("install_program mount.nfs nfs-common"),
            PathLocation::Smb { .. } => script.line("install_program mount.cifs cifs-utils"),
            PathLocation::SharedFolder { .. } => {}
        }
    }

    // The user may also have added the device on the Hardware tab.
    let attached = spec.hardware().devices.iter().filter(|_| plan.names_devices);
    let devices: Vec<&DeviceRequest> = app.resources.devices.values().chain(attached).collect();
    if devices.is_empty() {
        return;
    }

    let pci_models = devices.iter().filter(|device| device.bus == api::DeviceBus::Pci);
    for model in pci_models.filter_map(|device| device.model.as_ref()) {
        if let Some((_, package)) = GPU_FIRMWARE.iter().find(|(vendor, _)| model.starts_with(vendor)) {
            script.call("install_firmware", &[package]);
        }
    }
    script.line("install_drivers");
}

/// Writes the project to the job's directory.
pub(super) fn stage(script: &mut Script, app: &AppRecord, plan: &GuestPlan) {
    stage_files(script, app);

    if let Some(text) = boot_script(app, plan) {
        stage_file(script, "boot", &text);
        // The overrides depend on the devices.
        script.line("sh staged/boot check_devices");
    }

    for (condition, text) in &plan.overrides {
        match condition {
            LineCondition::Always => script.call("override", &[text]),
            LineCondition::IfExists(path) => script.call("override_if", &[path, text]),
            LineCondition::UnlessExists(path) => script.call("override_unless", &[path, text]),
        }
    }

    stage_command(script, app);
}

fn stage_files(script: &mut Script, app: &AppRecord) {
    let files = &app.project.files;
    for (path, text) in files {
        stage_file(script, &format!("files/{path}"), text);
    }

    let index = FolderIndex::of(&app.project);
    for (path, attributes) in &index.attributes {
        // A script stays executable, also if it has come through a file system or a download that loses modes.
        let is_script = files.get(path).is_some_and(|text| text.starts_with("#!"));
        let execute_bits = if is_script {
            (attributes.mode & 0o444) >> 2
        } else {
            0
        };

        let owner = format!("{}:{}", attributes.uid, attributes.gid);
        script.call(
            "stage_attributes",
            &[path, &owner, &format!("{:o}", attributes.mode | execute_bits)],
        );
    }

    if let Some(archive) = &index.archive {
        stage_file(script, "archive", &archive.digest);
    }
}

fn stage_command(script: &mut Script, app: &AppRecord) {
    let mut exports = Script::default();
    for (name, value) in &app.project.secrets {
        exports.line(&format!("export {name}={}", shell_quote(value)));
    }
    stage_file(script, "compose", &String::from(exports));

    let invocation = ComposeInvocation::of(&app.project);
    let files = invocation
        .files
        .iter()
        .map(|file| format!("--file {}", shell_quote(file)));
    let env_files = invocation
        .env_files
        .iter()
        .map(|file| format!("--env-file {}", shell_quote(file)));
    let options = files.chain(env_files).collect::<Vec<_>>().join(" ");

    let name = invocation.name.as_deref().unwrap_or(DEFAULT_PROJECT_NAME);
    script.call("stage_command", &[name, &options]);
}

fn stage_file(script: &mut Script, path: &str, text: &str) {
    script.call(
        "stage",
        &[path, text, &StreamDigest::of(text.as_bytes()).to_string()],
    );
}

fn create_externals(script: &mut Script, plan: &GuestPlan) {
    for name in &plan.external_networks {
        script.call("create_external network", &[name]);
    }
    for name in &plan.external_volumes {
        script.call("create_external volume", &[name]);
    }
}
