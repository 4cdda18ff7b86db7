import { useState } from 'react';

import { errorWords } from '../../domain/errors';
import { nameOfMachine } from '../../domain/naming';
import { storagesOf } from '../../domain/storages';
import { useWords } from '../../i18n/useWords';
import { CommandRefused } from '../../platform';
import { Check, Field } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { Disclosure, Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { tellRefusal } from '../../session/instances';

/** Asks for a folder in which a machine may keep disks. What it says against one is shown beside the field. */
export function AddStorage({ machine }: { machine: string }) {
  const session = useSession();
  const words = useWords();
  const held = session.pool((state) => state.pool.machines.get(machine));
  const [path, setPath] = useState('');
  const [name, setName] = useState('');
  const [everywhere, setEverywhere] = useState(false);
  const pool = session.pool((state) => state.pool);
  const others = [...pool.machines.values()].filter(({ id, link }) => id !== machine && link.state === 'connected');
  const known = [...new Set(others.flatMap((other) => storagesOf(other).map((storage) => storage.path)))];
  const [refusal, setRefusal] = useState<CommandRefused | undefined>(undefined);
  const [asking, setAsking] = useState(false);
  const close = () => session.view.getState().openDialog(undefined);
  if (!held) return null;
  const called = nameOfMachine(held, words.t('machine.this_computer.within'));
  const isWhole = path.trim().startsWith('/');
  const add = async () => {
    setAsking(true);
    try {
      const action = { kind: 'add', path: path.trim(), ...(name.trim() !== '' && { name: name.trim() }) } as const;
      const added = await session.platform.call('machine_storage', { machine, action });
      close();
      session.toasts.getState().show({ kind: 'said', message: { key: 'storages.added', values: { name: added ?? '', machine: called } } });
      if (!everywhere) return;
      // Each says for itself why it cannot: on some the folder may not be mounted.
      const lacking = others.filter((other) => !storagesOf(other).some((storage) => storage.path === action.path));
      await Promise.all(
        lacking.map((other) =>
          session.platform.call('machine_storage', { machine: other.id, action }).catch((thrown: unknown) => tellRefusal(session.toasts, thrown)),
        ),
      );
    } catch (thrown) {
      if (thrown instanceof CommandRefused) setRefusal(thrown);
      else tellRefusal(session.toasts, thrown);
    }
    setAsking(false);
  };
  const wrong = refusal && errorWords(refusal.error, words);
  return (
    <FormDialog
      title={words.t('storages.add.title', { machine: called })}
      line={words.t('storages.add.line')}
      closeLabel={words.t('dialog.close')}
      cancel={words.t('dialog.cancel')}
      submit={{
        label: words.t('storages.add.yes'),
        icon: 'plus',
        why: asking ? words.t('storages.add.asking') : isWhole ? undefined : words.t('storages.add.path.hint'),
      }}
      onClose={close}
      onSubmit={() => {
        if (isWhole && !asking) void add();
      }}
    >
      <Field label={words.t('storages.add.path')} value={path} offered={known} placeholder="/mnt/disk" onValue={setPath} hint={words.t('storages.add.path.hint')} />
      <Field label={words.t('storages.add.name')} value={name} onValue={setName} hint={words.t('storages.add.name.hint')} />
      {others.length > 0 && (
        <Check label={words.t('storages.add.everywhere')} checked={everywhere} onCheck={setEverywhere} hint={words.t('storages.add.everywhere.hint')} />
      )}
      {wrong && (
        <Notice tone="no">
          <b>{wrong.cause}</b>
          {wrong.remedy !== undefined && <p>{wrong.remedy}</p>}
          <Disclosure title={words.t('details.technical')}>{wrong.details}</Disclosure>
        </Notice>
      )}
    </FormDialog>
  );
}
