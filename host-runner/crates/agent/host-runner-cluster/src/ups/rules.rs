//! Validates UPS settings, and decides when the host must shut down.

use std::time::Duration;

use api::{ApiError, ErrorCode, Problem, SetUps, UpsState};

use super::nut::UpsReading;

/// How long the UPS may be unreadable before that is a problem. Covers a restart of the NUT server.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a UPS that was last seen on battery may be unreadable. The switch in between has probably lost
/// power, and no low-battery warning would arrive.
const CONTACT_ON_BATTERY_TIMEOUT: Duration = Duration::from_secs(60);
const TEXT_BYTES_MAX: usize = 253;

/// Returns the state of a UPS whose latest reading is `age` old. Without a reading, `age` counts from the first
/// attempt.
pub fn assess(
    latest: Option<&UpsReading>,
    age: Duration,
    shutdown_below_percent: Option<u8>,
) -> Option<UpsState> {
    let Some(reading) = latest else {
        return (age >= CONTACT_TIMEOUT).then_some(UpsState::Unreachable);
    };
    // A calibration drains the battery on purpose, and returns to mains power by itself.
    let is_on_battery = reading.has("OB") && !reading.has("CAL");
    let is_below_threshold =
        (reading.charge_percent.zip(shutdown_below_percent)).is_some_and(|(charge, min)| charge < min);
    let is_exhausted = reading.has("LB") || is_below_threshold || age >= CONTACT_ON_BATTERY_TIMEOUT;
    Some(if reading.has("FSD") || (is_on_battery && is_exhausted) {
        UpsState::ShuttingDown
    } else if is_on_battery {
        UpsState::OnBattery
    } else if age >= CONTACT_TIMEOUT {
        UpsState::Unreachable
    } else {
        UpsState::Online
    })
}

/// Returns the health problem that a state amounts to.
pub fn problem(state: UpsState, ups: &str) -> Option<Problem> {
    let ups = ups.to_owned();
    match state {
        UpsState::OnBattery => Some(Problem::UpsOnBattery { ups }),
        UpsState::ShuttingDown => Some(Problem::UpsShutdown { ups }),
        UpsState::Unreachable => Some(Problem::UpsUnreachable { ups }),
        UpsState::Online | UpsState::Unknown => None,
    }
}

/// Checks a request. Its texts become part of protocol lines, so none may contain a line break.
pub fn validate(request: &SetUps) -> Result<(), ApiError> {
    let check = |field: &str, text: &str, rule: &str, is_allowed: fn(u8) -> bool| {
        if (1..=TEXT_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_allowed) {
            return Ok(());
        }
        let rule = format!("must have 1 to {TEXT_BYTES_MAX} {rule}");
        Err(ApiError::new(ErrorCode::InvalidName, format!("{field} {rule}"))
            .with("field", field)
            .with("rule", rule))
    };
    let settings = &request.settings;
    check(
        "name",
        &settings.name,
        "letters, digits, dots, hyphens or underscores",
        |byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte),
    )?;
    check(
        "server",
        &settings.server,
        "characters of a host name or IP address",
        |byte| byte.is_ascii_alphanumeric() || b".-_:".contains(&byte),
    )?;
    for (field, text) in [("user", &settings.user), ("password", &request.password)] {
        if let Some(text) = text {
            check(field, text, "printable ASCII characters", |byte| {
                byte == b' ' || byte.is_ascii_graphic()
            })?;
        }
    }
    match settings.shutdown_below_percent {
        Some(percent) if !(1..=100).contains(&percent) => {
            let error = ApiError::new(ErrorCode::OutOfRange, "the charge must be 1 to 100 percent");
            let error = error
                .with("field", "shutdown_below_percent")
                .with("value", u32::from(percent));
            Err(error.with("min", 1_u32).with("max", 100_u32))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use api::UpsState::{OnBattery, Online, ShuttingDown, Unreachable};
    use serde_json::json;

    use super::*;

    #[test]
    fn host_shuts_down_only_when_power_is_about_to_fail() {
        for (status, charge, age_s, expected) in [
            ("OL", 100, 0, Online),
            ("OL CHRG LB", 5, 0, Online),
            ("OB DISCHRG", 30, 0, OnBattery),
            ("OB DISCHRG", 29, 0, ShuttingDown),
            ("OB LB", 90, 0, ShuttingDown),
            ("FSD OL", 100, 0, ShuttingDown),
            ("OB LB CAL", 5, 0, Online),
            ("OL", 100, 14, Online),
            ("OL", 100, 3600, Unreachable),
            ("OB", 90, 59, OnBattery),
            ("OB", 90, 60, ShuttingDown),
        ] {
            let reading = UpsReading {
                status: status.to_owned(),
                charge_percent: Some(charge),
                runtime_s: None,
            };
            let state = assess(Some(&reading), Duration::from_secs(age_s), Some(30));
            assert_eq!(state, Some(expected), "{status} at {charge} %, {age_s} s ago");
        }
        assert_eq!(assess(None, Duration::ZERO, None), None);
        assert_eq!(assess(None, Duration::from_secs(3600), None), Some(Unreachable));
    }

    #[test]
    fn texts_that_would_add_a_command_are_rejected() {
        let is_valid = |name: &str, password: &str| {
            let request =
                json!({"settings": {"name": name, "server": "::1", "user": "kvm"}, "password": password});
            validate(&serde_json::from_value(request).unwrap()).is_ok()
        };
        assert!(is_valid("rack-1", "a \"b\""));
        assert!(!is_valid("rack\nFSD rack", "b") && !is_valid("rack x", "b") && !is_valid("", "b"));
        assert!(!is_valid("rack", "b\nFSD rack"));
    }
}
