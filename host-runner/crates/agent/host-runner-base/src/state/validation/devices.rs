//! Validates the devices and shared folders of a spec's hardware section. Pure.

use std::collections::HashSet;

use api::{Bounds, DeviceBus, DeviceRequest, Hardware};

use super::hardware::HardwareViolation;

/// A folder's name is its virtiofs tag, which has at most 36 bytes.
const FOLDER_NAME_BYTES_MAX: usize = 36;
/// A USB port's path has the root port and up to six hubs.
const USB_PORT_DEPTH_MAX: usize = 7;

/// Checks the syntax and number of the devices and shared folders. Admission checks that the host has them.
pub fn check(hardware: &Hardware) -> Result<(), HardwareViolation> {
    let violation = |field| move |problem| HardwareViolation { field, problem };
    check_devices(&hardware.devices).map_err(violation("hardware.devices"))?;
    let names: Vec<&str> = (hardware.shared_folders.iter())
        .map(|folder| folder.name.as_str())
        .collect();
    check_count(names.len(), Hardware::SHARED_FOLDERS)
        .and_then(|()| names.iter().copied().try_for_each(check_folder_name))
        .and_then(|()| check_distinct(names.iter().copied()))
        .map_err(violation("hardware.shared_folders"))
}

/// Checks the name of a shared folder. The error states the rule.
pub fn check_folder_name(name: &str) -> Result<(), String> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let is_valid = (1..=FOLDER_NAME_BYTES_MAX).contains(&name.len())
        && name.bytes().all(is_allowed)
        && name.trim_matches('-') == name;
    is_valid.then_some(()).ok_or_else(|| {
        format!("a folder's name has 1 to {FOLDER_NAME_BYTES_MAX} characters of a-z, 0-9 and -, and no - at either end")
    })
}

fn check_devices(devices: &[DeviceRequest]) -> Result<(), String> {
    check_count(devices.len(), Hardware::DEVICES)?;
    devices.iter().try_for_each(check_device)?;
    check_distinct(devices.iter().filter_map(|device| device.address.as_deref()))
}

fn check_device(device: &DeviceRequest) -> Result<(), String> {
    let (model, address) = (device.model.as_deref(), device.address.as_deref());
    let problem = match device.bus {
        DeviceBus::Unknown => "unknown bus; expected: usb, pci",
        _ if model.is_none() && address.is_none() => "a device needs a model, an address or both",
        _ if !model.is_none_or(is_model) => "expected a model in lower-case hex, such as 10de:2204",
        DeviceBus::Usb if !address.is_none_or(is_usb_port) => "expected a USB port such as 1-2 or 1-2.3",
        DeviceBus::Pci if !address.is_none_or(is_pci_address) => {
            "expected a PCI address in lower-case hex, such as 0000:01:00.0"
        }
        DeviceBus::Usb | DeviceBus::Pci => return Ok(()),
    };
    Err(problem.to_owned())
}

fn check_count(count: usize, bounds: Bounds) -> Result<(), String> {
    let is_within = u32::try_from(count).is_ok_and(|count| count <= bounds.max);
    is_within
        .then_some(())
        .ok_or_else(|| format!("has {count} entries, the limit is {}", bounds.max))
}

fn check_distinct<'a>(mut names: impl Iterator<Item = &'a str>) -> Result<(), String> {
    let mut listed = HashSet::new();
    names
        .find(|name| !listed.insert(*name))
        .map_or(Ok(()), |name| Err(format!("{name} is listed twice")))
}

/// Matches text against a pattern in which `x` stands for a lower-case hex digit.
fn has_form(text: &str, pattern: &str) -> bool {
    let matches = |(actual, expected): (u8, u8)| match expected {
        b'x' => matches!(actual, b'0'..=b'9' | b'a'..=b'f'),
        _ => actual == expected,
    };
    text.len() == pattern.len() && text.bytes().zip(pattern.bytes()).all(matches)
}

fn is_model(text: &str) -> bool {
    has_form(text, "xxxx:xxxx")
}

fn is_pci_address(text: &str) -> bool {
    has_form(text, "xxxx:xx:xx.x")
}

fn is_usb_port(text: &str) -> bool {
    let is_number =
        |part: &str| (1..=3).contains(&part.len()) && part.bytes().all(|byte| byte.is_ascii_digit());
    text.split_once('-').is_some_and(|(bus, path)| {
        is_number(bus) && path.split('.').all(is_number) && path.split('.').count() <= USB_PORT_DEPTH_MAX
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn is_valid(field: &str, entries: &[Value]) -> bool {
        check(&serde_json::from_value(json!({ field: entries })).unwrap()).is_ok()
    }

    #[test]
    fn device_needs_a_well_formed_model_or_address() {
        let gpu = json!({"bus": "pci", "model": "10de:2204"});
        let port = json!({"bus": "usb", "address": "1-2.3"});
        let slot = json!({"bus": "pci", "model": "10de:2204", "address": "0000:0a:00.0"});
        assert!(is_valid(
            "devices",
            &[gpu.clone(), gpu.clone(), port.clone(), slot]
        ));
        assert!(!is_valid("devices", &[port.clone(), port]));
        assert!(!is_valid("devices", &vec![gpu; 9]));
        for device in [
            json!({"bus": "pci"}),
            json!({"bus": "isa", "model": "10de:2204"}),
            json!({"bus": "pci", "model": "10DE:2204"}),
            json!({"bus": "pci", "address": "01:00.0"}),
            json!({"bus": "pci", "address": "0000:01:00.0,romfile=/etc/shadow"}),
            json!({"bus": "usb", "address": "1-../2"}),
        ] {
            assert!(!is_valid("devices", std::slice::from_ref(&device)), "{device}");
        }
    }

    #[test]
    fn folder_is_named_once_and_never_by_path() {
        let folder = |name: &str| json!({ "name": name });
        assert!(is_valid("shared_folders", &[folder("media"), folder("photos-2")]));
        assert!(!is_valid("shared_folders", &[folder("media"), folder("media")]));
        for name in ["", "/etc", "a,b", "-a", &"a".repeat(37)] {
            assert!(!is_valid("shared_folders", &[folder(name)]), "{name}");
        }
    }
}
