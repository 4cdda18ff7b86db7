// An instance's firewall: whether its rules are in effect, the rules of its group, and its own.

import type { ApiError, FirewallStatus, Instance, PoolHost } from '../../api/generated/contract';
import { formatError, toSentence } from '../../domain/errors';
import { enforcementObstacle, NO_FIREWALL } from '../../domain/firewall';
import { listNics } from '../../domain/hardware';
import { useI18n } from '../../i18n/useI18n';
import { Card, Status } from '../../primitives/Page';
import { Disclosure, Notice } from '../../primitives/Panel';
import { useDomain } from '../../session/useDomain';
import { useQuery } from '../../session/useQuery';
import { useReloadAfterDialog } from '../../session/useReloadAfterDialog';
import styles from './Firewall.module.css';
import { RulesCard } from './RulesCard';

const REFRESH_INTERVAL_MS = 3_000;
const STATE_TONES = { inactive: 'plain', stopped: 'plain', enforced: 'ok', not_enforced: 'no', unknown: 'warn' } as const;

export function FirewallTab({ host, instance }: { host: PoolHost; instance: Instance }) {
  const i18n = useI18n();
  const { id, spec } = instance;
  const group = spec.placement?.group ?? undefined;
  const isConnected = host.link.state === 'connected';
  const own = useQuery('get_firewall', isConnected ? { host: host.id, id } : undefined, REFRESH_INTERVAL_MS);
  // The other hosts know the group's rules even if this one does not.
  const groups = useQuery('group_firewalls_list', isConnected || group === undefined ? undefined : {}, REFRESH_INTERVAL_MS);
  const { reload } = isConnected ? own : groups;
  useReloadAfterDialog(reload);
  const status = own.data;
  const firewall = status?.firewall ?? spec.firewall ?? NO_FIREWALL;
  const groupFirewall = (status ? status.group : groups.data?.find((candidate) => candidate.group === group))?.firewall ?? NO_FIREWALL;
  const isPublished = useDomain()?.data?.names.some(({ target }) => target.kind === 'instance' && target.id === id);
  const obstacle = enforcementObstacle(host);
  const obstacleText = obstacle && i18n.format(obstacle);
  const hostReason = isConnected ? undefined : i18n.t('blocked.link');
  const disabledReason = hostReason ?? (spec.placement?.service === undefined ? undefined : i18n.t('firewall.member'));
  return (
    <>
      <Card title={i18n.t('firewall.tab')} padded>
        <div className={styles.summary}>
          {isConnected && <Enforcement status={status} error={own.error} />}
          {obstacleText !== undefined && <Notice tone="warn">{obstacleText}</Notice>}
          <p>{i18n.t('firewall.line')}</p>
          {isPublished && <p>{i18n.t('firewall.published')}</p>}
          {listNics(spec).some(({ settings }) => settings.isolated_network !== undefined) && <Notice tone="warn">{i18n.t('firewall.isolated')}</Notice>}
        </div>
      </Card>
      {group !== undefined && (status ?? groups.data) && (
        <RulesCard
          title={i18n.t('firewall.rules.group', { name: group })}
          hint={i18n.t('firewall.rules.group.hint')}
          subject={{ kind: 'group', name: group }}
          firewall={groupFirewall}
          hidesPolicies
          hits={status?.hits && { rules: status.hits.group_rules }}
          onSaved={reload}
        />
      )}
      <RulesCard
        title={i18n.t('firewall.rules.instance', { name: spec.name })}
        hint={i18n.t('firewall.rules.instance.hint')}
        subject={{ kind: 'instance', id, name: spec.name }}
        firewall={firewall}
        inherited={groupFirewall}
        hits={status?.hits}
        disabledReason={disabledReason}
        addDisabledReason={disabledReason ?? obstacleText}
        onSaved={reload}
      />
    </>
  );
}

function Enforcement({ status, error }: { status: FirewallStatus | undefined; error: ApiError | undefined }) {
  const i18n = useI18n();
  if (error) return <Notice tone="no">{i18n.join(i18n.t('firewall.load_failed'), formatError(error, i18n))}</Notice>;
  if (!status) return <Status tone="plain">{i18n.t('firewall.loading')}</Status>;
  const { state, problem } = status;
  return (
    <>
      <Status tone={STATE_TONES[state]}>{i18n.t(`firewall.state.${state}`)}</Status>
      {/* The agent's message is in English only. */}
      {problem !== undefined && (
        <Notice tone="no">{i18n.locale.startsWith('en') ? toSentence(problem) : <Disclosure title={i18n.t('details.technical')}>{problem}</Disclosure>}</Notice>
      )}
    </>
  );
}
