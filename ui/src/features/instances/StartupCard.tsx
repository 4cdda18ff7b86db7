import type { Instance } from '../../api/generated/contract';
import { formatDuration, formatPercent } from '../../domain/format';
import { BOOT_STEPS, bootStepStates, phaseOf, diagnoseSlowBoot } from '../../domain/lifecycle';
import { useI18n } from '../../i18n/useI18n';
import { Icon } from '../../primitives/Icon';
import { Card } from '../../primitives/Page';
import { useNow } from '../../primitives/useNow';
import styles from './StartupCard.module.css';

/** Shows the startup steps from creation to ready, and the elapsed time, until the instance is ready. */
export function StartupCard({ instance }: { instance: Instance }) {
  const i18n = useI18n();
  const stepStates = bootStepStates(instance);
  const isInProgress = stepStates?.includes('now') ?? false;
  const now = useNow(500, isInProgress);
  if (!stepStates || phaseOf(instance) === 'ready') return null;
  const startTime = Date.parse(instance.started_at ?? instance.created_at);
  const slowBootReason = isInProgress && !instance.failure && phaseOf(instance) === 'booting' ? diagnoseSlowBoot(instance, now - startTime) : undefined;
  return (
    <Card title={i18n.t('startup.title')} padded>
      <ol className={styles.steps}>
        {BOOT_STEPS.map((step, index) => {
          const state = stepStates[index] ?? 'ahead';
          return (
            <li key={step} data-state={state} aria-current={state === 'now' ? 'step' : undefined}>
              <span className={styles.dot}>
                {state === 'done' && <Icon name="check" size={12} />}
                {state === 'failed' && <Icon name="close" size={12} />}
              </span>
              {i18n.t(`startup.${step}`)}
              <span className="visually-hidden">{i18n.t(`startup.${state}`)}</span>
            </li>
          );
        })}
      </ol>
      {/* An existing instance has no start time until it is powered on, and its creation time may be long ago. */}
      {isInProgress && (instance.started_at !== null || instance.state === 'creating') && (
        <p className={styles.time}>
          {instance.copied_percent !== null && `${i18n.t('instance.copying', { share: formatPercent(instance.copied_percent / 100, i18n.locale) })} · `}
          {i18n.t('instance.elapsed', { duration: formatDuration(now - startTime, i18n.locale) })}
        </p>
      )}
      {slowBootReason !== undefined && (
        <p className={styles.time}>
          {i18n.join(i18n.t(`startup.${slowBootReason}`), i18n.t('startup.waits'), instance.has_screen ? i18n.t('startup.screen') : undefined)}
        </p>
      )}
    </Card>
  );
}
