//! Resolves, creates and checks the agent's state directory, runtime directory and API socket path.

use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use crate::sys::fs::{FileError, file_error};

/// Maximum length of a Unix socket path: the size of `sun_path` minus the terminating NUL.
const SOCKET_PATH_BYTES_MAX: usize = 107;
/// Length of the longest path inside the runtime directory, `/instances/UUID/console.sock`.
const RUNTIME_SUBPATH_BYTES_MAX: usize = "/instances/".len() + 36 + "/console.sock".len();

/// Default state directory for root.
const SYSTEM_STATE_DIR: &str = "/var/lib/millpond";
/// Default runtime directory for root.
const SYSTEM_RUNTIME_DIR: &str = "/run/host-runner";
/// Name prefixes of all entries that the agent creates in the state directory.
const STATE_ENTRY_PREFIXES: &[&str] = &[
    "agent.lock",
    "audit-copies",
    "audit.log",
    "backups",
    "catalogue.json",
    "copies",
    "devices.",
    "disk-use.json",
    "door.json",
    "draining",
    "history",
    "host-id",
    "images",
    "incidents.json",
    "instances",
    "ledger.",
    "link.json",
    "metrics-",
    "notifications.json",
    "ownership.json",
    "plans.json",
    "pool.json",
    "records.json",
    "reserved-space",
    "saved-states",
    "services-needs.json",
    "services.json",
    "shared-folders.json",
    "storage-secrets",
    "storages.json",
    "store",
    "tasks.json",
    "witness",
];
/// File name of the API socket in the runtime directory.
const SOCKET_NAME: &str = "api.sock";

/// Error from resolving or preparing one of the agent's paths.
#[derive(Debug, thiserror::Error)]
pub enum PathError {
    /// Neither an option nor the environment determines the state directory.
    #[error("cannot choose a state directory without a home directory; pass --state-dir")]
    NoHome,
    /// A socket path would not fit in `sockaddr_un`.
    #[error("{subject} {} is too long: a Unix socket path can have at most {max} bytes, but this needs {needed}; use a shorter path",
        path.display())]
    TooLong {
        /// "the socket" or "the runtime directory".
        subject: &'static str,
        path: PathBuf,
        /// Length of the longest resulting socket path, in bytes.
        needed: usize,
        max: usize,
    },
    /// The path is not a directory, belongs to another user, or is writable by others.
    #[error("{} {problem}; remove it or pass --runtime-dir", path.display())]
    Untrusted { path: PathBuf, problem: &'static str },
    /// A file operation failed.
    #[error(transparent)]
    File(#[from] FileError),
}

/// Absolute paths of the agent's directories and API socket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AgentPaths {
    /// Persistent data: the instance database, images and disks.
    pub state_dir: PathBuf,
    /// Data that does not survive a reboot: the guests' sockets and logs.
    pub runtime_dir: PathBuf,
    /// The API socket.
    pub socket: PathBuf,
}

/// The user and environment variables that determine the default paths.
#[derive(Debug, Clone, Default)]
pub struct UserEnvironment {
    /// Effective user id.
    pub uid: u32,
    /// `HOME`.
    pub home: Option<PathBuf>,
    /// `XDG_STATE_HOME`.
    pub xdg_state: Option<PathBuf>,
    /// `XDG_RUNTIME_DIR`.
    pub xdg_runtime: Option<PathBuf>,
}

impl UserEnvironment {
    /// Reads the environment of this process. Relative paths count as unset, as the XDG specification
    /// requires.
    pub fn current() -> Self {
        let dir = |name: &str| {
            std::env::var_os(name)
                .map(PathBuf::from)
                .filter(|path| path.is_absolute())
        };
        Self {
            uid: rustix::process::geteuid().as_raw(),
            home: dir("HOME"),
            xdg_state: dir("XDG_STATE_HOME"),
            xdg_runtime: dir("XDG_RUNTIME_DIR"),
        }
    }

