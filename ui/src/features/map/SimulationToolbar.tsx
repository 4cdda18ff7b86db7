import { distributionRows } from '../../domain/loadDistribution';
import { executeSimulationDisabledReason, feasibleMigrations } from '../../domain/simulation';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Icon } from '../../primitives/Icon';
import { tooltipProps } from '../../primitives/Tooltip';
import { useSession } from '../../session';
import styles from './SimulationToolbar.module.css';

/**
 * Shown above the map in simulation mode: pool metrics before and after the simulated migrations, and buttons to execute
 * or discard them.
 */
export function SimulationToolbar() {
  const session = useSession();
  const i18n = useI18n();
  const pool = session.pool((state) => state.pool);
  const count = session.simulation.store((state) => state.moves.length);
  const schedule = session.simulation.store((state) => state.schedule);
  const isSubmitting = session.simulation.store((state) => state.isSubmitting);
  const rows = distributionRows(pool, feasibleMigrations(schedule), i18n) ?? [];
  const blocker = count === 0 ? { key: 'simulation.how' as const } : executeSimulationDisabledReason(pool, schedule);
  return (
    <section className={styles.tried} aria-label={i18n.t('simulation.region')}>
      <button
        type="button"
        className={styles.count}
        {...tooltipProps(i18n.t('simulation.list'))}
        onClick={() => session.view.getState().navigate({ page: 'pool', panel: 'simulation' })}
      >
        <span role="status">{count === 0 ? i18n.t('simulation.title') : i18n.t('simulation.migrations', { count })}</span>
      </button>
      {/* Placed before the metrics, which appear and disappear, so that "Execute plan" never shifts under the pointer. */}
      <div className={styles.ends}>
        <Button
          small
          kind="primary"
          icon="play"
          disabledReason={isSubmitting ? i18n.t('simulation.submitting') : blocker && i18n.format(blocker)}
          onClick={() => void session.simulation.execute()}
        >
          {i18n.t('plan.apply')}
        </Button>
        <Button small onClick={session.simulation.discard}>
          {i18n.t(count === 0 ? 'simulation.end' : 'simulation.discard')}
        </Button>
      </div>
      <dl className={styles.figures}>
        {rows.map(({ name, before, after }) => (
          <div key={name} data-figure={name} data-tip={i18n.t(`simulation.figure.${name}`)}>
            <dt>{i18n.t(`simulation.short.${name}`)}</dt>
            <dd>
              {before}
              {after !== before && (
                <>
                  <Icon name="arrow" size={12} />
                  <b>{after}</b>
                </>
              )}
            </dd>
          </div>
        ))}
      </dl>
    </section>
  );
}
