//! Reviews the files, directories and devices that a project refers to.

use std::collections::{BTreeMap, BTreeSet};

use super::{Build, ComposeMount, Reviewer};
use crate::paths::{Place, guest_path, looks_like_file, project_path};
use crate::problem::ComposeProblemKind as Kind;
use crate::variables::{UNKNOWN, Variables};
use crate::yaml::Node;

/// What Docker does with the source of a mount that does not exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum IfMissing {
    CreatesDirectory,
    Fails,
}

/// An entry of a service's `volumes`.
pub(super) enum Mount<'a> {
    Bind {
        source: &'a str,
        is_created: bool,
    },
    Volume(&'a str),
    /// An anonymous volume, or a file system in memory.
    Other,
}

impl<'a> Mount<'a> {
    /// Returns the mount and its target.
    pub(super) fn parse(entry: &'a Node) -> (Self, &'a str) {
        if entry.entries.is_empty() {
            return Self::parse_short(&entry.text);
        }

        let source = entry.text_of("source");
        let mount = match entry.text_of("type") {
            "bind" => Self::Bind {
                source,
                is_created: entry
                    .get("bind")
                    .is_some_and(|bind| bind.text_of("create_host_path") == "true"),
            },
            "volume" if !source.is_empty() => Self::Volume(source),
            _ => Self::Other,
        };
        (mount, entry.text_of("target"))
    }

    /// Parses `[SOURCE:]TARGET[:OPTIONS]`.
    fn parse_short(text: &'a str) -> (Self, &'a str) {
        let has_drive_letter = text.starts_with(char::is_alphabetic) && text.find(':') == Some(1);
        let Some((end, _)) = text.match_indices(':').nth(has_drive_letter.into()) else {
            return (Self::Other, text);
        };

        let source = &text[..end];
        let target = text[end + 1..].split(':').next().unwrap_or_default();
        let is_path = has_drive_letter || source.is_empty() || source.starts_with(['.', '/', '~', '\\']);
        let mount = if is_path {
            Self::Bind {
                source,
                is_created: true,
            }
        } else {
            Self::Volume(source)
        };
        (mount, target)
    }
}

