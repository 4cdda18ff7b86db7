//! Features of the host's kernel that the management of guests' memory relies on. Raspberry Pi OS lacks all of them
//! by default.

use std::path::Path;

use super::error::read_text;

/// The size of the pages that a balloon returns, whatever the guest's own. Source: VirtIO 1.2, 5.5.6.
const BALLOON_PAGE_KIB: u32 = 4;

/// What the running kernel lacks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct KernelGaps {
    /// Whether its command line turns the memory controller off.
    pub(super) disables_memory_controller: bool,
    pub(super) lacks_pressure_figures: bool,
    /// The size of its pages, if a balloon's are smaller.
    pub(super) large_page_kib: Option<u32>,
}

impl KernelGaps {
    pub(super) fn read(proc_dir: &Path) -> Self {
        let text = |file: &str| read_text(&proc_dir.join(file)).unwrap_or_default();

        Self {
            disables_memory_controller: disables_memory_controller(&text("cmdline")),
            lacks_pressure_figures: text("pressure/memory").is_empty(),
            large_page_kib: page_kib().filter(|size| *size > BALLOON_PAGE_KIB),
        }
    }
}

fn page_kib() -> Option<u32> {
    u32::try_from(rustix::param::page_size() / 1024).ok()
}

/// The Raspberry Pi's firmware adds `cgroup_disable`, and its kernel has `cgroup_enable` to undo that.
fn disables_memory_controller(command_line: &str) -> bool {
    let names_memory = |option: &str| {
        let mut lists = command_line
            .split_whitespace()
            .filter_map(|word| word.strip_prefix(option));
        lists.any(|list| list.split(',').any(|controller| controller == "memory"))
    };
    names_memory("cgroup_disable=") && !names_memory("cgroup_enable=")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn raspberry_pi_defaults_are_recognized() {
        let proc_dir = tempfile::tempdir().unwrap();
        let write = |file: &str, text: &str| std::fs::write(proc_dir.path().join(file), text).unwrap();
        let read = || {
            let gaps = KernelGaps::read(proc_dir.path());
            (gaps.disables_memory_controller, gaps.lacks_pressure_figures)
        };

        write("cmdline", "reboot=w cgroup_disable=memory rootwait\n");
        assert_eq!(read(), (true, true));

        write(
            "cmdline",
            "cgroup_disable=memory rootwait cgroup_enable=memory psi=1\n",
        );
        std::fs::create_dir(proc_dir.path().join("pressure")).unwrap();
        write("pressure/memory", "some avg10=0.00\n");
        assert_eq!(read(), (false, false));
    }
}
