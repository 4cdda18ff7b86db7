//! Detects processes that have an input file open for writing. The disk of a running VM or an unfinished
//! download would be imported in an inconsistent state.

use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// Maximum number of bytes read from a procfs file.
const PROC_FILE_BYTES_MAX: u64 = 4096;
/// Access mode bits of the open flags; zero means read-only. Source: proc(5), `/proc/pid/fdinfo`.
const ACCESS_MODE_MASK: u32 = 0o3;

/// Returns the name and ID of a process that has the file open for writing. Only root can see other users'
/// processes.
pub fn find_writer(file: &File) -> Option<String> {
    let metadata = file.metadata().ok()?;
    let processes = fs::read_dir("/proc").ok()?.flatten();
    processes
        .filter(|process| {
            process
                .file_name()
                .as_encoded_bytes()
                .iter()
                .all(u8::is_ascii_digit)
        })
        .find(|process| has_open_for_writing(&process.path(), (metadata.dev(), metadata.ino())))
        .map(|process| {
            let name = read_proc_file(&process.path().join("comm"));
            let pid = process.file_name().to_string_lossy().into_owned();
            format!("{} (process {pid})", name.trim())
        })
}

fn has_open_for_writing(process: &Path, file_id: (u64, u64)) -> bool {
    let Ok(files) = fs::read_dir(process.join("fd")) else {
        return false;
    };
    files.flatten().any(|fd| {
        fs::metadata(fd.path()).is_ok_and(|metadata| (metadata.dev(), metadata.ino()) == file_id)
            && has_write_access(&read_proc_file(&process.join("fdinfo").join(fd.file_name())))
    })
}

fn has_write_access(fdinfo: &str) -> bool {
    let flags = fdinfo.lines().find_map(|line| line.strip_prefix("flags:"));
    let flags = flags.and_then(|flags| u32::from_str_radix(flags.trim(), 8).ok());
    flags.is_some_and(|flags| flags & ACCESS_MODE_MASK != 0)
}

fn read_proc_file(path: &Path) -> String {
    let mut text = String::new();
    // Ignore errors: a process that has exited is not a writer.
    let _read = File::open(path).and_then(|file| file.take(PROC_FILE_BYTES_MAX).read_to_string(&mut text));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_writers_count_as_using_a_file() {
        let written = tempfile::NamedTempFile::new().unwrap();
        let reader = File::open(written.path()).unwrap();
        let writer = find_writer(&reader).expect("this test has it open for writing");
        assert!(
            writer.ends_with(&format!("(process {})", std::process::id())),
            "{writer}"
        );
        let path = written.into_temp_path();
        assert_eq!(find_writer(&File::open(&path).unwrap()), None);
    }
}
