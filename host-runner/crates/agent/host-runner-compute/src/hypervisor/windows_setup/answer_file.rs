//! Generates `autounattend.xml`. No I/O.
//!
//! Source: Microsoft's "Unattended Windows Setup Reference".

use api::{ClockBase, WindowsSetup};

use crate::state::validation::windows_setup::computer_name;

/// Letters that the driver CD may get. Setup skips paths that do not exist.
const CD_LETTERS: [char; 4] = ['D', 'E', 'F', 'G'];
const DRIVERS: [&str; 3] = ["viostor", "vioscsi", "NetKVM"];

/// Has Windows read the real-time clock as UTC.
const USE_UTC_CLOCK: &str = r"reg.exe add HKLM\SYSTEM\CurrentControlSet\Control\TimeZoneInformation /v RealTimeIsUniversal /t REG_DWORD /d 1 /f";
/// Has the guest agent announce each freeze as `VSS_BT_COPY`, which leaves the applications' own backups alone. Its
/// installer sets `VSS_BT_FULL`.
///
/// Source: QEMU's `qga/vss-win32/requester.cpp` and `qga/installer/qemu-ga.wxs`.
const USE_COPY_BACKUPS: &str = r#"reg.exe add "HKLM\SYSTEM\CurrentControlSet\Services\QEMU Guest Agent VSS Provider" /v VssOption /t REG_DWORD /d 5 /f"#;

/// Partitions disk 0 for UEFI. There is no `clean`: `convert gpt` fails on a disk that has partitions, which
/// ends the script and Setup. Setup's own `DiskConfiguration` would wipe such a disk.
const PARTITION_SCRIPT: [&str; 7] = [
    "select disk 0",
    "convert gpt",
    "create partition efi size=260",
    "format quick fs=fat32",
    "create partition msr size=16",
    "create partition primary",
    "format quick fs=ntfs",
];