impl Reviewer<'_> {
    /// Returns the project's secrets that the service would get from `.env`. Compose reads that file anew for `env_file`.
    pub(super) fn check_env_files(&mut self, service: &Node) -> BTreeSet<String> {
        let mut secrets = BTreeSet::new();
        for entry in service.list("env_file") {
            let is_required = entry.text_of("required") != "false";
            let Some(file) = self.check_source(entry.get("path").unwrap_or(entry), is_required) else {
                continue;
            };

            // A later file overrides an earlier one.
            if self.model.env_files.contains(&file) {
                secrets = self.project.secrets.keys().cloned().collect();
            } else if let Some(text) = self.project.files.get(&file).filter(|_| !secrets.is_empty()) {
                for name in Variables::names_in(text) {
                    secrets.remove(&name);
                }
            }
        }

        for file in service.list("label_file") {
            self.check_source(file, true);
        }

        secrets.retain(|name| service.find(&["environment", name]).is_none());
        secrets
    }

    fn check_source(&mut self, path: &Node, is_required: bool) -> Option<String> {
        let file = self.check_local(path, &path.origin.dir, &path.text, is_required)?;
        self.analysis.sources.insert(file.clone());
        Some(file)
    }

    pub(super) fn check_build(&mut self, service: &Node) {
        let Some(build) = service.get("build") else { return };
        let is_remote =
            |path: &str| path.contains("://") || path.starts_with("git@") || path.starts_with("service:");

        let named = build
            .members("additional_contexts")
            .map(|(_, node)| (node.as_ref(), node.text.as_str()));
        let listed = build.list("additional_contexts").into_iter();
        let listed = listed.filter_map(|node| Some((node, node.text.split_once('=')?.1)));
        for (node, path) in named.chain(listed).filter(|(_, path)| !is_remote(path)) {
            let context = self.check_local(node, &node.origin.dir, path, true);
            self.analysis.builds.extend(context.map(|context| Build {
                context,
                dockerfile: None,
            }));
        }

        let node = build.get("context").unwrap_or(build);
        if is_remote(&node.text) {
            return;
        }
        let Some(context) = self.check_local(node, &node.origin.dir, &node.text, true) else {
            return;
        };

        let dockerfile = match build.get("dockerfile") {
            Some(file) => self.check_local(file, &context, &file.text, false),
            None => project_path(&context, "Dockerfile"),
        };
        self.analysis.builds.insert(Build { context, dockerfile });
    }

    /// Checks a path that only the project's folder can provide, and returns it within the project.
    fn check_local(&mut self, at: &Node, base: &str, path: &str, is_required: bool) -> Option<String> {
        if path.contains(UNKNOWN) {
            return None;
        }
        let Some(relative) = project_path(base, path) else {
            if is_required {
                self.problems.report(at, Kind::OutsideFolder, path);
            }
            return None;
        };

        if is_required && !self.index.has(self.project, &relative) {
            self.problems.report(at, Kind::MissingFile, path);
        }
        self.analysis.review.paths.insert(relative.clone());
        Some(relative)
    }

    pub(super) fn check_mounts(&mut self, service: &Node) {
        // An override replaces the mount that has its target.
        let mut by_target = BTreeMap::new();
        for entry in service.list("volumes") {
            let (mount, target) = Mount::parse(entry);
            by_target.insert(target.trim_end_matches('/'), (entry, mount));
        }

        for (entry, mount) in by_target.into_values() {
            if let Mount::Bind { source, is_created } = mount {
                let if_missing = if is_created {
                    IfMissing::CreatesDirectory
                } else {
                    IfMissing::Fails
                };
                self.check_bind(entry.get("source").unwrap_or(entry), source, if_missing);
            }
        }
    }

    /// Checks the file of a config or a secret, and the directory behind a volume.
    pub(super) fn check_resource_files(&mut self, resource: &Node) {
        if let Some(file) = resource.get("file") {
            let relative = self.check_local(file, &file.origin.dir, &file.text, true);
            self.analysis.mounted.extend(relative);
        }

        let options = resource
            .get("driver_opts")
            .filter(|options| options.text_of("o").contains("bind"));
        if let Some(device) = options.and_then(|options| options.get("device")) {
            self.check_bind(device, &device.text, IfMissing::Fails);
        }
    }

    fn check_bind(&mut self, at: &Node, source: &str, if_missing: IfMissing) {
        if source.contains(UNKNOWN) {
            return;
        }
        let Some(path) = guest_path(&at.origin.dir, source).filter(|_| !source.is_empty()) else {
            return self.problems.report(at, Kind::BadMount, &at.text);
        };

        let place = Place::of(&path);
        let is_file = looks_like_file(&path);
        let (problem, is_empty_dir) = match place {
            Place::Project(relative) => {
                self.analysis.review.paths.insert(relative.to_owned());
                self.analysis.mounted.insert(relative.to_owned());

                let problem = match if_missing {
                    _ if self.index.has(self.project, relative) => None,
                    IfMissing::Fails => Some(Kind::MissingFile),
                    IfMissing::CreatesDirectory => is_file.then_some(Kind::MountedFileMissing),
                };
                (problem, !is_file && !self.index.has_files(self.project, relative))
            }
            Place::Data if is_file => (Some(Kind::OutsideFileMissing), false),
            Place::Data => (None, true),
            Place::Memory => (Some(Kind::MemoryPath), false),
            Place::Reserved => (Some(Kind::BadMount), false),
            Place::System => (None, false),
            Place::Device => {
                self.analysis.review.devices.insert(path.clone());
                (None, false)
            }
        };

        if let Some(kind) = problem {
            self.problems.report(at, kind, source);
        }
        if is_empty_dir {
            let mount = ComposeMount {
                source: source.to_owned(),
                is_in_project: place != Place::Data,
            };
            self.analysis.review.mounts.insert(path.clone(), mount);
        }
        self.analysis.guest_paths.insert(path);
    }

    /// Returns the source and the rest of each entry of `devices`.
    pub(super) fn check_devices(&mut self, name: &str, service: &Node) -> Vec<(String, String)> {
        let mut by_target = BTreeMap::new();
        for entry in service.list("devices") {
            let [source, target, permissions] = device_parts(entry);
            by_target.insert(target, (entry, source, permissions));
        }

        let mut devices = Vec::new();
        for (target, (entry, source, permissions)) in by_target {
            if source.is_empty() || source.contains(UNKNOWN) {
                continue;
            }
            // A name of the Container Device Interface, such as `nvidia.com/gpu=all`.
            if !source.starts_with('/') {
                self.problems.report(entry, Kind::HostDevice, name);
                devices.push((source.to_owned(), String::new()));
                continue;
            }

            let source = guest_path("", source).unwrap_or_default();
            if Place::of(&source) != Place::System {
                self.analysis.review.devices.insert(source.clone());
            }
            devices.push((source, format!("{target}:{permissions}")));
        }
        devices
    }
}

/// Returns the source, the target and the permissions of `SOURCE[:TARGET][:PERMISSIONS]`, or of its long syntax.
fn device_parts(entry: &Node) -> [&str; 3] {
    let [source, target, permissions] = match entry.text.splitn(3, ':').collect::<Vec<_>>()[..] {
        [source, target, permissions] => [source, target, permissions],
        [source, target] if target.starts_with('/') => [source, target, ""],
        [source, permissions] => [source, "", permissions],
        [source] if !source.is_empty() => [source, "", ""],
        _ => ["source", "target", "permissions"].map(|key| entry.text_of(key)),
    };

    let target = if target.is_empty() { source } else { target };
    [
        source,
        target,
        if permissions.is_empty() {
            "rwm"
        } else {
            permissions
        },
    ]
}
