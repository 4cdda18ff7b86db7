//! Paths in a project.

/// Normalizes a path that is relative to the directory `base`, or returns `None` if it leaves the project's folder.
pub(crate) fn within_folder(base: &str, path: &str) -> Option<String> {
    if path.starts_with(['/', '~']) || path.contains([':', '\\']) {
        return None;
    }
    let mut names = Vec::new();
    for name in base
        .split('/')
        .chain(path.split('/'))
        .filter(|name| !matches!(*name, "" | "."))
    {
        if name == ".." {
            names.pop()?;
        } else {
            names.push(name);
        }
    }
    Some(names.join("/"))
}
