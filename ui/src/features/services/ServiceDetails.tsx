import type { ReactNode } from 'react';

import type { ServiceState } from '../../api/generated/contract';
import { IfSupported } from '../../components/IfSupported';
import { formatDuration, formatRate, formatTime } from '../../domain/format';
import { canScaleToZero } from '../../domain/serviceMembers';
import {
  describeScalingEvent,
  idleTimeoutSeconds,
  isAutoscaled,
  isScaledToZero,
  recentScalingEvents,
  serviceLoad,
  type ReportedService,
} from '../../domain/services';
import { useI18n, type I18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { MenuButton, type MenuAction } from '../../primitives/MenuButton';
import { Card } from '../../primitives/Page';
import { Actions, Fact, Facts } from '../../primitives/Panel';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';
import { toggleServiceAccess } from '../../session/serviceAccess';
import { useRestrictions } from '../../session/usePractice';
import { MemberCountSlider } from './MemberCountSlider';
import {
  CloudBurstingSummary,
  MemberCountButtons,
  MemberList,
  ServiceEndpoints,
  ServiceWarnings,
  updateScaling,
  useCloudBurstingAction,
} from './ServiceCardParts';
import { countMembers } from './serviceRows';
import styles from './Services.module.css';

/** A standalone service: its members on one side, its load balancer and scaling on the other. */
export function ServiceDetails({ reported, ingress }: { reported: ReportedService; ingress: ReactNode }) {
  const i18n = useI18n();
  const pool = useSession().pool((state) => state.pool);
  const { service } = reported;
  const { id, name, port, members, scale, keeps_data: isStateful = false } = service;
  const load = serviceLoad(pool, id);
  const events = recentScalingEvents(pool, id);
  return (
    <Card title={name} hint={describeMembers(service, i18n)} actions={<ServiceActions reported={reported} />}>
      <div className={styles.details}>
        <div>
          {/* The controls come first, so that they do not shift under the pointer as members appear. */}
          {!isAutoscaled(scale) && (
            <div className={styles.resize}>
              {!isStateful && <MemberCountSlider reported={reported} />}
              <Actions>
                <MemberCountButtons reported={reported} />
              </Actions>
            </div>
          )}
          {members.length > 0 && <MemberList reported={reported} />}
          <ServiceWarnings reported={reported} />
        </div>
        <Facts>
          {port !== undefined && (
            <Fact name={i18n.t('services.balancing')}>
              <ServiceEndpoints reported={reported} ingress={ingress} />
            </Fact>
          )}
          <Fact name={i18n.t('services.scaling')}>
            {describeScaling(service, i18n).map((line) => (
              <p key={line}>{line}</p>
            ))}
            <CloudBurstingSummary reported={reported} />
          </Fact>
          {load && load.perSecond > 0 && (
            <Fact name={i18n.t('services.traffic')}>
              {i18n.t(load.responseMs === undefined ? 'services.load' : 'services.load.timed', {
                rate: formatRate(load.perSecond, i18n.locale),
                ms: formatRate(Math.round(load.responseMs ?? 0), i18n.locale),
              })}
            </Fact>
          )}
          {events.length > 0 && (
            <Fact name={i18n.t('services.events')}>
              {events.map((event) => (
                <p key={event.at}>{describeScalingEvent(formatTime(new Date(event.at), i18n.locale), event, i18n)}</p>
              ))}
            </Fact>
          )}
        </Facts>
      </div>
    </Card>
  );
}

function describeMembers(service: ServiceState, i18n: I18n): string {
  if (isScaledToZero(service)) return i18n.t('services.scaled_to_zero');
  if (service.members.length === 0) return i18n.t(service.problem ? 'services.none' : 'services.starting');
  return i18n.t('services.healthy', countMembers([service]));
}

/** One line for each rule that determines the member count. */
function describeScaling({ scale, hours = [] }: ServiceState, i18n: I18n): readonly string[] {
  const { members_min: min, members_max: max, requests_per_s: requests } = scale;
  return [
    isAutoscaled(scale)
      ? i18n.t(`services.scales${min === 0 ? '.from_none' : ''}${requests === undefined ? '' : '.requests'}`, { min, max, each: requests ?? 0 })
      : i18n.t('services.scale.by.count'),
    ...(min === 0 ? [i18n.t('services.scale_to_zero.now', { time: formatDuration(idleTimeoutSeconds(scale) * 1000, i18n.locale) })] : []),
    ...hours.map(({ days, from, until, members_min: count }) =>
      i18n.t(days.length === 5 ? 'services.schedule.workdays' : 'services.schedule.daily', { from, until, count }),
    ),
  ];
}

function ServiceActions({ reported }: { reported: ReportedService }) {
  const session = useSession();
  const i18n = useI18n();
  const { service, host } = reported;
  const { id, port, members, scale } = service;
  const restrictionOn = useRestrictions();
  const { openDialog } = session.view.getState();
  const statefulReason = service.keeps_data ? i18n.t('services.stateless_only') : undefined;
  const portlessReason = port === undefined ? i18n.t('services.no_port') : undefined;
  const scalesToZero = scale.members_min === 0;
  const minWithoutScaleToZero = isAutoscaled(scale) ? Math.min(2, scale.members_max) : scale.members_max;
  const loadBalancerActions: readonly MenuAction[] = [
    { label: i18n.t('services.schedule'), disabledReason: statefulReason, run: () => openDialog({ kind: 'scheduled_scaling', id }) },
    {
      label: i18n.t(scalesToZero ? 'services.scale_to_zero.disable' : 'services.scale_to_zero.enable'),
      disabledReason: canScaleToZero(service) ? undefined : (portlessReason ?? i18n.t('services.stateless_only')),
      run: () => updateScaling(session, reported, { members_min: scalesToZero ? minWithoutScaleToZero : 0 }),
    },
    useCloudBurstingAction(service),
    { label: i18n.t('services.check.open'), separated: true, run: () => openDialog({ kind: 'health_check', id }) },
    { label: i18n.t('services.certificate'), disabledReason: portlessReason, run: () => openDialog({ kind: 'certificate', id }) },
    {
      label: i18n.t(service.public === true ? 'services.public.disable' : 'services.public.enable'),
      disabledReason: portlessReason,
      run: () => toggleServiceAccess(session, reported),
    },
    {
      label: i18n.t('services.rollback'),
      disabledReason: statefulReason ?? (service.has_before ? undefined : i18n.t('services.rollback.none')),
      run: () =>
        void session.platform.call('service_roll_back', { machine: host.id, service: id }).catch((thrown: unknown) => showCommandError(session.toasts, thrown)),
    },
  ];
  const moreActions: readonly MenuAction[] = [
    ...(session.supports('load_balancers') ? loadBalancerActions : []),
    {
      label: i18n.t('services.delete'),
      disabledReason: restrictionOn('delete_service'),
      isDanger: true,
      separated: true,
      run: () => openDialog({ kind: 'delete_service', id }),
    },
  ];
  return (
    <>
      <Button disabledReason={statefulReason ?? restrictionOn('set_service')} onClick={() => openDialog({ kind: 'scale_service', id })}>
        {i18n.t('services.scale.open')}
      </Button>
      <IfSupported feature="load_balancers">
        <Button
          disabledReason={statefulReason ?? (members.length === 0 ? i18n.t('services.none') : undefined)}
          onClick={() => openDialog({ kind: 'rolling_update', id })}
        >
          {i18n.t('services.roll')}
        </Button>
      </IfSupported>
      <MenuButton label={i18n.t('services.actions')} actions={moreActions} />
    </>
  );
}
