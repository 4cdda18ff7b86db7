import { useState } from 'react';

import type { ConsoleLogin } from '../../api/generated/contract';
import { isLabInstance } from '../../domain/labs';
import { useI18n } from '../../i18n/useI18n';
import { toCommandRefused } from '../../platform';
import { Button } from '../../primitives/Button';
import { CopyableCode } from '../../primitives/CopyableCode';
import { Checkbox } from '../../primitives/Field';
import { EmptyState } from '../../primitives/Page';
import { CONNECTED, type InstanceControls, type PortalServices } from './context';
import { describeFailure } from './errors';
import styles from './Portal.module.css';
import { roleDisabledReason } from './rules';

interface ConsoleTabProps {
  services: PortalServices;
  controls: InstanceControls;
  hostId: string;
  kind: 'console' | 'display';
}

/** The serial console or the display, and the password for logging in there. */
export function ConsoleTab({ services: { client, settings, views }, controls: { instance, role }, hostId, kind }: ConsoleTabProps) {
  const i18n = useI18n();
  const usesScreenReader = settings.store((state) => state.settings.screen_reader);
  const roleReason = roleDisabledReason(role);
  if (roleReason) return <EmptyState icon="terminal" title={i18n.format(roleReason)} />;
  const View = kind === 'console' ? views.Console : views.GuestDisplay;
  // Tiny Linux takes only the script from a lab's cloud-init settings, and has no password.
  const isTinyInLab = isLabInstance(instance) && instance.has_screen !== true;

  return (
    <>
      <div className={styles.tools}>
        {instance.spec.first_boot !== undefined && !isTinyInLab && <Password read={() => client.consoleLogin(instance.id)} />}
        {kind === 'console' && (
          <Checkbox
            label={i18n.t('settings.screen_reader')}
            checked={usesScreenReader}
            onCheck={(checked) => void settings.update({ screen_reader: checked })}
          />
        )}
      </div>
      <div className={styles.guest}>
        <View host={{ id: hostId, link: CONNECTED }} instance={instance} />
      </div>
    </>
  );
}

/** Shows the password only on request, because classmates can see the screen. */
function Password({ read }: { read: () => Promise<ConsoleLogin | null> }) {
  const i18n = useI18n();
  const [result, setResult] = useState<{ login?: ConsoleLogin | null; thrown?: unknown }>({});
  const reveal = () =>
    read().then(
      (login) => setResult({ login }),
      (thrown: unknown) => setResult({ thrown }),
    );
  return (
    <div className={styles.row}>
      <Button icon="key" onClick={() => (result.login ? setResult({}) : void reveal())}>
        {i18n.t(result.login ? 'portal.password.hide' : 'portal.password.show')}
      </Button>
      <div role="status" className={styles.row}>
        {result.login && (
          <>
            {i18n.t('login.console.is', { user: result.login.user })}{' '}
            <CopyableCode
              inline
              label={i18n.t('login.console.password')}
              text={result.login.password}
              copyLabels={[i18n.t('login.copy'), i18n.t('login.copied')]}
            />
          </>
        )}
        {result.login === null && i18n.t('portal.password.none')}
        {'thrown' in result && describeFailure(toCommandRefused(result.thrown, '').error, i18n)}
      </div>
    </div>
  );
}
