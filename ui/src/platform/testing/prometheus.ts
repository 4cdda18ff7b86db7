// Scripted metrics listeners.

import type { ApiError, HostOutcome, MetricsListeners, PoolSnapshot } from '../../api/generated/contract';

type Host = PoolSnapshot['machines'][number];

/** The port that another program uses on every scripted host. */
export const TAKEN_PORT = 9100;

const JOB = 'scrape_configs:\n  - job_name: millpond\n    authorization:\n      credentials_file: /etc/prometheus/millpond.token\n    static_configs:\n';

function connectionError({ name, link }: Host): ApiError | null {
  return link.state === 'connected' ? null : { code: 'unreachable', message: `cannot reach ${name}`, details: { address: name } };
}

export class ScriptedMetricsListeners {
  private address: string | null = null;

  list(pool: PoolSnapshot): MetricsListeners {
    const { address } = this;
    const hosts = pool.machines.map((host, index) => {
      const error = connectionError(host);
      const enabled = address === null ? {} : { address, target: address.replace('0.0.0.0', `192.168.1.${String(index + 10)}`) };
      return { host: host.id, error, listener: error ? null : { host_name: host.name, ...enabled } };
    });
    const targets = hosts.flatMap(({ listener }) =>
      listener?.target === undefined ? [] : `      - targets: ["${listener.target}"]\n        labels: {host: "${listener.host_name}"}\n`,
    );
    return { hosts, scrape_config: targets.length > 0 ? JOB + targets.join('') : null };
  }

  set(pool: PoolSnapshot, address: string | null): HostOutcome[] {
    const refusal: ApiError | null = address?.endsWith(`:${String(TAKEN_PORT)}`)
      ? { code: 'port_taken', message: 'the port is in use', details: { port: TAKEN_PORT } }
      : null;
    if (!refusal) this.address = address;
    return pool.machines.map((host) => ({ machine: host.id, error: connectionError(host) ?? refusal }));
  }
}
