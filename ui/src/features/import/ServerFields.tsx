import { useEffect, useState } from 'react';

import type { ApiError, PoolHost } from '../../api/generated/contract';
import { useI18n } from '../../i18n/useI18n';
import { toCommandRefused } from '../../platform/platform';
import { Button, IconButton } from '../../primitives/Button';
import { CopyableCode } from '../../primitives/CopyableCode';
import { Field } from '../../primitives/Field';
import { SegmentedControl } from '../../primitives/Filters';
import { useSession } from '../../session';
import styles from './Import.module.css';
import { ImportError } from './ImportError';
import { kindOf, withServer, type SourceForm } from './sourceForm';

interface ServerFieldsProps {
  form: SourceForm;
  /** The hosts that may log in. */
  hosts: readonly PoolHost[];
  onChange: (form: SourceForm) => void;
}

/** The address of an SSH server and the login to use there. */
export function ServerFields({ form, hosts, onChange }: ServerFieldsProps) {
  const i18n = useI18n();
  return (
    <>
      <SavedServers form={form} onChange={onChange} />
      <div className={styles.server}>
        <Field label={i18n.t('import.address')} value={form.address} onValue={(address) => onChange({ ...form, address })} />
        <Field label={i18n.t('import.port')} inputMode="numeric" value={form.port} onValue={(port) => onChange({ ...form, port })} />
        <Field label={i18n.t('import.user')} value={form.user} onValue={(user) => onChange({ ...form, user })} />
      </div>
      <div>
        <SegmentedControl
          label={i18n.t('import.login')}
          options={(['password', 'key'] as const).map((id) => ({ id, label: i18n.t(`import.login.${id}`) }))}
          selected={form.login}
          onSelect={(login) => onChange({ ...form, login })}
        />
      </div>
      {form.login === 'password' ? (
        <Field
          label={i18n.t('import.password')}
          type="password"
          hint={i18n.t('import.password.hint')}
          value={form.password}
          onValue={(password) => onChange({ ...form, password })}
        />
      ) : (
        <ImportKeys hosts={hosts} file={form.choice === 'esxi' ? `/etc/ssh/keys-${form.user.trim()}/authorized_keys` : '~/.ssh/authorized_keys'} />
      )}
    </>
  );
}

function SavedServers({ form, onChange }: Omit<ServerFieldsProps, 'hosts'>) {
  const { settings } = useSession();
  const i18n = useI18n();
  const saved = settings.store((state) => state.settings.import_servers) ?? [];
  const matching = saved.filter(({ kind }) => kind === kindOf(form.choice));
  if (matching.length === 0) return null;
  return (
    <ul className={styles.saved} aria-label={i18n.t('import.saved')}>
      {matching.map((server) => (
        <li key={`${server.address} ${String(server.port)}`}>
          <Button small onClick={() => onChange(withServer(form, server))}>{`${server.user}@${server.address}`}</Button>
          <IconButton
            icon="close"
            label={i18n.t('import.saved.forget', { address: server.address })}
            onClick={() => void settings.update({ import_servers: saved.filter((other) => other !== server) }).catch(() => undefined)}
          />
        </li>
      ))}
    </ul>
  );
}

/** The public keys with which the hosts log in, to be added to `file` on the source. */
function ImportKeys({ hosts, file }: { hosts: readonly PoolHost[]; file: string }) {
  const { platform } = useSession();
  const i18n = useI18n();
  const [result, setResult] = useState<{ readonly keys: readonly string[]; readonly error: ApiError | undefined }>();
  const hostIds = hosts.map(({ id }) => id).join(' ');
  useEffect(() => {
    let isActive = true;
    const requests = hostIds.split(' ').flatMap((host) => (host === '' ? [] : [platform.call('import_key_get', { host })]));
    void Promise.allSettled(requests).then((outcomes) => {
      const keys = outcomes.flatMap((outcome) => (outcome.status === 'fulfilled' ? [outcome.value.public_key.trim()] : []));
      const failure = outcomes.find((outcome) => outcome.status === 'rejected');
      if (isActive) setResult({ keys, error: failure && toCommandRefused(failure.reason, '').error });
    });
    return () => {
      isActive = false;
    };
  }, [platform, hostIds]);
  if (!result) return <p className={styles.quiet}>{i18n.t('import.keys.loading')}</p>;
  return (
    <>
      <p className={styles.quiet}>{i18n.t('import.keys.line', { file })}</p>
      {result.keys.length > 0 && (
        <CopyableCode label={i18n.t('import.keys')} text={result.keys.join('\n')} copyLabels={[i18n.t('commands.copy'), i18n.t('commands.copied')]} />
      )}
      {result.error && <ImportError error={result.error} />}
    </>
  );
}
