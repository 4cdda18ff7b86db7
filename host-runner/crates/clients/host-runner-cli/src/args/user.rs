//! Arguments of `millpondctl user`.

use api::{Mib, Timestamp};
use clap::{Args, Subcommand, ValueEnum};
use jiff::civil::Date;
use jiff::tz::TimeZone;

use super::clearable::{Clearable, parse_clearable};
use super::size::parse_size;
use super::{JsonArgs, TargetArgs};

/// Subcommands of `user`.
#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// List users with their usage and quotas
    List(UserListArgs),
    /// Add a user and print their personal secret, which is shown only once
    #[command(after_long_help = include_str!("topics/users.txt"))]
    Add(UserSettingsArgs),
    /// Change a user's settings; those that you omit stay as they are
    #[command(after_long_help = include_str!("topics/quotas.txt"))]
    Set(UserSettingsArgs),
    /// Remove a user; their instances stay
    #[command(after_long_help = include_str!("topics/revocation.txt"))]
    Remove(UserNameArgs),
    /// Replace a user's personal secret and print the new one
    ///
    /// A user of the LDAP directory gets none, and sets up their authenticator app again at their next sign-in.
    Secret(UserNameArgs),
}

/// The role of a user.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum RoleChoice {
    /// Reads everything except secrets.
    Viewer,
    /// Also has power control, consoles and snapshots on all instances.
    Operator,
    /// Sees and manages only their own instances.
    Owner,
    /// Everything in the pool API, including managing users and making anyone an admin.
    Admin,
}

/// Options of `user list`.
#[derive(Debug, Args)]
pub struct UserListArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Only the users of this class
    #[arg(long, value_name = "TEXT")]
    pub class: Option<String>,

    /// Print JSON (the response of `GET /v1/users`)
    #[arg(long)]
    pub json: bool,
}

/// Options of `user add` and `user set`.
#[derive(Debug, Args)]
pub struct UserSettingsArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// User name: up to 32 characters of a-z and 0-9
    #[arg(value_name = "NAME")]
    pub name: String,

    /// What the user may do [default for a new user: owner]
    #[arg(long, value_enum)]
    pub role: Option<RoleChoice>,

    /// The person's name, in any script
    #[arg(long, value_name = "TEXT")]
    pub display_name: Option<String>,

    /// Class or team, or `none`
    #[arg(long, value_name = "TEXT")]
    pub class: Option<String>,

    /// Last day of access, such as 2027-01-31; an exact time, such as 2027-01-31T16:00:00Z; or `none`
    #[arg(long, value_name = "DATE", value_parser = parse_end)]
    pub until: Option<Clearable<Timestamp>>,

    /// Quota of instances, or `none`
    #[arg(long, value_name = "COUNT", value_parser = parse_count_limit)]
    pub instances: Option<Clearable<u32>>,

    /// Quota of vCPUs, or `none`
    #[arg(long, value_name = "COUNT", value_parser = parse_count_limit)]
    pub vcpus: Option<Clearable<u32>>,

    /// Quota of memory, such as 4GiB, or `none`
    #[arg(long, value_name = "SIZE", value_parser = parse_size_limit)]
    pub memory: Option<Clearable<Mib>>,

    /// Quota of disk space, such as 40GiB, or `none`
    #[arg(long, value_name = "SIZE", value_parser = parse_size_limit)]
    pub disk: Option<Clearable<Mib>>,

    /// Quota of snapshots, or `none`
    #[arg(long, value_name = "COUNT", value_parser = parse_count_limit)]
    pub snapshots: Option<Clearable<u32>>,

    #[command(flatten)]
    pub output: JsonArgs,
}

/// Options of `user remove` and `user secret`.
#[derive(Debug, Args)]
pub struct UserNameArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// User name or ID
    #[arg(value_name = "NAME")]
    pub name: String,

    #[command(flatten)]
    pub output: JsonArgs,
}

pub(super) fn parse_count_limit(text: &str) -> Result<Clearable<u32>, String> {
    parse_clearable(text, |text| {
        text.parse()
            .map_err(|_| "expected a whole number, or none".to_owned())
    })
}

pub(super) fn parse_size_limit(text: &str) -> Result<Clearable<Mib>, String> {
    parse_clearable(text, parse_size)
}

pub(super) fn parse_end(text: &str) -> Result<Clearable<Timestamp>, String> {
    parse_clearable(text, |text| {
        end_of_access(text, TimeZone::system()).ok_or_else(|| {
            "expected a date such as 2027-01-31, a time such as 2027-01-31T16:00:00Z, or none".to_owned()
        })
    })
}

/// Parses an exact time, or a date, which stands for its end.
pub(super) fn parse_moment(text: &str) -> Result<Timestamp, String> {
    end_of_access(text, TimeZone::system()).ok_or_else(|| {
        "expected a date such as 2027-01-31, or a time such as 2027-01-31T16:00:00Z".to_owned()
    })
}

/// Parses an exact time, or a date, which lasts until midnight in `zone`.
fn end_of_access(text: &str, zone: TimeZone) -> Option<Timestamp> {
    // A date would also parse from a time without an offset, and silently lose that time.
    if text.contains(':') {
        return text.parse().ok().map(Timestamp);
    }
    let midnight = text
        .parse::<Date>()
        .ok()?
        .tomorrow()
        .ok()?
        .to_zoned_datetime(zone)
        .ok()?;
    Some(Timestamp(midnight.timestamp()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn date_includes_its_whole_local_day() {
        let end = |text| end_of_access(text, TimeZone::fixed(jiff::tz::offset(8))).map(|end| end.to_string());
        assert_eq!(end("2027-01-31").unwrap(), "2027-01-31T16:00:00Z");
        assert_eq!(end("2027-01-31T09:00:00Z").unwrap(), "2027-01-31T09:00:00Z");
        assert_eq!([end("2027-01-31T09:00"), end("31.01.2027")], [None, None]);
    }
}
