import { useMemo, useState } from 'react';

import { ProblemManualLink } from '../../components/ManualLink';
import { RemedyButton } from '../../components/RemedyButton';
import { featureOfRemedy, type AttentionItem } from '../../domain/attention';
import { listNotices } from '../../domain/notices';
import { listUnreplicatedInstances } from '../../domain/pool';
import { POOL_PAGE_REPORT_INTERVAL_MS } from '../../domain/recoveryReport';
import { useI18n } from '../../i18n/useI18n';
import { Badge } from '../../primitives/Badge';
import { Button } from '../../primitives/Button';
import type { IconName } from '../../primitives/Icon';
import { Card, Item, Items } from '../../primitives/Page';
import { Progress } from '../../primitives/Progress';
import { useSession } from '../../session';
import { ATTENTION_CARD_ID } from '../../session/layout';
import { useRecoveryReport } from '../../session/useRecoveryReport';
import styles from './Attention.module.css';
import { IncidentProgress } from './IncidentProgress';
import { useAlerts } from './useAlerts';

/** A power cut can raise hundreds of alerts. The rest appear on request. */
const INITIAL_ITEM_COUNT = 8;
/** The rest of an incident's instances are listed with its timeline. */
const INCIDENT_INSTANCE_COUNT = 4;

const ICONS: Readonly<Record<AttentionItem['tone'], IconName>> = { no: 'error', warn: 'warning', plain: 'info', ok: 'check' };

/** Lists the pool's alerts, and then advice, each with its remedies. */
export function AttentionCard() {
  const i18n = useI18n();
  const session = useSession();
  const isCurrent = session.pool(({ read, live }) => read && live);
  const { alerts, observation } = useAlerts();
  // The advice must not outlast its remedy until the next poll.
  const revision = JSON.stringify([listUnreplicatedInstances(observation.pool).length, [...observation.backups.values()].map(({ obstacles }) => obstacles)]);
  const recoveries = useRecoveryReport(observation.pool.places.size > 0, POOL_PAGE_REPORT_INTERVAL_MS, revision);
  const notices = useMemo(() => listNotices({ ...observation, recoveries }, alerts.length > 0, i18n), [observation, recoveries, alerts, i18n]);
  const [showsAll, setShowsAll] = useState(false);
  const items = [...alerts, ...notices].map((item) => ({ ...item, remedies: item.remedies.filter((remedy) => session.supports(featureOfRemedy(remedy))) }));
  const shown = showsAll ? items : items.slice(0, INITIAL_ITEM_COUNT);
  if (observation.pool.order.length === 0) return null;
  return (
    <Card id={ATTENTION_CARD_ID} title={i18n.t('problem.title')} actions={alerts.length > 0 && <Badge>{alerts.length}</Badge>}>
      <Items>
        {!isCurrent && <Item icon="warning" tone="warn" title={i18n.t('attention.stale')} />}
        {isCurrent && alerts.length === 0 && <Item icon="check" tone="ok" title={i18n.t('attention.none')} />}
        {shown.map(({ id, kind, tone, title, detail, lines, incident, progress, remedies }) => (
          <Item
            key={id}
            icon={ICONS[tone]}
            tone={tone}
            title={title}
            trailing={kind && <ProblemManualLink kind={kind} title={title} />}
            actions={remedies.length > 0 ? remedies.map((remedy) => <RemedyButton key={remedy.kind} remedy={remedy} />) : undefined}
          >
            {incident ? <IncidentProgress incident={incident} instancesMax={INCIDENT_INSTANCE_COUNT} /> : detail}
            {lines?.map((line) => (
              <p key={line} className={styles.line}>
                {line}
              </p>
            ))}
            {progress && <Progress {...progress} />}
          </Item>
        ))}
      </Items>
      {shown.length < items.length && (
        <div className={styles.more}>
          <Button small kind="quiet" onClick={() => setShowsAll(true)}>
            {i18n.t('attention.more', { count: items.length - shown.length })}
          </Button>
        </div>
      )}
    </Card>
  );
}
