import type { AffectedInstance, Incident } from '../../api/generated/contract';
import { describeAffected, describeCountdown, describeFailureTime, describeStep, isDown, isFailingOver } from '../../domain/incidents';
import { useI18n } from '../../i18n/useI18n';
import { Status, type Tone } from '../../primitives/Page';
import styles from './Attention.module.css';

function toneOf(instance: AffectedInstance): Tone {
  if (isDown(instance)) return 'no';
  if (isFailingOver(instance)) return 'accent';
  return instance.state === 'failed_over' || instance.state === 'resumed' ? 'ok' : 'plain';
}

/** When the host failed, the countdown, each instance's progress, and what is left to do. */
export function IncidentProgress({ incident, instancesMax = Infinity }: { incident: Incident; instancesMax?: number }) {
  const i18n = useI18n();
  const countdown = describeCountdown(incident, i18n);
  const instances = [...incident.instances].sort((a, b) => Number(isDown(b)) - Number(isDown(a)));
  return (
    <div className={styles.incident}>
      <p>
        {describeFailureTime(incident, i18n)} {countdown !== undefined && <strong role="timer">{countdown}</strong>}
      </p>
      {instances.length > 0 && (
        <ul aria-label={i18n.t('nav.instances')}>
          {instances.slice(0, instancesMax).map((instance) => (
            <li key={instance.id}>
              <Status tone={toneOf(instance)}>{describeAffected(instance, i18n)}</Status>
            </li>
          ))}
          {instances.length > instancesMax && <li>{i18n.t('incident.more', { number: instances.length - instancesMax })}</li>}
        </ul>
      )}
      {incident.remaining.length > 0 && (
        <div>
          <strong>{i18n.t('incident.remaining')}</strong>
          <ol aria-label={i18n.t('incident.remaining')}>
            {incident.remaining.map((step) => (
              <li key={step.kind}>{describeStep(step, i18n)}</li>
            ))}
          </ol>
        </div>
      )}
    </div>
  );
}
