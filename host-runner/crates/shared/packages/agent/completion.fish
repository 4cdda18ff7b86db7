# The installed program generates its completions, so they always match its commands.
host-runner completions fish | source
