import type { MigrationAction } from '../../api/generated/contract';
import { createHostNamer } from '../../domain/displayNames';
import { findHostByAgentId } from '../../domain/migration';
import { useI18n } from '../../i18n/useI18n';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';
import type { InstanceProps } from './useInstance';

/** Returns functions that send a replication or migration action and look up a peer's name by its agent ID. */
export function useMigrationActions({ host, instance }: InstanceProps) {
  const session = useSession();
  const i18n = useI18n();
  const hosts = session.pool(({ pool }) => pool.hosts);
  const act = (action: MigrationAction) =>
    void session.platform
      .call('instance_migrate', { machine: host.id, instance: instance.id, action })
      .catch((thrown: unknown) => showCommandError(session.toasts, thrown));
  const nameOf = (agentId: string) => {
    const peer = findHostByAgentId({ hosts }, agentId);
    return peer ? createHostNamer(i18n).within(peer) : i18n.t('migration.host.unknown');
  };
  return { act, nameOf };
}
