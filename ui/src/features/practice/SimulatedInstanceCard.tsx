import type { LoadPattern } from '../../api/generated/practice';
import { formatClock } from '../../domain/simulatedTime';
import { useI18n, type I18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card } from '../../primitives/Page';
import { Fact, Facts } from '../../primitives/Panel';
import { useSession } from '../../session';
import { usePractice, useRestrictions } from '../../session/usePractice';
import { formatSeconds, formatShare, formatThreads } from './figures';

/** A simulated instance's true state, its load, and what failures have cost it. */
export function SimulatedInstanceCard({ id }: { id: string }) {
  const i18n = useI18n();
  const { openDialog } = useSession().view.getState();
  const restrictionOn = useRestrictions();
  const instance = usePractice().store(({ snapshot }) => snapshot.instances.find((candidate) => candidate.id === id));
  if (!instance) return null;
  const actions = (
    <>
      <Button small disabledReason={restrictionOn('set_load')} onClick={() => openDialog({ kind: 'practice_load', id })}>
        {i18n.t('practice.load.open')}
      </Button>
      <Button small disabledReason={restrictionOn('resize_instance')} onClick={() => openDialog({ kind: 'practice_resize', id })}>
        {i18n.t('practice.resize.open')}
      </Button>
    </>
  );
  return (
    <Card padded title={i18n.t('practice.card')} actions={actions}>
      <Facts>
        <Fact name={i18n.t('instance.state')}>{i18n.t(`practice.instance.${instance.state}`)}</Fact>
        <Fact name={i18n.t('practice.load')}>{describeLoad(instance.template.load, i18n)}</Fact>
        <Fact name={i18n.t('instance.cpu')}>
          {i18n.t('practice.instance.threads', { used: formatThreads(instance.used_threads, i18n), demanded: formatThreads(instance.demanded_threads, i18n) })}
        </Fact>
        <Fact name={i18n.t('practice.instance.downtime')}>{formatSeconds(instance.downtime_s, i18n)}</Fact>
        <Fact name={i18n.t('practice.instance.lost_writes')}>{formatSeconds(instance.lost_writes_s, i18n)}</Fact>
      </Facts>
    </Card>
  );
}

function describeLoad(load: LoadPattern, i18n: I18n): string {
  if (load.kind === 'constant') return i18n.t('practice.load.constant.is', { share: formatShare(load.percent, i18n) });
  const range = { low: formatShare(load.low_percent, i18n), high: formatShare(load.high_percent, i18n) };
  return load.kind === 'daily'
    ? i18n.t('practice.load.daily.is', { ...range, time: formatClock(load.peak_hour * 3600) })
    : i18n.t('practice.load.bursts.is', range);
}
