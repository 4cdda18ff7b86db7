import type { Backups } from '../api/generated/contract';
import type { Message } from '../domain/message';
import type { Platform } from '../platform';
import type { ToastStore } from './toasts';

/** Whether a server that has backups would get none on another machine. Where a machine does not say, nothing is said. */
export async function endsBackups(platform: Pick<Platform, 'call'>, instance: string, from: string, to: string): Promise<boolean> {
  const ask = async (machine: string): Promise<Backups | undefined> => {
    const standing = await platform.call('machine_backups', { machine, action: { kind: 'look' } }).catch(() => undefined);
    return standing?.backups;
  };
  const [here, there] = await Promise.all([ask(from), ask(to)]);
  const held = here?.instances.find((one) => one.instance === instance);
  return here?.keep !== undefined && held?.is_left_out === false && there !== undefined && there.keep === undefined;
}

const LOOK_MS = 2000;
/** After so many looks in a row without an answer, ten minutes or more, the machine is not asked again. */
const UNANSWERED_MAX = 300;
/** A restore takes long enough for somebody to look away. */
const TOLD_MS = 60_000;

/** A restore that a machine has taken on. */
export interface Restore {
  readonly machine: string;
  /** The instance's name, where it is one alone. */
  readonly name: string | undefined;
}

/** Restores that are under way. */
export interface Restores {
  readonly follow: (restore: Restore) => void;
  readonly end: () => void;
}

/** How a restore has ended, by what its machine says afterwards: it forgets earlier failures when one begins. */
export function endOfRestore({ name }: Restore, { failed, problem, keep }: Backups): Message {
  // An older agent says it of the last one alone.
  const notBack = failed?.[0] ?? (problem && { name: '' });
  if (notBack) return notBack.name === '' ? { key: 'backups.restore.failed' } : { key: 'backups.restore.failed.named', values: { name: notBack.name } };
  return name === undefined ? { key: 'backups.restore.done' } : { key: keep ? 'backups.restore.done.named' : 'backups.restore.done.unset', values: { name } };
}

/** Says how restores end, also where their dialog was closed long before. */
export function restoreWatch(platform: Pick<Platform, 'call'>, toasts: ToastStore): Restores {
  let isOpen = true;
  const later = (restore: Restore, unanswered: number) => void setTimeout(() => void look(restore, unanswered), LOOK_MS);
  const look = async (restore: Restore, unanswered: number) => {
    if (!isOpen || unanswered === UNANSWERED_MAX) return;
    const standing = await platform.call('machine_backups', { machine: restore.machine, action: { kind: 'look' } }).catch(() => undefined);
    if (!standing?.backups) later(restore, unanswered + 1);
    else if (standing.backups.work?.is_restore) later(restore, 0);
    else toasts.getState().show({ kind: 'said', message: endOfRestore(restore, standing.backups) }, { ms: TOLD_MS });
  };
  return {
    follow: (restore) => later(restore, 0),
    end: () => {
      isOpen = false;
    },
  };
}
