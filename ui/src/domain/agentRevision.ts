// What the age of a host's agent means for the UI.

import type { ApiError, PoolHost } from '../api/generated/contract';

/** Must match `ApiRevision::V0_5` in the `api-types` crate. */
const REVISION_V0_5 = 6;

/** Whether an error says that an agent is no longer supported. */
export function isOutdatedAgentError({ code, details }: ApiError): boolean {
  return code === 'version_mismatch' && details['why'] === 'outdated_agent';
}

/** Whether the app has refused a host because of its agent, which can then only be upgraded. */
export function needsAgentUpgrade({ link }: PoolHost): boolean {
  return link.state === 'refused' && isOutdatedAgentError(link.error);
}

/** Whether a host admits the Internet to all of its open ports, whatever they ask for. */
export function lacksLanFilter({ host }: PoolHost): boolean {
  return host !== null && (host.api_revision ?? 0) < REVISION_V0_5;
}

/** Whether the Internet is admitted to the open forwards on `host`: by itself, or by a host that can hold the virtual IP. */
export function areForwardsUnfiltered(hosts: ReadonlyMap<string, PoolHost>, host: PoolHost): boolean {
  const canHoldVirtualIp = (candidate: PoolHost) => candidate.host?.pool_address !== undefined;
  return lacksLanFilter(host) || (canHoldVirtualIp(host) && [...hosts.values()].some((other) => canHoldVirtualIp(other) && lacksLanFilter(other)));
}

/** Whether the host's agent can list and change its bonds and bridges. */
export function canChangeInterfaces({ host }: PoolHost): boolean {
  return (host?.api_revision ?? 0) >= REVISION_V0_5;
}

/** Whether the host's agent can preview what the instances lack while a host is off. */
export function canPreviewOutage({ host }: PoolHost): boolean {
  return (host?.api_revision ?? 0) >= REVISION_V0_5;
}

/** Whether the host's agent would start a guest without its VM generation ID. */
export function lacksVmGenerationId({ host }: PoolHost): boolean {
  return host !== null && (host.api_revision ?? 0) < REVISION_V0_5;
}

/** Whether the host's agent can run a copy in a rehearsal. */
export function canRehearse({ host }: PoolHost): boolean {
  return (host?.api_revision ?? 0) >= REVISION_V0_5;
}

/** Whether the host's agent can make a storage the default in the request that creates it. */
export function canCreateDefaultStorage({ host }: PoolHost): boolean {
  return (host?.api_revision ?? 0) >= REVISION_V0_5;
}

/** Whether the host's agent can find and install PCs that have booted from the USB stick. */
export function canOnboardHosts({ host }: PoolHost): boolean {
  return (host?.api_revision ?? 0) >= REVISION_V0_5;
}
