"""Documentation of the connection settings."""


class ModuleDocFragment:
    DOCUMENTATION = r"""
options:
  host:
    description:
      - SSH address of any host in the pool, as C([ssh://][USER@]HOST[:PORT]) or an alias from your SSH configuration.
      - Defaults to the environment variable C(MILLPOND_HOST), and then to the agent on this computer.
    type: str
  socket:
    description:
      - Path of the agent's socket on that host. Users who may not administer the host need C(/run/host-runner/pool.sock).
      - Defaults to the environment variable C(HOST_RUNNER_SOCKET), and then to the socket that C(host-runner) finds.
    type: str
  token:
    description:
      - An API token from C(millpondctl token create), or a user's personal secret.
      - Defaults to the environment variable C(MILLPOND_TOKEN).
    type: str
    required: true
  ssh_args:
    description:
      - Additional arguments for C(ssh), such as C(-i ~/.ssh/pool).
      - Defaults to the environment variable C(MILLPOND_SSH_ARGS).
    type: str
"""

    # Only plugins may declare `env`. Modules read the same variables in their argument spec.
    ENVIRONMENT = r"""
options:
  host:
    env: [{name: MILLPOND_HOST}]
  socket:
    env: [{name: HOST_RUNNER_SOCKET}]
  token:
    env: [{name: MILLPOND_TOKEN}]
  ssh_args:
    env: [{name: MILLPOND_SSH_ARGS}]
"""
