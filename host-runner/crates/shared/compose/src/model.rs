//! Merges a project's files into one model, as Compose does: `extends`, then `include`, then each file over the last.

use std::collections::{BTreeSet, HashMap};
use std::rc::Rc;

use api::AppProject;

use crate::invocation::{ComposeInvocation, DEFAULT_PROJECT_NAME, ENV_FILE, NAME_VARIABLE, base_dir};
use crate::paths::{parent_dir, project_path};
use crate::problem::{ComposeProblem, ComposeProblemKind as Kind, Problems};
use crate::variables::{MissingVariable, UNKNOWN, Variables};
use crate::yaml::{self, MergeTag, Node, Origin};

/// Bounds a chain of `include` or `extends`, which ends a cycle too.
const DEPTH_MAX: usize = 16;
/// A file counts each time that it is included.
const LOADS_MAX: usize = 100;
/// Bounds the entries of all services together. Aliases and `extends` can repeat a long list many times.
const ENTRIES_MAX: usize = 200_000;
/// The keys of a service that are either a mapping, or a list of names with optional values.
const LIST_OR_MAPPING_KEYS: [&str; 3] = ["depends_on", "environment", "networks"];

/// A project after its files have been merged.
pub(crate) struct ProjectModel {
    pub root: Rc<Node>,
    /// The files that Compose reads to get there, whether or not the project has them.
    pub sources: BTreeSet<String>,
    /// The files of variables at the project's top level.
    pub env_files: Vec<String>,
    /// The profiles that `COMPOSE_PROFILES` enables.
    pub profiles: BTreeSet<String>,
    pub missing_variables: Vec<MissingVariable>,
    pub problems: Problems,
}

impl ProjectModel {
    pub(crate) fn load(project: &AppProject) -> Self {
        let invocation = ComposeInvocation::of(project);
        let mut loader = ModelLoader {
            project,
            variables: Variables::new(&project.secrets),
            extended_files: HashMap::new(),
            sources: BTreeSet::new(),
            problems: Problems::default(),
            loads: 0,
            entries: 0,
        };
        for problem in invocation.problems {
            loader.problems.add(problem);
        }

        let name = invocation.name.as_deref().unwrap_or(DEFAULT_PROJECT_NAME);
        loader.variables.define(NAME_VARIABLE, name);
        for file in &invocation.env_files {
            loader.load_variables(file);
        }

        let profiles = loader.variables.get("COMPOSE_PROFILES").unwrap_or_default();
        let profiles = profiles.split(',').map(|name| name.trim().to_owned()).collect();

        let root = loader.load_files(&invocation.files, base_dir(&invocation.files), 0);
        if root.members("services").next().is_none() && loader.problems.0.is_empty() {
            let file = invocation.files.last().map_or(ENV_FILE, String::as_str);
            loader
                .problems
                .add(ComposeProblem::new(file, 1, Kind::NoServices, ""));
        }

        Self {
            root,
            sources: loader.sources,
            env_files: invocation.env_files,
            profiles,
            missing_variables: loader.variables.into_missing(),
            problems: loader.problems,
        }
    }

    /// Returns whether a service starts, which one with profiles does only if one of them is enabled.
    pub(crate) fn is_active(&self, service: &Node) -> bool {
        let own = service.list("profiles");
        let is_enabled = |profile: &&Node| self.profiles.contains(&profile.text);
        own.is_empty() || self.profiles.contains("*") || own.iter().any(is_enabled)
    }
}

struct ModelLoader<'a> {
    project: &'a AppProject,
    variables: Variables<'a>,
    /// The files that `extends` has read, as the current variables make them.
    extended_files: HashMap<String, Rc<Node>>,
    sources: BTreeSet<String>,
    problems: Problems,
    loads: usize,
    entries: usize,
}

