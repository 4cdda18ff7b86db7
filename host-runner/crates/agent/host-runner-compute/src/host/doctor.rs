//! Text and JSON output of `millpondctl doctor`.

use std::fmt::Write as _;

use api::{Capability, CapabilityName, CapabilityState};

/// Renders the findings as text: one aligned line each, with the state as a symbol and a word, and the remedy
/// below.
pub fn render(capabilities: &[Capability]) -> String {
    let width = capabilities
        .iter()
        .map(|capability| display_name(capability.name).chars().count())
        .max()
        .unwrap_or(0);
    let mut text = String::new();
    for capability in capabilities {
        let (symbol, label) = match capability.state {
            CapabilityState::Ok => ('✓', "ok"),
            CapabilityState::Limited | CapabilityState::Unknown => ('!', "limited"),
            CapabilityState::Missing => ('✗', "missing"),
        };
        let name = display_name(capability.name);
        // Writing to a `String` cannot fail.
        let _ = writeln!(
            text,
            "{symbol} {label:<7}  {name:<width$}  {}",
            capability.finding
        );
        if let Some(remedy) = &capability.remedy {
            let _ = writeln!(text, "{:indent$}→ {remedy}", "", indent = width + 13);
        }
    }
    let _ = writeln!(text, "\n{}", summary(capabilities));
    text
}

/// Returns the capability's wire name with spaces instead of underscores.
fn display_name(name: CapabilityName) -> String {
    let wire_name = serde_json::to_value(name).unwrap_or_default();
    wire_name.as_str().unwrap_or_default().replace('_', " ")
}

fn summary(capabilities: &[Capability]) -> &'static str {
    let has_state = |state| capabilities.iter().any(|capability| capability.state == state);
    if has_state(CapabilityState::Missing) {
        "Instances cannot run here yet."
    } else if has_state(CapabilityState::Limited) {
        "Instances run here, with the limits above."
    } else {
        "Instances run here."
    }
}

/// Renders the findings as a JSON array of [`Capability`].
pub fn render_json(capabilities: &[Capability]) -> String {
    // Serializing strings and unit enums cannot fail.
    serde_json::to_string_pretty(capabilities).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings() -> Vec<Capability> {
        vec![
            Capability {
                name: CapabilityName::Qemu,
                state: CapabilityState::Ok,
                finding: "QEMU 7.2".to_owned(),
                remedy: None,
            },
            Capability {
                name: CapabilityName::TinyLinux,
                state: CapabilityState::Limited,
                finding: "the image has not been built".to_owned(),
                remedy: Some("build it".to_owned()),
            },
        ]
    }

    #[test]
    fn text_output_is_aligned_and_labelled() {
        assert_eq!(
            render(&findings()),
            "✓ ok       qemu        QEMU 7.2\n\
             ! limited  tiny linux  the image has not been built\n\
             \u{20}                      → build it\n\
             \n\
             Instances run here, with the limits above.\n"
        );
    }

    #[test]
    fn json_output_round_trips() {
        let parsed: Vec<Capability> = serde_json::from_str(&render_json(&findings())).unwrap();
        assert_eq!(parsed, findings());
    }
}
