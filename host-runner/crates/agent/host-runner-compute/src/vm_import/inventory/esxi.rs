//! The VMs of a VMware ESXi host.

use api::VmFormat;

use super::{ListedVm, Report, read_definition};
use crate::vm_import::error::VmImportError;
use crate::vm_import::folder::parent;
use crate::vm_import::host::SourceHost;

/// Each call of `vim-cmd` takes about a second, so eight run at once. If the state of the one requested VM
/// cannot be read, the script fails, so that an import retries and does not take the VM for started.
const SCRIPT: &str = r#"
vms=$(vim-cmd vmsvc/getallvms) || exit
section vms
printf '%s\n' "$vms"
section power
started=0
for id in $(printf '%s\n' "$vms" | awk '$1 ~ /^[0-9]+$/ && /\.vmx/ { print $1 }'); do
    if [ -n "$only" ]; then
        [ "$only" = "$id" ] || continue
        state=$(vim-cmd vmsvc/power.getstate "$id") || exit
        echo "$id $(printf '%s\n' "$state" | tail -n 1)"
        continue
    fi
    echo "$id $(vim-cmd vmsvc/power.getstate "$id" | tail -n 1)" &
    started=$((started + 1))
    [ $((started % 8)) -ne 0 ] || wait
done
wait
"#;

pub(super) fn list(host: &dyn SourceHost, only: Option<&str>) -> Result<Vec<ListedVm>, VmImportError> {
    let report = Report::run(host, "vim-cmd", only, SCRIPT)?;
    let (table, power) = (report.text("vms"), report.text("power"));
    let rows = table.lines().filter_map(parse_row);
    let listed = rows
        .filter(|row| only.is_none_or(|only| only == row.id))
        .map(|row| {
            let state = match power
                .lines()
                .find_map(|line| line.strip_prefix(row.id)?.strip_prefix(' '))
            {
                Some("Powered off") => None,
                Some("Powered on") => Some("running"),
                Some("Suspended") => Some("suspended"),
                _ => Some("in an unknown power state"),
            };
            let read = || {
                let definition = read_definition(&host.open(&host.stat(&row.path)?)?)?;
                vm_formats::vmx::read(&definition, row.name)
                    .map_err(|error| VmImportError::Source(error.to_string()))
            };
            match read() {
                Ok(vm) => ListedVm::on_hypervisor(row.id, vm, state, parent(&row.path), &[]),
                Err(error) => ListedVm::unreadable(row.id, row.name, VmFormat::Vmx, &error.explanation()),
            }
        });
    Ok(listed.collect())
}

#[derive(Debug, PartialEq, Eq)]
struct Row<'a> {
    id: &'a str,
    name: &'a str,
    /// Absolute path of the `.vmx` file.
    path: String,
}

/// Parses a row of `Vmid Name File Guest-OS Version Annotation`, in which the file is `[DATASTORE] PATH`. Names
/// and paths may contain spaces and brackets, and an annotation may continue on further lines.
fn parse_row(row: &str) -> Option<Row<'_>> {
    let (id, rest) = row.split_once(' ')?;
    let (name, rest) = rest.trim_start().split_once("  [")?;
    let (datastore, rest) = rest.split_once("] ")?;
    let (stem, rest) = rest.split_once(".vmx ")?;
    let has_version = rest
        .split_whitespace()
        .take(2)
        .any(|cell| cell.starts_with("vmx-"));
    (id.parse::<u32>().is_ok() && has_version).then(|| Row {
        id,
        name: name.trim_end(),
        path: match datastore {
            "" => format!("{stem}.vmx"),
            _ => format!("/vmfs/volumes/{datastore}/{stem}.vmx"),
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_file_among_brackets_and_annotations() {
        let table = "\
Vmid        Name                      File                     Guest OS      Version   Annotation
7      [prod] web [2]   [ssd (1)] [prod] web/web 2.vmx   debian12_64Guest   vmx-19    see  [wiki] a.vmx too
2024 was the last  [full] backup of web.vmx by hand
12     mail             [] /scratch/mail/mail.vmx        otherGuest         vmx-08    ";
        let rows: Vec<_> = table.lines().filter_map(parse_row).collect();
        let row = |id, name, path: &str| Row {
            id,
            name,
            path: path.to_owned(),
        };
        assert_eq!(
            rows,
            [
                row(
                    "7",
                    "[prod] web [2]",
                    "/vmfs/volumes/ssd (1)/[prod] web/web 2.vmx"
                ),
                row("12", "mail", "/scratch/mail/mail.vmx")
            ]
        );
    }
}
