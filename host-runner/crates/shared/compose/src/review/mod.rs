//! Reviews a project: its services, ports, paths and variables, and what works differently in an instance. Performs no I/O.

mod cpus;
mod files;
mod published_ports;
mod schema;

use std::collections::{BTreeMap, BTreeSet};

use api::{ApiError, AppProject, AppResources, ErrorCode};
use serde::Serialize;
use ts_rs::TS;

use crate::folder_index::FolderIndex;
use crate::invocation::validate_shape;
use crate::model::ProjectModel;
use crate::name_variables::is_name_variable;
use crate::paths::{is_within, project_path};
use crate::ports::PortMapping;
use crate::problem::{ComposeProblem, ComposeProblemKind as Kind, Problems};
use crate::variables::MissingVariable;
use crate::yaml::Node;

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
    /// The mounted directories that the project has no files for, by their absolute path in the guest.
    pub mounts: BTreeMap<String, ComposeMount>,
    /// The paths of the devices that only a host can provide.
    pub devices: BTreeSet<String>,
    /// The port that a published name should lead to: `x-millpond.web_port`, or else the only TCP port apart from SSH.
    pub web_port: Option<u16>,
    /// The fewest vCPUs with which Docker accepts the CPU limits of the services, or 0 if they have none.
    pub vcpus_min: u32,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, TS)]
pub struct ComposeService {
    /// Empty if the image is built.
    pub image: String,
    /// Those that get a port forward that is open to the LAN.
    pub ports: BTreeSet<ComposePort>,
    /// Those that get a private port forward.
    pub private_ports: BTreeSet<ComposePort>,
}

/// A port that a container publishes on its instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, TS)]
pub struct ComposePort {
    pub number: u16,
    pub is_udp: bool,
}

/// A directory that can be on the data disk, or somewhere else.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, TS)]
pub struct ComposeMount {
    /// As the Compose file spells it.
    pub source: String,
    pub is_in_project: bool,
}

impl ComposeReview {
    /// Fails unless the project can be deployed.
    pub fn check(&self) -> Result<(), ApiError> {
        let errors = self.problems.iter().filter(|problem| !problem.is_warning);
        let required = self
            .missing_variables
            .iter()
            .filter(|variable| variable.is_required);

        let mut lines: Vec<String> = errors.map(ToString::to_string).collect();
        lines.extend(required.map(|variable| format!("the variable {} has no value", variable.name)));
        if lines.is_empty() {
            return Ok(());
        }

        Err(ApiError::new(
            ErrorCode::MalformedRequest,
            format!("cannot deploy the project:\n{}", lines.join("\n")),
        ))
    }

    /// Fails unless Docker can create the containers in an instance with this many vCPUs.
    pub fn check_vcpus(&self, vcpus: u32) -> Result<(), ApiError> {
        let needed = self.vcpus_min;
        if vcpus >= needed {
            return Ok(());
        }

        let message = format!(
            "cannot deploy the project: its CPU limits need {needed} vCPUs, and the instance has {vcpus}; give it more, \
             or lower `cpus` and `cpuset`"
        );
        let error = ApiError::new(ErrorCode::AppFailed, message).with("why", "too_few_vcpus");
        Err(error.with("needed", needed).with("vcpus", vcpus))
    }

    /// Returns whether a container mounts `path`, or something that contains it or lies inside it.
    #[doc(hidden)]
    pub fn uses_path(&self, path: &str) -> bool {
        // A directory that has gained files is still the share's, and the guest refuses to hide them.
        let is_named = project_path("", path).is_some_and(|relative| self.paths.contains(&relative));
        is_named
            || self
                .mounts
                .keys()
                .any(|mounted| is_within(mounted, path) || is_within(path, mounted))
    }

    /// Drops the resources that the project no longer uses.
    #[doc(hidden)]
    pub fn prune(&self, resources: &mut AppResources) {
        resources.paths.retain(|path, _| self.uses_path(path));
        resources.devices.retain(|path, _| self.devices.contains(path));
    }
}

/// Reviews a project. Fails only if it is too large, or is no project at all.
pub fn review(project: &AppProject) -> Result<ComposeReview, ApiError> {
    Ok(Analysis::of(project)?.review)
}

/// A review, with the details that reading the folder and preparing the guest need.
#[derive(Debug, Default)]
pub(crate) struct Analysis {
    pub review: ComposeReview,
    /// The files that Compose itself reads.
    pub sources: BTreeSet<String>,
    /// The files and directories of the project that containers get as they are.
    pub mounted: BTreeSet<String>,
    pub builds: BTreeSet<Build>,
    /// The absolute paths of the guest that containers mount.
    pub guest_paths: BTreeSet<String>,
    pub services: BTreeMap<String, ServiceDetails>,
    pub external_networks: BTreeSet<String>,
    pub external_volumes: BTreeSet<String>,
}

