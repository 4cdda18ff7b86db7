//! Password and keyboard-interactive authentication.
//!
//! Source: RFC 4252 section 8 (password), RFC 4256 (keyboard-interactive).

use russh::MethodKind;
use russh::client::{AuthResult, KeyboardInteractiveAuthResponse, Prompt};

use super::SshError;
use super::auth::Authenticator;
use super::credentials::{AuthChallenge, LoginPrompt};
use super::handler::sanitize;

/// Limit on the server's info requests in one keyboard-interactive attempt.
const INFO_REQUESTS_MAX: usize = 8;
/// Limit on keyboard-interactive attempts; the same as OpenSSH's default.
const INTERACTIVE_ATTEMPTS_MAX: usize = 3;

impl Authenticator<'_> {
    /// Tries the supplied password, then keyboard-interactive. Returns whether authentication is complete.
    pub(super) async fn try_password_and_interactive(&mut self) -> Result<bool, SshError> {
        if self.password_rejected {
            return Ok(false);
        }
        if let Some(password) = self.password.clone()
            && self.server_allows(MethodKind::Password)
        {
            self.tried.push("password".into());
            let result = self
                .handle
                .authenticate_password(self.hop.user.clone(), password.as_str())
                .await;
            if self.record_result(result)? {
                return Ok(true);
            }
            // Partial success means that the password was correct.
            self.password_rejected = !self.partial_success;
            if self.partial_success {
                return Ok(false);
            }
        }
        for _ in 0..INTERACTIVE_ATTEMPTS_MAX {
            if !self.server_allows(MethodKind::KeyboardInteractive) {
                break;
            }
            match self.try_keyboard_interactive().await? {
                InteractiveOutcome::Authenticated => return Ok(true),
                InteractiveOutcome::WrongResponse => {}
                InteractiveOutcome::Failed => break,
            }
        }
        Ok(false)
    }

    /// Runs one keyboard-interactive attempt. Answers the password prompt with the supplied password and
    /// passes all other prompts to the user.
    async fn try_keyboard_interactive(&mut self) -> Result<InteractiveOutcome, SshError> {
        let mut password = self.password.clone().filter(|_| !self.password_rejected);
        let (mut used_password, mut prompted_user) = (false, false);
        let user = self.hop.user.clone();
        let mut response = self
            .handle
            .authenticate_keyboard_interactive_start(user, None)
            .await;
        for _ in 0..INFO_REQUESTS_MAX {
            let (instructions, prompts) = match response {
                Ok(KeyboardInteractiveAuthResponse::Success) => return Ok(InteractiveOutcome::Authenticated),
                Ok(KeyboardInteractiveAuthResponse::Failure {
                    remaining_methods,
                    partial_success,
                }) => {
                    self.record_result(Ok(AuthResult::Failure {
                        remaining_methods,
                        partial_success,
                    }))?;
                    self.password_rejected |= used_password && !prompted_user && !partial_success;
                    return Ok(if prompted_user && !partial_success {
                        InteractiveOutcome::WrongResponse
                    } else {
                        InteractiveOutcome::Failed
                    });
                }
                Ok(KeyboardInteractiveAuthResponse::InfoRequest {
                    name,
                    instructions,
                    prompts,
                }) => (sanitize(&format!("{name}\n{instructions}")), prompts),
                Err(err) => {
                    self.record_result(Err(err))?;
                    return Ok(InteractiveOutcome::Failed);
                }
            };
            let wants_password = matches!(prompts.as_slice(), [prompt] if is_password_prompt(prompt));
            let answers = if prompts.is_empty() {
                Vec::new()
            } else if let Some(password) = password.take().filter(|_| wants_password) {
                used_password = true;
                self.tried.push("keyboard-interactive".into());
                vec![password.to_string()]
            } else if wants_password && !prompted_user {
                // Fail so that the caller asks for the password separately and can reuse it when
                // reconnecting.
                return Err(self.auth_error());
            } else {
                prompted_user = true;
                self.prompt_user(instructions, &prompts).await?
            };
            response = self
                .handle
                .authenticate_keyboard_interactive_respond(answers)
                .await;
        }
        Err(self.auth_error())
    }

    async fn prompt_user(
        &mut self,
        instructions: String,
        prompts: &[Prompt],
    ) -> Result<Vec<String>, SshError> {
        self.tried.push("keyboard-interactive".into());
        let Some(prompter) = &self.options.person else {
            self.prompter_needed = true;
            return Err(self.auth_error());
        };
        let challenge = AuthChallenge {
            login: self.hop.login_id(),
            instructions,
            prompts: prompts
                .iter()
                .map(|prompt| LoginPrompt {
                    text: sanitize(&prompt.prompt),
                    echo: prompt.echo,
                })
                .collect(),
        };
        self.prompt_activity.set_active(true);
        let answers = tokio::time::timeout(self.options.deadlines.answer, prompter.answer(challenge)).await;
        self.prompt_activity.set_active(false);
        match answers.ok().flatten() {
            Some(answers) if answers.len() == prompts.len() => {
                Ok(answers.iter().map(|answer| answer.to_string()).collect())
            }
            _ => Err(self.auth_error()),
        }
    }
}

/// Outcome of a keyboard-interactive attempt.
enum InteractiveOutcome {
    Authenticated,
    /// The user's responses were wrong; the user may try again.
    WrongResponse,
    Failed,
}

/// Returns whether a prompt asks for the login password, rather than for something only the user can supply,
/// such as a one-time code.
fn is_password_prompt(prompt: &Prompt) -> bool {
    let text = prompt.prompt.to_lowercase();
    !prompt.echo && ["passwor", "密码"].iter().any(|word| text.contains(word)) && !text.contains("one-time")
}
