//! Reviews of projects, from text and from folders.

mod archives;
#[cfg(target_os = "linux")]
mod built_in_setup;
mod guest_plans;
mod merging;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;

use api::{AppProject, InstanceSpec, Mib};
use proptest::prelude::*;

use crate::ComposeProblemKind as Kind;
use crate::{
    ComposeInvocation, ComposeReview, ProjectIdentity, built_in_apps, read_project, review, validate,
};

const WEB: &str = "services:\n  web:\n    image: nginx\n";

fn review_files(files: &[(&str, &str)]) -> ComposeReview {
    let files = files
        .iter()
        .map(|&(name, text)| (name.to_owned(), text.to_owned()))
        .collect();
    review(&AppProject {
        files,
        secrets: [("GIVEN".to_owned(), "given".to_owned())].into(),
    })
    .unwrap()
}

/// Reviews a service whose fourth line is `line`.
fn review_line(line: &str) -> ComposeReview {
    review_files(&[
        ("compose.yaml", &format!("{WEB}    {line}\n")),
        ("conf/site.conf", ""),
    ])
}

fn problems(review: &ComposeReview) -> Vec<(u32, Kind)> {
    review
        .problems
        .iter()
        .map(|problem| (problem.line, problem.kind))
        .collect()
}

fn ports(review: &ComposeReview) -> Vec<(u16, bool)> {
    review.services["web"]
        .ports
        .iter()
        .map(|port| (port.number, port.is_udp))
        .collect()
}

#[test]
fn what_works_differently_or_not_at_all_is_named_with_its_line() {
    for (line, kind) in [
        (r"volumes: ['C:\media:/data']", Kind::BadMount),
        ("volumes: ['${UNSET}:/data']", Kind::BadMount),
        ("volumes: [../docker:/data]", Kind::BadMount),
        ("volumes: [/dev/shm/db:/data]", Kind::MemoryPath),
        (
            "volumes: [/etc/site/acme.json:/acme.json]",
            Kind::OutsideFileMissing,
        ),
        ("build: ..", Kind::OutsideFolder),
        ("enviroment: [A=1]", Kind::UnknownKey),
        ("pull_policy: daily", Kind::UnknownKey),
        ("post_start: [{command: a}]", Kind::IgnoredKey),
        ("volumes: [data:/data]", Kind::Undeclared),
        ("depends_on: [db]", Kind::Undeclared),
        ("networks: [proxy]", Kind::Undeclared),
        (
            "volumes: [./nginx.conf:/etc/nginx.conf]",
            Kind::MountedFileMissing,
        ),
        (
            "volumes: [{type: bind, source: ./con, target: /a}]",
            Kind::MissingFile,
        ),
        ("env_file: web.env", Kind::MissingFile),
        ("build: {context: backend}", Kind::MissingFile),
        (
            "deploy: {resources: {reservations: {devices: [{driver: nvidia}]}}}",
            Kind::HostDevice,
        ),
        ("extends: {file: base.yaml, service: web}", Kind::MissingFile),
        ("extends: web", Kind::OtherComposeFile),
        ("network_mode: host", Kind::HostNetwork),
        ("ports: [80]", Kind::PortNotForwarded),
        ("ports: ['[::1]:80:80']", Kind::PrivatePort),
        ("ports: ['22:22']", Kind::SshPort),
        ("ports: ['70000:80']", Kind::BadPort),
        ("ports: ['192.168.1.5:80:80']", Kind::LanAddressPort),
        ("ports: ['23-65535:23-65535']", Kind::TooManyPorts),
        ("image: twice", Kind::Syntax),
        ("command: ${PORT:80}", Kind::Syntax),
        ("command: [test, !, -f]", Kind::Syntax),
    ] {
        assert_eq!(problems(&review_line(line)), [(4, kind)], "{line}");
    }
    for (text, problem) in [
        ("", (1, Kind::NoServices)),
        ("services:\n  web:\n    restart: always", (3, Kind::NoImage)),
        ("services:\n\tweb: {}", (2, Kind::Syntax)),
        (
            "services: {a: {image: a}}\nsecrets: {key: {external: true}}",
            (2, Kind::External),
        ),
        ("include: [other.yaml]", (1, Kind::MissingFile)),
        (
            "include: [compose.yaml, compose.yaml]",
            (1, Kind::OtherComposeFile),
        ),
    ] {
        assert_eq!(
            problems(&review_files(&[("compose.yaml", text)])),
            [problem],
            "{text}"
        );
    }
}

