//! `token`: lists, creates and revokes tokens for the pool API.

use std::process::ExitCode;

use api::{PoolToken, Timestamp, TokenRight};

use super::client::{AgentClient, RequestError};
use super::lookup::find_by_name_or_id;
use super::table::{Align, Table};
use super::{CommandError, print_notice, refusal};
use crate::args::{
    CommonArgs, Program, TokenCommand, TokenCreateArgs, TokenListArgs, TokenPermission, TokenRevokeArgs,
};
use crate::sys::clock::now;

const DAY_MS: i64 = 24 * 60 * 60 * 1_000;

/// Runs a `token` subcommand.
pub async fn run(common: &CommonArgs, command: TokenCommand) -> Result<ExitCode, CommandError> {
    match command {
        TokenCommand::List(args) => list(common, args).await,
        TokenCommand::Create(args) => create(common, args).await,
        TokenCommand::Revoke(args) => revoke(common, args).await,
    }
}

async fn list(common: &CommonArgs, args: TokenListArgs) -> Result<ExitCode, CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let tokens = agent.tokens().await?;
    if args.json {
        super::print(&serde_json::to_string_pretty(&tokens)?)?;
    } else if tokens.is_empty() {
        super::print("no tokens; create one with `millpondctl token create NAME`")?;
    } else {
        super::print(&format_table(&tokens))?;
    }
    agent.warn_of_pending_revocations().await;
    Ok(ExitCode::SUCCESS)
}

fn format_table(tokens: &[PoolToken]) -> String {
    let mut table = Table::new(0, &[Align::Left; 5]);
    table.row(["NAME", "PERMISSIONS", "GROUPS", "EXPIRES", "ID"]);
    for token in tokens {
        let permissions: Vec<&str> = token.rights.iter().copied().map(permission_name).collect();
        let groups = if token.groups.is_empty() {
            "all".to_owned()
        } else {
            token.groups.join(", ")
        };
        let expires = token
            .ends_at
            .map_or_else(|| "never".to_owned(), |expiry| expiry.to_string());
        table.row([
            token.name.clone(),
            permissions.join(", "),
            groups,
            expires,
            token.id.to_string(),
        ]);
    }
    table.to_string()
}

async fn create(common: &CommonArgs, args: TokenCreateArgs) -> Result<ExitCode, CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    // A released script may rotate a token by creating its successor under the same name.
    if Program::current() == Program::Millpondctl
        && agent.tokens().await?.iter().any(|token| token.name == args.name)
    {
        let message = format!(
            "a token named {} exists; revoke it, or choose another name",
            args.name
        );
        return Err(refusal(api::ErrorCode::NameTaken, message).into());
    }
    let lifetime_ms = i64::from(args.days) * DAY_MS;
    let request = api::CreateToken {
        name: args.name,
        rights: args.permissions.into_iter().map(to_api_right).collect(),
        groups: args.groups,
        ends_at: (args.days > 0)
            .then(|| Timestamp::from_unix_ms(now().unix_ms().saturating_add(lifetime_ms)))
            .flatten(),
    };
    let created = agent.client.create_token(&agent.context, &request).await;
    let created = created.map_err(|err| agent.wrap_error(err))?;
    print_notice("store this secret now; it cannot be shown again");
    let output = if args.json {
        serde_json::to_string_pretty(&created)?
    } else {
        created.secret.clone()
    };
    // Unlike `print`, this fails if nobody reads the output.
    if let Err(error) = super::write_stdout(&output) {
        let revoked = agent.client.revoke_token(&agent.context, created.token.id).await;
        revoked.map_err(|err| agent.wrap_error(err))?;
        print_notice("revoked the new token, because its secret could not be written");
        return Err(error.into());
    }
    Ok(ExitCode::SUCCESS)
}

async fn revoke(common: &CommonArgs, args: TokenRevokeArgs) -> Result<ExitCode, CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let tokens = agent.tokens().await?;
    let candidates = tokens.iter().map(|token| (token.id, token.name.as_str(), token));
    let token =
        find_by_name_or_id("token", "in this pool", candidates, &args.name).map_err(RequestError::Name)?;
    let revoked = agent.client.revoke_token(&agent.context, token.id).await;
    revoked.map_err(|err| agent.wrap_error(err))?;
    print_notice(&format!("revoked token {}", token.name));
    agent.warn_of_unconfirmed_hosts().await;
    Ok(ExitCode::SUCCESS)
}

fn to_api_right(permission: TokenPermission) -> TokenRight {
    match permission {
        TokenPermission::Read => TokenRight::Look,
        TokenPermission::Power => TokenRight::Switch,
        TokenPermission::Write => TokenRight::Change,
    }
}

/// Returns a permission as `--permissions` spells it.
fn permission_name(permission: TokenRight) -> &'static str {
    match permission {
        TokenRight::Look => "read",
        TokenRight::Switch => "power",
        TokenRight::Change => "write",
        TokenRight::Unknown => "unknown",
    }
}

impl AgentClient {
    async fn tokens(&self) -> Result<Vec<PoolToken>, RequestError> {
        let tokens = self.client.tokens(&self.context).await;
        tokens.map_err(|err| self.wrap_error(err))
    }
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum as _;

    use super::*;

    #[test]
    fn listed_permissions_match_command_line_values() {
        for permission in TokenPermission::value_variants() {
            let value = permission.to_possible_value().unwrap();
            assert_eq!(permission_name(to_api_right(*permission)), value.get_name());
        }
    }
}
