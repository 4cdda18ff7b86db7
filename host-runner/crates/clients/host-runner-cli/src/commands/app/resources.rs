//! An app's paths and devices: the options that set them, the questions about them, and `app resources`.

use std::io::{self, IsTerminal as _};

use api::{AppDefinition, AppResources, ErrorCode, PathLocation};
use compose::ComposeReview;

use super::status::app_of;
use crate::args::{AppApplyArgs, ProjectArgs};
use crate::commands::client::RequestError;
use crate::commands::formatting::sanitize_line;
use crate::commands::instances::Located;
use crate::commands::output::print_json;
use crate::commands::table::{Align, Table};
use crate::commands::terminal::read_hidden_line;
use crate::commands::{CommandError, print, print_notice, refusal, text_file};

const PASSWORD_BYTES_MAX: u64 = 1024;

pub(super) async fn show(located: &Located, is_json: bool) -> Result<(), CommandError> {
    app_of(&located.instance)?;
    let AppDefinition {
        project,
        mut resources,
    } = stored_definition(located).await?.unwrap_or_default();

    if is_json {
        for location in resources.paths.values_mut() {
            if let PathLocation::Smb { password, .. } = location {
                password.clear();
            }
        }
        return print_json(&resources);
    }

    let review = compose::review(&project).unwrap_or_default();
    let table = format_table(&review, &resources);
    Ok(print(&table.unwrap_or_else(|| {
        "the app mounts no directories or devices".to_owned()
    }))?)
}

pub(super) async fn stored_definition(
    Located { agent, instance }: &Located,
) -> Result<Option<AppDefinition>, RequestError> {
    let stored = compose::stored_definition(&agent.client, &agent.context, instance).await;
    stored.map_err(|err| agent.wrap_error(err))
}

/// Returns the stored resources with the changes that the options ask for.
pub(super) fn with_options(args: &ProjectArgs, stored: &AppResources) -> AppResources {
    let mut resources = stored.clone();
    for (path, location) in &args.path {
        resources.paths.remove(path);
        resources
            .paths
            .extend(location.clone().map(|location| (path.clone(), location)));
    }
    for (path, device) in &args.device {
        resources.devices.remove(path);
        resources
            .devices
            .extend(device.clone().map(|device| (path.clone(), device)));
    }
    resources
}

/// Refuses an option that names a path which the project does not use. It is probably misspelt.
pub(super) fn check_options(args: &ProjectArgs, review: &ComposeReview) -> Result<(), RequestError> {
    let unused = |path: &str, used: Vec<&str>| {
        let used = if used.is_empty() {
            "none".to_owned()
        } else {
            used.join(", ")
        };
        refusal(
            ErrorCode::MalformedRequest,
            format!("the project does not use {path}; of that kind, it uses {used}"),
        )
    };

    if let Some((path, _)) = args.path.iter().find(|(path, _)| !review.uses_path(path)) {
        return Err(unused(
            path,
            review
                .mounts
                .values()
                .map(|mount| mount.source.as_str())
                .collect(),
        ));
    }
    if let Some((path, _)) = args
        .device
        .iter()
        .find(|(path, _)| !review.devices.contains(path))
    {
        return Err(unused(path, review.devices.iter().map(String::as_str).collect()));
    }
    Ok(())
}

/// Asks on a terminal where the new paths live, and finds the passwords of the new shares.
pub(super) fn complete(
    args: &AppApplyArgs,
    review: &ComposeReview,
    previous: &AppDefinition,
    resources: &mut AppResources,
) -> Result<(), CommandError> {
    let can_ask = io::stdin().is_terminal() && io::stderr().is_terminal();
    let known = compose::review(&previous.project).unwrap_or_default().mounts;
    let mut changed: Vec<String> = args.project.path.iter().map(|(path, _)| path.clone()).collect();

    for (path, mount) in review.mounts.iter().filter(|_| can_ask && !args.confirm.yes) {
        let is_settled =
            known.contains_key(path) || changed.contains(path) || location_of(resources, path).is_some();
        if !mount.is_in_project && !is_settled {
            resources
                .paths
                .extend(ask_location(&mount.source)?.map(|location| (path.clone(), location)));
            changed.push(path.clone());
        }
    }

    let given = args.share_password_file.as_deref();
    let given = given
        .map(|file| text_file::read(file, PASSWORD_BYTES_MAX))
        .transpose()?;
    let given = given.as_deref().map(|text| text.trim_end_matches(['\r', '\n']));
    let mut logins: Vec<PathLocation> = previous.resources.paths.values().cloned().collect();

    for (_, location) in resources
        .paths
        .iter_mut()
        .filter(|(path, _)| changed.contains(path))
    {
        fill_password(location, given, &logins, can_ask)?;
        logins.push(location.clone());
    }

    for path in known.keys().filter(|path| review.mounts.contains_key(*path)) {
        let before = describe(&previous.resources, path);
        if before != describe(resources, path) {
            print_notice(&format!(
                "warning: the files of {path} stay in their former place, {before}, and are not copied"
            ));
        }
    }
    Ok(())
}

