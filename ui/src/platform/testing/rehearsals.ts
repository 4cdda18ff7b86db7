// The rehearsal commands of the scripted platform.

import type { ApiError, BatchStepStatus, Command, PlacedInstance, PoolSnapshot, RehearsalPreviewCopy } from '../../api/generated/contract';
import type { CommandArgs } from '../platform';
import { listStoredBackups } from './backups';
import { buildRehearsalCopy, fixtureId } from './scenes';

type RehearsalCommand = Extract<Command, { name: `rehearsal_${string}` }>;

interface Backend {
  readonly pool: () => PoolSnapshot;
  readonly update: (update: { instances: PlacedInstance[] }) => void;
  /** Returns the error with which the script fails a command. */
  readonly refuse: (command: Command) => ApiError | undefined;
}

export function isRehearsalCommand(command: Command): command is RehearsalCommand {
  return command.name.startsWith('rehearsal_');
}

function secondsFromNow(seconds: number): string {
  return new Date(Date.now() + seconds * 1000).toISOString();
}

export class ScriptedRehearsals {
  private copyCount = 0;

  constructor(private readonly backend: Backend) {}

  handle(command: RehearsalCommand): unknown {
    switch (command.name) {
      case 'rehearsal_preview':
        return this.plan(command.args).map(({ copy }) => copy);
      case 'rehearsal_start':
        return this.plan(command.args).map(({ original, copy }) => this.startCopy(command.args, original, copy));
      case 'rehearsal_extend':
        return this.extend(command.args);
    }
  }

  private plan({ instances, as_of: asOf }: CommandArgs<'rehearsal_preview'>): { original: PlacedInstance; copy: RehearsalPreviewCopy }[] {
    const pool = this.backend.pool();
    const originals = instances.flatMap((id) => pool.instances.filter(({ instance }) => instance.id === id));

    return originals.map((original) => {
      const { id, spec } = original.instance;
      const point = listStoredBackups(pool, original.machine).find((backup) => asOf !== null && backup.instance === id && backup.taken_at <= asOf);
      return { original, copy: { original: id, name: `${spec.name}-rehearsal`, data_at: point?.taken_at ?? null } };
    });
  }

  /** A copy fails if the script refuses a rehearsal of its original alone. */
  private startCopy(args: CommandArgs<'rehearsal_start'>, { machine, instance }: PlacedInstance, copy: RehearsalPreviewCopy): BatchStepStatus {
    const error = this.backend.refuse({ name: 'rehearsal_start', args: { ...args, instances: [instance.id] } });
    if (error) return { state: 'failed', error };

    this.copyCount += 1;
    const mark = { rehearsal: args.batch, data_at: copy.data_at ?? secondsFromNow(0), expires_at: secondsFromNow(args.lifetime_s), is_expiring: false };
    this.backend.update({ instances: [{ machine, instance: buildRehearsalCopy(fixtureId(300_000 + this.copyCount), instance, mark) }] });
    return { state: 'succeeded', error: null };
  }

  private extend({ rehearsal, lifetime_s: seconds }: CommandArgs<'rehearsal_extend'>): null {
    const extension = { expires_at: secondsFromNow(seconds), is_expiring: false };
    const instances = this.backend.pool().instances.flatMap(({ machine, instance }) => {
      const mark = instance.rehearsal;
      const isExtended = mark?.rehearsal === rehearsal && Date.parse(mark.expires_at) < Date.parse(extension.expires_at);
      return isExtended ? [{ machine, instance: { ...instance, rehearsal: { ...mark, ...extension } } }] : [];
    });

    this.backend.update({ instances });
    return null;
  }
}
