//! Paths in a project, and where they lead in the guest.

/// Where the guest mounts the data disk.
pub const DATA_DIR: &str = "/srv/app";
/// The project's folder in the guest.
pub const PROJECT_DIR: &str = "/srv/app/project";
/// Compose runs as root.
pub(crate) const HOME_DIR: &str = "/root";
/// Where monitoring tools expect Docker's own files.
pub(crate) const USUAL_DOCKER_DIR: &str = "/var/lib/docker";

/// What Millpond keeps on the data disk beside the project.
const RESERVED_NAMES: [&str; 7] = [
    "applied",
    "archives",
    "build",
    "docker",
    "lost+found",
    "name",
    "paths",
];
/// Directories of the guest's system. One of the app's own may lie inside them.
const SYSTEM_DIRS: &str = "/ /dev /dev/shm /etc /home /root /run /srv /tmp /usr /usr/local /usr/local/bin /usr/share /usr/src /var \
    /var/cache /var/lib /var/log /var/run /var/spool /var/tmp";
/// Parts of the guest's system, with everything inside them.
const SYSTEM_TREES: &str = "/bin /boot /lib /lib64 /proc /sbin /sys /usr/bin /usr/lib /usr/libexec /usr/sbin /usr/share/ca-certificates \
    /usr/share/zoneinfo /var/lib/containerd /var/lib/dbus /var/lib/docker /var/log/journal /root/.docker \
    /etc/ca-certificates /etc/docker /etc/group /etc/hostname /etc/hosts /etc/localtime /etc/machine-id /etc/os-release /etc/passwd \
    /etc/resolv.conf /etc/shadow /etc/ssh /etc/ssl/certs /etc/systemd /etc/timezone \
    /run/containerd /run/dbus /run/docker /run/docker.sock /run/log /run/systemd /run/udev \
    /dev/disk /dev/fuse /dev/kmsg /dev/log /dev/net /dev/null /dev/random /dev/urandom /dev/zero";
const MEMORY_DIRS: [&str; 3] = ["/dev/shm", "/run", "/tmp"];
const FILE_EXTENSIONS: &str = "cfg cnf conf config crt css db env htm html ini js json key lua pem php properties py rb sh sock sql sqlite \
    sqlite3 template tmpl toml txt xml yaml yml";

/// What an absolute path of the guest is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place<'a> {
    /// In the project's folder, at this relative path.
    Project(&'a str),
    /// A place for the app's data.
    Data,
    System,
    /// A file system in memory.
    Memory,
    /// A device that only the host can provide.
    Device,
    /// Millpond's own part of the data disk.
    Reserved,
}

impl<'a> Place<'a> {
    /// Classifies a path that [`guest_path`] has returned.
    pub(crate) fn of(path: &'a str) -> Self {
        if let Some(relative) = below(path, PROJECT_DIR) {
            return Self::Project(relative);
        }
        if let Some(relative) = below(path, DATA_DIR) {
            let is_reserved =
                relative.is_empty() || RESERVED_NAMES.iter().any(|name| is_within(relative, name));
            return if is_reserved { Self::Reserved } else { Self::Data };
        }

        let path = path
            .strip_prefix("/var")
            .filter(|rest| is_within(rest, "/run"))
            .unwrap_or(path);
        let is_system = SYSTEM_DIRS.split_whitespace().any(|dir| dir == path)
            || SYSTEM_TREES.split_whitespace().any(|tree| is_within(path, tree));
        if is_system {
            Self::System
        } else if MEMORY_DIRS.iter().any(|dir| is_within(path, dir)) {
            Self::Memory
        } else if is_within(path, "/dev") {
            Self::Device
        } else {
            Self::Data
        }
    }
}

/// Returns whether `path` is `dir` or lies inside it.
pub fn is_within(path: &str, dir: &str) -> bool {
    below(path, dir).is_some()
}

fn below<'a>(path: &'a str, dir: &str) -> Option<&'a str> {
    match path.strip_prefix(dir)? {
        rest if rest.is_empty() || dir.is_empty() => Some(rest),
        rest => rest.strip_prefix('/'),
    }
}

/// Resolves a path as Compose does in the guest, relative to the project's directory `base`. Returns `None` for a URL, a
/// path of Windows, and one that a script cannot keep on a line.
pub fn guest_path(base: &str, path: &str) -> Option<String> {
    if path.contains([':', '\\']) || path.contains(char::is_control) {
        return None;
    }

    let joined = match path.strip_prefix('~') {
        Some(rest) => format!("{HOME_DIR}/{rest}"),
        None if path.starts_with('/') => path.to_owned(),
        None => format!("{PROJECT_DIR}/{base}/{path}"),
    };

    let mut names = Vec::new();
    for name in joined.split('/') {
        match name {
            "" | "." => {}
            ".." => drop(names.pop()),
            _ => names.push(name),
        }
    }
    Some(format!("/{}", names.join("/")))
}

/// Resolves a path that Compose itself reads, which must be in the project's folder.
pub(crate) fn project_path(base: &str, path: &str) -> Option<String> {
    below(&guest_path(base, path)?, PROJECT_DIR).map(str::to_owned)
}

/// Returns the directory of a file in the project.
pub(crate) fn parent_dir(file: &str) -> &str {
    file.rsplit_once('/').map_or("", |(dir, _)| dir)
}

/// Guesses from its name whether a path that does not exist was meant to be a file.
pub(crate) fn looks_like_file(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or_default();
    let extension = name.rsplit_once('.').map(|(_, extension)| extension);

    // Such as `~/.config`, which is a directory.
    let is_hidden_dir = name == ".config";
    name == "Caddyfile"
        || (!is_hidden_dir
            && FILE_EXTENSIONS
                .split_whitespace()
                .any(|known| Some(known) == extension))
}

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
