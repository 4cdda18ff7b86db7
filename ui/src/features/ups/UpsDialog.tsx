import { useState } from 'react';

import type { SetUps, UpsSettings } from '../../api/generated/contract';
import { EditDialog } from '../../components/EditDialog';
import { formatError } from '../../domain/errors';
import { useI18n } from '../../i18n/useI18n';
import { CommandRefused } from '../../platform';
import { Field } from '../../primitives/Field';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useCloseDialog } from '../../session/useCloseDialog';

const NUT_PORT = 3493;
const PORT_MAX = 65_535;

function isWholeNumberUpTo(text: string, max: number): boolean {
  return /^[1-9]\d*$/.test(text.trim()) && Number(text) <= max;
}

/** Sets the UPS that a host monitors. The host saves it only if it can read the UPS. */
export function UpsDialog({ hostId, settings }: { hostId: string; settings: UpsSettings | undefined }) {
  const session = useSession();
  const i18n = useI18n();
  const close = useCloseDialog();
  const host = session.pool((state) => state.pool.hosts.get(hostId));
  const [name, setName] = useState(settings?.name ?? '');
  const [server, setServer] = useState(settings?.server ?? 'localhost');
  const [port, setPort] = useState(String(settings?.port ?? NUT_PORT));
  const [user, setUser] = useState(settings?.user ?? '');
  const [password, setPassword] = useState('');
  const [threshold, setThreshold] = useState(String(settings?.shutdown_below_percent ?? ''));
  const [isBusy, setBusy] = useState(false);
  const [refusal, setRefusal] = useState<string | undefined>(undefined);
  if (!host) return null;

  const portProblem = isWholeNumberUpTo(port, PORT_MAX) ? undefined : i18n.t('ups.port.invalid');
  const thresholdProblem = threshold.trim() === '' || isWholeNumberUpTo(threshold, 100) ? undefined : i18n.t('ups.threshold.invalid');
  const disabledReason = name.trim() === '' || server.trim() === '' ? i18n.t('ups.incomplete') : (portProblem ?? thresholdProblem);
  const save = async () => {
    if (isBusy || disabledReason !== undefined) return;
    const login = user.trim() || null;
    const ups: SetUps = {
      settings: { name: name.trim(), server: server.trim(), port: Number(port), user: login, shutdown_below_percent: Number(threshold) || null },
      password: login !== null && password !== '' ? password : null,
    };
    setBusy(true);
    setRefusal(undefined);
    try {
      await session.platform.call('set_ups', { host: hostId, request: ups });
      close();
    } catch (thrown) {
      if (!(thrown instanceof CommandRefused)) throw thrown;
      setRefusal(formatError(thrown.error, i18n));
      setBusy(false);
    }
  };
  return (
    <EditDialog
      stored={settings}
      readStored={async () => (await session.platform.call('get_ups', { host: hostId })).settings ?? undefined}
      title={i18n.t('ups.dialog.title', { host: host.name })}
      subtitle={i18n.t('ups.dialog.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('ups.save'), disabledReason }}
      busyLabel={isBusy ? i18n.t('ups.saving') : undefined}
      note={refusal !== undefined && <Notice tone="no">{refusal}</Notice>}
      onClose={close}
      onSubmit={() => void save()}
    >
      <Field label={i18n.t('ups.name')} hint={i18n.t('ups.name.line')} value={name} onValue={setName} />
      <Field label={i18n.t('ups.server')} hint={i18n.t('ups.server.line')} value={server} onValue={setServer} />
      <Field label={i18n.t('ups.port')} inputMode="numeric" value={port} problem={portProblem} onValue={setPort} />
      <Field
        label={i18n.t('ups.threshold')}
        hint={i18n.t('ups.threshold.line')}
        inputMode="numeric"
        value={threshold}
        problem={thresholdProblem}
        onValue={setThreshold}
      />
      <Field label={i18n.t('ups.user')} hint={i18n.t('ups.user.line')} value={user} onValue={setUser} />
      {user.trim() !== '' && (
        <Field
          label={i18n.t('ups.password')}
          hint={settings?.user ? i18n.t('ups.password.keep') : undefined}
          type="password"
          value={password}
          onValue={setPassword}
        />
      )}
    </EditDialog>
  );
}
