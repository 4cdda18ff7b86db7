// The state of high availability (HA): its badge, the key figures, and whatever keeps it from working.

import type { PoolHost } from '../../api/generated/contract';
import { IfSupported } from '../../components/IfSupported';
import { unaddedPeerNames } from '../../domain/clusterNetwork';
import { createHostNamer } from '../../domain/displayNames';
import { formatDuration, formatList } from '../../domain/format';
import { checkHaAvailability, countKnownVoters, HA_MIN_HOSTS, summarizeHa, type HaSummary } from '../../domain/highAvailability';
import { describeReplicationInterval } from '../../domain/migration';
import { describeFailoverCapacity } from '../../domain/plans';
import type { Pool } from '../../domain/pool';
import type { ReplicationEntry } from '../../domain/replicas';
import { syncStateOf } from '../../domain/synchronousReplication';
import { useI18n, type I18n } from '../../i18n/useI18n';
import { Badge } from '../../primitives/Badge';
import { Meter, Status, Tile, Tiles } from '../../primitives/Page';
import { Notice } from '../../primitives/Panel';
import { useNow } from '../../primitives/useNow';
import { useSession } from '../../session';
import { useNameLookup } from '../../session/useNameLookup';
import styles from './Ha.module.css';

const STATE_TONES = { ready: 'ok', preparing: 'accent', cut_off: 'no', unknown: 'plain', disabled: 'plain' } as const;

export function HaBadge({ pool }: { pool: Pool }) {
  const i18n = useI18n();
  const state = summarizeHa(pool)?.state ?? 'disabled';
  return <Badge tone={STATE_TONES[state]}>{i18n.t(`ha.state.${state}`)}</Badge>;
}

/** Says what HA does in its current state, and how to repair it if it is impaired. */
export function HaNotices({ pool }: { pool: Pool }) {
  const i18n = useI18n();
  const ha = summarizeHa(pool);
  if (!ha) return <p className={styles.lead}>{i18n.t(checkHaAvailability(pool) === 'begin' ? 'ha.off' : 'ha.few')}</p>;
  const { state, voters, missingVoters, withoutQuorum, error, toleratesFailure } = ha;
  const hasTooFewVoters = voters.length > 0 && countKnownVoters(ha) < HA_MIN_HOSTS;
  const isAtRisk = state === 'ready' && !hasTooFewVoters && !toleratesFailure;
  return (
    <>
      {state !== 'cut_off' && !hasTooFewVoters && !isAtRisk && <p className={styles.lead}>{i18n.t(`ha.${state}`)}</p>}
      {state === 'ready' && hasTooFewVoters && <Notice tone="warn">{i18n.t('ha.two', { count: countKnownVoters(ha) })}</Notice>}
      {isAtRisk && <Notice tone="warn">{i18n.t('ha.quorum_at_risk')}</Notice>}
      {missingVoters.length > 0 && (
        <Notice tone="no">
          <b>{i18n.t('ha.lost', { hosts: formatHosts(missingVoters, i18n) })}</b>
          <ol className={styles.points}>
            <li>{i18n.t('ha.lost.back')}</li>
            <IfSupported feature="host_agents">
              <li>{i18n.t('ha.lost.gone')}</li>
            </IfSupported>
          </ol>
        </Notice>
      )}
      {withoutQuorum.length > 0 && missingVoters.length === 0 && (
        <Notice tone="warn">{i18n.t('ha.cut_off', { hosts: formatHosts(withoutQuorum, i18n) })}</Notice>
      )}
      {/* A cluster store that has not started yet is no fault. */}
      {error !== undefined && state === 'preparing' && <p className={styles.lead}>{i18n.t('ha.preparing.reason', { reason: error })}</p>}
      {error !== undefined && state !== 'preparing' && withoutQuorum.length === 0 && <Notice tone="warn">{error}</Notice>}
    </>
  );
}

interface HaTilesProps {
  pool: Pool;
  entries: readonly ReplicationEntry[];
  missedFailovers: ReadonlySet<string>;
  lossless: ReadonlySet<string>;
}

