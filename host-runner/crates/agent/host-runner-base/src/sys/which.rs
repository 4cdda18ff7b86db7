//! Executable lookup, like `which(1)`.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

/// Returns the first executable with this name in `path`, a list of directories in `PATH` syntax.
pub fn find_in_path(program: &str, path: &OsStr) -> Option<PathBuf> {
    std::env::split_paths(path)
        // An empty or relative entry would depend on the agent's working directory.
        .filter(|dir| dir.is_absolute())
        .map(|dir| dir.join(program))
        .find(|file| is_executable(file))
}

/// Returns whether `file` is a regular file that this process may execute.
pub fn is_executable(file: &Path) -> bool {
    file.is_file() && rustix::fs::access(file, rustix::fs::Access::EXEC_OK).is_ok()
}