/// A build context in the project's folder.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Build {
    pub context: String,
    pub dockerfile: Option<String>,
}

/// What the guest may have to override in a service.
#[derive(Debug, Default)]
pub(crate) struct ServiceDetails {
    /// All entries of `ports`, as the guest publishes them.
    pub ports: Vec<PortMapping>,
    pub are_ports_changed: bool,
    /// The source and the rest of each entry of `devices`, as in `/dev/a` and `/dev/b:rw`.
    pub devices: Vec<(String, String)>,
    /// The overrides that remove its requests for an NVIDIA GPU.
    pub gpu_resets: Vec<&'static str>,
    /// The project's secrets that it would read from `.env`, if they were there.
    pub secrets: BTreeSet<String>,
}

impl Analysis {
    pub(crate) fn of(project: &AppProject) -> Result<Self, ApiError> {
        validate_shape(project)?;
        let mut model = ProjectModel::load(project);
        let mut reviewer = Reviewer {
            project,
            index: FolderIndex::of(project),
            problems: std::mem::take(&mut model.problems),
            analysis: Self {
                sources: std::mem::take(&mut model.sources),
                ..Self::default()
            },
            model: &model,
        };

        let mut services: Vec<_> = model.root.members("services").collect();
        services.retain(|(_, service)| model.is_active(service));
        for (name, service) in &services {
            reviewer.check_service(name, service);
        }
        reviewer.check_ports(&services);
        reviewer.find_web_port(&services);
        reviewer.check_resources();
        schema::check(&model.root, &mut reviewer.problems);

        let Reviewer {
            mut analysis,
            problems,
            ..
        } = reviewer;
        analysis.review.problems = problems.0;
        analysis.review.missing_variables = model.missing_variables;
        analysis
            .review
            .missing_variables
            .retain(|variable| !is_name_variable(&variable.name));
        Ok(analysis)
    }
}

struct Reviewer<'a> {
    project: &'a AppProject,
    model: &'a ProjectModel,
    index: FolderIndex,
    problems: Problems,
    analysis: Analysis,
}

impl Reviewer<'_> {
    fn check_service(&mut self, name: &str, service: &Node) {
        let image = service.text_of("image");
        if image.is_empty() && service.get("build").or(service.get("extends")).is_none() {
            self.problems.report(service, Kind::NoImage, name);
        }
        if let Some(mode) = service.get("network_mode").filter(|mode| mode.text == "host") {
            self.problems.report(mode, Kind::HostNetwork, name);
        }

        let review = &mut self.analysis.review;
        review.vcpus_min = review.vcpus_min.max(cpus::vcpus_needed(service));

        self.check_build(service);
        self.check_mounts(service);
        let details = ServiceDetails {
            secrets: self.check_env_files(service),
            devices: self.check_devices(name, service),
            gpu_resets: self.check_gpus(name, service),
            ..ServiceDetails::default()
        };

        let summary = ComposeService {
            image: image.to_owned(),
            ..ComposeService::default()
        };
        self.analysis.review.services.insert(name.to_owned(), summary);
        self.analysis.services.insert(name.to_owned(), details);
    }

    fn check_gpus(&mut self, name: &str, service: &Node) -> Vec<&'static str> {
        let requests = [
            (service.get("gpus"), "gpus: !reset []"),
            (
                service.get("runtime").filter(|runtime| runtime.text == "nvidia"),
                "runtime: !reset null",
            ),
            (
                service.find(&["deploy", "resources", "reservations", "devices"]),
                "deploy: {resources: {reservations: {devices: !reset []}}}",
            ),
        ];

        if let Some(request) = requests.iter().find_map(|(request, _)| *request) {
            self.problems.report(request, Kind::HostDevice, name);
        }
        requests
            .into_iter()
            .filter_map(|(request, reset)| request.and(Some(reset)))
            .collect()
    }

    /// Checks the top-level networks, volumes, configs and secrets.
    fn check_resources(&mut self) {
        let root = &self.model.root;
        for section in ["networks", "volumes", "configs", "secrets"] {
            for (key, resource) in root.members(section) {
                self.check_resource_files(resource);

                let is_external = |flag: &&Node| !flag.text.eq_ignore_ascii_case("false");
                let Some(external) = resource.get("external").filter(is_external) else {
                    continue;
                };
                let name = resource.get("name").or(external.get("name"));
                let name = name.map_or(key, |name| &name.text);

                let kind = match section {
                    "networks" => {
                        self.analysis.external_networks.insert(name.clone());
                        Kind::ExternalNetwork
                    }
                    "volumes" => {
                        self.analysis.external_volumes.insert(name.clone());
                        Kind::ExternalVolume
                    }
                    _ => Kind::External,
                };
                self.problems.report(external, kind, name);
            }
        }
    }
}