    fn state_dir(&self) -> Result<PathBuf, PathError> {
        if self.uid == 0 {
            return Ok(SYSTEM_STATE_DIR.into());
        }
        let base = self
            .xdg_state
            .clone()
            .or_else(|| self.home.as_ref().map(|home| home.join(".local/state")))
            .ok_or(PathError::NoHome)?;
        Ok(base.join("millpond"))
    }

    /// Returns the paths at which this user may find an agent's socket, most likely first: the user's own,
    /// then root's.
    ///
    /// An SSH session may lack `XDG_RUNTIME_DIR` even though the agent was started with it.
    pub fn socket_candidates(&self) -> Vec<PathBuf> {
        let system = PathBuf::from(SYSTEM_RUNTIME_DIR);
        let mut runtime_dirs = Vec::new();
        if self.uid != 0 {
            runtime_dirs.extend(self.xdg_runtime.as_ref().map(|dir| dir.join("host-runner")));
            runtime_dirs.push(format!("/run/user/{}/host-runner", self.uid).into());
            runtime_dirs.push(format!("/tmp/host-runner-{}", self.uid).into());
        }
        runtime_dirs.push(system);
        runtime_dirs.dedup();
        runtime_dirs
            .iter()
            .map(|runtime_dir| runtime_dir.join(SOCKET_NAME))
            .collect()
    }

    fn runtime_dir(&self) -> PathBuf {
        if self.uid == 0 {
            return SYSTEM_RUNTIME_DIR.into();
        }
        match &self.xdg_runtime {
            Some(dir) => dir.join("host-runner"),
            None => format!("/tmp/host-runner-{}", self.uid).into(),
        }
    }
}

impl AgentPaths {
    /// Fills in defaults for the paths that are not given. Creates nothing.
    pub fn resolve(
        state_dir: Option<PathBuf>,
        runtime_dir: Option<PathBuf>,
        socket: Option<PathBuf>,
        environment: &UserEnvironment,
    ) -> Result<Self, PathError> {
        let state_dir = match state_dir {
            Some(dir) => dir,
            None => environment.state_dir()?,
        };
        let runtime_dir = runtime_dir.unwrap_or_else(|| environment.runtime_dir());
        let socket = socket.unwrap_or_else(|| runtime_dir.join(SOCKET_NAME));
        Ok(Self {
            state_dir: absolute(&state_dir)?,
            runtime_dir: absolute(&runtime_dir)?,
            socket: absolute(&socket)?,
        })
    }

    /// Returns whether these are the paths of the system-wide agent. Only that agent may create host-wide
    /// resources, whose names are the same for every agent.
    pub fn is_system_wide(&self) -> bool {
        self.state_dir == Path::new(SYSTEM_STATE_DIR) && self.runtime_dir == Path::new(SYSTEM_RUNTIME_DIR)
    }

    /// Returns the path of the lock held by the one process that manages this state directory's guests.
    pub fn state_lock(&self) -> PathBuf {
        self.state_dir.join("agent.lock")
    }

    /// Rejects paths that would make a socket path longer than the kernel allows.
    pub fn check_lengths(&self) -> Result<(), PathError> {
        check_socket_path_length("the socket", &self.socket, 0)?;
        check_socket_path_length(
            "the runtime directory",
            &self.runtime_dir,
            RUNTIME_SUBPATH_BYTES_MAX,
        )
    }

    /// Creates the state directory with mode 0700. An existing one is restricted to its owner if it contains
    /// only the agent's files.
    pub fn create_state_dir(&self) -> Result<(), PathError> {
        let path = &self.state_dir;
        create_dir(path, 0o700)?;
        let metadata = std::fs::metadata(path).map_err(file_error("stat", path))?;
        let mode = metadata.permissions().mode() & 0o7777;
        let is_owned = metadata.uid() == rustix::process::geteuid().as_raw();
        // Do not change the mode of a directory that has other uses, such as a home directory.
        if is_owned && mode & 0o077 != 0 && contains_only_agent_files(path)? {
            let restricted = std::fs::Permissions::from_mode(mode & 0o700);
            std::fs::set_permissions(path, restricted).map_err(file_error("restrict access to", path))?;
        }
        Ok(())
    }

