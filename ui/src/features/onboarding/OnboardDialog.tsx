// Takes a waiting PC into the pool: its words, its settings, and the task that installs it.

import { useCallback, useState } from 'react';

import type { PlacedTask, WaitingHost, WaitingHostAccess, WaitingHostDetails } from '../../api/generated/contract';
import { hostStateOf } from '../../domain/hostState';
import { describeTaskStep, hasFailed } from '../../domain/tasks';
import { chooseOnboardingHost, isUninstalled } from '../../domain/waitingHosts';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Field } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { Actions, Notice } from '../../primitives/Panel';
import { Progress } from '../../primitives/Progress';
import { useSession } from '../../session';
import { downloadFile } from '../../session/download';
import { connectOnceJoined } from '../../session/onboarding';
import { useCloseDialog } from '../../session/useCloseDialog';
import { HardwareCheck } from './HardwareCheck';
import { describePc, PcProblems, WordsField } from './PcFacts';
import { StickImage } from './StickImage';
import { Failure, useAttempt } from '../../components/useAttempt';
import { useInstallationForm } from './useInstallationForm';
import { usePolledDetails } from './usePolledDetails';

/** A PC that has accepted its words, and the host that talks to it. */
interface Pairing {
  readonly host: string;
  readonly access: WaitingHostAccess;
  readonly details: WaitingHostDetails;
  readonly sshKeys: readonly string[];
}

/** Without `pc`, the user types its address. */
export function OnboardDialog({ pc }: { pc: WaitingHost | undefined }) {
  const [pairing, setPairing] = useState<Pairing>();
  const [started, setStarted] = useState<PlacedTask>();

  if (started) return <ProgressStep started={started} />;
  return pairing ? <SettingsStep pairing={pairing} onStarted={setStarted} /> : <WordsStep pc={pc} onPaired={setPairing} />;
}

function useDialogFrame() {
  const i18n = useI18n();
  return { closeLabel: i18n.t('dialog.close'), cancelLabel: i18n.t('dialog.cancel'), onClose: useCloseDialog() };
}

