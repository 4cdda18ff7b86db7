//! How many vCPUs a service needs. Docker refuses to create a container whose CPU limits exceed its machine.

use crate::yaml::Node;

pub(super) fn vcpus_needed(service: &Node) -> u32 {
    let limits = [
        service.get("cpus"),
        service.find(&["deploy", "resources", "limits", "cpus"]),
    ];
    let by_limit = limits
        .into_iter()
        .flatten()
        .filter_map(|limit| round_up(&limit.text));

    // As in `0-3,6`, counted from 0.
    let numbers = service.text_of("cpuset").split([',', '-']);
    let by_set = numbers.filter_map(|number| Some(number.trim().parse::<u32>().ok()?.saturating_add(1)));

    by_limit.chain(by_set).max().unwrap_or(0)
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the cast saturates"
)]
fn round_up(text: &str) -> Option<u32> {
    Some(text.trim().parse::<f64>().ok()?.ceil() as u32)
}
