import { useState } from 'react';

import type { Instance } from '../../api/generated/contract';
import { refusalText } from '../../domain/errors';
import { formatAge, formatList } from '../../domain/format';
import { lostOn, machineOfHost } from '../../domain/moves';
import { machineNamer } from '../../domain/naming';
import { reachedAt } from '../../domain/reached';
import { sharedBetween } from '../../domain/storages';
import { useWords } from '../../i18n/useWords';
import { CommandRefused } from '../../platform';
import { FormDialog } from '../../primitives/FormDialog';
import { Notice } from '../../primitives/Panel';
import { useNow } from '../../primitives/useNow';
import { useSession } from '../../session';
import { useCloseDialog } from '../../session/useCloseDialog';

/** How long the notice stays that says what is to be done next. */
const NEXT_MS = 60_000;

/** The question before what ran on a lost machine starts again from its copies: nobody but a person knows whether it is off. */
export function StartAgain({ machine: id }: { machine: string }) {
  const session = useSession();
  const words = useWords();
  const close = useCloseDialog();
  const now = useNow(10_000);
  const pool = session.pool((state) => state.pool);
  const [isBusy, setBusy] = useState(false);
  const [problems, setProblems] = useState<readonly string[]>([]);
  const machine = pool.machines.get(id);
  if (!machine) return null;
  const namer = machineNamer(words);
  const { saved, others } = lostOn(pool, id);
  const holderOf = (host: string) => {
    const holder = machineOfHost(pool, host);
    return holder ? namer.within(holder) : words.t('moves.machine.unknown');
  };
  const reachedFrom = (instance: Instance) => {
    const holder = machineOfHost(pool, instance.copy?.machine ?? '');
    return holder ? formatList(reachedAt(pool, instance, holder, words), words.locale) : '';
  };
  const comesAs = (instance: Instance) => {
    const holder = machineOfHost(pool, instance.copy?.machine ?? '');
    const values = { name: instance.spec.name, machine: holderOf(instance.copy?.machine ?? '') };
    const storage = holder && sharedBetween(instance, machine, holder);
    if (storage !== undefined) return words.t('lost.from.shared', { ...values, storage, lost: namer.within(machine) });
    return words.t('lost.from', { ...values, age: formatAge(new Date(instance.copy?.taken_at ?? now), new Date(now), words.locale) });
  };
  const start = async () => {
    setBusy(true);
    const failed: string[] = [];
    for (const one of saved) {
      const { id: instance, spec, copy } = one;
      const addresses = reachedFrom(one);
      try {
        await session.platform.call('copy_start', { instance });
        const values = { name: spec.name, machine: holderOf(copy?.machine ?? ''), addresses };
        const key = addresses === '' ? 'lost.started' : 'lost.started.reached';
        const { show, dismiss } = session.toasts.getState();
        const run = () => {
          dismiss(toast);
          session.view.getState().openDialog({ kind: 'keep_copy', id: instance });
        };
        const toast = show({ kind: 'said', message: { key, values } }, { ms: NEXT_MS, act: { label: { key: 'moves.copy.open' }, run } });
      } catch (thrown) {
        if (!(thrown instanceof CommandRefused)) throw thrown;
        failed.push(`${spec.name}: ${refusalText(thrown.error, words)}`);
      }
    }
    setBusy(false);
    setProblems(failed);
    if (failed.length === 0) close();
  };
  return (
    <FormDialog
      title={words.t('lost.ask', { machine: namer.within(machine) })}
      line={words.t('lost.ask.line')}
      closeLabel={words.t('dialog.close')}
      cancel={words.t('dialog.cancel')}
      submit={{ label: words.t('lost.yes'), icon: 'play', why: isBusy || saved.length === 0 ? words.t('lost.title') : undefined }}
      onClose={close}
      onSubmit={() => {
        if (!isBusy && saved.length > 0) void start();
      }}
    >
      <ul>
        {saved.map((one) => (
          <li key={one.id}>
            {words.row(comesAs(one), reachedFrom(one) === '' ? undefined : words.t('moves.reached', { addresses: reachedFrom(one) }))}
          </li>
        ))}
      </ul>
      {others.length > 0 && (
        <p>{words.t('lost.others', { names: formatList(others.map(({ spec }) => spec.name), words.locale) })}</p>
      )}
      <Notice tone="warn">{words.t('lost.back', { machine: namer.within(machine) })}</Notice>
      {problems.map((problem) => (
        <Notice key={problem} tone="no">
          {problem}
        </Notice>
      ))}
    </FormDialog>
  );
}
