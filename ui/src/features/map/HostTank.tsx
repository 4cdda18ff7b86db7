// One host on the pool map: a tank whose water level shows allocated memory, with a status caption below it.

import { memo, useMemo } from 'react';

import type { PoolHost } from '../../api/generated/contract';
import { roundScore } from '../../domain/placementScore';
import { formatSizeChange, formatMib, formatPartOfTotal, formatScore } from '../../domain/format';
import { plannedDowntime, urgentProblems, describeHostConnection, listHostProblems } from '../../domain/health';
import { createHostNamer, splitNameSuffix, templateDisplayTitle } from '../../domain/displayNames';
import { NO_INSTANCES } from '../../domain/pool';
import { hypervisorOverheadMib, allocatedMemoryMib } from '../../domain/capacity';
import { describeRefusalBriefly, membersOnHost, describeMembers } from '../../domain/stacks';
import { placementFitOf, describeExclusion, describePlacementResult, formatVerdict, listDataNotes } from '../../domain/placement';
import { tickMarks, tankHeight, fillLevel, type MapScale } from '../../domain/mapLayout';
import { useI18n, type I18n } from '../../i18n/useI18n';
import { Icon } from '../../primitives/Icon';
import { TruncatedName } from '../../primitives/TruncatedName';
import { useNow } from '../../primitives/useNow';
import { useSession } from '../../session';
import { selectDraggedMemoryMib, selectNewSpec } from '../../session/dragStore';
import { useRestrictions } from '../../session/usePractice';
import { InstanceBlocks } from './InstanceBlocks';
import { useIncomingInstances } from './useIncomingInstances';
import { useStackPreview, type HostStackPreview } from './useStackPreview';
import { usePlannedChanges } from './usePlannedChanges';
import styles from './HostTank.module.css';

interface HostTankProps {
  id: string;
  scale: MapScale;
  /** Allocatable memory of the pool's largest host. Tank heights are relative to it. */
  maxAllocatableMib: number;
}

/** Re-renders only when this host, its instances or its placement result change. */
export const HostTank = memo(function HostTank({ id, scale, maxAllocatableMib }: HostTankProps) {
  const session = useSession();
  const i18n = useI18n();
  const host = session.pool((state) => state.pool.hosts.get(id));
  const instances = session.pool((state) => state.pool.instances.get(id) ?? NO_INSTANCES);
  const fit = session.drag((state) => {
    const result = state.resultsByHost.get(id);
    return state.excludedHosts.has(id) ? 'refused' : result && placementFitOf(result, state.preview?.best ?? null);
  });
  const stackPreview = useStackPreview(id);
  const isTargeted = session.drag((state) => state.target.kind === 'machine' && state.target.id === id);
  if (!host) return null;

  const allocatableMib = host.host?.memory_offered_mib ?? 0;
  const allocatedMib = allocatedMemoryMib(host, instances);
  const height = tankHeight(allocatableMib, maxAllocatableMib, scale);
  const level = fillLevel(allocatedMib, allocatableMib);
  const name = createHostNamer(i18n).title(host);
  return (
    <li
      className={styles.host}
      data-machine-id={id}
      data-machine-name={host.name}
      data-fit={fit ?? stackPreview.fit}
      data-targeted={isTargeted}
      data-link={host.link.state}
      data-draining={host.draining}
      data-scale={scale.name}
    >
      <div className={styles.tank} style={{ height }}>
        <div className={styles.inside}>
          <div className={styles.water} data-dry={level === 0} style={{ height: `${String(level * 100)}%` }}>
            <WaterSurface />
          </div>
          <PendingAllocation host={host} />
        </div>
        {scale.tickGutter > 0 && <MemoryTicks allocatableMib={allocatableMib} height={height} />}
        <TankButton host={host} name={name} allocatedMib={allocatedMib} instanceCount={instances.length} />
        <InstanceBlocks
          instances={instances}
          hostId={id}
          hostName={createHostNamer(i18n).within(host)}
          allocatableMib={allocatableMib}
          height={height}
          scale={scale}
        />
        {instances.length === 0 && <DropHint host={host} scale={scale} height={height} />}
      </div>
      <div className={styles.ground} aria-hidden="true" />
      <TankCaption host={host} name={name} allocatedMib={allocatedMib} scale={scale} />
    </li>
  );
});

