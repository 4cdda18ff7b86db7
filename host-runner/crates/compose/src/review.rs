//! Reviews a project: its services, ports and variables, and what cannot work in an instance. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use api::{ApiError, AppProject, ErrorCode, SPEC_BOUNDS};
use serde::Serialize;
use ts_rs::TS;

use crate::invocation::{
    ComposeInvocation, DEFAULT_PROJECT_NAME, ENV_FILE, NAME_VARIABLE, base_dir, validate_shape,
};
use crate::paths::within_folder;
use crate::problem::{ComposeProblem, ComposeProblemKind as Kind};
use crate::variables::{MissingVariable, UNKNOWN, Variables};
use crate::yaml::{self, Node};

/// Paths of the guest that containers commonly mount, and that hold no data of the app.
const SYSTEM_PATHS: [&str; 9] = [
    "/var/run/docker.sock",
    "/run/docker.sock",
    "/etc/localtime",
    "/etc/timezone",
    "/etc/ssl/certs",
    "/lib/modules",
    "/usr/src",
    "/proc",
    "/sys",
];
const VIRTUAL_DEVICES: [&str; 6] = [
    "/dev/net/tun",
    "/dev/fuse",
    "/dev/kmsg",
    "/dev/null",
    "/dev/shm",
    "/dev/urandom",
];
const PROBLEMS_MAX: usize = 100;

/// What deploying a project would do.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, TS)]
pub struct ComposeReview {
    /// The services that start, by name.
    pub services: BTreeMap<String, ComposeService>,
    pub missing_variables: Vec<MissingVariable>,
    /// In the order of the lines.
    pub problems: BTreeSet<ComposeProblem>,
    /// The files and directories that the project refers to. The empty path is the whole folder.
    pub paths: BTreeSet<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, TS)]
pub struct ComposeService {
    /// Empty if the image is built or inherited.
    pub image: String,
    pub ports: BTreeSet<ComposePort>,
}

/// A port that a container publishes on its instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, TS)]
pub struct ComposePort {
    pub number: u16,
    pub is_udp: bool,
}

impl ComposeReview {
    /// Fails unless the project can be deployed.
    pub fn check(&self) -> Result<(), ApiError> {
        let errors = self
            .problems
            .iter()
            .filter(|problem| !problem.is_warning)
            .map(ToString::to_string);
        let missing = self
            .missing_variables
            .iter()
            .map(|variable| format!("the variable {} has no value", variable.name));
        let lines: Vec<String> = errors.chain(missing).collect();
        if lines.is_empty() {
            return Ok(());
        }
        Err(ApiError::new(
            ErrorCode::MalformedRequest,
            format!("cannot deploy the project:\n{}", lines.join("\n")),
        ))
    }
}

/// Reviews a project. Fails only if it is too large, or is no project at all.
pub fn review(project: &AppProject) -> Result<ComposeReview, ApiError> {
    validate_shape(project)?;
    let invocation = ComposeInvocation::of(project);
    let mut reviewer = Reviewer {
        project,
        base_dir: base_dir(&invocation.files),
        file: ENV_FILE,
        review: ComposeReview {
            problems: invocation.problems.into_iter().take(PROBLEMS_MAX).collect(),
            ..ComposeReview::default()
        },
        inactive: BTreeSet::new(),
        ports: BTreeSet::new(),
    };

    let mut variables = Variables::new(&project.secrets);
    variables.define(
        NAME_VARIABLE,
        invocation.name.as_deref().unwrap_or(DEFAULT_PROJECT_NAME),
    );
    if !reviewer.base_dir.is_empty() {
        // Compose runs in the project's folder, wherever its first file is.
        let to_folder: Vec<_> = reviewer.base_dir.split('/').map(|_| "..").collect();
        variables.define("PWD", &to_folder.join("/"));
    }
    for file in &invocation.env_files {
        reviewer.file = file;
        if let Err((line, message)) = variables.load(&project.files[file]) {
            reviewer.report(line, Kind::Syntax, &message);
        }
    }

    let profiles = variables.get("COMPOSE_PROFILES").unwrap_or_default().to_owned();
    let profiles = profiles.split(',').map(str::trim).collect();
    for file in &invocation.files {
        reviewer.file = file;
        match yaml::load(&project.files[file], &mut |text| variables.interpolate(text)) {
            Ok(documents) => documents
                .iter()
                .for_each(|root| reviewer.check_document(root, &profiles)),
            Err((line, message)) => reviewer.report(line, Kind::Syntax, &message),
        }
    }

    if reviewer.review.services.is_empty() && reviewer.review.problems.is_empty() {
        reviewer.report(1, Kind::NoServices, "");
    }
    reviewer.review.missing_variables = variables.into_missing();
    Ok(reviewer.review)
}