#[test]
fn damage_from_pasting_is_named() {
    for (text, cause) in [
        (format!("```yaml\n{WEB}```"), ":1: remove the Markdown"),
        (WEB.replace("  ", "\t"), ":2: YAML must be indented with spaces"),
        (WEB.replace("  ", "\u{a0}\u{a0}"), ":2: replace the no-break"),
        (WEB.replace(": ", ":\u{a0}"), ":3: replace the no-break"),
    ] {
        let error = review_files(&[("compose.yaml", &text)]).check().unwrap_err();
        assert!(error.message.contains(cause), "{error}");
    }
}

#[test]
fn block_scalar_may_end_the_file_without_a_line_break() {
    let text = format!("{WEB}    command: |\n      sleep 1");
    assert_eq!(problems(&review_files(&[("compose.yaml", &text)])), []);
}

#[test]
fn shallow_aliases_cannot_expand_without_limit() {
    let mut text = "x-0: &a0 x\n".to_owned();
    for level in 0..40 {
        writeln!(text, "x-{0}: &a{0} [*a{level}, *a{level}]", level + 1).unwrap();
    }

    let error = review_files(&[("compose.yaml", &text)]).check().unwrap_err();
    assert!(error.message.contains("aliases expand too far"), "{error}");
}

#[test]
fn what_works_in_an_instance_is_accepted() {
    for line in [
        "volumes: [/cache, ./new:/new, ./conf.d:/d, ./conf/site.conf:/a:ro, '${PWD}/b:/b', .:/src]",
        "volumes: [/var/run/docker.sock:/var/run/docker.sock, /etc/localtime:/etc/localtime:ro]",
        "env_file: [{path: local.env, required: false}]",
        "volumes: [/srv/data:/a, ../b:/b, '${HOME}/c:/c', /:/host, /var/run/dbus:/d, /dev/bus/usb:/usb]",
        "devices: [/dev/net/tun, /dev/dri]",
        "x-note: any",
        "build: conf",
        "build: https://example.com/web.git",
        "ports: null",
        "ports: ['${NOT_YET_GIVEN:?}:80']",
    ] {
        assert_eq!(problems(&review_line(line)), [], "{line}");
    }
}

#[test]
fn ports_come_from_both_syntaxes_merges_and_the_override_file() {
    let base = "x-base: &base {image: old, ports: [22:22, '0.0.0.0:53:53/udp', 90-91:80-81]}
services:
  web: {image: nginx, <<: [*base]}
  debug: {image: debug, profiles: [debug], devices: [/dev/dri]}";
    let changes = "services: {web: {ports: [{target: 80, published: 8080}]}, debug: {tty: true}}";
    let review = review_files(&[
        ("docker-compose.yml", base),
        ("docker-compose.override.yml", changes),
    ]);
    assert_eq!(
        (
            review.check(),
            review.services.len(),
            review.services["web"].image.as_str()
        ),
        (Ok(()), 1, "nginx")
    );
    assert_eq!(
        ports(&review),
        [(53, true), (90, false), (91, false), (2222, false), (8080, false)]
    );

    let mut spec = InstanceSpec::new("web", "debian", 1, Mib(512));
    review.forward_ports(&mut spec, &review_files(&[("compose.yaml", base)]));
    assert_eq!(
        (spec.ports.len(), spec.ports[0].guest, spec.udp_ports),
        (1, 8080, None),
        "removed forwards stay removed"
    );
}

#[test]
fn variables_are_interpolated_as_by_compose() {
    let env = "# comment\nexport A = a # comment\nEMPTY=\nB=\"${A}\n#b\"\nC='$A' # comment\nGIVEN=file\n";
    for (expression, expected, missing) in [
        ("$A/${B}/$C/$GIVEN/$$A/$1$", "a/a\n#b/$A/given/$A/$1$", ""),
        (
            "${EMPTY-x}/${EMPTY:-x}/${NO:-${NONE-{y}}}/${A:-$UNUSED}",
            "/x/{y}/a",
            "",
        ),
        ("${A:+x}/${EMPTY:+x}/${EMPTY+x}/${NO+x}/${EMPTY?}", "x//x//", ""),
        ("${EMPTY:?why}/$NO", "…/", "EMPTY NO"),
    ] {
        let review = review_files(&[
            (
                "compose.yaml",
                &format!("services: {{web: {{image: '{expression}'}}}}"),
            ),
            (".env", env),
        ]);
        let names: Vec<&str> = review
            .missing_variables
            .iter()
            .map(|variable| variable.name.as_str())
            .collect();
        assert_eq!(
            (review.services["web"].image.as_str(), names.join(" ").as_str()),
            (expected, missing)
        );
        assert_eq!(review.check().is_ok(), missing.is_empty());
    }

    let compose = format!("{WEB}    command: $UNSET $BLANK $A_PASSWORD ${{B_PASSWORD:-x}}");
    let review = review_files(&[
        ("compose.yaml", &compose),
        (".env", "BLANK=\nA_PASSWORD=\nB_PASSWORD=\nC_PASSWORD="),
    ]);
    assert!(
        review
            .missing_variables
            .iter()
            .map(|variable| &variable.name)
            .eq(["A_PASSWORD", "UNSET"])
    );
    assert_eq!(review.check(), Ok(()));

    let review = review_line("command: $A_PASSWORD $B_SECRET_KEY $C_API_KEY $D_PASSWORD_FILE $E_BYPASS");
    assert!(
        review
            .missing_variables
            .iter()
            .map(|variable| variable.is_password)
            .eq([true, true, false, false, false])
    );
    assert_eq!(
        problems(&review_files(&[("compose.yaml", WEB), (".env", "A=1\n\nB='x")])),
        [(3, Kind::Syntax)]
    );
}

