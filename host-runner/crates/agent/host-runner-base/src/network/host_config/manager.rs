//! Finds the manager of the interfaces concerned, and reads what its planner needs.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use uuid::Uuid;

use super::{
    ChangeError, Edit, Files, Links, MasterKind, Plan, Sources, ifupdown, netplan, network_manager, networkd,
};
use crate::network::command;
use crate::sys::fs::file_error;

const CLOUD_INIT_DIR: &str = "/etc/cloud/cloud.cfg.d";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Manager {
    Ifupdown,
    Netplan,
    Nm,
    Networkd,
}

/// An interface that a manager has configured, and from which file.
struct Claim {
    interface: String,
    manager: Manager,
    source: PathBuf,
}

/// Plans an edit with the manager of its interfaces. Changes nothing.
pub async fn plan(edit: &Edit, links: &Links) -> Result<Plan, ChangeError> {
    let interfaces = read_ifupdown_files()?;
    let claims = find_claims(links, &interfaces).await;
    let manager = choose(&claims, edit, links)?;

    let concerned = claims
        .iter()
        .filter(|claim| edit.before().contains(&claim.interface.as_str()));
    let sources: Sources = concerned
        .map(|claim| (claim.interface.clone(), claim.source.clone()))
        .collect();

    let mut plan = match manager {
        Manager::Ifupdown => {
            check_ifupdown_hooks(edit)?;
            let mut files = interfaces;
            files.extend(read_files(list_dir(Path::new(ifupdown::LEASE_DIR)))?);
            ifupdown::plan(edit, files)?
        }
        Manager::Netplan => {
            let mut files = read_files(list_dir(Path::new(netplan::CONFIG_DIR)))?;
            files.extend(read_files(edit.before().into_iter().map(netplan::iaid_path))?);
            netplan::plan(edit, files, &sources, leased_iaid(edit, links))?
        }
        Manager::Nm => {
            let mut files = read_files(list_dir(Path::new(network_manager::PROFILE_DIR)))?;
            files.extend(read_files(sources.values().cloned())?);
            network_manager::plan(edit, files, &sources, Uuid::now_v7)?
        }
        Manager::Networkd => {
            check_no_drop_ins(&sources)?;
            let mut files = read_files(list_dir(Path::new(networkd::CONFIG_DIR)))?;
            files.extend(read_files(sources.values().cloned())?);
            networkd::plan(edit, files, &sources, leased_iaid(edit, links))?
        }
    };

    keep_cloud_init_away(&mut plan)?;
    for path in plan.before.files.keys() {
        let metadata = std::fs::symlink_metadata(path).map_err(file_error("inspect", path))?;
        if metadata.is_symlink() {
            let reason = format!("{} is a symbolic link", path.display());
            return Err(ChangeError::cannot_carry_over(&reason));
        }
        plan.modes
            .insert(path.clone(), metadata.permissions().mode() & 0o777);
    }
    Ok(plan)
}

async fn find_claims(links: &Links, interfaces: &Files) -> Vec<Claim> {
    // This fails unless NetworkManager runs.
    let arguments = [
        "--terse",
        "--escape",
        "no",
        "--fields",
        "DEVICE,FILENAME",
        "connection",
        "show",
        "--active",
    ];
    let profiles = command::run("nmcli", &arguments, "").await.unwrap_or_default();

    let mut claims = Vec::new();
    for link in links.to_api() {
        let stanza = ifupdown::file_of(interfaces, &link.name).filter(|_| command::is_installed("ifup"));
        let profile = profiles
            .lines()
            .find_map(|line| line.strip_prefix(&link.name)?.strip_prefix(':'));
        // For what another program has configured, NetworkManager shows a profile that it has made up.
        let profile = profile
            .map(PathBuf::from)
            .filter(|path| !is_external_profile(path));
        let network = networkd_state(links, "links", &link.name, "NETWORK_FILE=").map(PathBuf::from);

        for (manager, source) in [
            (Manager::Ifupdown, stanza),
            (Manager::Nm, profile),
            (Manager::Networkd, network),
        ] {
            let Some(source) = source else { continue };
            let is_generated = source.starts_with("/run") && source.to_string_lossy().contains("netplan-");
            claims.push(Claim {
                interface: link.name.clone(),
                manager: if is_generated { Manager::Netplan } else { manager },
                source,
            });
        }
    }
    claims
}

fn is_external_profile(path: &Path) -> bool {
    std::fs::read_to_string(path).is_ok_and(|text| text.lines().any(|line| line == "external=true"))
}