struct Reviewer<'a> {
    project: &'a AppProject,
    base_dir: &'a str,
    file: &'a str,
    review: ComposeReview,
    /// The services whose profiles are not enabled.
    inactive: BTreeSet<String>,
    ports: BTreeSet<ComposePort>,
}

impl Reviewer<'_> {
    fn report(&mut self, line: u32, kind: Kind, subject: &str) {
        let problem = ComposeProblem::new(self.file, line, kind, subject);
        // Warnings must not crowd out an error.
        if self.review.problems.len() < PROBLEMS_MAX / if problem.is_warning { 2 } else { 1 } {
            self.review.problems.insert(problem);
        }
    }

    fn check_document(&mut self, root: &Node, profiles: &BTreeSet<&str>) {
        if let Some(include) = root.get("include") {
            self.report(include.line, Kind::OtherComposeFile, "include");
        }
        for (name, service) in root.members("services") {
            let own = service.list("profiles");
            if !(own.is_empty()
                || profiles.contains("*")
                || own.iter().any(|profile| profiles.contains(profile.text.as_str())))
            {
                self.review.services.remove(name);
                self.inactive.insert(name.clone());
            } else if !self.inactive.contains(name) {
                self.check_service(name, service);
                self.check_files(service);
            }
        }
        for (name, resource) in ["networks", "volumes", "configs", "secrets"]
            .iter()
            .flat_map(|key| root.members(key))
        {
            if let Some(external) = resource
                .get("external")
                .filter(|flag| !flag.text.eq_ignore_ascii_case("false"))
            {
                self.report(external.line, Kind::External, name);
            }
            if let Some(file) = resource.get("file") {
                self.check_path(file.line, &file.text, Some(Kind::MissingFile));
            }
            if let Some(options) = resource
                .get("driver_opts")
                .filter(|options| options.text_of("o").contains("bind"))
            {
                self.check_path(options.line, options.text_of("device"), Some(Kind::MissingFile));
            }
        }
    }

    fn check_service(&mut self, name: &str, service: &Node) {
        let overridden = self.review.services.remove(name);
        if overridden.is_none()
            && service.text_of("image").is_empty()
            && service.get("build").or(service.get("extends")).is_none()
        {
            self.report(service.line, Kind::NoImage, name);
        }
        let mut summary = overridden.unwrap_or_default();
        if let Some(image) = service.get("image") {
            summary.image.clone_from(&image.text);
        }
        summary.ports.extend(
            service
                .list("ports")
                .into_iter()
                .flat_map(|port| self.check_port(port)),
        );
        self.review.services.insert(name.to_owned(), summary);

        let find = |keys: &[&str]| keys.iter().try_fold(service, |node, key| node.get(key));
        if let Some(file) = find(&["extends", "file"]) {
            self.report(file.line, Kind::OtherComposeFile, "extends");
        }
        if let Some(mode) = service.get("network_mode").filter(|mode| mode.text == "host") {
            self.report(mode.line, Kind::HostNetwork, name);
        }
        let runtime = service.get("runtime").filter(|runtime| runtime.text == "nvidia");
        if let Some(gpu) = find(&["deploy", "resources", "reservations", "devices"])
            .or(service.get("gpus"))
            .or(runtime)
        {
            self.report(gpu.line, Kind::HostDevice, "GPU");
        }
        for device in service.list("devices") {
            let source = device
                .get("source")
                .unwrap_or(device)
                .text
                .split(':')
                .next()
                .unwrap_or_default();
            if !VIRTUAL_DEVICES.contains(&source) {
                self.report(device.line, Kind::HostDevice, source);
            }
        }
    }

    fn check_files(&mut self, service: &Node) {
        for file in service.list("env_file") {
            let if_missing = (file.text_of("required") != "false").then_some(Kind::MissingFile);
            self.check_path(file.line, &file.get("path").unwrap_or(file).text, if_missing);
        }
        let context = service
            .get("build")
            .map(|build| build.get("context").unwrap_or(build));
        if let Some(context) =
            context.filter(|context| !context.text.contains("://") && !context.text.starts_with("git@"))
        {
            self.check_path(context.line, &context.text, Some(Kind::MissingFile));
        }
        for volume in service.list("volumes") {
            if let Some(source) = volume.get("source").filter(|_| volume.text_of("type") == "bind") {
                let is_created = volume
                    .get("bind")
                    .is_some_and(|bind| bind.text_of("create_host_path") == "true");
                self.check_path(
                    source.line,
                    &source.text,
                    (!is_created).then_some(Kind::MissingFile),
                );
            } else if let Some(source) = bind_source(&volume.text) {
                // Directories such as conf.d have an extension too.
                let is_file = std::path::Path::new(source)
                    .extension()
                    .is_some_and(|extension| extension != "d");
                self.check_path(volume.line, source, is_file.then_some(Kind::MountedFileMissing));
            }
        }
    }

    fn check_path(&mut self, line: u32, path: &str, if_missing: Option<Kind>) {
        let is_within = |system: &&str| std::path::Path::new(path).starts_with(system);
        if path.contains(UNKNOWN) || SYSTEM_PATHS.iter().chain(&VIRTUAL_DEVICES).any(is_within) {
            return;
        }
        let Some(relative) = within_folder(self.base_dir, path) else {
            return self.report(
                line,
                if is_within(&"/dev") {
                    Kind::HostDevice
                } else {
                    Kind::OutsideFolder
                },
                path,
            );
        };
        let (files, folder) = (&self.project.files, format!("{relative}/"));
        let is_folder = relative.is_empty()
            || files
                .range(folder.clone()..)
                .next()
                .is_some_and(|(file, _)| file.starts_with(&folder));
        if let Some(kind) = if_missing.filter(|_| !is_folder && !files.contains_key(&relative)) {
            self.report(line, kind, path);
        }
        self.review.paths.insert(relative);
    }

    /// Returns the ports of one entry that need a port forward.
    fn check_port(&mut self, port: &Node) -> Vec<ComposePort> {
        let text = if port.entries.is_empty() {
            port.text.clone()
        } else {
            let [address, published, target, protocol] =
                ["host_ip", "published", "target", "protocol"].map(|key| port.text_of(key));
            format!("{address}:{published}:{target}/{protocol}")
                .trim_matches([':', '/'])
                .to_owned()
        };
        let ports = parse_ports(&text).and_then(|(numbers, is_udp)| {
            let limit = SPEC_BOUNDS.ports.max as usize;
            let ports: Vec<_> = numbers
                .take(limit + 1)
                .map(|number| ComposePort { number, is_udp })
                .collect();
            let others = self
                .ports
                .iter()
                .filter(|other| other.is_udp == is_udp && !ports.contains(other));
            (others.count() + ports.len() <= limit)
                .then_some(ports)
                .ok_or(Kind::TooManyPorts)
        });
        match &ports {
            Ok(ports) => self.ports.extend(ports),
            Err(_) if text.contains(UNKNOWN) => {}
            Err(kind) => self.report(port.line, *kind, &text),
        }
        ports.unwrap_or_default()
    }
}