/// Returns `None` for the data disk.
fn ask_location(source: &str) -> Result<Option<PathLocation>, RequestError> {
    eprintln!(
        "Where does {} live? Press Enter for the app's data disk, which is backed up, or enter\n\
         nfs://SERVER/EXPORT, smb://USER@SERVER/SHARE or folder://NAME, which are not.",
        sanitize_line(source)
    );

    loop {
        eprint!("> ");
        let mut answer = String::new();
        if io::stdin().read_line(&mut answer).unwrap_or_default() == 0 {
            return Err(refusal(ErrorCode::Cancelled, "nothing was changed"));
        }

        match answer.trim() {
            "" | "disk" => return Ok(None),
            answer => match compose::parse_location(answer) {
                Ok(location) => return Ok(Some(location)),
                Err(cause) => eprintln!("{cause}"),
            },
        }
    }
}

/// Gives an SMB login the password from the file, that of the same login among `logins`, or the one that the user types.
fn fill_password(
    location: &mut PathLocation,
    given: Option<&str>,
    logins: &[PathLocation],
    can_ask: bool,
) -> Result<(), RequestError> {
    let PathLocation::Smb {
        server,
        user,
        password,
        ..
    } = location
    else {
        return Ok(());
    };
    if user.is_empty() {
        return Ok(());
    }

    let stored = logins.iter().rev().find_map(|other| match other {
        PathLocation::Smb {
            server: other_server,
            user: other_user,
            password,
            ..
        } if (other_server, other_user) == (&*server, &*user) => Some(password.as_str()),
        _ => None,
    });

    let login = sanitize_line(&format!("{user}@{server}"));
    let typed = || {
        can_ask
            .then(|| read_hidden_line(&format!("Password of {login}: ")).ok())
            .flatten()
    };
    let missing = || {
        refusal(
            ErrorCode::MalformedRequest,
            format!("{login} needs a password; add --share-password-file"),
        )
    };
    *password = given
        .or(stored)
        .map(str::to_owned)
        .or_else(typed)
        .ok_or_else(missing)?;
    Ok(())
}

/// Returns the innermost location that contains `path`.
fn location_of<'a>(resources: &'a AppResources, path: &str) -> Option<(&'a String, &'a PathLocation)> {
    resources
        .paths
        .iter()
        .rfind(|(located, _)| compose::is_within(path, located))
}

fn describe(resources: &AppResources, path: &str) -> String {
    match location_of(resources, path) {
        Some((located, location)) => format!("{location}{}", &path[located.len()..]),
        None => "the data disk".to_owned(),
    }
}

/// Lists the directories that are outside the project or on a share, and the devices.
pub(super) fn format_table(review: &ComposeReview, resources: &AppResources) -> Option<String> {
    let mut rows = Vec::new();

    let mut paths: Vec<_> = review
        .mounts
        .iter()
        .map(|(path, mount)| (path, &mount.source, mount.is_in_project))
        .collect();
    paths.extend(
        resources
            .paths
            .keys()
            .filter(|path| !review.mounts.contains_key(*path))
            .map(|path| (path, path, false)),
    );
    for (path, source, is_in_project) in paths {
        match location_of(resources, path) {
            Some(_) => rows.push([
                source.clone(),
                describe(resources, path),
                "not backed up or rolled back".to_owned(),
            ]),
            None if is_in_project => {}
            None => rows.push([
                source.clone(),
                describe(resources, path),
                "--path puts it on a share".to_owned(),
            ]),
        }
    }

    for path in &review.devices {
        rows.push(match resources.devices.get(path) {
            Some(device) => {
                let name = device.model.as_ref().or(device.address.as_ref());
                let name = format!("{} {}", device.bus, name.map_or("", String::as_str));
                [path.clone(), name, "rules out live migration".to_owned()]
            }
            None => [
                path.clone(),
                "no device".to_owned(),
                "left out unless the instance has it; --device maps it".to_owned(),
            ],
        });
    }

    let mut table = Table::new(0, &[Align::Left; 3]);
    table.row(["PATH", "PROVIDED BY", "NOTE"]);
    let has_rows = !rows.is_empty();
    for row in rows {
        table.row(row);
    }
    has_rows.then(|| table.to_string())
}
