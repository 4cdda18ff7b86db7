//! The guest's scripts, on a directory that stands for its data disk.

use std::fs;
use std::sync::Arc;

use api::AppResources;
use api::stream_digest::StreamDigest;
use compose::{FolderIndex, GuestPlan, LocalProject};

use super::*;

fn app_of(project: AppProject) -> AppRecord {
    AppRecord {
        project: Arc::new(project),
        ..AppRecord::default()
    }
}

fn staging_script(project: &AppProject) -> String {
    let mut script = Script::default();
    let plan = GuestPlan::new(project, &AppResources::default());
    jobs::stage(&mut script, &app_of(project.clone()), &plan);
    script.into()
}

/// A directory that stands for a guest's data disk.
struct DataDisk(tempfile::TempDir);

impl DataDisk {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    /// Runs `commands` as a job, and returns their output.
    fn run(&self, commands: &str) -> String {
        let setup =
            "root=$PWD jobs=$PWD/jobs; sync() { :; }; rm -rf jobs; mkdir -p jobs/1; cd jobs/1; exec 2>&1";
        let mut shell = std::process::Command::new("sh");
        shell.arg("-c").arg(format!("{JOB_SCRIPT}\n{setup}\n{commands}"));
        String::from_utf8(shell.current_dir(&self.0).output().unwrap().stdout).unwrap()
    }

    /// Installs a project, and returns the command that would run it.
    fn apply(&self, files: &[(&str, &str)]) -> String {
        let project = AppProject {
            files: files
                .iter()
                .map(|&(name, text)| (name.into(), text.into()))
                .collect(),
            ..AppProject::default()
        };
        let show = r#"eval "$(sed s/^exec/echo/ $root/applied/compose)""#;
        self.run(&format!("{}install_project; {show}", staging_script(&project)))
    }

    /// Reads a folder as a client does, and installs it with its archive. Returns the job's output.
    fn apply_folder(&self, folder: &std::path::Path) -> String {
        let local = LocalProject::read(folder, [].into(), &AppResources::default()).unwrap();
        let (app, archive) = local.pack().unwrap();

        if let Some((archive, reference)) = archive.zip(FolderIndex::of(&app.project).archive) {
            let archives = self.0.path().join("archives");
            fs::create_dir_all(&archives).unwrap();
            fs::copy(
                archive.path_of(&reference).unwrap(),
                archives.join(reference.file_name()),
            )
            .unwrap();
        }

        let steps = "[ ! -e staged/archive ] || { unpack_archive; refuse_conflicts; }; install_project; prune_archives";
        self.run(&format!("{}{steps}", staging_script(&app.project)))
    }
}

/// Runs a script in a new folder whose project mounts `./data`.
fn folder_with(script: &str) -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    let compose = "services: {web: {image: web, volumes: ['./data:/data']}}";
    fs::write(folder.path().join("compose.yaml"), compose).unwrap();
    change(&folder, &format!("mkdir data; {script}"));
    folder
}

fn change(folder: &tempfile::TempDir, script: &str) {
    let mut shell = std::process::Command::new("sh");
    assert!(
        shell
            .args(["-ec", script])
            .current_dir(folder)
            .status()
            .unwrap()
            .success()
    );
}

#[test]
fn modes_and_empty_directories_arrive_with_or_without_an_archive() {
    for content in ["text", r"\0"] {
        let folder = folder_with(&format!(
            "cd data; printf '{content}' >key; chmod 600 key; mkdir -m 1777 empty"
        ));
        let disk = DataDisk::new();
        let modes = || disk.run("cd $root/project/data; stat -c '%a %n' *");

        assert_eq!(disk.apply_folder(folder.path()), "");
        assert_eq!(modes(), "1777 empty\n600 key\n");

        // As a database does with its directory.
        disk.run("chmod 700 $root/project/data/empty");
        assert_eq!(disk.apply_folder(folder.path()), "");
        assert_eq!(modes(), "700 empty\n600 key\n");
    }
}

