//! The domains of a libvirt host.

use api::VmFormat;

use super::{ListedVm, Report};
use crate::vm_import::error::VmImportError;
use crate::vm_import::host::SourceHost;

/// Without a URI, `virsh` shows a user other than root that user's own, usually empty, session. Each call
/// connects anew, so one dumps as many domains as fit in an argument.
const SCRIPT: &str = r#"
export LIBVIRT_DEFAULT_URI="${LIBVIRT_DEFAULT_URI:-qemu:///system}"
all=$(virsh list --all --uuid) || exit
section all
printf '%s\n' "$all"
section active
virsh list --uuid || exit
section saved
virsh list --all --with-managed-save --uuid || exit
section domains
batch=
for id in $all; do
    [ -z "$only" ] || [ "$only" = "$id" ] || continue
    batch="${batch}echo $boundary domain $id;dumpxml --inactive $id;"
    [ ${#batch} -lt 50000 ] || { virsh "$batch"; batch=; }
done
[ -z "$batch" ] || virsh "$batch" || [ -z "$only" ] || exit
if [ -n "$only" ] && [ -n "$batch" ]; then
    section last-start "$only"
    name=$(virsh domname "$only") || exit
    stat -c %Y "/var/log/libvirt/qemu/$name.log"
fi
exit 0
"#;

pub(super) fn list(host: &dyn SourceHost, only: Option<&str>) -> Result<Vec<ListedVm>, VmImportError> {
    let report = Report::run(host, "virsh", only, SCRIPT)?;
    let (all, active, saved) = (report.text("all"), report.text("active"), report.text("saved"));
    let ids = all
        .split_whitespace()
        .filter(|id| only.is_none_or(|only| only == *id));
    let listed = ids.map(
        |id| match vm_formats::libvirt::read(report.bytes(&format!("domain {id}")), id) {
            Ok(vm) => {
                let states = [(&active, "running"), (&saved, "suspended")];
                let state = states
                    .into_iter()
                    .find_map(|(ids, state)| ids.contains(id).then_some(state));
                ListedVm::on_hypervisor(id, vm, state, "", report.bytes(&format!("last-start {id}")))
            }
            Err(error) => ListedVm::unreadable(id, id, VmFormat::Libvirt, &error.to_string()),
        },
    );
    Ok(listed.collect())
}
