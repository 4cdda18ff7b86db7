//! `host onboard`: installs waiting PCs, all at once, and adds them to the pool.

use api::{
    BondMode, DiskToErase, ErrorCode, FixedAddress, HostInstallation, InstalledNetwork, OnboardHost,
    PhysicalDisk, PhysicalDiskUse, STICK_DISK_SIZE_MIN, WaitingStage,
};
use ssh_client::{SshOptions, default_login};

use super::waiting::{Inspected, about, inspect};
use crate::args::{CommonArgs, HostOnboardArgs};
use crate::commands::client::{AgentClient, RequestError};
use crate::commands::output::confirm;
use crate::commands::wait::Waiter;
use crate::commands::{CommandError, error_chain, print_notice, refusal, text_file};

const FILE_BYTES_MAX: u64 = 256 << 10;

pub(super) async fn run(common: &CommonArgs, args: HostOnboardArgs) -> Result<(), CommandError> {
    check_counts(&args)?;
    let agent = AgentClient::connect(common, &args.target).await?;
    let template = common_settings(&args).await?;

    // Wrong words or a missing disk on any PC stop the command before it has erased anything.
    let mut requests = Vec::new();
    for (index, Inspected { access, details }) in inspect(&agent, &args.pcs).await?.into_iter().enumerate() {
        let pc = details.host.name;
        let installation = match details.host.stage {
            WaitingStage::Ready | WaitingStage::Checking => Some(HostInstallation {
                name: args.names.get(index).unwrap_or(&pc).clone(),
                disks: choose_disks(&args, &pc, &details.disks)?,
                ..template.clone()
            }),
            _ => None,
        };
        requests.push((pc, OnboardHost { access, installation }));
    }

    let erasures = requests.iter().filter_map(|(pc, request)| {
        let disks: Vec<&str> = request
            .installation
            .as_ref()?
            .disks
            .iter()
            .map(|disk| disk.id.as_str())
            .collect();
        Some(format!("{} of {pc}", disks.join(" and ")))
    });
    let erasures: Vec<String> = erasures.collect();
    if !erasures.is_empty() {
        confirm(args.confirm, &format!("erase the disks {}", erasures.join(", ")))?;
    }

    // From here on, one PC's failure does not hold up the others.
    let (mut tasks, mut failures) = (Vec::new(), Vec::new());
    for (pc, request) in &requests {
        match agent.client.onboard_host(&agent.context, request).await {
            Ok(task) => {
                print_notice(&format!(
                    "{pc} is becoming host {}, in task {}",
                    task.target.name, task.id
                ));
                tasks.push(task);
            }
            Err(err) => failures.push(about(pc, &err)),
        }
    }
    if let Some(waiter) = Waiter::if_requested(args.wait) {
        for task in tasks {
            match Box::pin(waiter.task(&agent, task.id)).await {
                Ok(task) => print_notice(&format!("added host {}", task.target.name)),
                Err(error) => failures.push(error),
            }
        }
    }

    let last = failures.pop();
    for failure in &failures {
        print_notice(&format!("error: {}", error_chain(failure)));
    }
    last.map_or(Ok(()), |failure| Err(failure.into()))
}

fn check_counts(args: &HostOnboardArgs) -> Result<(), RequestError> {
    let is_for_one_pc = args.address.is_some() || !args.disks.is_empty() || !args.erased.is_empty();

    let message = if !args.names.is_empty() && args.names.len() != args.pcs.len() {
        "give --name once for each PC, or not at all"
    } else if is_for_one_pc && args.pcs.len() > 1 {
        "--address, --disk and --erase apply to one PC; run the command for each, without --wait"
    } else {
        return Ok(());
    };
    Err(refusal(ErrorCode::MalformedRequest, message))
}

/// Returns an installation without a name and disks.
async fn common_settings(args: &HostOnboardArgs) -> Result<HostInstallation, CommandError> {
    let ssh_keys = if let Some(path) = &args.ssh_keys {
        let text = text_file::read(path, FILE_BYTES_MAX)?;
        let keys = text
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty() && !line.starts_with('#'));
        keys.map(str::to_owned).collect()
    } else {
        let options = SshOptions::from_environment();
        let login = default_login(&options.home.clone().unwrap_or_default(), &options).await;
        login.map_err(RequestError::Login)?.ssh_keys
    };
    let password = args
        .password_file
        .as_deref()
        .map(|path| text_file::read(path, FILE_BYTES_MAX));

    Ok(HostInstallation {
        name: String::new(),
        disks: Vec::new(),
        network: InstalledNetwork {
            nics: args.nics.clone(),
            bond_mode: if args.lacp {
                BondMode::Lacp
            } else {
                BondMode::ActiveBackup
            },
            vlan: args.vlan,
            fixed_address: args.address.map(|(address, prefix_len)| FixedAddress {
                address,
                prefix_len,
                gateway: args.gateway,
                dns: args.dns.clone(),
            }),
        },
        ssh_keys,
        password: password
            .transpose()?
            .map(|text| text.trim_end_matches(['\r', '\n']).to_owned()),
    })
}

fn choose_disks(
    args: &HostOnboardArgs,
    pc: &str,
    disks: &[PhysicalDisk],
) -> Result<Vec<DiskToErase>, RequestError> {
    let request = |id: &String, is_confirmed: bool| DiskToErase {
        id: id.clone(),
        confirmation: is_confirmed.then(|| id.clone()),
    };

    let named = args.disks.iter().map(|id| request(id, false));
    let named: Vec<DiskToErase> = named
        .chain(args.erased.iter().map(|id| request(id, true)))
        .collect();
    if !named.is_empty() {
        return Ok(named);
    }

    let wanted = if args.mirror { 2 } else { 1 };
    let empty = disks
        .iter()
        .filter(|disk| disk.usage == PhysicalDiskUse::Empty && disk.size_mib >= STICK_DISK_SIZE_MIN);
    let empty: Vec<DiskToErase> = empty.take(wanted).map(|disk| request(&disk.id, false)).collect();
    if empty.len() == wanted {
        return Ok(empty);
    }

    let message = format!(
        "{pc} has too few empty disks of {STICK_DISK_SIZE_MIN} or more; see `millpondctl host waiting {pc}`, and name one with --erase"
    );
    Err(refusal(ErrorCode::WrongState, message))
}