/** Quorum, failover capacity, the share of protected instances and the oldest replica. */
export function HaTiles({ pool, entries, missedFailovers, lossless }: HaTilesProps) {
  const i18n = useI18n();
  const ha = summarizeHa(pool);
  const protectedCount = ha?.protectedInstances.filter(({ id }) => !missedFailovers.has(id)).length ?? 0;
  return (
    <Tiles>
      <QuorumTile ha={ha} />
      <CapacityTile pool={pool} ha={ha} />
      <Tile
        label={i18n.t('ha.tile.protected')}
        detail={<Meter label={i18n.t('ha.tile.protected')} fraction={protectedCount / entries.length} warnsWhenFull={false} />}
      >
        {protectedCount} <small>{i18n.t('ha.tile.protected.of', { count: entries.length })}</small>
      </Tile>
      <OldestReplicaTile entries={entries} lossless={lossless} />
    </Tiles>
  );
}

function QuorumTile({ ha }: { ha: HaSummary | undefined }) {
  const i18n = useI18n();
  if (!ha) {
    return (
      <Tile label={i18n.t('ha.tile.quorum')} detail={i18n.t('ha.tile.quorum.off')}>
        {i18n.t('ha.tile.none')}
      </Tile>
    );
  }
  const connected = ha.voters.filter(({ link }) => link.state === 'connected').length + Number(ha.witness === 'voting');
  const hosts = formatHosts(ha.voters, i18n);
  return (
    <Tile label={i18n.t('ha.tile.quorum')} detail={ha.witness ? i18n.t('witness.with_hosts', { hosts }) : hosts}>
      <Status tone={ha.state === 'ready' && !ha.toleratesFailure ? 'warn' : STATE_TONES[ha.state]}>
        {ha.state === 'preparing' ? i18n.t('ha.state.preparing') : i18n.t('ha.tile.quorum.voters', { connected, count: ha.voterCount })}
      </Status>
    </Tile>
  );
}

function CapacityTile({ pool, ha }: { pool: Pool; ha: HaSummary | undefined }) {
  const i18n = useI18n();
  const nameOf = useNameLookup();
  const recovery = useSession().recovery((state) => state.report?.recovery);
  const label = i18n.t('ha.tile.capacity');

  // Room on the other hosts is of no use without the quorum to start anything there.
  if (ha && !ha.toleratesFailure) {
    return (
      <Tile label={label} detail={i18n.t('ha.tile.capacity.no_quorum')}>
        <Status tone="warn">{i18n.t('ha.tile.none')}</Status>
      </Tile>
    );
  }

  // The check is meaningless if some of the pool's hosts have not been added to the app.
  if (!recovery || recovery.verdict === 'not_judged' || unaddedPeerNames([...pool.hosts.values()]).length > 0)
    return <Tile label={label}>{i18n.t('ha.tile.capacity.unknown')}</Tile>;
  const isEnough = recovery.verdict === 'recoverable';
  return (
    <Tile label={label} detail={isEnough ? i18n.t('ha.tile.capacity.enough.line') : i18n.format(describeFailoverCapacity(recovery, nameOf))}>
      <Status tone={isEnough ? 'ok' : 'warn'}>{i18n.t(isEnough ? 'ha.tile.capacity.enough' : 'ha.tile.capacity.short')}</Status>
    </Tile>
  );
}

function OldestReplicaTile({ entries, lossless }: Pick<HaTilesProps, 'entries' | 'lossless'>) {
  const i18n = useI18n();
  const now = useNow(10_000);
  const label = i18n.t('ha.tile.oldest');
  const lagging = entries.filter(({ instance }) => syncStateOf(instance) !== 'in_sync' && !lossless.has(instance.id));
  const replicas = lagging.flatMap(({ instance, replica }) =>
    replica && instance.copy ? [{ instance, minutes: instance.copy.every_minutes, takenAt: Date.parse(replica.taken_at) }] : [],
  );
  const [oldest] = replicas.sort((a, b) => a.takenAt - b.takenAt);
  if (!oldest) return <Tile label={label}>{i18n.t(lagging.length < entries.length ? 'sync.state.in_sync' : 'ha.tile.none')}</Tile>;
  const syncState = syncStateOf(oldest.instance);
  return (
    <Tile
      label={label}
      detail={`${oldest.instance.spec.name} · ${syncState ? i18n.t(`sync.state.${syncState}`) : describeReplicationInterval(oldest.minutes, i18n)}`}
    >
      {formatDuration(now - oldest.takenAt, i18n.locale)}
    </Tile>
  );
}

function formatHosts(hosts: readonly PoolHost[], i18n: I18n): string {
  const namer = createHostNamer(i18n);
  return formatList(
    hosts.map((host) => namer.within(host)),
    i18n.locale,
  );
}
