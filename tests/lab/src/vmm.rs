//! Starts VMM processes, measures their CPU and memory use, and calls their API.

use std::fs;
use std::io::{self, Read as _, Write as _};
use std::ops::Range;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags};
use serde_json::Value;

use crate::{TestError, wait_until};

/// Time allowed for a guest to reach init. Fifty guests may be booting on two emulated CPUs.
const BOOT_TIMEOUT: Duration = Duration::from_secs(600);

/// Kernel command line for an idle guest.
pub const QUIET_COMMAND_LINE: &str = "console=ttyS0 quiet panic=-1";

/// A running VMM process (`microvm` or QEMU). It is killed on drop.
#[derive(Debug)]
pub struct VmmProcess {
    child: Child,
    pub started: Instant,
}

impl Drop for VmmProcess {
    fn drop(&mut self) {
        self.kill();
    }
}

impl VmmProcess {
    /// Spawns the VMM with its stdout piped.
    pub fn start(command: &mut Command) -> io::Result<Self> {
        let started = Instant::now();
        let child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?;
        Ok(Self { child, started })
    }

    /// Returns the process ID.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Kills and reaps the process.
    pub fn kill(&mut self) {
        // The process may already have exited.
        let _killed = self.child.kill();
        let _reaped = self.child.wait();
    }

    /// Waits for the process to exit.
    pub fn wait(&mut self, timeout: Duration) -> Result<ExitStatus, TestError> {
        wait_until("the VMM exits", timeout, || self.child.try_wait().ok().flatten())
    }

    /// Waits for `marker` on stdout and returns the time since the VMM was started.
    ///
    /// # Errors
    /// Returns [`TestError::Unexpected`] with the output so far if the VMM exits or times out first.
    pub fn wait_for_marker(&mut self, marker: &str) -> Result<Duration, TestError> {
        self.wait_for_output(|output| {
            output
                .windows(marker.len())
                .any(|window| window == marker.as_bytes())
        })
    }

    /// Waits for a digit on stdout and returns the time since the VMM was started.
    pub fn wait_for_digit(&mut self) -> Result<Duration, TestError> {
        self.wait_for_output(|output| output.iter().any(u8::is_ascii_digit))
    }

    /// Reads stdout until `is_complete` accepts the accumulated output, and returns the time since the VMM
    /// was started.
    pub fn wait_for_output(
        &mut self,
        mut is_complete: impl FnMut(&[u8]) -> bool,
    ) -> Result<Duration, TestError> {
        let mut output = Vec::new();
        let mut buf = [0; 4096];
        while !is_complete(&output) {
            let read = self
                .read(&mut buf)
                .map_err(TestError::io("read the VMM's output"))?;
            if read == 0 {
                let found = match self.child.try_wait() {
                    Ok(Some(status)) => format!("the VMM exited with {status}"),
                    _ => format!("VMM threads:\n{}", self.thread_dump()),
                };
                return Err(TestError::Unexpected {
                    expected: "the guest to boot".to_owned(),
                    found: format!("{}; {found}", String::from_utf8_lossy(&output)),
                });
            }
            output.extend_from_slice(buf.get(..read).unwrap_or_default());
        }
        Ok(self.started.elapsed())
    }