impl ModelLoader<'_> {
    fn load_variables(&mut self, file: &str) {
        self.sources.insert(file.to_owned());
        let text = self.project.files.get(file).map_or("", String::as_str);
        if let Err((line, message)) = self.variables.load(text) {
            self.problems
                .add(ComposeProblem::new(file, line, Kind::Syntax, &message));
        }
    }

    /// Loads the files of the project, or of one that it includes. Their relative paths start at `dir`.
    fn load_files(&mut self, files: &[String], dir: &str, depth: usize) -> Rc<Node> {
        let mut model = Rc::new(Node::default());
        for file in files {
            for document in self.parse(file, dir) {
                let mut resolved = self.resolve_services(&document);
                for include in document.list("include") {
                    resolved = merge(&self.include(include, depth), &resolved);
                }
                model = merge(&model, &resolved);
            }
        }
        model
    }

    fn parse(&mut self, file: &str, dir: &str) -> Vec<Rc<Node>> {
        self.sources.insert(file.to_owned());
        self.loads += 1;

        let text = self.project.files.get(file).map_or("", String::as_str);
        let origin = Origin {
            file: file.to_owned(),
            dir: dir.to_owned(),
        };
        let loaded = yaml::load(text, origin, &mut |text| self.variables.interpolate(text));

        loaded.unwrap_or_else(|(line, message)| {
            self.problems
                .add(ComposeProblem::new(file, line, Kind::Syntax, &message));
            Vec::new()
        })
    }

    /// Returns the file of the project that a node names, and reports why if there is none.
    fn find_file(&mut self, path: &Node) -> Option<String> {
        if path.text.contains(UNKNOWN) {
            return None;
        }
        let Some(file) = project_path(&path.origin.dir, &path.text) else {
            self.problems.report(path, Kind::OutsideFolder, &path.text);
            return None;
        };

        self.sources.insert(file.clone());
        if !self.project.files.contains_key(&file) {
            self.problems.report(path, Kind::MissingFile, &path.text);
            return None;
        }
        Some(file)
    }

    fn include(&mut self, include: &Node, depth: usize) -> Rc<Node> {
        if depth >= DEPTH_MAX || self.loads >= LOADS_MAX {
            self.problems.report(include, Kind::OtherComposeFile, "include");
            return Rc::default();
        }

        let paths = if include.text.is_empty() {
            include.list("path")
        } else {
            vec![include]
        };
        let files: Vec<_> = paths
            .into_iter()
            .filter_map(|path| self.find_file(path))
            .take(LOADS_MAX)
            .collect();
        let chosen_dir = include.get("project_directory");
        let chosen_dir = chosen_dir.and_then(|dir| project_path(&dir.origin.dir, &dir.text));
        let dir = chosen_dir.unwrap_or_else(|| base_dir(&files).to_owned());

        // An included project has variables of its own, but those of the including one win.
        let outer = self.variables.save();
        let env_files = include.list("env_file");
        if env_files.is_empty() {
            self.load_variables(format!("{dir}/{ENV_FILE}").trim_start_matches('/'));
        }
        for path in env_files.into_iter().take(LOADS_MAX) {
            if let Some(file) = self.find_file(path) {
                self.load_variables(&file);
            }
        }
        self.variables.prefer(&outer);

        let outer_files = std::mem::take(&mut self.extended_files);
        let model = self.load_files(&files, &dir, depth + 1);
        self.extended_files = outer_files;
        self.variables.restore(outer);
        model
    }

    /// Returns a document in which each service has what it extends.
    fn resolve_services(&mut self, document: &Rc<Node>) -> Rc<Node> {
        let Some(services) = document.get("services") else {
            return Rc::clone(document);
        };

        let mut resolved = services.clone();
        for (name, service) in services.children() {
            let service = self.resolve_service(document, service, 0);
            resolved.entries.insert(name.clone(), service);
        }

        let mut document = Node::clone(document);
        document.entries.insert("services".to_owned(), Rc::new(resolved));
        Rc::new(document)
    }

    fn resolve_service(&mut self, document: &Rc<Node>, service: &Node, depth: usize) -> Rc<Node> {
        let sizes = service
            .entries
            .values()
            .map(|node| 1 + node.items.len() + node.entries.len());
        self.entries += sizes.sum::<usize>();
        if self.entries > ENTRIES_MAX {
            let message = "the YAML is nested too deeply, or its aliases expand too far";
            self.problems.report(service, Kind::Syntax, message);
            return Rc::new(service.emptied());
        }

        let own = Rc::new(with_long_syntax(service));
        match service
            .get("extends")
            .and_then(|extends| self.find_base(document, extends, depth))
        {
            Some(base) => merge(&base, &own),
            None => own,
        }
    }

    fn find_base(&mut self, document: &Rc<Node>, extends: &Node, depth: usize) -> Option<Rc<Node>> {
        if depth >= DEPTH_MAX || self.loads >= LOADS_MAX {
            self.problems.report(extends, Kind::OtherComposeFile, "extends");
            return None;
        }

        let document = match extends.get("file") {
            Some(path) => self.extended_file(path)?,
            None => Rc::clone(document),
        };

        let name = &extends.get("service").unwrap_or(extends).text;
        let Some(base) = document.find(&["services", name]) else {
            self.problems.report(extends, Kind::Undeclared, name);
            return None;
        };
        Some(self.resolve_service(&document, base, depth + 1))
    }

    fn extended_file(&mut self, path: &Node) -> Option<Rc<Node>> {
        let file = self.find_file(path)?;
        if !self.extended_files.contains_key(&file) {
            let documents = self.parse(&file, parent_dir(&file));
            let merged = documents.into_iter().reduce(|base, next| merge(&base, &next));
            self.extended_files
                .insert(file.clone(), merged.unwrap_or_default());
        }
        self.extended_files.get(&file).cloned()
    }
}

/// Gives the keys that have two forms the longer one, so that files with different forms can be merged.
fn with_long_syntax(service: &Node) -> Node {
    let mut service = service.clone();
    for (key, node) in &mut service.entries {
        let mut long = node.emptied();
        let scalar = || {
            Rc::new(Node {
                tag: MergeTag::Merge,
                ..Node::clone(node)
            })
        };

        match key.as_str() {
            "build" if !node.text.is_empty() => long.entries = [("context".to_owned(), scalar())].into(),
            "env_file" | "label_file" if !node.text.is_empty() => long.items = vec![scalar()],
            key if LIST_OR_MAPPING_KEYS.contains(&key) && !node.items.is_empty() => {
                let name = |item: &Node| item.text.split('=').next().unwrap_or_default().to_owned();
                long.entries = node
                    .items
                    .iter()
                    .map(|item| (name(item), Rc::clone(item)))
                    .collect();
            }
            _ => continue,
        }
        *node = Rc::new(long);
    }
    service
}

/// Merges mappings by key and appends sequences. Lists whose items have a key, such as mounts, keep their duplicates.
fn merge(base: &Rc<Node>, over: &Rc<Node>) -> Rc<Node> {
    let is_replaced = over.tag != MergeTag::Merge || base.tag == MergeTag::Remove || !over.text.is_empty();
    if is_replaced {
        return Rc::clone(over);
    }

    let mut merged = Node::clone(base);
    merged.items.extend(over.items.iter().cloned());
    for (key, node) in &over.entries {
        // Extensions are never read, and can be aliases of any size.
        let value = match merged.entries.get(key).filter(|_| !key.starts_with("x-")) {
            Some(earlier) if !Rc::ptr_eq(earlier, node) => merge(earlier, node),
            _ => Rc::clone(node),
        };
        merged.entries.insert(key.clone(), value);
    }
    Rc::new(merged)
}
