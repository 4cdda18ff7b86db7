//! `user`: lists, adds, changes and removes the pool's users, and replaces their secrets.

use std::fmt::Display;
use std::process::ExitCode;

use api::{SavedUser, SetUsers, User, UserRole, UserSpec, UserStatus};

use super::client::{AgentClient, RequestError};
use super::lookup::find_by_name_or_id;
use super::table::{Align, Table};
use super::{CommandError, print_notice};
use crate::args::{CommonArgs, RoleChoice, UserCommand, UserSettingsArgs};

/// Runs a `user` subcommand.
pub async fn run(common: &CommonArgs, command: UserCommand) -> Result<ExitCode, CommandError> {
    let (target, is_json) = match &command {
        UserCommand::List(args) => (&args.target, args.json),
        UserCommand::Add(args) | UserCommand::Set(args) => (&args.target, args.output.json),
        UserCommand::Remove(args) | UserCommand::Secret(args) => (&args.target, args.output.json),
    };
    let agent = AgentClient::connect(common, target).await?;
    match command {
        UserCommand::List(args) => {
            let mut users = agent.users().await?;
            users.retain(|status| args.class.is_none() || status.user.spec.class == args.class);
            if args.json {
                super::print(&serde_json::to_string_pretty(&users)?)?;
            } else if users.is_empty() {
                super::print("no users; add one with `millpondctl user add NAME`")?;
            } else {
                super::print(&format_table(&users))?;
            }
            agent.warn_of_pending_revocations().await;
        }
        UserCommand::Add(args) => {
            let spec = with_settings(UserSpec::new(&args.name, UserRole::Owner), args);
            for saved in agent.save_user(spec, None).await? {
                let User { spec, group, .. } = &saved.user;
                print_notice(&format!(
                    "added user {}, who owns the instances of group {group}",
                    spec.name
                ));
                print_saved(&saved, is_json)?;
                print_link(&agent, &saved).await;
            }
        }
        UserCommand::Set(args) => {
            let stored = agent.find_user(&args.name).await?.spec;
            let spec = with_settings(stored.clone(), args);
            for saved in agent.save_user(spec, Some(stored)).await? {
                print_notice(&format!("changed user {}", saved.user.spec.name));
                print_saved(&saved, is_json)?;
            }
            agent.warn_of_unconfirmed_hosts().await;
        }
        UserCommand::Remove(args) => {
            let user = agent.find_user(&args.name).await?;
            let removed = agent.client.remove_user(&agent.context, user.id).await;
            removed.map_err(|err| agent.wrap_error(err))?;
            print_notice(&format!(
                "removed user {}; the instances of group {} stay",
                user.spec.name, user.group
            ));
            print_saved(&SavedUser { user, secret: None }, is_json)?;
            agent.warn_of_unconfirmed_hosts().await;
        }
        UserCommand::Secret(args) => {
            let user = agent.find_user(&args.name).await?;
            let issued = agent.client.issue_user_secret(&agent.context, user.id).await;
            let issued = issued.map_err(|err| agent.wrap_error(err))?;
            if issued.secret.is_none() {
                print_notice(
                    "this user of the directory sets up their authenticator app again at their next sign-in",
                );
            }
            print_saved(&issued, is_json)?;
            print_link(&agent, &issued).await;
            agent.warn_of_unconfirmed_hosts().await;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn print_saved(saved: &SavedUser, is_json: bool) -> Result<(), CommandError> {
    if is_json {
        return super::output::print_json(saved);
    }
    if let Some(secret) = &saved.secret {
        print_notice("pass this secret on now; it cannot be shown again");
        super::print(secret)?;
    }
    Ok(())
}

/// Prints the user's personal link, if the pool has a web console. Scripts read only the secret, from standard output.
async fn print_link(agent: &AgentClient, saved: &SavedUser) {
    let status = agent.client.web_console(&agent.context).await;
    let url = status.ok().and_then(|status| status.urls.into_iter().next());

    if let (Some(url), Some(secret)) = (url, &saved.secret) {
        print_notice(&format!("or pass on this link: {url}/#key={secret}"));
    }
}

/// Applies the options that were given.
fn with_settings(mut spec: UserSpec, args: UserSettingsArgs) -> UserSpec {
    spec.role = args.role.map_or(spec.role, to_api_role);
    spec.display_name = args.display_name.unwrap_or(spec.display_name);
    if let Some(class) = args.class {
        spec.class = Some(class).filter(|class| class != "none");
    }
    spec.ends_at = args.until.map_or(spec.ends_at, |end| end.0);
    let quota = &mut spec.quota;
    quota.instances = args.instances.map_or(quota.instances, |limit| limit.0);
    quota.vcpus = args.vcpus.map_or(quota.vcpus, |limit| limit.0);
    quota.memory_mib = args.memory.map_or(quota.memory_mib, |limit| limit.0);
    quota.disk_mib = args.disk.map_or(quota.disk_mib, |limit| limit.0);
    quota.snapshots = args.snapshots.map_or(quota.snapshots, |limit| limit.0);
    spec
}

fn format_table(users: &[UserStatus]) -> String {
    let mut table = Table::new(0, &[Align::Left; 11]);
    table.row([
        "NAME",
        "DISPLAY NAME",
        "ROLE",
        "CLASS",
        "GROUP",
        "INSTANCES",
        "VCPUS",
        "MEMORY",
        "DISK",
        "SNAPSHOTS",
        "ENDS",
    ]);
    for UserStatus { user, usage } in users {
        let UserSpec { quota, ends_at, .. } = user.spec;
        table.row([
            user.spec.name.clone(),
            user.spec.display_name.clone(),
            format!("{:?}", user.spec.role).to_lowercase(),
            user.spec.class.clone().unwrap_or_default(),
            user.group.clone(),
            format_usage(usage.instances, quota.instances),
            format_usage(usage.vcpus, quota.vcpus),
            format_usage(usage.memory_mib, quota.memory_mib),
            format_usage(usage.disk_mib, quota.disk_mib),
            format_usage(usage.snapshots, quota.snapshots),
            ends_at.map_or_else(|| "never".to_owned(), |end| end.to_string()),
        ]);
    }
    table.to_string()
}

fn format_usage<T: Display>(used: T, limit: Option<T>) -> String {
    limit.map_or_else(|| used.to_string(), |limit| format!("{used} of {limit}"))
}

fn to_api_role(role: RoleChoice) -> UserRole {
    match role {
        RoleChoice::Viewer => UserRole::Viewer,
        RoleChoice::Operator => UserRole::Operator,
        RoleChoice::Owner => UserRole::Owner,
        RoleChoice::Admin => UserRole::Admin,
    }
}

impl AgentClient {
    pub(super) async fn users(&self) -> Result<Vec<UserStatus>, RequestError> {
        let users = self.client.users(&self.context).await;
        users.map_err(|err| self.wrap_error(err))
    }

    /// Returns the group that `--group` or `--owner` selects.
    pub(super) async fn resolve_group(
        &self,
        group: Option<String>,
        owner: Option<&str>,
    ) -> Result<Option<String>, RequestError> {
        if let Some(owner) = owner {
            return Ok(Some(self.find_user(owner).await?.group));
        }
        if let Some(name) = &group
            && let Ok(user) = self.find_user(name).await
            && user.group != *name
        {
            print_notice(&format!(
                "warning: group {name} does not belong to the user {name}; use --owner {name} for that"
            ));
        }
        Ok(group)
    }

    pub(super) async fn find_user(&self, name_or_id: &str) -> Result<User, RequestError> {
        let users = self.users().await?;
        let candidates = users
            .iter()
            .map(|UserStatus { user, .. }| (user.id, user.spec.name.as_str(), user));
        let found = find_by_name_or_id("user", "in this pool", candidates, name_or_id);
        found.cloned().map_err(RequestError::Name)
    }

    /// Adds a user, or changes the settings that were read as `stored`.
    pub(super) async fn save_user(
        &self,
        spec: UserSpec,
        stored: Option<UserSpec>,
    ) -> Result<Vec<SavedUser>, RequestError> {
        let request = SetUsers {
            users: vec![spec],
            update_existing: stored.is_some(),
        };

        // The name selects the user, so the request must not omit it.
        let stored = stored.map(|stored| UserSpec {
            name: String::new(),
            ..stored
        });
        let context = self.editing("/users/0", stored.as_ref());
        let saved = self.client.set_users(&context, &request).await;
        saved.map_err(|err| self.wrap_error(err))
    }
}