    /// Reads from stdout. Returns 0 once the VMM has exited or the boot timeout has elapsed.
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let output = self
            .child
            .stdout
            .as_mut()
            .ok_or_else(|| io::Error::other("stdout is not piped"))?;
        let remaining = BOOT_TIMEOUT.saturating_sub(self.started.elapsed());
        let remaining = remaining.try_into().map_err(io::Error::other)?;
        let readable = rustix::event::poll(&mut [PollFd::new(output, PollFlags::IN)], Some(&remaining))?;
        if readable == 0 { Ok(0) } else { output.read(buf) }
    }

    /// Returns the total CPU time of all threads. Skips threads that exit during the scan, such as connection
    /// threads.
    pub fn cpu_time(&self) -> io::Result<Duration> {
        let mut total = Duration::ZERO;
        for task in fs::read_dir(format!("/proc/{}/task", self.id()))? {
            let schedstat = match fs::read_to_string(task?.path().join("schedstat")) {
                Ok(schedstat) => schedstat,
                Err(err) if thread_has_exited(&err) => continue,
                Err(err) => return Err(err),
            };
            let nanoseconds = schedstat
                .split_whitespace()
                .next()
                .and_then(|word| word.parse().ok());
            total += Duration::from_nanos(nanoseconds.unwrap_or(0));
        }
        Ok(total)
    }

    /// Returns each thread's name, state, CPU time and, for root, kernel stack, to help diagnose a hang.
    pub fn thread_dump(&self) -> String {
        let tasks = fs::read_dir(format!("/proc/{}/task", self.id()))
            .into_iter()
            .flatten();
        let entries = tasks.flatten().map(|task| {
            // Treat a missing or unreadable file as empty.
            let read = |name: &str| fs::read_to_string(task.path().join(name)).unwrap_or_default();
            let status = read("stat");
            let state = status.rsplit(") ").next().and_then(|rest| rest.chars().next());
            format!(
                "{} {} cpu {} syscall {}\n{}",
                read("comm").trim(),
                state.unwrap_or('?'),
                read("schedstat").trim(),
                read("syscall").trim(),
                read("stack")
            )
        });
        entries.collect::<Vec<_>>().concat()
    }

    /// Returns the VMM's memory overhead in KiB: the proportional set size (PSS) of all mappings except guest
    /// memory.
    pub fn overhead_kib(&self, guest_memory_mib: u32) -> Result<u32, TestError> {
        Ok(self.overhead_and_guest_pss_kib(guest_memory_mib)?.0)
    }

    /// Returns the PSS of guest memory in KiB. Guest memory is identified by its size.
    ///
    /// # Errors
    /// Returns [`TestError::Unexpected`] unless exactly one contiguous range of mappings has that size.
    pub fn guest_pss_kib(&self, guest_memory_mib: u32) -> Result<u32, TestError> {
        Ok(self.overhead_and_guest_pss_kib(guest_memory_mib)?.1)
    }

    fn overhead_and_guest_pss_kib(&self, guest_memory_mib: u32) -> Result<(u32, u32), TestError> {
        let pss = |range: &[Mapping]| range.iter().map(|mapping| mapping.pss_kib).sum::<u32>();
        let ranges = self.contiguous_ranges(guest_memory_mib)?;
        let [guest_range] = ranges.as_slice() else {
            return Err(TestError::Unexpected {
                expected: "exactly one contiguous range of mappings with the size of guest memory".to_owned(),
                found: format!("{} such ranges", ranges.len()),
            });
        };
        Ok((
            pss(&self.mappings()?).saturating_sub(pss(guest_range)),
            pss(guest_range),
        ))
    }

    /// Returns every contiguous range of mappings whose total size is `size_mib`. Guest memory consists of
    /// several mappings if part of it is file-backed.
    pub fn contiguous_ranges(&self, size_mib: u32) -> Result<Vec<Vec<Mapping>>, TestError> {
        let mappings = self.mappings()?;
        let ranges = (0..mappings.len())
            .filter_map(|first| contiguous_prefix(mappings.get(first..)?, u64::from(size_mib) << 20));
        Ok(ranges.map(<[Mapping]>::to_vec).collect())
    }

    /// Returns the process's memory mappings.
    pub fn mappings(&self) -> Result<Vec<Mapping>, TestError> {
        let smaps = fs::read_to_string(format!("/proc/{}/smaps", self.id()));
        Ok(parse_smaps(
            &smaps.map_err(TestError::io("read the VMM's memory mappings"))?,
        ))
    }
}

/// One entry of `/proc/PID/smaps`.
#[derive(Debug, Clone, Default)]
pub struct Mapping {
    pub addresses: Range<u64>,
    pub is_readable: bool,
    /// Backing file; empty for anonymous memory.
    pub path: String,
    pub page_size_kib: u32,
    pub resident_kib: u32,
    /// Proportional set size.
    pub pss_kib: u32,
}

/// Parses `smaps`. Each entry starts with a line of address range, permissions, offset, device, inode and
/// path.
///
/// Source: `proc_pid_smaps(5)`.
fn parse_smaps(smaps: &str) -> Vec<Mapping> {
    let mut mappings: Vec<Mapping> = Vec::new();
    for line in smaps.lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        match (words.as_slice(), mappings.last_mut()) {
            ([field, kib, "kB"], Some(last)) => {
                let kib = kib.parse().unwrap_or(0);
                match *field {
                    "KernelPageSize:" => last.page_size_kib = kib,
                    "Rss:" => last.resident_kib = kib,
                    "Pss:" => last.pss_kib = kib,
                    _ => {}
                }
            }
            ([addresses, permissions, _, _, _, path @ ..], _) => {
                let address = |hex| u64::from_str_radix(hex, 16).ok();
                let bounds = addresses.split_once('-');
                if let Some((Some(start), Some(end))) =
                    bounds.map(|(start, end)| (address(start), address(end)))
                {
                    mappings.push(Mapping {
                        addresses: start..end,
                        is_readable: permissions.starts_with('r'),
                        path: path.first().copied().unwrap_or_default().to_owned(),
                        ..Mapping::default()
                    });
                }
            }
            _ => {}
        }
    }
    mappings
}

