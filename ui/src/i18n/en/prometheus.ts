/** The settings card for Prometheus. */
export const prometheus = {
  'prometheus.title': 'Prometheus',
  'prometheus.line':
    'Each host can serve its metrics on a TCP port, to clients with a read-only API token. The connection is not encrypted. For TLS, listen on 127.0.0.1 behind a reverse proxy.',
  'prometheus.address': 'Listen on',
  'prometheus.address.all': 'All IPv4 addresses',
  'prometheus.address.loopback': '127.0.0.1 only',
  'prometheus.port': 'Port',
  'prometheus.port.invalid': 'Enter a port from 1 to 65535.',
  'prometheus.port.taken': 'Not changed: the port is in use on this host. Choose another one.',
  'prometheus.enable': 'Enable metrics',
  'prometheus.apply': 'Apply to all hosts',
  'prometheus.disable': 'Disable metrics',
  'prometheus.disable.none': 'No reachable host serves metrics.',
  'prometheus.busy': 'Changing the hosts’ settings…',
  'prometheus.loading': 'Loading the hosts’ settings…',
  'prometheus.state.disabled': 'Disabled',
  'prometheus.state.listening': 'Listening on {{address}}',
  'prometheus.state.unreachable': 'Unreachable; left out here',
  'prometheus.state.down': 'Not listening: {{reason}}',
  'prometheus.config': 'Prometheus configuration',
  'prometheus.config.line':
    'Add this to prometheus.yml. Then create an API token with read permission for all instances, and save its secret in the credentials file.',
} as const;
