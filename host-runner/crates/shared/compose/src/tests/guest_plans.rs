//! What the instance and its guest provide for a project.

use api::{AppResources, DeviceBus, DeviceRequest, PortForwardSpec};

use super::*;
use crate::{GuestPlan, LineCondition, parse_location, validate_resources};

fn plan(line: &str, resources: &AppResources) -> GuestPlan {
    let files = [
        ("compose.yaml", format!("{WEB}    {line}\n")),
        (".env", String::new()),
        ("late.env", "B=1".to_owned()),
    ];
    let project = AppProject {
        files: files.map(|(name, text)| (name.to_owned(), text)).into(),
        secrets: ["A", "B", "C"]
            .map(|name| (name.to_owned(), "secret".to_owned()))
            .into(),
    };
    GuestPlan::new(&project, resources)
}

/// Returns the service's overrides in a guest that has these paths.
fn overrides(plan: &GuestPlan, existing: &[&str]) -> String {
    let lines = plan.overrides.iter().filter(|(condition, _)| match condition {
        LineCondition::Always => true,
        LineCondition::IfExists(path) => existing.contains(&path.as_str()),
        LineCondition::UnlessExists(path) => !existing.contains(&path.as_str()),
    });
    let text: String = lines.map(|(_, text)| text.as_str()).collect();
    text.trim_start_matches(r#"services: {"web": {"#)
        .trim_end_matches(",},}")
        .to_owned()
}

#[test]
fn only_what_the_guest_cannot_run_is_overridden() {
    for (line, expected) in [
        (
            "ports: ['80:80', '127.0.0.1:81:81']\n    devices: [/dev/net/tun]",
            "",
        ),
        (
            "ports: ['22:22', '2222:23', '10.0.0.5:53:53/udp', '192.168.0.5:53:53/udp', '100.64.0.1:8-9:8-9', 90]",
            r#"ports: !override ["127.0.0.1:8-9:8-9", "2222:23", "2223:22", "53:53/udp", "90"]"#,
        ),
        (
            "env_file: [.env, late.env]\n    environment: [C=own]",
            r#"environment: ["A=${A}"]"#,
        ),
        (
            "devices: [/dev/fuse, /dev/dri]",
            r#"devices: !override ["/dev/fuse:/dev/fuse:rwm",]"#,
        ),
        ("runtime: nvidia", "runtime: !reset null"),
    ] {
        assert_eq!(
            overrides(&plan(line, &AppResources::default()), &[]),
            expected,
            "{line}"
        );
    }
}

#[test]
fn mapped_stick_is_found_under_any_name() {
    let stick = DeviceRequest {
        bus: DeviceBus::Usb,
        model: Some("1a86:55d4".into()),
        address: None,
    };
    let resources = AppResources {
        devices: [("/dev/ttyUSB0".into(), stick)].into(),
        ..AppResources::default()
    };

    let plan = plan("devices: ['/dev/ttyUSB0:rw', /dev/dri]", &resources);
    assert_eq!(
        overrides(&plan, &["/dev/millpond/tty-1a86-55d4", "/dev/dri"]),
        r#"devices: !override ["/dev/dri:/dev/dri:rwm","/dev/millpond/tty-1a86-55d4:/dev/ttyUSB0:rw",]"#
    );
}

#[test]
fn data_paths_exclude_the_system_and_the_shares() {
    let resources = AppResources {
        paths: [("/mnt/nas".into(), parse_location("nas:/media").unwrap())].into(),
        ..AppResources::default()
    };
    let sources = "/ /etc /etc/pihole/ /etc/localtime /usr/src /usr/src/shop ~/Pictures /mnt/nas/films /mnt/nas2 ./a ../b /var/run/dbus";
    let volumes: Vec<_> = (sources.split(' ').zip(0..))
        .map(|(source, target)| format!("'{source}:/{target}'"))
        .collect();

    let plan = plan(&format!("volumes: [{}]", volumes.join(", ")), &resources);
    assert!(
        plan.data_paths
            .iter()
            .eq(["/etc/pihole", "/mnt/nas2", "/root/Pictures", "/usr/src/shop"]),
        "{plan:?}"
    );
}

#[test]
fn port_that_moves_to_loopback_is_closed() {
    let forwards = |before: &str, after: &str| {
        let mut spec = InstanceSpec::new("web", "debian", 1, Mib(512));
        spec.ports = vec![PortForwardSpec {
            guest: 80,
            host: None,
            open: true,
            public: false,
        }];
        review_line(after).forward_ports(&mut spec, &review_line(before));
        spec.ports.iter().map(|forward| forward.open).collect::<Vec<_>>()
    };

    let private = "ports: ['127.0.0.1:80:80']";
    assert_eq!(forwards("ports: ['80:80']", private), [false]);
    assert_eq!(forwards("", private), [false]);
    assert_eq!(forwards(private, private), [true], "the user has opened it");
    assert_eq!(
        forwards("", "ports: ['80-179:80-179', '200-299:200-299']").len(),
        100
    );
}

#[test]
fn locations_are_read_in_each_usual_notation() {
    for (text, expected) in [
        ("smb://ada@nas/media/films/", "smb://nas/media/films"),
        (r"\\nas\My Media", "smb://nas/My Media"),
        ("//nas/media?vers=3.0", "smb://nas/media"),
        (" 192.168.1.5:/volume1/media ", "nfs://192.168.1.5/volume1/media"),
        ("folder://media", "folder://media"),
    ] {
        assert_eq!(parse_location(text).unwrap().to_string(), expected);
    }

    for text in [
        "",
        "/mnt",
        "smb://nas",
        "smb://a:secret@nas/b",
        "nfs://-o/a",
        "nfs://nas/a?x=$(y)",
        "folder://a/../b",
    ] {
        assert!(parse_location(text).is_err(), "{text}");
    }
    for path in [
        "/",
        "/etc",
        "mnt",
        "/mnt/../etc",
        "/srv/app",
        "/srv/app/project",
        "/srv/app/docker/a",
        "/a\nb",
    ] {
        let resources = AppResources {
            paths: [(path.into(), parse_location("nas:/a").unwrap())].into(),
            ..AppResources::default()
        };
        assert!(validate_resources(&resources).is_err(), "{path}");
    }
}
