//! Loads the KVM kernel module at agent startup.
//!
//! udev loads the module at boot, but nothing waits for that. An agent that started first would emulate its
//! guests for as long as it runs.

use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;

use super::inspection::{KvmDevice, cpu_info, probe_kvm_device};
use super::proc::CpuVirtualization;

/// Generous, because the host may still be busy booting.
const MODPROBE_TIMEOUT: Duration = Duration::from_secs(30);

/// Loads the KVM module for this CPU, or waits for a load in progress. Respects modprobe's blacklist, and
/// does nothing if `/dev/kvm` is already usable.
pub async fn load_kvm_module() {
    let module = match cpu_info().virtualization {
        Some(CpuVirtualization::Vmx) => "kvm_intel",
        Some(CpuVirtualization::Svm) => "kvm_amd",
        // On ARM, KVM is built into the kernel.
        None => return,
    };
    if !rustix::process::geteuid().is_root() || probe_kvm_device() == KvmDevice::Usable {
        return;
    }
    let command = Command::new("modprobe")
        .args(["--use-blacklist", module])
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    // Failures are only logged; `doctor` reports the consequence and the remedy.
    match tokio::time::timeout(MODPROBE_TIMEOUT, command).await {
        Ok(Ok(output)) if output.status.success() => tracing::info!(module, "loaded the KVM module"),
        Ok(Ok(output)) => {
            let stderr = String::from_utf8_lossy(&output.stderr);
            tracing::warn!(module, said = stderr.trim(), "cannot load the KVM module");
        }
        Ok(Err(error)) => tracing::warn!(module, %error, "cannot run modprobe"),
        Err(_) => tracing::warn!(module, deadline = ?MODPROBE_TIMEOUT, "timed out loading the KVM module"),
    }
}