/// Parses `[[ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL]` into the published ports, and whether they are UDP.
fn parse_ports(text: &str) -> Result<(RangeInclusive<u16>, bool), Kind> {
    let range = |text: &str| {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let range = first.parse::<u16>().and_then(|first| Ok(first..=last.parse()?));
        range
            .ok()
            .filter(|range| !range.is_empty() && *range.start() > 0)
            .ok_or(Kind::BadPort)
    };
    let (mapping, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let is_udp = protocol.eq_ignore_ascii_case("udp");
    let mut parts = mapping.rsplitn(3, ':');
    range(parts.next().unwrap_or_default())?;
    match (
        parts.next().unwrap_or_default(),
        parts.next().unwrap_or_default().trim_matches(['[', ']']),
    ) {
        _ if !is_udp && !protocol.eq_ignore_ascii_case("tcp") => Err(Kind::BadPort),
        ("" | "0", _) | (_, "127.0.0.1" | "::1") => Err(Kind::PortNotForwarded),
        (published, "" | "0.0.0.0" | "::") => Ok((range(published)?, is_udp)),
        // The instance does not have the address of the user's former server.
        _ => Err(Kind::BadPort),
    }
}

/// Returns the source of `SOURCE:TARGET[:OPTIONS]` if it is a path, and not the name of a volume.
fn bind_source(volume: &str) -> Option<&str> {
    let has_drive_letter = volume.starts_with(char::is_alphabetic) && volume.find(':') == Some(1);
    let (end, _) = volume.match_indices(':').nth(has_drive_letter.into())?;
    Some(&volume[..end]).filter(|source| has_drive_letter || source.starts_with(['.', '/', '~', '\\']))
}
