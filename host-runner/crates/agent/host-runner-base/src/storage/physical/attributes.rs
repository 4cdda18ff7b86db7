//! Interprets the SMART attributes of an ATA disk.
//!
//! Vendors give the attributes' numbers other meanings, and pack more into the raw value. smartctl knows which, and shows
//! it in the name and at the start of the raw value's text. Source: smartmontools, `drivedb.h`.

use serde::Deserialize;

/// The attributes whose normalized value falls from 100 to 0 as the flash wears, even if the name says "used".
const LIFE_LEFT_NAMES: [&str; 15] = [
    "DriveLife_Remaining%",
    "Drive_Life_Remaining%",
    "Life_Remaining_Percent",
    "Lifetime_Left",
    "Lifetime_Remaining%",
    "Media_Wearout_Indicator",
    "PCT_Life_Remaining",
    "Perc_Rated_Life_Remain",
    "Perc_Rated_Life_Used",
    "Percent_Life_Remaining",
    "Percent_Lifetime_Remain",
    "Percent_Lifetime_Used",
    "Remaining_Life",
    "SSD_Remaining_Life_Perc",
    "Wear_Leveling_Count",
];
const WESTERN_DIGITAL_WEAR_ID: u8 = 230;
const TEMPERATURE_IDS: [u8; 2] = [190, 194];

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Attributes {
    table: Vec<Attribute>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Attribute {
    id: u8,
    name: String,
    /// The normalized value.
    value: Option<u32>,
    when_failed: String,
    flags: Flags,
    raw: RawValue,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Flags {
    prefailure: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct RawValue {
    value: u64,
    string: String,
}

impl Attributes {
    /// Returns the count in an attribute's raw value, or 0 if the disk has no such attribute.
    pub(super) fn counter(&self, name: &str) -> u32 {
        let attribute = self.table.iter().find(|attribute| attribute.name == name);
        let digits =
            attribute.and_then(|attribute| attribute.raw.string.split(|c: char| !c.is_ascii_digit()).next());
        digits.and_then(|digits| digits.parse().ok()).unwrap_or(0)
    }

    pub(super) fn is_overheated(&self) -> bool {
        self.table
            .iter()
            .any(|attribute| TEMPERATURE_IDS.contains(&attribute.id) && attribute.when_failed == "now")
    }

    /// Returns the percentage of its write endurance that the disk has used.
    pub(super) fn wear_percent(&self) -> Option<u32> {
        self.table.iter().filter_map(Attribute::wear_percent).max()
    }

    /// Returns whether smartctl has derived its `endurance_used` from an attribute. It does so without the exceptions of
    /// [`Attribute::wear_percent`]. Source: smartmontools, `ataprint.cpp`.
    pub(super) fn is_source_of(&self, endurance_used: u32) -> bool {
        let is_consulted =
            |name: &str| name.starts_with("SSD_Life_Left") || name.starts_with("Wear_Leveling");
        self.table.iter().any(|attribute| {
            is_consulted(&attribute.name) && attribute.value.map(used) == Some(endurance_used)
        })
    }
}

impl Attribute {
    fn wear_percent(&self) -> Option<u32> {
        let value = self.value?;
        let raw_percent = u32::try_from(self.raw.value).ok().filter(|raw| *raw <= 100);

        match self.name.as_str() {
            // This one counts upwards. Some models leave it at 100, and have the percentage only in the raw value.
            "Media_Wearout_Indicator" if self.id == WESTERN_DIGITAL_WEAR_ID => {
                let [_, percent, ..] = self.raw.value.to_le_bytes();
                Some(if value < 100 { value } else { percent.into() })
            }
            // smartctl gives these names to any SSD that it does not know. SandForce's controllers count something else
            // there, and leave the normalized value at 0.
            "Media_Wearout_Indicator" | "Wear_Leveling_Count" if value == 0 && !self.flags.prefailure => None,
            // Silicon Motion's controllers often leave the normalized value at 100.
            "Remaining_Lifetime_Perc" => Some(used(raw_percent.unwrap_or(value))),
            // Most of Kingston's A400 have the life left in the raw value, and a normalized one that cannot be trusted.
            "SSD_Life_Left" | "SSD_Life_Left_Perc" => Some(used(value.max(raw_percent.unwrap_or(0)))),
            name => LIFE_LEFT_NAMES.contains(&name).then_some(used(value)),
        }
    }
}

fn used(percent_left: u32) -> u32 {
    100_u32.saturating_sub(percent_left)
}
