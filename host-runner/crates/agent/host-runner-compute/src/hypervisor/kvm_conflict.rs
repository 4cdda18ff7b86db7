//! Explains `EBUSY` from KVM, which means that another hypervisor has exclusive use of hardware
//! virtualization.

use std::fs;

/// Kernel modules that conflict with KVM, with their product names.
const CONFLICTING_MODULES: [(&str, &str); 2] = [("vboxdrv", "VirtualBox"), ("vmmon", "VMware")];

/// Returns the cause and a remedy if a hypervisor's log shows such a conflict.
pub fn detect_kvm_conflict(log: &str) -> Option<(String, &'static str)> {
    explain_conflict(log, &fs::read_to_string("/proc/modules").unwrap_or_default())
}

fn explain_conflict(log: &str, modules: &str) -> Option<(String, &'static str)> {
    let is_busy = log.to_ascii_lowercase().contains("kvm") && log.contains("Device or resource busy");
    if !is_busy {
        return None;
    }
    let is_loaded =
        |(module, _): &&(&str, &str)| modules.lines().any(|line| line.split(' ').next() == Some(module));
    let cause = match CONFLICTING_MODULES.iter().find(is_loaded) {
        Some((_, name)) => format!("{name} has exclusive use of hardware virtualization"),
        None => {
            "another hypervisor, such as VirtualBox or VMware, is using hardware virtualization".to_owned()
        }
    };
    Some((cause, "shut down its VMs, then start this instance again"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const QEMU_BUSY_LOG: &str = "ioctl(KVM_CREATE_VM) failed: 16 Device or resource busy";

    #[test]
    fn conflict_is_attributed_to_loaded_module() {
        let (cause, remedy) = explain_conflict(
            QEMU_BUSY_LOG,
            "snd 1 0\nvboxdrv 622592 2 vboxnetadp,vboxnetflt, Live 0x0\n",
        )
        .unwrap();
        assert!(
            cause.starts_with("VirtualBox ") && remedy.contains("shut"),
            "{cause}"
        );
        assert!(
            explain_conflict(QEMU_BUSY_LOG, "kvm 1 0\n")
                .unwrap()
                .0
                .contains("another hypervisor")
        );
        assert_eq!(
            explain_conflict("disk.raw: Device or resource busy", "vboxdrv 1 0\n"),
            None
        );
        assert_eq!(explain_conflict("kvm: no such device", ""), None);
    }
}
