//! The directory tree that results from applying layers, without the files' contents. Performs no I/O.
//!
//! Source: the OCI image specification 1.1, "Image Layer Filesystem Changeset".

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use mkext4::{Meta, SpecialKind};

use crate::{ContainerImageError, Result};

const WHITEOUT_PREFIX: &str = ".wh.";
const OPAQUE_WHITEOUT: &str = ".wh..opq";
/// Limits the components of a path, including those of the symbolic links that it passes.
const PATH_STEPS_MAX: usize = 512;
const NAME_BYTES_MAX: usize = 255;
pub(crate) const NODES_MAX: usize = 500_000;
pub(crate) const TOO_MANY_FILES: &str = "500,000 files";

/// Index of a node. Hard links share one.
pub(crate) type NodeId = usize;
pub(crate) const ROOT: NodeId = 0;

#[derive(Debug)]
pub(crate) struct Node {
    pub content: Content,
    pub meta: Meta,
    pub attributes: Vec<(String, Vec<u8>)>,
}

#[derive(Debug)]
pub(crate) enum Content {
    Directory(Directory),
    /// Position in the spool file.
    File(Range<u64>),
    Symlink(Rc<str>),
    Special(SpecialKind),
}

#[derive(Debug, Default)]
pub(crate) struct Directory {
    /// Each entry has the last layer that wrote to it or below it, because a whiteout hides only lower layers.
    pub entries: BTreeMap<String, (NodeId, u32)>,
    /// Keeps repeated whiteouts from scanning the directory again.
    cleared_in_layer: u32,
}

#[derive(Debug)]
pub(crate) struct FileTree {
    /// Never shrinks, so every [`NodeId`] stays valid.
    pub nodes: Vec<Node>,
    layer: u32,
}

impl FileTree {
    pub fn new() -> Self {
        Self {
            nodes: vec![implied_directory()],
            layer: 0,
        }
    }

    pub fn begin_layer(&mut self) {
        self.layer += 1;
    }

    /// Applies an entry if its name makes it a whiteout, and returns whether it was one.
    pub fn apply_whiteout(&mut self, path: &str) -> Result<bool> {
        let (parents, name) = split_path(path);
        let Some(hidden) = name.and_then(|name| name.strip_prefix(WHITEOUT_PREFIX)) else {
            return Ok(false);
        };
        let Some(parent) = self.find_directory(&parents, false)? else {
            return Ok(true);
        };
        match self.entry(parent, hidden) {
            _ if hidden == OPAQUE_WHITEOUT => self.clear_lower_layers(parent),
            Some((node, layer)) if layer == self.layer => self.clear_lower_layers(node),
            _ => drop(
                self.directory_mut(parent)
                    .map(|directory| directory.entries.remove(hidden)),
            ),
        }
        Ok(true)
    }

    /// Adds a node, replacing what has its name. A directory that replaces a directory keeps the entries.
    pub fn insert(&mut self, path: &str, node: Node) -> Result<()> {
        let place = self.place_for(path)?;
        let existing = place.map_or(Some(ROOT), |(parent, name)| Some(self.entry(parent, name)?.0));
        let id = match existing.map(|id| (id, &mut self.nodes[id])) {
            Some((id, old))
                if matches!(
                    (&old.content, &node.content),
                    (Content::Directory(_), Content::Directory(_))
                ) =>
            {
                (old.meta, old.attributes) = (node.meta, node.attributes);
                id
            }
            _ => self.add_node(node)?,
        };
        place.map_or(Ok(()), |(parent, name)| self.set_entry(parent, name, id))
    }

    pub fn insert_hard_link(&mut self, path: &str, target: &str) -> Result<()> {
        let (parents, name) = split_path(target);
        let found = self
            .find_directory(&parents, false)?
            .and_then(|parent| self.entry(parent, name?));
        match (found, self.place_for(path)?) {
            (Some((id, _)), Some((parent, name))) if self.directory_mut(id).is_none() => {
                self.set_entry(parent, name, id)
            }
            _ => Err(ContainerImageError::malformed(format!(
                "{path} is a hard link to {target}, which is not a file"
            ))),
        }
    }