/// Returns the one manager of the interfaces concerned. A NIC that none has configured goes to that of the others.
fn choose(claims: &[Claim], edit: &Edit, links: &Links) -> Result<Manager, ChangeError> {
    let concerned = edit.before();
    for name in &concerned {
        let has_address = links
            .find(name)
            .is_some_and(|link| link.addresses().next().is_some());
        if has_address && !claims.iter().any(|claim| claim.interface == *name) {
            let reason =
                format!("{name} is not configured by ifupdown, NetworkManager, systemd-networkd or netplan");
            return Err(ChangeError::cannot_carry_over(&reason));
        }
    }

    let own = claims
        .iter()
        .filter(|claim| concerned.contains(&claim.interface.as_str()));
    let mut managers: BTreeSet<Manager> = own.map(|claim| claim.manager).collect();
    if managers.is_empty() {
        managers = claims.iter().map(|claim| claim.manager).collect();
    }

    match (managers.pop_first(), managers.is_empty()) {
        (Some(manager), true) => Ok(manager),
        (Some(_), false) => Err(ChangeError::cannot_carry_over(
            "several network managers configure these interfaces",
        )),
        (None, _) => Err(ChangeError::cannot_carry_over(
            "the host uses none of ifupdown, NetworkManager, systemd-networkd and netplan",
        )),
    }
}

/// Without its hook, `ifup` ignores the options of a bond or bridge.
fn check_ifupdown_hooks(edit: &Edit) -> Result<(), ChangeError> {
    if Path::new("/usr/share/ifupdown2").exists() {
        return Err(ChangeError::cannot_carry_over("the host uses ifupdown2"));
    }

    let Edit::Create(master) = edit else { return Ok(()) };
    let (hook, package) = match master.kind {
        MasterKind::Bond(_) => ("ifenslave", "ifenslave"),
        MasterKind::Bridge => ("bridge", "bridge-utils"),
    };
    if Path::new("/etc/network/if-pre-up.d").join(hook).exists() {
        return Ok(());
    }
    Err(ChangeError::Unsupported(format!(
        "ifupdown needs another package; run `sudo apt install {package}` on the host"
    )))
}

fn check_no_drop_ins(sources: &Sources) -> Result<(), ChangeError> {
    for name in sources.values().filter_map(|source| source.file_name()) {
        for base in ["/etc", "/run", "/usr/lib"] {
            let dir = format!("{base}/systemd/network/{}.d", name.to_string_lossy());
            if !list_dir(Path::new(&dir)).is_empty() {
                return Err(ChangeError::cannot_carry_over(&format!(
                    "{dir} has further settings"
                )));
            }
        }
    }
    Ok(())
}

/// cloud-init may write its file again at the next boot.
fn keep_cloud_init_away(plan: &mut Plan) -> Result<(), ChangeError> {
    let changes_its_file = plan
        .before
        .files
        .keys()
        .any(|path| path.to_string_lossy().contains("cloud-init"));
    if changes_its_file && Path::new(CLOUD_INIT_DIR).exists() {
        let path = Path::new(CLOUD_INIT_DIR).join("99-millpond-network.cfg");
        plan.before.files.extend(read_files([path.clone()])?);
        plan.after
            .files
            .insert(path, "network: {config: disabled}\n".to_owned());
    }
    Ok(())
}

/// Returns the IAID in the client ID of the lease that moves. Source: RFC 4361, section 6.1.
fn leased_iaid(edit: &Edit, links: &Links) -> Option<u32> {
    let after_type = networkd_state(links, "leases", edit.handover()?.0, "CLIENTID=ff")?;
    u32::from_str_radix(after_type.get(..8)?, 16).ok()
}

fn networkd_state(links: &Links, dir: &str, interface: &str, prefix: &str) -> Option<String> {
    let index = links.find(interface)?.ifindex;
    let text = std::fs::read_to_string(format!("/run/systemd/netif/{dir}/{index}")).ok()?;
    text.lines()
        .find_map(|line| line.strip_prefix(prefix))
        .map(str::to_owned)
}

/// Reads the main file, and those that it includes.
fn read_ifupdown_files() -> Result<Files, ChangeError> {
    let mut files = Files::new();
    let mut unread = vec![PathBuf::from(ifupdown::MAIN_FILE)];

    while !unread.is_empty() {
        let read = read_files(std::mem::take(&mut unread))?;
        files.extend(read.clone());
        for (path, text) in &read {
            let included = ifupdown::included_files(path, text, list_dir);
            // A relative path gets longer in each round of a file that includes itself.
            let included = included.into_iter().filter_map(|path| path.canonicalize().ok());
            unread.extend(included.filter(|path| !files.contains_key(path)));
        }
    }
    Ok(files)
}

fn list_dir(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).collect()
}

/// Reads those of the paths that are files.
fn read_files(paths: impl IntoIterator<Item = PathBuf>) -> Result<Files, ChangeError> {
    let mut files = Files::new();
    for path in paths.into_iter().filter(|path| path.is_file()) {
        let text = std::fs::read_to_string(&path).map_err(file_error("read", &path))?;
        files.insert(path, text);
    }
    Ok(files)
}
