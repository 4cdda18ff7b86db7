import { useState } from 'react';

import { formatDateTime } from '../../domain/format';
import { isRunning, sortTasks } from '../../domain/tasks';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Dialog } from '../../primitives/Dialog';
import { Select } from '../../primitives/Field';
import formStyles from '../../primitives/FormDialog.module.css';
import { Status } from '../../primitives/Page';
import { Progress } from '../../primitives/Progress';
import { useSession } from '../../session';
import { downloadFile } from '../../session/download';
import { showCommandError } from '../../session/instances';
import { useCloseDialog } from '../../session/useCloseDialog';
import { useQuery } from '../../session/useQuery';
import { SelfTestReport } from './SelfTestReport';

const REFRESH_INTERVAL_MS = 1000;

/** Starts a pool self-test, follows it, and shows the latest report. */
export function SelfTestDialog() {
  const session = useSession();
  const i18n = useI18n();
  const close = useCloseDialog();
  const hosts = session.pool(({ pool }) => pool.hosts);
  const latest = session.tasks.store(({ tasks }) => sortTasks([...tasks.values()].filter(({ task }) => task.kind === 'self_test'))[0]);
  const [chosenId, setChosenId] = useState(latest?.machine);
  const [drillHost, setDrillHost] = useState('');
  const [isStarting, setStarting] = useState(false);

  // One host tests the whole cluster network, and a host outside it only itself.
  const connected = [...hosts.values()].filter(({ link, host }) => link.state === 'connected' && host && !host.door);
  const networked = connected.filter(({ host }) => host?.links);
  const representative = networked.find(({ id }) => id === latest?.machine) ?? networked[0];
  const scopes = [...(representative ? [representative] : []), ...connected.filter(({ host }) => !host?.links)];
  const runner = scopes.find(({ id }) => id === chosenId) ?? scopes[0];
  const drillHosts = runner === representative ? networked.filter(({ host }) => host?.failover) : [];

  const { data, reload } = useQuery('list_self_tests', runner && { host: runner.id }, REFRESH_INTERVAL_MS);
  const test = data?.[0];
  const isTesting = test?.state === 'running';
  const running = latest && isRunning(latest.task) ? latest : undefined;
  const failures = test?.checks.filter(({ outcome }) => outcome === 'failed').length ?? 0;

  const start = async (host: string) => {
    setStarting(true);
    try {
      await session.platform.call('start_self_test', { host, request: { drill_host: (drillHosts.length > 0 && drillHost) || null } });
    } catch (thrown) {
      showCommandError(session.toasts, thrown);
    }
    setStarting(false);
    reload();
  };
  return (
    <Dialog title={i18n.t('self_test.title')} subtitle={i18n.t('self_test.line')} closeLabel={i18n.t('dialog.close')} onClose={close} wide sheet>
      <div className={formStyles.form}>
        {!isTesting && scopes.length > 1 && (
          <Select
            label={i18n.t('self_test.scope')}
            value={runner?.id ?? ''}
            options={scopes.map((scope) => ({ value: scope.id, label: scope === representative ? i18n.t('self_test.scope.network') : scope.name }))}
            onValue={setChosenId}
          />
        )}
        {!isTesting && drillHosts.length > 0 && (
          <Select
            label={i18n.t('self_test.drill')}
            hint={i18n.t('self_test.drill.hint')}
            value={drillHost}
            options={[{ value: '', label: i18n.t('self_test.drill.none') }, ...drillHosts.map(({ host, name }) => ({ value: host?.id ?? '', label: name }))]}
            onValue={setDrillHost}
          />
        )}
        <div role="status">
          {isTesting && (
            <Progress
              text={i18n.t(running?.task.steps.at(-1)?.kind === 'clean_up' ? 'task.step.clean_up' : 'self_test.running')}
              percent={running?.task.percent ?? null}
            />
          )}
          {test && !isTesting && (
            <Status tone={test.state === 'succeeded' ? 'ok' : failures > 0 ? 'no' : 'plain'}>
              {i18n.t(test.state === 'succeeded' ? 'self_test.passed' : test.state === 'failed' ? 'self_test.failed' : 'self_test.stopped', {
                time: formatDateTime(new Date(test.started_at), i18n.locale),
                failures,
              })}{' '}
              {test.needs_cleanup && i18n.t('self_test.leftovers')}
            </Status>
          )}
        </div>
        {test && <SelfTestReport test={test} />}
        <div className={formStyles.end}>
          {test && !isTesting && (
            <Button onClick={() => downloadFile(session.toasts, 'millpond-self-test.json', 'application/json', JSON.stringify(test, undefined, 2))}>
              {i18n.t('self_test.save')}
            </Button>
          )}
          {isTesting && running && <Button onClick={() => void session.tasks.control(running, 'cancel')}>{i18n.t('self_test.cancel')}</Button>}
          {!isTesting && (
            <Button
              kind="primary"
              icon="play"
              disabledReason={runner ? (isStarting ? i18n.t('dialog.working') : undefined) : i18n.t('self_test.blocked')}
              onClick={() => runner && void start(runner.id)}
            >
              {i18n.t('self_test.start')}
            </Button>
          )}
        </div>
      </div>
    </Dialog>
  );
}