    /// Creates the directories above `path`, and returns the last one and the name in it. `None` is for the root.
    fn place_for<'a>(&mut self, path: &'a str) -> Result<Option<(NodeId, &'a str)>> {
        let (parents, name) = split_path(path);
        let parent = self.find_directory(&parents, true)?;
        let parent =
            parent.ok_or_else(|| ContainerImageError::malformed(format!("{path} is inside a file")))?;
        Ok(name.map(|name| (parent, name)))
    }

    /// Follows symbolic links as a process in the container would: none leads above the root.
    fn find_directory(&mut self, path: &[&str], create: bool) -> Result<Option<NodeId>> {
        let (mut trail, mut steps) = (Vec::new(), 0);
        for name in path {
            if !self.descend(&mut trail, name, create, &mut steps)? {
                return Ok(None);
            }
        }
        Ok(Some(trail.pop().unwrap_or(ROOT)))
    }

    fn descend(
        &mut self,
        trail: &mut Vec<NodeId>,
        name: &str,
        create: bool,
        steps: &mut usize,
    ) -> Result<bool> {
        *steps += 1;
        if *steps > PATH_STEPS_MAX {
            return Err(ContainerImageError::TooLarge(
                "512 directories and symbolic links in a path",
            ));
        }
        if matches!(name, "" | "." | "..") {
            trail.pop_if(|_| name == "..");
            return Ok(true);
        }
        let parent = trail.last().copied().unwrap_or(ROOT);
        let (id, layer) = match self.entry(parent, name) {
            Some(entry) => entry,
            None if create => (self.add_node(implied_directory())?, 0),
            None => return Ok(false),
        };
        match &self.nodes[id].content {
            Content::Directory(_) => {
                if create && layer != self.layer {
                    self.set_entry(parent, name, id)?;
                }
                trail.push(id);
            }
            Content::Symlink(target) => {
                if target.starts_with('/') {
                    trail.clear();
                }
                for name in Rc::clone(target).split('/') {
                    if !self.descend(trail, name, create, steps)? {
                        return Ok(false);
                    }
                }
            }
            Content::File(_) | Content::Special(_) => return Ok(false),
        }
        Ok(true)
    }

    fn clear_lower_layers(&mut self, top: NodeId) {
        let (mut pending, current) = (vec![top], self.layer);
        while let Some(id) = pending.pop() {
            if let Some(directory) = self
                .directory_mut(id)
                .filter(|directory| directory.cleared_in_layer != current)
            {
                directory.cleared_in_layer = current;
                directory.entries.retain(|_, (_, layer)| *layer == current);
                pending.extend(directory.entries.values().map(|(id, _)| id));
            }
        }
    }

    fn add_node(&mut self, node: Node) -> Result<NodeId> {
        if self.nodes.len() > NODES_MAX {
            return Err(ContainerImageError::TooLarge(TOO_MANY_FILES));
        }
        self.nodes.push(node);
        Ok(self.nodes.len() - 1)
    }

    fn entry(&self, parent: NodeId, name: &str) -> Option<(NodeId, u32)> {
        match &self.nodes[parent].content {
            Content::Directory(directory) => directory.entries.get(name).copied(),
            _ => None,
        }
    }

    fn set_entry(&mut self, parent: NodeId, name: &str, id: NodeId) -> Result<()> {
        if name.len() > NAME_BYTES_MAX {
            return Err(ContainerImageError::TooLarge("255 bytes in a file name"));
        }
        let entry = (id, self.layer);
        if let Some(directory) = self.directory_mut(parent) {
            directory.entries.insert(name.to_owned(), entry);
        }
        Ok(())
    }

    fn directory_mut(&mut self, id: NodeId) -> Option<&mut Directory> {
        match &mut self.nodes[id].content {
            Content::Directory(directory) => Some(directory),
            _ => None,
        }
    }
}

/// A directory that no layer has an entry for.
fn implied_directory() -> Node {
    Node {
        content: Content::Directory(Directory::default()),
        meta: Meta::new(0o755, 0, 0, (0, 0)),
        attributes: Vec::new(),
    }
}

/// Returns the directories and the last name of a path, after removing `.` and `..`.
fn split_path(path: &str) -> (Vec<&str>, Option<&str>) {
    let mut names = Vec::new();
    for name in path.split('/') {
        match name {
            "" | "." => {}
            ".." => drop(names.pop()),
            name => names.push(name),
        }
    }
    let last = names.pop();
    (names, last)
}
