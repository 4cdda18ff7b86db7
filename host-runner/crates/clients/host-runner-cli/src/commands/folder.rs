//! `folder`: manages the folders that guests may mount. It edits the state directory, not the API.

use std::process::ExitCode;

use api::SharedFolder;

use super::table::{Align, Table};
use super::{CommandError, print_notice};
use crate::args::{CommonArgs, FolderCommand};
use crate::hypervisor::passthrough::SharedFolders;
use crate::hypervisor::qemu::{VIRTIOFSD_INSTALL_HINT, find_virtiofsd};

/// Runs a `folder` subcommand.
pub fn run(common: &CommonArgs, command: FolderCommand) -> Result<ExitCode, CommandError> {
    if !rustix::process::geteuid().is_root() {
        return Err(CommandError::FoldersNeedRoot);
    }
    let paths = common.paths()?;
    let folders = SharedFolders::new(&paths.state_dir);
    match command {
        FolderCommand::Add { name, path } => {
            paths.create_state_dir()?;
            folders.add(&name, &path)?;
            print_notice(&format!(
                "instances on this host can now mount the shared folder {name}"
            ));
            if find_virtiofsd().is_none() {
                print_notice(&format!("virtiofsd is missing; {VIRTIOFSD_INSTALL_HINT}"));
            }
        }
        FolderCommand::List { json: true } => super::print(&serde_json::to_string_pretty(&folders.list()?)?)?,
        FolderCommand::List { json: false } => super::print(&format_table(folders.list()?))?,
        FolderCommand::Remove { name } => {
            folders.remove(&name)?;
            print_notice(&format!(
                "removed the shared folder {name}; running guests keep it until they stop"
            ));
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn format_table(folders: Vec<SharedFolder>) -> String {
    if folders.is_empty() {
        return "no shared folders; add one with `millpondctl folder add NAME PATH`".to_owned();
    }
    let mut table = Table::new(0, &[Align::Left; 2]);
    table.row(["NAME", "PATH"]);
    for folder in folders {
        table.row([folder.name, folder.path]);
    }
    table.to_string()
}
