// Scripted incidents and instance histories.

import type { AffectedInstance, Incident, IncidentEvent, InstanceHistory, PoolSnapshot } from '../../api/generated/contract';
import { fixtureId } from './scenes';
import { buildTask } from './tasks';

const secondsAgo = (seconds: number) => new Date(Date.now() - seconds * 1000).toISOString();

/** Returns an open incident and an earlier one if the pool's hosts report a failed host, newest first. */
export function sceneIncidents({ machines, instances }: PoolSnapshot): readonly Incident[] {
  const failedId = machines.flatMap(({ host }) => host?.failover?.silent ?? [])[0];
  const [failed, other] = [machines.find(({ host }) => host?.id === failedId), machines.find(({ name }) => name === 'borea')];
  if (failedId === undefined || !failed || !other?.host) return [];
  const [host, borea] = [
    { id: failedId, name: failed.name },
    { id: other.host.id, name: other.name },
  ];
  const affect = (id: string, name: string, fields: Partial<AffectedInstance>): AffectedInstance => ({
    id,
    name,
    state: 'waiting',
    host: borea,
    lost_s: null,
    error: null,
    is_protected: false,
    ...fields,
  });
  const affected = instances.flatMap(({ machine, instance: { id, spec, copy, recovered } }) => {
    if (recovered) return [affect(id, spec.name, { state: 'failed_over', lost_s: recovered.lost_s ?? 0, is_protected: true })];
    return machine === failed.id ? [affect(id, spec.name, copy ? {} : { state: 'not_protected', host })] : [];
  });
  const down = affected.filter(({ state }) => state === 'not_protected').map(({ name }) => name);
  const isWaiting = affected.some(({ state }) => state === 'waiting');
  const age = isWaiting ? 10 : 744;
  const event = (seconds: number, kind: IncidentEvent['kind'], instance: AffectedInstance | null = null): IncidentEvent => ({
    at: secondsAgo(seconds),
    kind,
    instance,
  });
  const current: Incident = {
    id: fixtureId(800_002),
    number: 2,
    revision: 1,
    host,
    host_state: 'down',
    failed_at: secondsAgo(age),
    resolved_at: null,
    failover_in_s: isWaiting ? 12 : null,
    instances: affected,
    remaining: [
      ...(down.length > 0 ? [{ kind: 'recover_instances' as const, names: down }] : []),
      { kind: 'restore_host', names: [host.name] },
      { kind: 'restore_voters', names: [host.name] },
    ],
    timeline: [
      event(age, 'host_failed'),
      event(age - 8, 'detected'),
      ...affected.map((instance) => event(isWaiting ? 2 : age - 24, 'instance_changed', instance)),
    ],
    notification: 'sent',
  };
  const month = 30 * 86_400;
  const timeline = [event(month, 'host_failed'), event(month - 8, 'detected'), event(month - 900, 'host_removed'), event(month - 960, 'resolved')];
  const ended = {
    host_state: 'removed',
    failed_at: secondsAgo(month),
    resolved_at: secondsAgo(month - 960),
    failover_in_s: null,
    notification: 'done',
  } as const;
  return [
    current,
    { ...current, ...ended, id: fixtureId(800_001), number: 1, host: { id: fixtureId(900_099), name: 'draco' }, instances: [], remaining: [], timeline },
  ];
}

/** Returns the history of an instance. One that has failed over was created on a host that has left the pool. */
export function sceneHistory({ machines, instances }: PoolSnapshot, id: string): InstanceHistory {
  const placed = instances.find(({ instance }) => instance.id === id);
  const owner = machines.find((host) => host.id === placed?.machine);
  if (!placed?.instance.recovered || !owner?.host) return { events: [], tasks: [] };
  const { created_at: createdAt, recovered, spec } = placed.instance;
  const former = { id: fixtureId(900_099), name: 'draco' };
  return {
    events: [
      { epoch: 2, sequence: 1, at: recovered.at, kind: 'failed_over', host: { id: owner.host.id, name: owner.name }, error: null },
      { epoch: 0, sequence: 1, at: createdAt, kind: 'created', host: former, error: null },
    ],
    tasks: [{ host: former, task: buildTask(1, { kind: 'backup', state: 'succeeded', target: { name: spec.name, instance: id, destination: null } }, 3000) }],
  };
}
