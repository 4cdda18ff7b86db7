#compdef host-runner
# The installed program generates its completions, so they always match its commands.
eval "$(host-runner completions zsh)"
_host-runner "$@"