#[test]
fn deep_nesting_and_exponential_expansion_are_refused() {
    let (mut aliases, mut env) = ("a0: &a0 x\n".to_owned(), "A=x\n".to_owned());
    for level in 0..100 {
        writeln!(aliases, "a{0}: &a{0} [*a{level}, *a{level}]", level + 1).unwrap();
        env += "A=$A$A\n";
    }
    let nested_defaults = format!("a: {}{}", "${A-".repeat(10_000), "}".repeat(10_000));
    for (text, env) in [
        (aliases.as_str(), ""),
        (&"[".repeat(100_000), ""),
        (&nested_defaults, ""),
        (WEB, &env),
    ] {
        let error = review_files(&[("compose.yaml", text), (".env", env)])
            .check()
            .unwrap_err();
        assert!(error.message.contains("nested too deeply"), "{error}");
    }
}

#[test]
fn cpu_limits_decide_the_fewest_vcpus() {
    for (line, vcpus) in [
        ("cpus: 4", 4),
        ("cpus: '2.01'", 3),
        ("cpus: 0.5", 1),
        ("cpus: ${CPUS:-6}", 6),
        ("deploy: {resources: {limits: {cpus: '4.0'}}}", 4),
        ("cpuset: 0-3", 4),
        ("cpuset: '7,0-1'", 8),
        ("cpus: 3\n  db: {image: db, cpus: 2}", 3),
        ("cpus: 4\n    profiles: [unused]\n  db: {image: db}", 0),
        ("deploy: {resources: {reservations: {cpus: '4'}}}", 0),
        ("cpus: -1", 0),
        ("cpus: many", 0),
    ] {
        assert_eq!(review_line(line).vcpus_min, vcpus, "{line}");
    }

    let review = review_line("cpus: 4");
    assert_eq!(review.check_vcpus(4), Ok(()));
    assert_eq!(
        review.check_vcpus(3).unwrap_err().details["why"],
        "too_few_vcpus".into()
    );
}

#[test]
fn built_in_apps_need_only_their_passwords() {
    for app in built_in_apps() {
        let review = review(&app.project).unwrap();
        let is_intended =
            |problem: &crate::ComposeProblem| matches!(problem.kind, Kind::HostNetwork | Kind::PrivatePort);

        assert!(
            review.problems.iter().all(is_intended),
            "{}: {review:?}",
            app.name
        );
        assert!(
            review
                .missing_variables
                .iter()
                .all(|variable| variable.is_password),
            "{}",
            app.name
        );
        assert!(review.web_port.is_some(), "{}", app.name);
    }
}

#[test]
fn web_port_must_be_published_and_the_name_needs_no_value() {
    let review_with = |declaration: &str| {
        let text = format!(
            "{declaration}\nservices: {{web: {{image: web, ports: ['8080:80', '9090:90'], environment: ['URL=${{MILLPOND_URL:?}}']}}}}"
        );
        let files = [("compose.yaml".to_owned(), text)].into();
        review(&api::AppProject {
            files,
            ..api::AppProject::default()
        })
        .unwrap()
    };

    assert_eq!(review_with("x-millpond: {web_port: 8080}").web_port, Some(8080));
    assert_eq!(review_with("x-millpond: {web_port: 80}").web_port, None);
    assert_eq!(review_with("").web_port, None);
    assert_eq!(review_with("").check(), Ok(()));
}