#[test]
fn changed_mode_reaches_a_text_file_without_replacing_it() {
    let folder = folder_with("echo sample >data/key");
    let disk = DataDisk::new();
    disk.apply_folder(folder.path());
    disk.run("echo own >$root/project/data/key");

    change(&folder, "chmod 600 data/key");
    disk.apply_folder(folder.path());
    assert_eq!(
        disk.run("cd $root/project/data; stat -c %a key; cat key"),
        "600\nown\n"
    );
}

#[test]
fn archive_never_overwrites_or_revives_what_the_app_has_changed() {
    let folder = folder_with(r"cd data; printf '\0' >logo; echo 1 | tee rows 'a $log' page; ln -s page link");
    let disk = DataDisk::new();
    let files = || disk.run("cd $root/project/data; ls -m; cat rows link; ls $root/archives | wc -l");
    assert_eq!(disk.apply_folder(folder.path()), "");
    disk.run("cd $root/project/data; echo app | tee rows new; rm a*log");

    change(&folder, "echo 2 >data/page");
    assert_eq!(disk.apply_folder(folder.path()), "");
    assert_eq!(files(), "link, logo, new, page, rows\napp\n2\n1\n");

    // The user has run the project on a laptop too.
    change(&folder, "cd data; echo laptop | tee rows new page");
    let refusal = disk.apply_folder(folder.path());
    assert!(
        refusal.contains("./data/rows") && refusal.contains("./data/new") && !refusal.contains("page"),
        "{refusal}"
    );
    assert!(files().contains("app\n2\n"));
}

#[test]
fn only_images_that_no_service_builds_are_pulled() {
    let config = "name: shop
services:
  cron:
    image: shop-web:latest
  db:
    command: |
      build:
    image: postgres:17
  web:
    build:
      context: /srv
volumes:
  data:
    name: shop_data";

    let listing = DataDisk::new().run(&format!("echo '{config}' | classify_services | sort"));
    assert_eq!(
        listing,
        "built cron shop-web\nbuilt web shop-web\npulled db postgres:17\n"
    );
}

#[test]
fn docker_restarts_only_when_the_pools_sources_change() {
    let disk = DataDisk::new();
    let unit = disk.0.path().join("etc/systemd/system/docker.service.d");
    std::fs::create_dir_all(&unit).unwrap();
    std::fs::write(
        unit.join("millpond.conf"),
        "[Service]\nEnvironment=\"DOCKER_OPTS=--mtu 1400\"\n",
    )
    .unwrap();

    let configure = |calls: &str| {
        let setup = "etc=$root/etc; systemctl() { [ $1 != restart ] || echo restarted; }";
        disk.run(&format!(
            "{setup}; {calls}; configure_sources; cat $etc/docker/millpond.env 2>/dev/null || true"
        ))
    };
    let mirror = "use_mirror http://nas:5000; use_plain_http nas:5000";
    let options = "DOCKER_OPTS=--mtu 1400 --registry-mirror http://nas:5000 --insecure-registry nas:5000\n";

    assert_eq!(configure("true"), "");
    assert_eq!(configure(mirror), format!("restarted\n{options}"));
    assert_eq!(configure(mirror), options);

    let own = r#"{"registry-mirrors": [], "insecure-registries": []}"#;
    std::fs::write(disk.0.path().join("etc/docker/daemon.json"), own).unwrap();
    assert_eq!(configure(mirror), "restarted\n");
}

#[test]
fn env_file_keeps_the_writes_of_a_container_until_the_user_changes_it() {
    let disk = DataDisk::new();
    let apply = |env| disk.apply(&[("compose.yaml", ""), (".env", env)]);
    apply("A=1\n");
    disk.run("echo KEY=2 >>$root/project/.env");

    apply("A=1\n");
    assert_eq!(disk.run("cat $root/project/.env"), "A=1\nKEY=2\n");

    apply("A=3\n");
    assert_eq!(disk.run("cat $root/project/.env"), "A=3\n");

    disk.apply(&[("compose.yaml", "")]);
    assert_eq!(disk.run("ls -A $root/project"), "compose.yaml\n");
}

