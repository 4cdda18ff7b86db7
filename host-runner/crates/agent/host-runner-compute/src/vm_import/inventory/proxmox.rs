//! The VMs of a Proxmox VE node.

use api::VmFormat;

use super::{ListedVm, Report};
use crate::vm_import::error::VmImportError;
use crate::vm_import::host::SourceHost;

/// Each call of `qm` takes about a second, so the configurations are read from their files. The task index
/// is renamed every few hundred tasks, which must not look like a start of the VM.
const SCRIPT: &str = r#"
vms=$(qm list) || exit
section vms
printf '%s\n' "$vms"
for id in $(printf '%s\n' "$vms" | awk '$1 ~ /^[0-9]+$/ { print $1 }'); do
    [ -z "$only" ] || [ "$only" = "$id" ] || continue
    section config "$id"
    cat "/etc/pve/qemu-server/$id.conf" 2>/dev/null || qm config "$id" --current || [ -z "$only" ] || exit
    section last-start "$id"
    [ -z "$only" ] || cat /var/log/pve/tasks/index.1 /var/log/pve/tasks/index 2>/dev/null |
        grep -E ":(qmstart|qmrollback|qmrestore|resize):$id:" | tail -n 1
done
exit 0
"#;

pub(super) fn list(host: &dyn SourceHost, only: Option<&str>) -> Result<Vec<ListedVm>, VmImportError> {
    let report = Report::run(host, "qm", only, SCRIPT)?;
    let table = report.text("vms");
    let rows = table.lines().filter_map(parse_row);
    let listed = rows
        .filter(|(id, _)| only.is_none_or(|only| only == *id))
        .map(|(id, status)| {
            let name = format!("vm-{id}");
            match vm_formats::proxmox::read(report.bytes(&format!("config {id}")), &name) {
                Ok(vm) => {
                    let state = Some(status).filter(|status| *status != "stopped");
                    ListedVm::on_hypervisor(id, vm, state, "", report.bytes(&format!("last-start {id}")))
                }
                Err(error) => ListedVm::unreadable(id, &name, VmFormat::Proxmox, &error.to_string()),
            }
        });
    Ok(listed.collect())
}

/// Returns the ID and status in a row of `VMID NAME STATUS MEM(MB) BOOTDISK(GB) PID`. A VM without a name is
/// shown as `VM 100`, so the status is counted from the end.
fn parse_row(row: &str) -> Option<(&str, &str)> {
    let mut cells = row.split_whitespace();
    let id = cells
        .next()
        .filter(|id| id.bytes().all(|byte| byte.is_ascii_digit()))?;
    Some((id, cells.nth_back(3)?))
}