#[test]
fn app_learns_the_name_of_its_web_port() {
    let id = uuid::Uuid::from_u128(7);
    let settings = api::DomainSettings::default();
    let name = |label: &str, id, port| api::NameStatus {
        name: label.to_owned(),
        url: settings.url(label),
        target: api::NameTarget::Instance {
            id,
            port,
            uses_tls: false,
        },
        is_public: false,
        answers: true,
    };
    let domain = api::DomainStatus {
        names: vec![
            name("admin", id, 9000),
            name("git", id, 3000),
            name("other", uuid::Uuid::nil(), 3000),
        ],
        settings: Some(settings.clone()),
        ..api::DomainStatus::default()
    };

    let mut gitea = built_in_apps().remove(0).project;
    crate::published_name::set_name_variables(&mut gitea, &domain, id);
    assert_eq!(
        gitea.secrets,
        [("MILLPOND_URL".into(), "https://git.millpond.internal".into())].into()
    );

    // A name that the same batch publishes counts too. It stays exposed only for the instance that had it.
    for (instance, is_public) in [(id, true), (uuid::Uuid::from_u128(8), false)] {
        let mut domain = domain.clone();
        domain.names[1].is_public = true;
        let published = crate::published_name::add_name(&mut domain, "git", instance, 3000);
        assert_eq!(published.is_public, is_public);

        gitea.secrets.clear();
        crate::published_name::set_name_variables(&mut gitea, &domain, instance);
        assert_eq!(gitea.secrets["MILLPOND_URL"], "https://git.millpond.internal");
    }
}

#[test]
#[cfg(unix)]
fn folder_gives_only_the_files_that_the_project_refers_to() {
    let dir = tempfile::tempdir().unwrap();
    let folder = dir.path().join("My Shop_2");
    fs::create_dir_all(folder.join("conf/sub")).unwrap();
    let compose = format!("{WEB}    volumes: ['./$DIR:/conf']\n");
    let from_notepad: Vec<u8> = format!("\u{feff}{compose}")
        .replace('\n', "\r\n")
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    for (name, content) in [
        ("compose.yml", &from_notepad[..]),
        (".env", b"\xef\xbb\xbfDIR=conf\r\n"),
        ("conf/sub/a", b"a\r\n"),
        ("conf/.DS_Store", b"\0"),
        ("diary", b""),
    ] {
        fs::write(folder.join(name), content).unwrap();
    }
    let read = || read_project(&folder, BTreeMap::new());
    let app = read().unwrap();
    let files: Vec<_> = (app.project.files.iter())
        .filter(|(name, _)| *name != crate::folder_index::INDEX_FILE)
        .map(|(name, text)| (name.as_str(), text.as_str()))
        .collect();
    assert_eq!(
        files,
        [
            (".env", "DIR=conf\n"),
            ("compose.yml", &compose),
            ("conf/sub/a", "a\r\n")
        ]
    );
    assert_eq!(app.name, "my-shop-2");
    assert_eq!(
        read_project(&folder.join("compose.yml"), BTreeMap::new()),
        Ok(app)
    );

    fs::write(folder.join("conf/logo"), b"\x89PNG").unwrap();
    assert!(read().unwrap_err().message.contains("not UTF-8"));

    fs::remove_dir_all(folder.join("conf")).unwrap();
    std::os::unix::fs::symlink(dir.path(), folder.join("conf")).unwrap();
    assert!(read().unwrap_err().message.contains("outside"));
}