#[test]
fn project_keeps_the_name_of_its_first_deployment() {
    let new = DataDisk::new();
    let from_0_3_0 = DataDisk::new();
    from_0_3_0.run("mkdir -p $root/applied/files");

    for text in ["name: shop", "name: renamed", ""] {
        assert!(
            new.apply(&[("compose.yaml", text)])
                .contains("--project-name shop ")
        );
        assert!(
            from_0_3_0
                .apply(&[("compose.yaml", text)])
                .contains("--project-name app ")
        );
    }
}

#[test]
fn older_agent_cannot_deploy_a_named_project() {
    for (text, expected) in [("name: shop", "too old"), ("", "ran")] {
        let disk = DataDisk::new();
        disk.apply(&[("compose.yaml", text)]);
        disk.run("compose_wrapper >$root/wrapper; echo echo ran >$root/applied/compose");

        assert!(disk.run("env -i /bin/sh $root/wrapper").contains(expected));
        assert_eq!(
            disk.run("sh $root/wrapper; cd /; env -i /bin/sh $root/wrapper"),
            "ran\nran\n"
        );
    }
}

#[test]
fn compose_runs_on_the_selected_files() {
    let env = "COMPOSE_FILE=b.yaml:it's.yaml";
    let command = DataDisk::new().apply(&[
        (".env", env),
        ("b.yaml", ""),
        ("it's.yaml", ""),
        ("compose.yaml", ""),
    ]);
    assert!(
        command.ends_with("app --file b.yaml --file it's.yaml --env-file .env\n"),
        "{command}"
    );
}

#[test]
fn damaged_file_ends_the_job() {
    let commands = format!("stage file other {}; echo continued", StreamDigest::of(b"text"));
    assert_eq!(
        DataDisk::new().run(&commands),
        "file was damaged on its way; deploy again\n"
    );
}

#[test]
fn staged_files_and_variables_arrive_unchanged() {
    let text = "#!/bin/sh\n'a' \"$(false)\" `b` %s \\n\r\n池\n\n";
    let project = AppProject {
        files: [
            ("compose.yaml".into(), String::new()),
            ("it's a/$x *".into(), text.into()),
        ]
        .into(),
        secrets: [("PASSWORD".into(), text.into())].into(),
    };
    let show = r#"test -x staged/files/*/*; cat staged/files/*/*; eval "$(sed '$d' staged/compose)"; printf %s "$PASSWORD""#;
    let dir = tempfile::tempdir().unwrap();
    let mut shell = std::process::Command::new("sh");
    shell
        .arg("-c")
        .arg(format!("{JOB_SCRIPT}\n{}{show}", staging_script(&project)));
    let output = shell.current_dir(dir.path()).output().unwrap();
    assert_eq!(String::from_utf8(output.stdout).unwrap(), text.repeat(2));
    assert_eq!(
        excerpt(&format!("bad password {text}!"), &app_of(project)),
        "bad password ***!"
    );
}

#[test]
fn listing_from_the_guest_is_bounded_and_cleaned() {
    let container = serde_json::json!({
        "name": "/web\u{1b}\n", "service": "s".repeat(1_000), "image": "nginx", "state": "running",
        "exit_code": 0, "restarts": 0, "ports": [443, 80, 80, 0],
    });
    let containers = parse_containers(container.to_string().repeat(1_000).as_bytes()).unwrap();
    assert_eq!(containers.len(), CONTAINERS_MAX);
    let AppContainer {
        name, service, ports, ..
    } = &containers[0];
    assert_eq!(
        (name.as_str(), service.len(), ports.as_slice()),
        ("web", NAME_CHARS_MAX, &[80, 443][..])
    );
    assert_eq!(parse_containers(b"<html>"), Err(GuestAgentError::BadResponse));
}