/** Animated wave at the top of the water. */
function WaterSurface() {
  return (
    <svg className={styles.surface} viewBox="0 0 120 6" preserveAspectRatio="none" aria-hidden="true">
      <path className={styles.crest} d="M0 6V3c10 0 10-2 20-2s10 2 20 2 10-2 20-2 10 2 20 2 10-2 20-2 10 2 20 2v3Z" />
    </svg>
  );
}

/** Hatched area for the memory that the dragged instance and unconfirmed drops would allocate on this host. */
function PendingAllocation({ host }: { host: PoolHost }) {
  const session = useSession();
  const isSourceHost = useIsSourceHost(host.id);
  const draggedMib = session.drag((state) => {
    const result = state.resultsByHost.get(host.id);
    return result?.refusals.length === 0 && !isSourceHost ? selectDraggedMemoryMib(state) : 0;
  });
  const unconfirmedMib = session.drag((state) => state.landings.reduce((sum, drop) => sum + (drop.host === host.id ? drop.memoryMib : 0), 0));
  const extraMib = draggedMib + unconfirmedMib;
  if (extraMib === 0 || !host.host || !host.usage) return null;
  const allocatableMib = host.host.memory_offered_mib;
  return (
    <div
      className={styles.after}
      data-landing={unconfirmedMib > 0}
      style={{
        bottom: `${String(fillLevel(host.usage.memory_promised_mib, allocatableMib) * 100)}%`,
        height: `${String(fillLevel(extraMib, allocatableMib) * 100)}%`,
      }}
    />
  );
}

/** Whether the dragged instance is currently on this host. */
function useIsSourceHost(hostId: string): boolean {
  const session = useSession();
  return session.drag(({ lifted }) => lifted?.source !== undefined && session.pool.getState().pool.places.get(lifted.source.instance) === hostId);
}

/** Tick marks are hidden if they would be closer together than this. */
const MIN_TICK_SPACING_PX = 26;

function MemoryTicks({ allocatableMib, height }: { allocatableMib: number; height: number }) {
  const { locale } = useI18n();
  const ticks = useMemo(() => tickMarks(allocatableMib), [allocatableMib]);
  const firstTick = ticks[0];
  if (!firstTick || firstTick.level * height < MIN_TICK_SPACING_PX) return null;
  return (
    <div className={styles.marks} aria-hidden="true">
      {ticks.map((tick) => (
        <span key={tick.mib} style={{ bottom: `${String(tick.level * 100)}%` }}>
          {formatMib(tick.mib, locale)}
        </span>
      ))}
    </div>
  );
}

/** Button that fills the tank behind its blocks and opens the host's page. */
function TankButton({ host, name, allocatedMib, instanceCount }: { host: PoolHost; name: string; allocatedMib: number; instanceCount: number }) {
  const session = useSession();
  const i18n = useI18n();
  const { part, whole } = formatAllocation(host, allocatedMib, i18n.locale);
  const label = i18n.t('map.host', {
    name,
    part,
    whole,
    instances: instanceCount === 0 ? i18n.t('map.instances.none') : i18n.t('map.instances', { count: instanceCount }),
    link: i18n.t(`connection.${plannedDowntime(host) ?? host.link.state}`),
  });
  return (
    <button
      type="button"
      className={styles.hit}
      tabIndex={-1}
      data-map-stop="machine"
      aria-label={label}
      onClick={() => session.view.getState().navigate({ page: 'host', id: host.id })}
    />
  );
}

const DROP_HINT_MIN_HEIGHT_PX = 120;

