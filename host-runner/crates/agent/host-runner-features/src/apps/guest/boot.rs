//! Writes the script that provides an app's paths, devices and private ports in its guest. See `boot.sh`.

use std::collections::BTreeMap;

use api::PathLocation;
use api::stream_digest::StreamDigest;
use compose::{DATA_DIR, GuestPlan, is_within};

use super::script::Script;
use crate::state::db::AppRecord;

const LIBRARY: &str = include_str!("boot.sh");
/// Must match `state` in `boot.sh`.
const STATE_DIR: &str = "/run/millpond-paths";
/// An SMB share has no Unix owners, and a container may run as any user. The server still checks the login's rights.
const SMB_OPTIONS: &str = "noperm,uid=1000,gid=1000,file_mode=0666,dir_mode=0777";

/// What is mounted at a path.
#[derive(Clone, Copy)]
enum Source<'a> {
    DataDisk,
    DockerDir,
    Share(&'a PathLocation),
}

/// Returns the script, or `None` if the app needs none.
pub(super) fn boot_script(app: &AppRecord, plan: &GuestPlan) -> Option<String> {
    // Sorted by their names, each path is followed by those inside it.
    let data = plan
        .data_paths
        .iter()
        .map(|path| (path.as_str(), Source::DataDisk));
    let docker = plan.docker_dir.map(|path| (path, Source::DockerDir));
    let shares = app
        .resources
        .paths
        .iter()
        .map(|(path, location)| (path.as_str(), Source::Share(location)));
    let mut paths: Vec<_> = data.chain(docker).chain(shares).collect();
    paths.sort_by_key(|(path, _)| path.split('/').collect::<Vec<_>>());

    if paths.is_empty() && plan.required_devices.is_empty() && app.routed_ports.is_empty() {
        return None;
    }

    let mut devices = Script::default();
    for (path, link) in &plan.required_devices {
        devices.call(r#""$1""#, &[path, link.as_ref().unwrap_or(path)]);
    }

    let mut ports = Script::default();
    for (number, is_udp) in &app.routed_ports {
        ports.call(
            "route_port",
            &[if *is_udp { "udp" } else { "tcp" }, &number.to_string()],
        );
    }

    let mut script = Script::from(LIBRARY);
    define_paths(&mut script, &paths);
    script.define("each_share", &list_shares(&app.resources.paths));
    script.define("each_device", &devices);
    script.define("route_ports", &ports);
    script.line(r#""$@""#);
    Some(script.into())
}

fn define_paths(script: &mut Script, mut paths: &[(&str, Source<'_>)]) {
    let mut attachments = Script::default();
    let mut share_paths = Script::default();

    // A container that mounts a path sees those inside it too, so they wait for all of their shares together.
    while let Some((top, _)) = paths.first() {
        let (group, rest) = paths.split_at(paths.iter().take_while(|(path, _)| is_within(path, top)).count());
        paths = rest;

        let keys = group.iter().filter_map(|(_, source)| match source {
            Source::Share(location) => Some(share_key(location)),
            Source::DataDisk | Source::DockerDir => None,
        });
        let keys: Vec<String> = keys.collect();
        if !keys.is_empty() {
            share_paths.call(r#""$1""#, &[top]);
        }

        let arguments: Vec<&str> = [*top]
            .into_iter()
            .chain(keys.iter().map(String::as_str))
            .collect();
        attachments.call("if can_attach", &arguments);
        attachments.line("then");
        for (path, source) in group {
            match source {
                Source::DataDisk => attachments.call("attach_disk", &[path]),
                Source::DockerDir => attachments.call("attach", &[path, &format!("{DATA_DIR}/docker")]),
                Source::Share(location) => attachments.call("attach", &[path, &share_dir(location)]),
            }
        }
        attachments.line("fi");
    }

    script.define("attach_paths", &attachments);
    script.define("each_share_path", &share_paths);
}

fn list_shares(paths: &BTreeMap<String, PathLocation>) -> Script {
    let shares: BTreeMap<_, _> = paths
        .values()
        .map(|location| (share_key(location), location))
        .collect();

    let mut script = Script::default();
    for (key, location) in shares {
        let mount = Mount::of(location, &key);
        let label = location.to_string();
        let options = mount.options.trim_end_matches(',');
        script.call(
            r#""$1""#,
            &[
                &key,
                &label,
                mount.kind,
                &mount.source,
                options,
                &mount.login,
                inner_dir(location),
            ],
        );
    }
    script
}

/// The arguments of `mount` for a location.
struct Mount {
    kind: &'static str,
    source: String,
    /// The user's come last, and so win.
    options: String,
    /// The text of the credentials file, which keeps the password out of the process list.
    login: String,
}

impl Mount {
    fn of(location: &PathLocation, key: &str) -> Self {
        match location {
            PathLocation::Nfs {
                server,
                path,
                options,
            } => Self {
                kind: "nfs",
                source: format!("{server}:/{}", path.trim_matches('/')),
                // The script does the retrying.
                options: format!("retry=0,{options}"),
                login: String::new(),
            },
            PathLocation::Smb {
                server,
                path,
                user,
                password,
                options,
            } => {
                let access = if user.is_empty() {
                    "guest".to_owned()
                } else {
                    format!("credentials={STATE_DIR}/{key}.login")
                };
                let login = match user.split_once('\\') {
                    Some((domain, user)) => {
                        format!("username={user}\npassword={password}\ndomain={domain}\n")
                    }
                    None => format!("username={user}\npassword={password}\n"),
                };

                Self {
                    kind: "cifs",
                    source: format!("//{}/{}", server.trim_matches(['[', ']']), path.trim_matches('/')),
                    options: format!("{access},{SMB_OPTIONS},{options}"),
                    login,
                }
            }
            PathLocation::SharedFolder { name, .. } => Self {
                kind: "virtiofs",
                source: name.clone(),
                options: "defaults".to_owned(),
                login: String::new(),
            },
        }
    }
}

/// Names a location's mount point. It changes with the password too, so that a new one is tried before it is used.
fn share_key(location: &PathLocation) -> String {
    let digest = StreamDigest::of(&serde_json::to_vec(location).unwrap_or_default());
    digest.to_string().chars().take(16).collect()
}

/// Returns the part of a location's path that `mount` does not resolve by itself.
fn inner_dir(location: &PathLocation) -> &str {
    match location {
        PathLocation::SharedFolder { path, .. } => path.trim_matches('/'),
        PathLocation::Nfs { .. } | PathLocation::Smb { .. } => "",
    }
}

fn share_dir(location: &PathLocation) -> String {
    format!("{STATE_DIR}/{}/{}", share_key(location), inner_dir(location))
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::sync::Arc;

    use api::{AppProject, AppResources};

    use super::*;

    /// Stands for a guest, in a mount namespace. The NAS serves `/srv/nas` while `/srv/up` exists, and comes up once a
    /// container has been refused. Like Docker, `app-compose` creates a missing source.
    const GUEST: &str = r#"
for dir in /mnt /run /srv; do mount -t tmpfs guest $dir; done
mkdir -p /srv/app/project /srv/nas/films /srv/bin /mnt/system /mnt/users
touch /srv/up /srv/nas/films/film /mnt/system/file

program() { printf '#!/bin/sh\n%s\n' "$2" >/srv/bin/$1 && chmod +x /srv/bin/$1; }
program mount '[ "$2" = cifs ] || exec /bin/mount "$@"; [ -e /srv/up ] && /bin/mount --bind /srv/nas "$7"'
program app-compose 'if mkdir -p $MOUNTED 2>/dev/null; then ls /mnt/all/media/films; else echo refused; touch /srv/up; fi'
program findmnt 'echo /mnt/users'
program sleep ''
PATH=/srv/bin:$PATH
cd /srv/app/project

boot() { sh -c "$BOOT" boot "$@" || echo "status $?"; }
reboot() { tac /run/millpond-paths/attached | xargs -d '\n' umount; umount /run/millpond-paths/*/; rm -r /run/millpond-paths; }
"#;

    /// Runs commands in the guest of an app that mounts `sources`, and has `/mnt/all/media` on a share.
    fn run(sources: &[&str], commands: &str) -> String {
        let volumes: Vec<_> = sources
            .iter()
            .map(|source| format!("{source}:/in{source}"))
            .collect();
        let compose = serde_json::json!({"services": {"web": {"image": "web", "volumes": volumes}}});
        let app = AppRecord {
            project: Arc::new(AppProject {
                files: [("compose.yaml".into(), compose.to_string())].into(),
                ..AppProject::default()
            }),
            resources: AppResources {
                paths: [(
                    "/mnt/all/media".into(),
                    compose::parse_location("smb://nas/media").unwrap(),
                )]
                .into(),
                ..AppResources::default()
            },
            ..AppRecord::default()
        };

        let script = boot_script(&app, &GuestPlan::new(&app.project, &app.resources)).unwrap();
        let mut guest = Command::new("unshare");
        guest.args(["--mount", "sh", "-ec", &format!("exec 2>&1\n{GUEST}{commands}")]);
        String::from_utf8(
            guest
                .env("BOOT", script)
                .env("MOUNTED", sources[0])
                .output()
                .unwrap()
                .stdout,
        )
        .unwrap()
    }

    #[test]
    fn container_cannot_start_until_its_late_share_is_mounted() {
        if prerequisites::lacks_root() {
            return;
        }
        let late = "boot check; boot activate; app-compose; reboot; rm /srv/up; boot prepare; boot list_unavailable; boot serve";

        for mounted in ["/mnt/all/media", "/mnt/all/media/films", "/mnt/all"] {
            let output = run(&[mounted, "/mnt/all-2"], late);
            assert_eq!(output, "film\nsmb://nas/media\nrefused\nfilm\n", "{mounted}");
        }
    }

    #[test]
    fn deployment_is_refused_if_a_share_is_down_or_would_hide_files() {
        if prerequisites::lacks_root() {
            return;
        }
        let check = |before: &str| run(&["/mnt/all/media"], &format!("{before}; boot check"));

        assert_eq!(check("rm /srv/up"), "smb://nas/media\nstatus 65\n");
        assert_eq!(
            check("install -D /dev/null /mnt/all/media/a"),
            "/mnt/all/media\nstatus 68\n"
        );
        assert_eq!(check("boot activate"), "");
    }

    #[test]
    fn path_is_on_the_data_disk_unless_the_guest_or_the_user_has_it() {
        if prerequisites::lacks_root() {
            return;
        }
        let paths = [
            "/mnt/it's new",
            "/mnt/it's new/inner",
            "/mnt/system",
            "/mnt/users/a",
        ];
        let commands = r#"boot activate; touch "$MOUNTED/inner/row"; reboot; boot prepare; boot prepare; ls "$MOUNTED/inner"
            boot release; ls -A "$MOUNTED"; cd /srv/app/paths; find . -mindepth 2"#;

        assert_eq!(
            run(&paths, commands),
            "row\n./mnt/it's new\n./mnt/it's new/inner\n./mnt/it's new/inner/row\n"
        );
    }
}
