//! What a guest has to provide and to override, so that the user's Compose files can stay as they are.

use std::collections::{BTreeMap, BTreeSet};

use api::{AppProject, AppResources, DeviceBus, DeviceRequest};

use crate::paths::{DATA_DIR, Place, USUAL_DOCKER_DIR, is_within};
use crate::review::{Analysis, ComposePort, ServiceDetails};

/// Exists once the user has installed NVIDIA's container toolkit, which Debian's main archive lacks.
const NVIDIA_TOOLKIT: &str = "/usr/bin/nvidia-ctk";

/// When a line of the override file applies. Only the guest knows which devices it has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LineCondition {
    Always,
    IfExists(String),
    UnlessExists(String),
}

/// The preparations for one project.
#[derive(Debug, Default)]
pub struct GuestPlan {
    /// The directories outside the data disk that are to be kept on it.
    pub data_paths: BTreeSet<String>,
    /// Where containers expect Docker's own files, if they mount them.
    pub docker_dir: Option<&'static str>,
    /// Published on 127.0.0.1, where a port forward does not arrive.
    pub loopback_ports: BTreeSet<ComposePort>,
    pub external_networks: BTreeSet<String>,
    pub external_volumes: BTreeSet<String>,
    /// Whether a service asks for a device that only a host can provide.
    pub names_devices: bool,
    /// The path of each mapped device, with the link that stands for it if it is a serial port.
    pub required_devices: BTreeMap<String, Option<String>>,
    /// The last Compose file, in YAML's flow style, where any entry can be left out. Empty if none is needed.
    pub overrides: Vec<(LineCondition, String)>,
}

impl GuestPlan {
    /// Plans a project as far as it can be read. Compose reports the rest.
    pub fn new(project: &AppProject, resources: &AppResources) -> Self {
        let analysis = Analysis::of(project).unwrap_or_default();
        let review = &analysis.review;

        let is_elsewhere = |path: &str| resources.paths.keys().any(|located| is_within(path, located));
        let mut data_paths: BTreeSet<_> = review.mounts.keys().cloned().collect();
        data_paths.retain(|path| !is_within(path, DATA_DIR) && !is_elsewhere(path));

        let mounts_docker_dir = analysis
            .guest_paths
            .iter()
            .any(|path| is_within(path, USUAL_DOCKER_DIR));
        let private_ports = review
            .services
            .values()
            .flat_map(|service| &service.private_ports);
        let links = (resources.devices.iter())
            .map(|(path, request)| (path.clone(), serial_link(path, request, resources)));

        let mut plan = Self {
            data_paths,
            docker_dir: mounts_docker_dir.then_some(USUAL_DOCKER_DIR),
            loopback_ports: private_ports.copied().collect(),
            names_devices: !review.devices.is_empty(),
            required_devices: links.collect(),
            external_networks: analysis.external_networks,
            external_volumes: analysis.external_volumes,
            overrides: Vec::new(),
        };
        plan.overrides = plan.override_services(&analysis.services);
        plan
    }

    fn override_services(&self, services: &BTreeMap<String, ServiceDetails>) -> Vec<(LineCondition, String)> {
        let mut lines = Vec::new();
        for (name, service) in services {
            let keys = self.override_keys(service);
            if !keys.is_empty() {
                lines.extend(enclose(&format!("{}: {{", quote(name)), keys, "},"));
            }
        }

        if lines.is_empty() {
            lines
        } else {
            enclose("services: {", lines, "}")
        }
    }

    fn override_keys(&self, service: &ServiceDetails) -> Vec<(LineCondition, String)> {
        let mut lines = Vec::new();

        if service.are_ports_changed {
            // Entries for several addresses may have become the same.
            let ports: BTreeSet<_> = service
                .ports
                .iter()
                .map(|port| quote_value(&port.to_string()))
                .collect();
            let ports = Vec::from_iter(ports).join(", ");
            lines.push((LineCondition::Always, format!("ports: !override [{ports}],")));
        }

        if !service.secrets.is_empty() {
            // The values come from Compose's environment, so this file has none.
            let entries: Vec<_> = service
                .secrets
                .iter()
                .map(|name| format!("\"{name}=${{{name}}}\""))
                .collect();
            lines.push((
                LineCondition::Always,
                format!("environment: [{}],", entries.join(", ")),
            ));
        }

        let devices: Vec<_> = (service.devices.iter())
            .flat_map(|(source, rest)| self.device_lines(source, rest))
            .collect();
        if devices
            .iter()
            .any(|(condition, _)| *condition != LineCondition::Always)
        {
            lines.extend(enclose("devices: !override [", devices, "],"));
        }

        for reset in &service.gpu_resets {
            lines.push((
                LineCondition::UnlessExists(NVIDIA_TOOLKIT.to_owned()),
                format!("{reset},"),
            ));
        }
        lines
    }

    fn device_lines(&self, source: &str, rest: &str) -> Vec<(LineCondition, String)> {
        let entry = |source: &str| {
            format!(
                "{},",
                quote_value(format!("{source}:{rest}").trim_end_matches(':'))
            )
        };

        match self.required_devices.get(source) {
            Some(Some(link)) => vec![
                (LineCondition::IfExists(link.clone()), entry(link)),
                (LineCondition::UnlessExists(link.clone()), entry(source)),
            ],
            Some(None) => vec![(LineCondition::Always, entry(source))],
            None if !source.starts_with('/') => {
                vec![(LineCondition::IfExists(NVIDIA_TOOLKIT.to_owned()), entry(source))]
            }
            None if Place::of(source) == Place::System => vec![(LineCondition::Always, entry(source))],
            // Sample files list every device that the program supports.
            None => vec![(LineCondition::IfExists(source.to_owned()), entry(source))],
        }
    }
}

/// Returns the guest's link to the serial port of a USB device, whose own name depends on its driver and on the order of
/// detection. There is none if the model does not tell the port from another.
fn serial_link(path: &str, request: &DeviceRequest, resources: &AppResources) -> Option<String> {
    let model = request.model.as_ref().filter(|_| request.bus == DeviceBus::Usb)?;
    let is_raw = |path: &str| is_within(path, "/dev/bus");

    let mut others = resources
        .devices
        .iter()
        .filter(|(other, _)| *other != path && !is_raw(other));
    let has_twin = others.any(|(_, other)| other.model == request.model);

    (!has_twin && !is_raw(path)).then(|| format!("/dev/millpond/tty-{}", model.replace(':', "-")))
}

fn enclose(open: &str, lines: Vec<(LineCondition, String)>, close: &str) -> Vec<(LineCondition, String)> {
    let always = |text: &str| vec![(LineCondition::Always, text.to_owned())];
    [always(open), lines, always(close)].concat()
}

/// A JSON string is a YAML string too.
fn quote(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// Quotes a text whose variables have been replaced already.
fn quote_value(text: &str) -> String {
    quote(&text.replace('$', "$$"))
}
