import { useState } from 'react';

import type { ApiError, PoolMachine } from '../../api/generated/contract';
import { errorWords } from '../../domain/errors';
import { linkingOf, linkRemedy } from '../../domain/links';
import { machineNamer, nameOfMachine } from '../../domain/naming';
import { useWords } from '../../i18n/useWords';
import { Commands } from '../../primitives/Commands';
import { FormDialog } from '../../primitives/FormDialog';
import { Disclosure, Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import styles from './Links.module.css';

/** The question before machines are linked: which, what that opens, and whom it trusts. */
export function LinkMachines() {
  const session = useSession();
  const words = useWords();
  const machines = session.pool((state) => state.pool.machines);
  const [isBusy, setBusy] = useState(false);
  const [problems, setProblems] = useState<ReadonlyMap<string, ApiError>>(new Map());
  const close = () => session.view.getState().openDialog(undefined);
  const ready = [...machines.values()].filter((machine) => linkingOf(machine) === 'ready');
  const submit = async () => {
    setBusy(true);
    setProblems(new Map());
    const outcomes = await session.platform.call('machines_link', { machines: ready.map(({ id }) => id) });
    const failed = new Map(outcomes.flatMap(({ machine, error }) => (error ? [[machine, error] as const] : [])));
    setBusy(false);
    setProblems(failed);
    if (failed.size > 0) return;
    session.toasts.getState().show({ kind: 'said', message: { key: 'links.done' } });
    close();
  };
  const why = isBusy ? words.t('links.busy') : ready.length === 0 ? words.t('links.none') : undefined;
  return (
    <FormDialog
      title={words.t('links.ask.title')}
      line={words.t('links.ask.line')}
      closeLabel={words.t('dialog.close')}
      cancel={words.t('dialog.cancel')}
      submit={{ label: words.t('links.yes'), why }}
      working={isBusy ? words.t('dialog.working') : undefined}
      onClose={close}
      onSubmit={() => {
        if (why === undefined) void submit();
      }}
    >
      <ul className={styles.machines}>
        {[...machines.values()].map((machine) => {
          const linking = problems.has(machine.id) ? 'failed' : linkingOf(machine);
          return (
            <li key={machine.id} data-linking={linking}>
              <b>{nameOfMachine(machine, words.t('machine.this_computer'))}</b>
              <span>{words.t(`links.state.${linking}`)}</span>
            </li>
          );
        })}
      </ul>
      <p>{words.t('links.port')}</p>
      <Notice tone="warn">{words.t('links.root')}</Notice>
      {[...machines.values()].map((machine) => {
        const error = problems.get(machine.id);
        return error && <Problem key={machine.id} machine={machine} error={error} />;
      })}
    </FormDialog>
  );
}

/** What a machine lacks, and what brings it; its own words behind that. */
function Problem({ machine, error }: { machine: PoolMachine; error: ApiError }) {
  const words = useWords();
  const name = machineNamer(words);
  const { cause, remedy, details } = errorWords(error, words);
  const command = linkRemedy(error, machine);
  return (
    <Notice tone="no">
      <b>{words.t('links.failed', { machine: name.title(machine), why: cause })}</b>
      {remedy !== undefined && <p>{remedy}</p>}
      {command !== undefined && (
        <div className={styles.command}>
          <Commands
            label={words.t('links.command', { machine: name.within(machine) })}
            text={command}
            copy={[words.t('commands.copy'), words.t('commands.copied')]}
          />
        </div>
      )}
      <Disclosure title={words.t('details.technical')}>{details}</Disclosure>
    </Notice>
  );
}