    /// Checks the path lengths and creates both directories.
    pub fn create_dirs(&self) -> Result<(), PathError> {
        self.check_lengths()?;
        self.create_state_dir()?;
        self.create_runtime_dir()
    }

    /// Creates the runtime directory. No other user may be able to write to it, since that would allow
    /// impersonating a guest.
    pub fn create_runtime_dir(&self) -> Result<(), PathError> {
        // Under root, members of the `millpond` group must be able to reach the socket. The guests'
        // subdirectories stay private.
        let open_to_group = rustix::process::geteuid().is_root();
        let existed = self.runtime_dir.exists();
        create_dir(&self.runtime_dir, 0o700)?;
        if open_to_group && !existed {
            std::fs::set_permissions(&self.runtime_dir, std::fs::Permissions::from_mode(0o755))
                .map_err(file_error("set the permissions of", &self.runtime_dir))?;
        }
        let owner = rustix::process::geteuid().as_raw();
        check_owned(&self.runtime_dir, &[owner])
    }
}

fn contains_only_agent_files(path: &Path) -> Result<bool, PathError> {
    for entry in std::fs::read_dir(path).map_err(file_error("read", path))? {
        let name = entry.map_err(file_error("read", path))?.file_name();
        let is_agent_file = STATE_ENTRY_PREFIXES
            .iter()
            .any(|prefix| name.as_bytes().starts_with(prefix.as_bytes()));
        if !is_agent_file {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Rejects a directory that another user can write to, since that user could impersonate the agent or a
/// guest.
///
/// # Errors
/// Returns [`PathError::Untrusted`] if `path` is a symlink or not a directory, is not owned by one of
/// `owners`, or is writable by others.
pub fn check_owned(path: &Path, owners: &[u32]) -> Result<(), PathError> {
    let metadata = std::fs::symlink_metadata(path).map_err(file_error("stat", path))?;
    let problem = if !metadata.is_dir() {
        "is not a directory"
    } else if !owners.contains(&metadata.uid()) {
        "belongs to another user"
    } else if metadata.permissions().mode() & 0o022 != 0 {
        "is writable by other users"
    } else {
        return Ok(());
    };
    Err(PathError::Untrusted {
        path: path.to_owned(),
        problem,
    })
}

fn check_socket_path_length(
    subject: &'static str,
    path: &Path,
    subpath_bytes: usize,
) -> Result<(), PathError> {
    let needed = path.as_os_str().as_bytes().len() + subpath_bytes;
    if needed <= SOCKET_PATH_BYTES_MAX {
        return Ok(());
    }
    Err(PathError::TooLong {
        subject,
        path: path.to_owned(),
        needed,
        max: SOCKET_PATH_BYTES_MAX,
    })
}

fn absolute(path: &Path) -> Result<PathBuf, PathError> {
    Ok(std::path::absolute(path).map_err(file_error("resolve", path))?)
}

fn create_dir(path: &Path, mode: u32) -> Result<(), PathError> {
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(mode)
        .create(path)
        .map_err(file_error("create", path))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user() -> UserEnvironment {
        UserEnvironment {
            uid: 1000,
            home: Some("/home/ada".into()),
            ..UserEnvironment::default()
        }
    }

    fn resolved(environment: &UserEnvironment) -> AgentPaths {
        AgentPaths::resolve(None, None, None, environment).unwrap()
    }

    #[test]
    fn defaults_differ_for_root_and_other_users() {
        let root = resolved(&UserEnvironment::default());
        assert_eq!(root.state_dir, Path::new("/var/lib/millpond"));
        assert_eq!(root.socket, Path::new("/run/host-runner/api.sock"));
        let plain = resolved(&user());
        assert_eq!(plain.state_dir, Path::new("/home/ada/.local/state/millpond"));
        assert_eq!(plain.runtime_dir, Path::new("/tmp/host-runner-1000"));
        let xdg = resolved(&UserEnvironment {
            xdg_state: Some("/s".into()),
            xdg_runtime: Some("/run/user/1000".into()),
            ..user()
        });
        assert_eq!(xdg.state_dir, Path::new("/s/millpond"));
        assert_eq!(xdg.socket, Path::new("/run/user/1000/host-runner/api.sock"));
    }

    #[test]
    fn socket_candidates_cover_user_and_root_agents() {
        let candidates = |environment: UserEnvironment| -> Vec<String> {
            let sockets = environment.socket_candidates();
            sockets.iter().map(|path| path.display().to_string()).collect()
        };
        let without_xdg = [
            "/run/user/1000/host-runner/api.sock",
            "/tmp/host-runner-1000/api.sock",
            "/run/host-runner/api.sock",
        ];
        assert_eq!(candidates(user()), without_xdg);
        let xdg = |dir: &str| UserEnvironment {
            xdg_runtime: Some(dir.into()),
            ..user()
        };
        assert_eq!(candidates(xdg("/run/user/1000")), without_xdg, "no duplicates");
        assert_eq!(candidates(xdg("/x"))[0], "/x/host-runner/api.sock");
        assert_eq!(
            candidates(UserEnvironment::default()),
            ["/run/host-runner/api.sock"]
        );
    }

    #[test]
    fn state_dir_is_restricted_unless_it_has_other_files() {
        let dir = tempfile::tempdir().unwrap();
        let state = dir.path().join("s");
        let paths =
            AgentPaths::resolve(Some(state.clone()), Some(dir.path().join("r")), None, &user()).unwrap();
        let mode = || std::fs::metadata(&state).unwrap().permissions().mode() & 0o777;
        let set_mode =
            |mode| std::fs::set_permissions(&state, std::fs::Permissions::from_mode(mode)).unwrap();
        paths.create_state_dir().unwrap();
        assert_eq!(mode(), 0o700);
        set_mode(0o755);
        std::fs::create_dir(state.join("images")).unwrap();
        for name in ["ledger.sqlite-wal", "metrics-1.bin", "tasks.json"] {
            std::fs::write(state.join(name), "").unwrap();
        }
        paths.create_state_dir().unwrap();
        assert_eq!(mode(), 0o700);
        set_mode(0o755);
        std::fs::write(state.join("letter.txt"), "").unwrap();
        paths.create_state_dir().unwrap();
        assert_eq!(mode(), 0o755, "a directory with other files keeps its mode");
    }

    #[test]
    fn directory_of_another_user_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let owner = std::fs::metadata(dir.path()).unwrap().uid();
        check_owned(dir.path(), &[owner]).unwrap();
        let error = check_owned(dir.path(), &[owner + 1]).unwrap_err();
        assert!(error.to_string().contains("belongs to another user"), "{error}");
    }

    #[test]
    fn overlong_socket_paths_are_rejected() {
        let with_length = |length: usize| {
            AgentPaths::resolve(
                Some("/s".into()),
                Some(format!("/{}", "r".repeat(length - 1)).into()),
                Some("/s/api.sock".into()),
                &user(),
            )
            .unwrap()
        };
        let longest = SOCKET_PATH_BYTES_MAX - RUNTIME_SUBPATH_BYTES_MAX;
        with_length(longest).check_lengths().unwrap();
        let error = with_length(longest + 1).check_lengths().unwrap_err().to_string();
        assert!(error.contains("at most 107 bytes, but this needs 108"), "{error}");
    }

    #[test]
    fn world_writable_runtime_dir_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let open = dir.path().join("open");
        std::fs::create_dir(&open).unwrap();
        std::fs::set_permissions(&open, std::fs::Permissions::from_mode(0o777)).unwrap();
        let paths = AgentPaths::resolve(Some(dir.path().join("s")), Some(open), None, &user()).unwrap();
        assert!(matches!(paths.create_dirs(), Err(PathError::Untrusted { .. })));
    }

    #[test]
    fn symlinked_runtime_dir_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let link = dir.path().join("link");
        std::os::unix::fs::symlink(dir.path(), &link).unwrap();
        let paths = AgentPaths::resolve(Some(dir.path().join("s")), Some(link), None, &user()).unwrap();
        assert!(matches!(paths.create_dirs(), Err(PathError::Untrusted { .. })));
    }
}