fn escape(text: &str) -> String {
    (text
        .replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;"))
    .replace('"', "&quot;")
    .replace('\'', "&apos;")
}

/// An element with text.
fn value(name: &str, text: &str) -> String {
    format!("<{name}>{}</{name}>\n", escape(text))
}

/// An element with children. `tag` may include attributes.
fn element(tag: &str, children: &[String]) -> String {
    let name = tag.split(' ').next().unwrap_or(tag);
    format!("<{tag}>\n{}</{name}>\n", children.concat())
}

fn list_item(name: &str, children: &[String]) -> String {
    element(&format!(r#"{name} wcm:action="add""#), children)
}

fn component(name: &str, children: &[String]) -> String {
    let tag = format!(
        r#"component name="Microsoft-Windows-{name}" processorArchitecture="amd64" publicKeyToken="31bf3856ad364e35" language="neutral" versionScope="nonSxS""#
    );
    element(&tag, children)
}

fn pass(name: &str, components: &[String]) -> String {
    element(&format!(r#"settings pass="{name}""#), components)
}

fn setup_command(order: &str, line: &str) -> String {
    list_item(
        "RunSynchronousCommand",
        &[value("Order", order), value("Path", line)],
    )
}

fn logon_command(order: &str, line: &str) -> String {
    list_item(
        "SynchronousCommand",
        &[value("Order", order), value("CommandLine", line)],
    )
}

/// Returns the answer file for the instance `name`, whose real-time clock is in `clock`.
pub fn render(setup: &WindowsSetup, name: &str, password: &str, clock: ClockBase) -> String {
    let locales = ["InputLocale", "SystemLocale", "UILanguage", "UserLocale"];
    let locales = locales.map(|name| value(name, &setup.locale)).concat();
    let setup_language = element("SetupUILanguage", &[value("UILanguage", &setup.locale)]);
    let clock_setting = (clock == ClockBase::Utc).then(|| {
        let commands = element("RunSynchronous", &[setup_command("1", USE_UTC_CLOCK)]);
        component("Deployment", &[commands])
    });
    let passes = [
        pass(
            "windowsPE",
            &[
                component("International-Core-WinPE", &[setup_language, locales.clone()]),
                component("PnpCustomizationsWinPE", &[driver_paths(setup)]),
                component("Setup", &installation(setup)),
            ],
        ),
        pass(
            "specialize",
            &[
                component("Shell-Setup", &[value("ComputerName", &computer_name(name))]),
                clock_setting.unwrap_or_default(),
            ],
        ),
        pass(
            "oobeSystem",
            &[
                component("International-Core", &[locales]),
                component("Shell-Setup", &first_boot(setup, password)),
            ],
        ),
    ];
    let root = r#"unattend xmlns="urn:schemas-microsoft-com:unattend" xmlns:wcm="http://schemas.microsoft.com/WMIConfig/2002/State""#;
    format!(
        "<?xml version=\"1.0\" encoding=\"utf-8\"?>\n{}",
        element(root, &passes)
    )
}

/// Returns the name of the folders that have the edition's drivers.
fn driver_folder(setup: &WindowsSetup) -> &'static str {
    // The folders of the virtio-win CD, by a part of the edition's name.
    const SYSTEMS: [(&str, &str); 5] = [
        ("Server 2016", "2k16"),
        ("Server 2019", "2k19"),
        ("Server 2022", "2k22"),
        ("Server", "2k25"),
        ("Windows 10", "w10"),
    ];
    let edition = setup.edition.as_deref().unwrap_or_default();
    let system = SYSTEMS.iter().find(|(name, _)| edition.contains(name));
    system.map_or("w11", |(_, folder)| folder)
}

fn driver_paths(setup: &WindowsSetup) -> String {
    let system = driver_folder(setup);
    let paths = CD_LETTERS
        .into_iter()
        .flat_map(|letter| DRIVERS.map(|driver| format!(r"{letter}:\{driver}\{system}\amd64")));
    let item = |(path, key): (String, u32)| {
        let tag = format!(r#"PathAndCredentials wcm:action="add" wcm:keyValue="{key}""#);
        element(&tag, &[value("Path", &path)])
    };
    element("DriverPaths", &paths.zip(1..).map(item).collect::<Vec<_>>())
}

fn installation(setup: &WindowsSetup) -> [String; 3] {
    let script = PARTITION_SCRIPT.map(|line| format!("echo {line}")).join("&");
    let partition = [
        setup_command("1", &format!(r#"cmd.exe /c ">X:\disk.txt ({script})""#)),
        setup_command("2", r"diskpart.exe /s X:\disk.txt"),
    ];
    let edition = setup.edition.as_deref().map(|edition| {
        let name = list_item(
            "MetaData",
            &[value("Key", "/IMAGE/NAME"), value("Value", edition)],
        );
        element("InstallFrom", &[name])
    });
    let target = element("InstallTo", &[value("DiskID", "0"), value("PartitionID", "3")]);
    let product_key = element("ProductKey", &[value("Key", ""), value("WillShowUI", "OnError")]);
    [
        element("RunSynchronous", &partition),
        element(
            "ImageInstall",
            &[element("OSImage", &[edition.unwrap_or_default(), target])],
        ),
        element("UserData", &[value("AcceptEula", "true"), product_key]),
    ]
}

fn first_boot(setup: &WindowsSetup, password: &str) -> [String; 3] {
    let password = [value("Value", password), value("PlainText", "true")];
    let account = list_item(
        "LocalAccount",
        &[
            value("Name", &setup.user),
            value("Group", "Administrators"),
            element("Password", &password),
        ],
    );
    // Windows Server asks for the built-in administrator's password unless it is given.
    let accounts = [
        element("AdministratorPassword", &password),
        element("LocalAccounts", &[account]),
    ];
    let screens = [
        value("HideEULAPage", "true"),
        value("HideOnlineAccountScreens", "true"),
        value("HideWirelessSetupInOOBE", "true"),
        // Declines the express settings.
        value("ProtectYourPC", "3"),
    ];
    [
        element("OOBE", &screens),
        element("UserAccounts", &accounts),
        element("FirstLogonCommands", &guest_tools(setup)),
    ]
}

/// Returns the commands that install the rest of the driver CD, and set up its guest agent.
fn guest_tools(setup: &WindowsSetup) -> [String; 3] {
    let letters = CD_LETTERS.map(String::from).join(" ");
    let if_on_cd = |order: &str, file: &str, command: &str| {
        let line = format!(r#"cmd.exe /c "for %d in ({letters}) do if exist {file} {command}""#);
        logon_command(order, &line)
    };

    let tools = r"%d:\virtio-win-guest-tools.exe";
    // The installer leaves this driver out, and without it Windows takes no hot-plugged memory.
    let memory_driver = format!(r"%d:\viomem\{}\amd64\viomem.inf", driver_folder(setup));
    [
        if_on_cd("1", tools, &format!("{tools} /install /passive /norestart")),
        if_on_cd(
            "2",
            &memory_driver,
            &format!("pnputil.exe /add-driver {memory_driver} /install"),
        ),
        logon_command("3", USE_COPY_BACKUPS),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answers(edition: &str) -> String {
        answers_with_clock(edition, ClockBase::Utc)
    }

    fn answers_with_clock(edition: &str, clock: ClockBase) -> String {
        let setup = WindowsSetup {
            user: "o'neil".to_owned(),
            locale: "de-DE".to_owned(),
            edition: Some(edition.to_owned()),
        };
        render(&setup, "desk-1", "Secret-1", clock)
    }

    #[test]
    fn values_are_escaped() {
        let text = answers("Pro</Value> & more");
        assert!(
            text.contains("<Value>Pro&lt;/Value&gt; &amp; more</Value>"),
            "{text}"
        );
        assert!(text.contains("<Name>o&apos;neil</Name>"), "{text}");
    }

    #[test]
    fn nothing_wipes_a_disk_and_commands_fit_the_limit_of_setup() {
        let text = answers("Windows 11 Pro");
        assert!(!text.contains("clean") && !text.contains("DiskConfiguration"));
        let paths = text
            .lines()
            .filter_map(|line| line.strip_prefix("<Path>")?.strip_suffix("</Path>"));
        let unescape = |path: &str| {
            path.replace("&amp;", "&")
                .replace("&quot;", "\"")
                .replace("&gt;", ">")
        };
        let longest = paths.map(|path| unescape(path).len()).max().unwrap();
        assert!(longest <= 259, "{longest}");
    }

    #[test]
    fn drivers_follow_the_edition() {
        assert!(answers("Windows 11 Pro").contains(r"E:\viostor\w11\amd64"));
        assert!(answers("Windows 10 Pro").contains(r"E:\viostor\w10\amd64"));
        assert!(answers("Windows Server 2019 SERVERSTANDARD").contains(r"E:\viostor\2k19\amd64"));
        assert!(answers("Windows Server 2025 SERVERSTANDARD").contains(r"E:\viostor\2k25\amd64"));
    }

    #[test]
    fn memory_driver_is_installed_after_the_guest_tools() {
        let text = answers("Windows Server 2022 SERVERSTANDARD");
        let tools = text.find("virtio-win-guest-tools.exe /install").unwrap();
        let driver = text.find(r"pnputil.exe /add-driver %d:\viomem\2k22\amd64\viomem.inf /install");

        assert!(driver.is_some_and(|driver| driver > tools), "{text}");
    }

    #[test]
    fn copy_backups_are_chosen_after_the_installer_has_chosen_full_ones() {
        let text = answers("Windows 11 Pro");
        let tools = text.find("virtio-win-guest-tools.exe /install").unwrap();
        let option = text.find("VSS Provider&quot; /v VssOption /t REG_DWORD /d 5");

        assert!(option.is_some_and(|option| option > tools), "{text}");
    }

    #[test]
    fn windows_reads_its_clock_as_utc_only_if_it_is() {
        let reads_utc = |clock| answers_with_clock("Windows 11 Pro", clock).contains("RealTimeIsUniversal");
        assert!(reads_utc(ClockBase::Utc));
        assert!(!reads_utc(ClockBase::Local));
    }
}