function WordsStep({ pc, onPaired }: { pc: WaitingHost | undefined; onPaired: (pairing: Pairing) => void }) {
  const { platform, pool } = useSession();
  const i18n = useI18n();
  const frame = useDialogFrame();
  const host = pool((state) => chooseOnboardingHost(state.pool)?.id);
  const { isBusy, failure, run } = useAttempt();
  const [address, setAddress] = useState(pc?.address ?? '');
  const [words, setWords] = useState('');

  const isIncomplete = address.trim() === '' || words.trim() === '';
  const disabledReason = host === undefined ? i18n.t('onboard.no_host') : isIncomplete ? i18n.t('onboard.incomplete') : undefined;

  const pair = async () => {
    if (host === undefined || isIncomplete) return;
    const access = { address: address.normalize('NFKC').replaceAll('。', '.'), words: words.normalize('NFKC') };
    const details = await platform.call('inspect_waiting_host', { host, request: access });

    // Without a key, the form asks for a password.
    const login = await platform.call('default_login_get', {}).catch(() => undefined);
    onPaired({ host, access, details, sshKeys: login?.ssh_keys ?? [] });
  };

  return (
    <FormDialog
      {...frame}
      title={pc ? i18n.t('onboard.title.named', { name: pc.name }) : i18n.t('onboard.title')}
      subtitle={pc ? `${pc.address} · ${describePc(pc, i18n)}` : i18n.t('onboard.line')}
      submit={{ label: i18n.t('onboard.continue'), icon: 'arrow', disabledReason }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      note={failure}
      onSubmit={() => run(pair)}
    >
      {!pc && <Field label={i18n.t('onboard.pc_address')} hint={i18n.t('onboard.pc_address.hint')} value={address} onValue={setAddress} />}
      <WordsField value={words} onValue={setWords} />
      {!pc && <StickImage />}
    </FormDialog>
  );
}

function SettingsStep({ pairing, onStarted }: { pairing: Pairing; onStarted: (started: PlacedTask) => void }) {
  const session = useSession();
  const i18n = useI18n();
  const frame = useDialogFrame();
  const { isBusy, failure, run } = useAttempt();

  const { platform } = session;
  const { host, access } = pairing;
  const load = useCallback(() => platform.call('inspect_waiting_host', { host, request: access }), [platform, host, access]);
  const { details, isAnswering, hasStartedOver } = usePolledDetails(pairing.details, load);
  const form = useInstallationForm(details, pairing.sshKeys);

  // The form stays while its own request moves the PC on.
  const needsSettings = isUninstalled(details.host) || (isBusy && isUninstalled(pairing.details.host));
  const stage = i18n.t(`onboard.stage.${details.host.stage}`);
  const disabledReason = details.host.stage === 'checking' ? stage : needsSettings ? form.disabledReason : undefined;

  const start = async () => {
    if (disabledReason !== undefined) return;
    const task = await (needsSettings
      ? form.send((installation) => platform.call('host_onboard', { host, request: { access, installation } }))
      : platform.call('host_onboard', { host, request: { access } }));

    connectOnceJoined(session, task, details.ssh_fingerprint);
    onStarted({ machine: host, task });
  };

  return (
    <FormDialog
      {...frame}
      title={i18n.t('onboard.title.named', { name: details.host.name })}
      subtitle={`${details.host.address} · ${describePc(details.host, i18n)}`}
      submit={{ label: i18n.t(needsSettings ? 'onboard.install' : 'onboard.join'), disabledReason }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      note={failure ?? (!isAnswering && <Notice tone="warn">{i18n.t(hasStartedOver ? 'onboard.started_over' : 'onboard.silent')}</Notice>)}
      onSubmit={() => run(start)}
    >
      <PcProblems host={details.host} />
      {details.failure && <Failure error={details.failure} />}
      {needsSettings ? (
        <>
          {form.fields}
          <HardwareCheck
            details={details}
            onCheck={() => platform.call('check_waiting_host', { host, request: access })}
            onSave={(name, type, text) => downloadFile(session.toasts, name, type, text)}
          />
        </>
      ) : (
        <p>{i18n.join(stage, i18n.t('onboard.join.line'))}</p>
      )}
    </FormDialog>
  );
}

function ProgressStep({ started }: { started: PlacedTask }) {
  const session = useSession();
  const i18n = useI18n();
  const frame = useDialogFrame();
  const { task } = session.tasks.store(({ tasks }) => tasks.get(started.task.id)) ?? started;
  const failedHost = session.pool(({ pool }) => [...pool.hosts.values()].find((host) => hostStateOf(host) === 'unreachable' && host.host)?.id);

  const { name } = task.target;
  const step = task.steps.at(-1);
  return (
    <FormDialog
      {...frame}
      cancelLabel={i18n.t('dialog.close')}
      title={i18n.t('onboard.title.named', { name })}
      subtitle={i18n.t('onboard.progress.line')}
      submit={{ label: i18n.t('onboard.done'), disabledReason: undefined }}
      onSubmit={frame.onClose}
    >
      <div role="status">
        {task.state === 'running' && <Progress text={step ? i18n.format(describeTaskStep(task, step)) : i18n.t('dialog.working')} percent={null} />}
        {task.state === 'succeeded' && <p>{i18n.t('onboard.joined', { name })}</p>}
      </div>
      {task.state === 'failed' && task.error && <Failure error={task.error} />}
      {hasFailed(task) && task.state !== 'failed' && <Notice tone="warn">{i18n.t('onboard.interrupted')}</Notice>}
      {task.state === 'succeeded' && failedHost !== undefined && (
        <Actions>
          <Button onClick={() => session.view.getState().openDialog({ kind: 'replace_host', host: failedHost })}>{i18n.t('onboard.replace')}</Button>
        </Actions>
      )}
    </FormDialog>
  );
}
