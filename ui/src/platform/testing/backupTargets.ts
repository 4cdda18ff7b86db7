// Scripted remote targets and off-site copies. Only the bucket `missing` fails a test, and a copy is up to date at once.

import type {
  BackupAction,
  BackupActionResult,
  LockPointList,
  OffsiteCopy,
  RemoteTarget,
  RemoteTargetSpec,
  RemoteTargetTest,
} from '../../api/generated/contract';

const PUBLIC_KEY = 'ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIEU5qQaGXDoUPYgcDRdfCg8f3Q5h9jaRYH83UK8Gk9mB millpond-backups';
export const SFTP_HOST_KEY = { key: 'ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIB', fingerprint: 'SHA256:uNiVztksCsDhcc0u9e8BujQXVUpKZIDTMczCvj3tD2s' };
const COPIED_AT = new Date().toISOString();

function test({ s3, sftp }: RemoteTargetSpec): RemoteTargetTest {
  if (s3?.bucket === 'missing') return { failure: { fault: 'bucket_missing', cause: 'NoSuchBucket: The specified bucket does not exist', remedy: '' } };
  if (!sftp || sftp.host_key === SFTP_HOST_KEY.key) return {};
  return { failure: { fault: sftp.host_key === undefined ? 'host_key_unconfirmed' : 'host_key_changed', cause: '', remedy: '', host_key: SFTP_HOST_KEY } };
}

export class ScriptedBackupTargets {
  private readonly targets = new Map<string, RemoteTarget>();
  private readonly copies = new Map<string, OffsiteCopy | undefined>();
  private readonly lockDays = new Map<string, number | undefined>();

  /** Performs an action on a target or an off-site copy. Returns undefined for all others. */
  handle(action: BackupAction): BackupActionResult | undefined {
    if (action.kind === 'test_target') return { target_test: test(action.target.spec) };
    if (action.kind === 'get_target_key') return { target_key: { public_key: PUBLIC_KEY } };
    if (action.kind === 'save_target') this.targets.set(action.id, { id: action.id, spec: action.target.spec, changed_at: new Date().toISOString() });
    else if (action.kind === 'delete_target') this.targets.delete(action.id);
    else if (action.kind === 'set_target_lock') this.lockDays.set(action.id, action.days);
    else if (action.kind === 'set_offsite_copy') this.copies.set(action.job, action.copy);
    else return undefined;
    return {};
  }

  /** Adds the targets and the copies to the status in a result. */
  extend(result: BackupActionResult): BackupActionResult {
    if (!result.backups?.jobs) return result;
    const jobs = result.backups.jobs.map((view) => {
      const copy = this.copies.get(view.job.id);
      return { ...view, ...(copy && { offsite: { copy, copied_at: COPIED_AT, is_late: false } }) };
    });
    const locks = [...this.lockDays].flatMap(([target, days]) => (days === undefined ? [] : [{ target, days, proven_at: COPIED_AT, backups: [] }]));
    return { ...result, backups: { ...result.backups, jobs, remote_targets: [...this.targets.values()], target_locks: locks } };
  }

  lockPoints(target: string): LockPointList {
    return { points: this.lockDays.has(target) ? [{ host: 'host', taken_at: COPIED_AT, locked_until: COPIED_AT, is_date_confirmed: true }] : [] };
  }
}