/** Prompt in an empty tank to drag a template onto it. */
function DropHint({ host, scale, height }: { host: PoolHost; scale: MapScale; height: number }) {
  const session = useSession();
  const i18n = useI18n();
  const template = session.templates((state) => state.templates[0]);
  // During a drag or an unconfirmed drop, the hatched area and the caption replace the hint.
  const isDragging = session.drag((state) => state.lifted !== undefined || state.landings.length > 0);
  const isSimulating = session.simulation.store((state) => state.on);
  const { arriving } = usePlannedChanges(host.id);
  const incoming = useIncomingInstances(host.id);
  const isCreationForbidden = useRestrictions()('create_instance') !== undefined;
  // The ghost of an incoming instance occupies the space of the hint.
  if (arriving.length + incoming.length > 0 || isCreationForbidden) return null;
  if (!template || host.link.state !== 'connected' || host.draining || isDragging || isSimulating) return null;
  if (scale.name === 'snug' || scale.name === 'dense' || height < DROP_HINT_MIN_HEIGHT_PX) return null;
  return (
    <div className={styles.invitation} aria-hidden="true">
      <b>{i18n.t('map.here', { template: templateDisplayTitle(template, i18n) })}</b>
      {scale.name === 'hero' && <small>{i18n.t('map.here.more', { free: host.usage?.memory_free_mib ?? 0 })}</small>}
    </div>
  );
}

/** The host's name, memory and status. During a drag it shows the placement score and result. */
function TankCaption({ host, name, allocatedMib, scale }: { host: PoolHost; name: string; allocatedMib: number; scale: MapScale }) {
  const session = useSession();
  const i18n = useI18n();
  const result = session.drag((state) => state.resultsByHost.get(host.id));
  const bestHostId = session.drag((state) => state.preview?.best ?? null);
  const draggedMib = session.drag(selectDraggedMemoryMib);
  const newSpec = session.drag(selectNewSpec);
  const stackPreview = useStackPreview(host.id);
  const isSourceHost = useIsSourceHost(host.id);
  const exclusion = session.drag((state) => state.excludedHosts.get(host.id));
  const { memoryDeltaMib } = usePlannedChanges(host.id);
  const freeMib = (host.usage?.memory_free_mib ?? 0) - memoryDeltaMib;
  const extraMib = memoryDeltaMib + stackPreview.memoryMib + (result?.refusals.length === 0 && !isSourceHost ? draggedMib : 0);
  const addedMib = extraMib === 0 || (result && result.refusals.length > 0) ? undefined : extraMib;
  // When the total is shown, the figures must add up to it, so include the hypervisor overhead.
  const overheadMib = scale.name === 'hero' && result?.refusals.length === 0 ? hypervisorOverheadMib(host) : 0;
  const hasRivals = session.drag((state) => state.resultsByHost.size > 1);
  const score = hasRivals && result?.refusals.length === 0 ? roundScore(result.score) : undefined;
  const verdict = result && describePlacementResult(result, bestHostId, createHostNamer(i18n).within(host), Math.max(0, freeMib - draggedMib), host);
  const notes = result ? listDataNotes(result, host, newSpec, i18n) : [];
  // A narrow caption has two lines. The notes take the place of the remaining memory, which the figures above imply.
  const isBrief = notes.length > 0 && scale.name !== 'hero';
  const briefVerdict = { key: host.id === bestHostId ? 'placement_result.best.brief' : 'placement_result.fits.brief' } as const;
  const resultText = verdict && formatVerdict(isBrief ? briefVerdict : verdict, notes, i18n);

  return (
    <div className={styles.caption}>
      <div className={styles.score} data-shown={score !== undefined} aria-hidden="true">
        {score !== undefined && i18n.t('placement_result.score', { score: formatScore(score, i18n.locale) })}
        <span>
          <i style={{ transform: `scaleX(${String(score ?? 0)})` }} />
        </span>
      </div>
      {/* Hidden from keyboards and screen readers, for which the tank provides the same action. */}
      <button
        type="button"
        className={styles.name}
        tabIndex={-1}
        aria-hidden="true"
        onClick={() => session.view.getState().navigate({ page: 'host', id: host.id })}
      >
        <b data-tip={name}>
          <TruncatedName parts={splitNameSuffix(name)} />
        </b>
        <span>{describeAllocation(host, allocatedMib, addedMib, scale, i18n)}</span>
      </button>
      <p className={styles.words}>
        {result && isSourceHost ? (
          i18n.t('placement_result.home')
        ) : exclusion ? (
          i18n.format(describeExclusion(exclusion))
        ) : resultText ? (
          overheadMib > 0 ? (
            i18n.t('placement_result.overhead', { verdict: resultText, overhead: overheadMib })
          ) : (
            resultText
          )
        ) : stackPreview.fit ? (
          describeStackPlacement(stackPreview, host, i18n)
        ) : (
          <HostStatusLine host={host} />
        )}
      </p>
    </div>
  );
}

