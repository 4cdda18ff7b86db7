// The plan with which the scripted pool answers the preview of a pool's restore.

import type { PlannedRestore, PoolRestorePlan, PoolRestoreRequest, RestoreStanding } from '../../api/generated/contract';
import { LOST_HOST_BACKUPS } from './backups';
import { fixtureId } from './scenes';

const INSTANCES: readonly (readonly [name: string, standing: RestoreStanding])[] = [
  ['files', 'existing'],
  ['retired', 'deleted'],
  ['wiki', 'unrecorded'],
];

export function previewPoolRestore({ scope = 'everything', include, exclude }: PoolRestoreRequest): PoolRestorePlan {
  const backup = LOST_HOST_BACKUPS[0] ?? null;
  const instances = INSTANCES.map(([name, standing], index): PlannedRestore => {
    const id = fixtureId(901 + index);
    const isSelected = (standing !== 'deleted' || include.includes(id)) && !exclude.includes(id);
    const host = isSelected && scope !== 'settings' ? { id: fixtureId(1), name: 'borea' } : null;
    return { id, name, new_name: null, standing, backup, is_selected: isSelected, host, problem: null };
  });
  return {
    pool: backup && { name: 'office', saved_at: backup.taken_at, is_joined: scope !== 'instances' },
    scope,
    settings: scope === 'instances' ? [] : ['pool', 'users', 'storages', 'services', 'backup_catalog', 'backup_jobs'],
    instances,
    warnings: [{ kind: 'deletions_unknown', names: ['wiki'] }],
  };
}