/// Reads a folder named `docker` that has these files.
fn read_folder(files: &[(&str, &str)], entry: &str) -> Result<crate::NamedProject, api::ApiError> {
    let dir = tempfile::tempdir().unwrap();
    let folder = dir.path().join("docker");
    for (name, text) in files {
        let path = folder.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    read_project(&folder.join(entry), BTreeMap::new())
}

#[test]
fn name_comes_from_the_variable_then_the_last_file_then_the_folder() {
    for (env, base, overriding, expected) in [
        ("", "", "", "docker"),
        ("", "name: My_Shop", "", "my-shop"),
        ("", "name: shop", "name: wiki", "wiki"),
        ("STAGE=test", "name: shop-$STAGE", "", "shop-test"),
        ("", "name: ${COMPOSE_PROJECT_NAME:-shop}", "", "shop"),
        ("COMPOSE_PROJECT_NAME=blog", "name: shop", "", "blog"),
        ("COMPOSE_PROJECT_NAME=", "name: shop", "", "shop"),
    ] {
        let files = [
            (".env", env),
            ("compose.yaml", base),
            ("compose.override.yaml", overriding),
        ];
        assert_eq!(read_folder(&files, "").unwrap().name, expected);
    }
}

#[test]
fn compose_file_variable_selects_the_files() {
    for env in [
        "COMPOSE_FILE=base.yaml:./more/live.yaml",
        "COMPOSE_FILE=base.yaml;more/live.yaml",
        "COMPOSE_PATH_SEPARATOR=,\nSTAGE=live\nCOMPOSE_FILE=base.yaml,more/${STAGE}.yaml",
    ] {
        let files = [
            (".env", env),
            ("base.yaml", WEB),
            (
                "more/live.yaml",
                "services: {dump: {image: dump, volumes: ['./rows:/rows']}}",
            ),
            ("compose.yaml", "services: {debug: {image: debug}}"),
        ];
        let project = read_folder(&files, "").unwrap().project;
        let review = review(&project).unwrap();

        assert_eq!(validate(&project), Ok(()));
        assert_eq!(
            ComposeInvocation::of(&project).files,
            ["base.yaml", "more/live.yaml"]
        );
        assert!(review.services.keys().eq(["dump", "web"]));
        assert!(review.paths.iter().eq(["rows"]));
        assert_eq!(read_folder(&files, "base.yaml").unwrap().project, project);
        assert!(
            read_folder(&files, "compose.yaml")
                .unwrap_err()
                .message
                .contains("COMPOSE_FILE")
        );
    }
}

#[test]
fn file_with_a_name_of_its_own_overrides_the_variable() {
    let env = "COMPOSE_FILE=compose.yaml:debug.yaml";
    let debug = "services: {debug: {image: debug}}";
    let files = [
        (".env", env),
        ("compose.yaml", debug),
        ("debug.yaml", debug),
        ("live.yaml", WEB),
    ];

    let project = read_folder(&files, "live.yaml").unwrap().project;
    let review = review(&project).unwrap();

    assert_eq!(validate(&project), Ok(()));
    assert!(review.problems.is_empty(), "{review:?}");
    assert!(review.services.keys().eq(["web"]));
    assert_eq!(project.files[".env"], env);
    // An agent that ignores the variable runs the same file.
    assert_eq!(ComposeInvocation::of(&project).files, project.compose_files());
}

#[test]
fn paths_start_at_the_first_selected_file() {
    let compose = format!("{WEB}    volumes: ['./$A:/a', '../$B:/b', '$PWD/c:/c']");
    let files = [
        (".env", "COMPOSE_FILE=deploy/site.yaml\nB=b"),
        ("deploy/.env", "A=a\nB=overridden"),
        ("deploy/site.yaml", &compose),
    ];
    let review = review(&read_folder(&files, "").unwrap().project).unwrap();
    assert!(review.paths.iter().eq(["b", "c", "deploy/a"]), "{review:?}");
}

#[test]
fn unusable_selection_is_refused_but_a_stored_one_runs_as_before() {
    for (entry, kind) in [
        ("live.yaml", Kind::MissingFile),
        ("../live.yaml", Kind::OutsideFolder),
    ] {
        let env = format!("A=1\nCOMPOSE_FILE=compose.yaml:{entry}");
        let files = [
            (".env", env.as_str()),
            ("compose.yaml", WEB),
            ("../live.yaml", WEB),
        ];
        let project = read_folder(&files, "").unwrap().project;

        assert_eq!(problems(&review(&project).unwrap()), [(2, kind)]);
        assert!(validate(&project).is_err());
        assert_eq!(ComposeInvocation::of(&project).files, ["compose.yaml"]);
    }
}

#[test]
fn project_continues_one_whose_name_and_a_service_it_keeps() {
    let identity = |name: &str, service: &str| {
        let text = format!("name: {name}\nservices: {{{service}: {{image: any}}}}");
        ProjectIdentity::of(&read_folder(&[("compose.yaml", &text)], "").unwrap().project)
    };

    let shop = identity("shop", "web");
    assert!(shop.continues(&shop) && shop.continues(&identity("", "web")));
    for other in [
        identity("wiki", "web"),
        identity("", "web"),
        identity("shop", "wiki"),
    ] {
        assert!(!other.continues(&shop), "{other:?}");
    }
}

proptest! {
    #[test]
    fn any_text_gets_a_review(key in "ports|volumes|env_file|devices|build|extends", text in r#"[-a1池${}:/.\\'"=#&*!\[\] \n]{0,24}"#) {
        for compose in [text.clone(), format!("{WEB}    {key}: ['{}']", text.replace('\'', "''"))] {
            let review = review_files(&[("compose.yaml", &compose), (".env", &text)]);
            prop_assert!(review.mounts.keys().all(|path| path.starts_with('/') && !path.contains("/../")));
            prop_assert!(review.check().is_err() || !review.services.is_empty());
            prop_assert!(review.paths.iter().all(|path| !path.starts_with('/') && path.split('/').all(|name| name != "..")));
        }
    }
}