/** Describes which members of the dragged stack this host would get, or why it cannot run the stack. */
function describeStackPlacement({ preview, members }: HostStackPreview, host: PoolHost, i18n: I18n): string {
  if (members.length > 0) return i18n.t('stacks.gets', { names: describeMembers(members, i18n) });
  if (preview?.kind !== 'fits') return preview ? i18n.format(describeRefusalBriefly(preview.error)) : '';
  // A host in the cluster network may get no members, even if the stack is dropped on it.
  return i18n.t(membersOnHost(preview.plan, host.host?.id).length > 0 ? 'stacks.would_do' : 'stacks.gets_none');
}

/**
 * Status line of a host. A healthy host shows only its site; problems, maintenance mode and the ingress gateway role
 * are named.
 */
function HostStatusLine({ host }: { host: PoolHost }) {
  const i18n = useI18n();
  const now = useNow(1000, host.link.state === 'unreachable');
  if (host.link.state === 'connected') {
    const [firstProblem, ...otherProblems] = urgentProblems(listHostProblems(host, i18n.locale)).filter(({ isShared }) => isShared !== true);
    if (!firstProblem) {
      const usageLabel = host.host?.door
        ? i18n.t('ingress.title')
        : host.host?.witness
          ? i18n.t('host.state.witness')
          : host.draining
            ? i18n.t('map.draining')
            : undefined;
      const site = host.host?.pool?.site;
      if (!site) return usageLabel;
      const text = usageLabel === undefined ? site : `${usageLabel} · ${site}`;
      return (
        <span className={styles.site} data-tip={text}>
          {text}
        </span>
      );
    }
    return (
      <span className={styles.link}>
        <Icon name="warning" size={13} />
        {otherProblems.length === 0 ? i18n.format(firstProblem.title) : i18n.t('health.problems', { count: otherProblems.length + 1 })}
      </span>
    );
  }
  const powerState = plannedDowntime(host);
  const icon = powerState === 'asleep' ? 'moon' : powerState === 'restarts' || host.link.state === 'connecting' ? 'again' : 'warning';
  return (
    <span className={styles.link} data-calm={powerState !== undefined}>
      <Icon name={icon} size={13} />
      {i18n.format(describeHostConnection(host, now))}
    </span>
  );
}

function formatAllocation(host: PoolHost, allocatedMib: number, locale: string): { part: string; whole: string } {
  return formatPartOfTotal(allocatedMib, host.host?.memory_offered_mib ?? 0, locale);
}

/**
 * Formats the allocated memory and, given `addedMib`, its new value. A change includes the total only at the scale
 * that fits three numbers.
 */
function describeAllocation(host: PoolHost, allocatedMib: number, addedMib: number | undefined, scale: MapScale, i18n: I18n): string {
  if (!host.host) return i18n.t('map.never_seen');
  const allocation = formatAllocation(host, allocatedMib, i18n.locale);
  if (addedMib === undefined) return i18n.t('map.quantity', allocation);
  const change = formatSizeChange(allocatedMib, Math.max(0, allocatedMib + addedMib), i18n.locale);
  return scale.name === 'hero' ? i18n.t('map.quantity.after', { ...change, whole: allocation.whole }) : i18n.t('map.quantity.change', change);
}
