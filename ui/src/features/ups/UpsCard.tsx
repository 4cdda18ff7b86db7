import type { PoolHost, UpsSettings, UpsState, UpsStatus } from '../../api/generated/contract';
import { formatError } from '../../domain/errors';
import { formatDuration, formatPercent } from '../../domain/format';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card, Status, type Tone } from '../../primitives/Page';
import { Fact, Facts, Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';
import { useQuery } from '../../session/useQuery';

const REFRESH_INTERVAL_MS = 2000;

const STATE_TONES: Readonly<Record<UpsState, Tone>> = { online: 'ok', on_battery: 'warn', shutting_down: 'no', unreachable: 'no', unknown: 'plain' };

/** The UPS that a host monitors, and its latest reading. */
export function UpsCard({ host }: { host: PoolHost }) {
  const session = useSession();
  const i18n = useI18n();
  const isConnected = host.link.state === 'connected';
  const { data: status, error, reload } = useQuery('get_ups', isConnected ? { host: host.id } : undefined, REFRESH_INTERVAL_MS);
  const settings = status?.settings ?? undefined;
  const describeMissingStatus = () => {
    if (!isConnected) return i18n.t('blocked.link');
    if (!error) return i18n.t('ups.loading');
    return formatError(error, i18n);
  };
  const disabledReason = status && !error ? undefined : describeMissingStatus();
  const disable = () => session.platform.call('disable_ups', { host: host.id }).then(reload, (thrown: unknown) => showCommandError(session.toasts, thrown));
  const actions = (
    <>
      <Button small disabledReason={disabledReason} onClick={() => session.view.getState().openDialog({ kind: 'ups', host: host.id, settings })}>
        {i18n.t(settings ? 'ups.edit' : 'ups.add')}
      </Button>
      {settings && (
        <Button small disabledReason={disabledReason} onClick={() => void disable()}>
          {i18n.t('ups.disable')}
        </Button>
      )}
    </>
  );
  return (
    <Card padded title={i18n.t('ups.title')} actions={actions}>
      {status && settings && !error ? <UpsFacts status={status} settings={settings} /> : <p>{disabledReason ?? i18n.t('ups.none')}</p>}
    </Card>
  );
}

function UpsFacts({ status: { state, charge_percent: charge, runtime_s: runtime, error }, settings }: { status: UpsStatus; settings: UpsSettings }) {
  const i18n = useI18n();
  const threshold = settings.shutdown_below_percent;
  return (
    <>
      <Facts>
        <Fact name={i18n.t('ups.state')}>
          {state === null ? i18n.t('ups.loading') : <Status tone={STATE_TONES[state]}>{i18n.t(`ups.state.${state}`)}</Status>}
        </Fact>
        {charge !== null && <Fact name={i18n.t('ups.charge')}>{formatPercent(charge / 100, i18n.locale)}</Fact>}
        {runtime !== null && <Fact name={i18n.t('ups.runtime')}>{formatDuration(runtime * 1000, i18n.locale)}</Fact>}
        <Fact name={i18n.t('ups.source')}>{`${settings.name}@${settings.server}`}</Fact>
        <Fact name={i18n.t('ups.shutdown')}>
          {threshold === null ? i18n.t('ups.shutdown.low') : i18n.t('ups.shutdown.below', { charge: formatPercent(threshold / 100, i18n.locale) })}
        </Fact>
      </Facts>
      {error && <Notice tone="no">{formatError(error, i18n)}</Notice>}
    </>
  );
}