/// Returns the leading contiguous, readable mappings if their sizes add up to exactly `size`.
fn contiguous_prefix(mappings: &[Mapping], size: u64) -> Option<&[Mapping]> {
    let start = mappings.first()?.addresses.start;
    let mut end = start;
    for (count, mapping) in (1..).zip(mappings) {
        // Adjacent malloc arenas can add up to the size of guest memory, but each ends in an inaccessible reserve.
        if mapping.addresses.start != end || !mapping.is_readable {
            return None;
        }
        end = mapping.addresses.end;
        if end - start >= size {
            return mappings.get(..count).filter(|_| end - start == size);
        }
    }
    None
}

/// Returns true if the error means that the thread exited before its file was opened or read.
fn thread_has_exited(err: &io::Error) -> bool {
    err.kind() == io::ErrorKind::NotFound
        || err.raw_os_error() == Some(rustix::io::Errno::SRCH.raw_os_error())
}

/// Sends an HTTP/1.1 JSON request to a Unix socket, waiting for the socket to accept connections. Returns the
/// response body, or `null` if it is empty.
///
/// # Errors
/// Returns [`TestError::Unexpected`] with the response unless the status is 2xx.
pub fn vmm_request(socket: &Path, method: &str, path: &str, body: &Value) -> Result<Value, TestError> {
    let mut stream = wait_until("the API socket accepts connections", BOOT_TIMEOUT, || {
        UnixStream::connect(socket).ok()
    })?;
    let body = if body.is_null() {
        String::new()
    } else {
        body.to_string()
    };
    let request = format!(
        "{method} {path} HTTP/1.1\r\nhost: guest\r\nconnection: close\r\ncontent-type: application/json\r\n\
         content-length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut response = String::new();
    stream
        .set_read_timeout(Some(BOOT_TIMEOUT))
        .and_then(|()| stream.write_all(request.as_bytes()))
        .and_then(|()| stream.read_to_string(&mut response))
        .map_err(TestError::io(format!("{method} {path}")))?;
    let unexpected = || TestError::Unexpected {
        expected: format!("{method} {path} to succeed"),
        found: response.clone(),
    };
    let (head, text) = response.split_once("\r\n\r\n").ok_or_else(unexpected)?;
    if !head.starts_with("HTTP/1.1 2") {
        return Err(unexpected());
    }
    match text.trim() {
        "" => Ok(Value::Null),
        text => serde_json::from_str(text).map_err(|_| unexpected()),
    }
}

/// Working directory of one VM.
#[derive(Debug)]
pub struct VmDir {
    pub path: PathBuf,
}

impl VmDir {
    /// Creates the directory.
    pub fn new(path: PathBuf) -> Result<Self, TestError> {
        fs::create_dir_all(&path).map_err(TestError::io(format!("create {}", path.display())))?;
        Ok(Self { path })
    }

    /// Returns the path of a file in the directory.
    pub fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// Writes a VM configuration and returns the `microvm` command that runs it.
    ///
    /// The VM has one vCPU, boots `vmlinux` and `initrd` from the directory `boot_dir`, and has its console
    /// on stdout. The members of `overrides` replace those of the default configuration.
    pub fn vmm_command(
        &self,
        boot_dir: &Path,
        memory_mib: u32,
        overrides: &Value,
    ) -> Result<Command, TestError> {
        let mut config = serde_json::json!({
            "id": "guest",
            "cpus": {"count": 1},
            "memory": {"size_mib": memory_mib},
            "boot": {
                "kernel": boot_dir.join("vmlinux"),
                "initrd": boot_dir.join("initrd"),
                "command_line": QUIET_COMMAND_LINE,
            },
        });
        if let (Some(config), Some(overrides)) = (config.as_object_mut(), overrides.as_object()) {
            config.extend(overrides.clone());
        }
        let path = self.file("config.json");
        fs::write(&path, config.to_string()).map_err(TestError::io("write the VM configuration"))?;
        let current_exe = std::env::current_exe().map_err(TestError::io("locate the current executable"))?;
        let mut command = Command::new(current_exe.with_file_name("microvm"));
        command.arg("run").arg("--config").arg(path);
        Ok(command)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malloc_arena_is_not_taken_for_guest_memory() {
        let mappings = parse_smaps(
            "10000000-10021000 rw-p 0 00:00 0\n\
             10021000-14000000 ---p 0 00:00 0\n\
             20000000-24000000 rw-p 0 00:00 0\n",
        );

        assert!(contiguous_prefix(&mappings, 64 << 20).is_none());
        assert!(contiguous_prefix(&mappings[2..], 64 << 20).is_some());
    }
}
