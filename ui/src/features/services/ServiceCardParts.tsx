// Components and actions shared by the details of services and stacks.

import type { ReactNode } from 'react';

import type { ServiceMember, ServiceScale, ServiceState } from '../../api/generated/contract';
import { Link } from '../../components/Link';
import { activeVirtualIp, loadBalancerAddress } from '../../domain/virtualIp';
import { formatList } from '../../domain/format';
import { describeErrorCause, lacksPrimary, type MemberStatus, memberStatusOf, describeServiceProblem } from '../../domain/serviceMembers';
import { findHostByAgentId } from '../../domain/migration';
import { hostLanAddress, createHostNamer, formatNameList } from '../../domain/displayNames';
import { formatAmount, canBurst, monthlyCost } from '../../domain/cloudBursting';
import {
  memberRequestsPerMinute,
  isScaledToZero,
  hostsServing,
  configuredMemberCount,
  SERVICE_MEMBER_LIMITS,
  type ReportedService,
  listSites,
} from '../../domain/services';
import { roleLogin, shortMemberName } from '../../domain/stacks';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { CopyableCode } from '../../primitives/CopyableCode';
import type { MenuAction } from '../../primitives/MenuButton';
import { Actions, Notice } from '../../primitives/Panel';
import { useNow } from '../../primitives/useNow';
import { useSession, type Session } from '../../session';
import { showCommandError } from '../../session/instances';
import styles from './Services.module.css';

/** Updates some of a service's scaling settings. */
export function updateScaling({ platform, toasts }: Session, { service, host }: ReportedService, changes: Partial<ServiceScale>): void {
  platform
    .call('service_scale', { machine: host.id, service: service.id, scale: { ...service.scale, ...changes } })
    .catch((thrown: unknown) => showCommandError(toasts, thrown));
}

/** Sets the member count of a fixed-size service, preserving scale to zero. */
export function setMemberCount(session: Session, reported: ReportedService, count: number): void {
  updateScaling(session, reported, { members_min: reported.service.scale.members_min === 0 ? 0 : count, members_max: count });
}

/** Lists a service's members with their hosts and status. */
export function MemberList({ reported: { service } }: { reported: ReportedService }) {
  const session = useSession();
  const i18n = useI18n();
  const pool = session.pool((state) => state.pool);
  const now = useNow(
    1000,
    service.members.some(({ answers }) => !answers),
  );
  const describeStatus = (member: ServiceMember, status: MemberStatus) => {
    if (status === 'silent') return i18n.t('services.member.unhealthy');
    const requestsPerMinute = status === 'answers' && !service.role ? memberRequestsPerMinute(pool, service.id, member.instance) : undefined;
    return requestsPerMinute === undefined ? i18n.t(`stacks.member.${status}`) : i18n.t('services.member.load', { count: requestsPerMinute });
  };
  return (
    <ul className={styles.members}>
      {service.members.map((member) => {
        const memberHost = findHostByAgentId(pool, member.machine);
        const status = memberStatusOf(pool, member, now);
        return (
          <li key={member.instance} data-fit={status}>
            <Link kind="name" to={{ page: 'instance', id: member.instance }}>
              {service.role ? shortMemberName(service.role.stack, member.name) : member.name}
            </Link>
            <span>{memberHost && createHostNamer(i18n).within(memberHost)}</span>
            <span>{describeStatus(member, status)}</span>
          </li>
        );
      })}
    </ul>
  );
}

/**
 * Shows a service's addresses, followed by `ingress` for its Internet addresses. Renders nothing if the service has
 * no port.
 */
export function ServiceEndpoints({ reported: { service }, ingress }: { reported: ReportedService; ingress: ReactNode }) {
  const session = useSession();
  const i18n = useI18n();
  const pool = session.pool((state) => state.pool);
  const { id, port, members, role } = service;
  if (port === undefined) return null;
  const addresses = hostsServing(pool, id).map((balancerHost) => hostLanAddress(balancerHost) ?? 'localhost');
  const virtualIp = activeVirtualIp(pool);
  const primaryAddress = loadBalancerAddress(pool, id);
  const login = role && roleLogin(role);
  const withPort = (address: string) => `${address}:${String(port)}`;
  const describeEndpoints = () => {
    if (!role) return i18n.t('services.at', { port, addresses: formatList(addresses.map(withPort), i18n.locale) });
    return virtualIp === undefined
      ? i18n.t('stacks.at.each', { port, addresses: formatNameList(addresses, i18n) })
      : i18n.t('stacks.at', { address: withPort(virtualIp) });
  };
  const openInBrowser = (address: string) =>
    void session.platform
      .openInBrowser(`${service.has_certificate === true ? 'https' : 'http'}://${withPort(address)}/`)
      .catch((thrown: unknown) => showCommandError(session.toasts, thrown));
  return (
    <div className={styles.endpoints}>
      {!role && virtualIp !== undefined && <p>{i18n.t('stacks.at', { address: withPort(virtualIp) })}</p>}
      <p>{describeEndpoints()}</p>
      {service.has_certificate === true && <p>{i18n.t('services.secure')}</p>}
      {login && primaryAddress !== undefined && (
        <CopyableCode
          label={i18n.t('stacks.connect')}
          text={login.command(primaryAddress, port)}
          copyLabels={[i18n.t('commands.copy'), i18n.t('commands.copied')]}
        />
      )}
      {service.is_http && (members.some(({ answers }) => answers) || isScaledToZero(service)) && primaryAddress !== undefined && (
        <Actions>
          <Button small icon="arrow" onClick={() => openInBrowser(primaryAddress)}>
            {i18n.t('services.visit')}
          </Button>
        </Actions>
      )}
      {ingress}
    </div>
  );
}

/** Warnings for a service: outdated members, a missing primary, a rolled-back update or a reported error. */
export function ServiceWarnings({ reported: { service, host } }: { reported: ReportedService }) {
  const i18n = useI18n();
  const pool = useSession().pool((state) => state.pool);
  const { members, problem } = service;
  const outdated = members.filter((member) => member.outdated === true).length;
  return (
    <>
      {outdated > 0 && (
        <p>{service.keeps_data === true ? i18n.t('stacks.outdated', { count: outdated }) : i18n.t('services.rolling', { outdated, count: members.length })}</p>
      )}
      {lacksPrimary(service) && <Notice tone="warn">{i18n.t('stacks.no_primary')}</Notice>}
      {service.went_back && <Notice tone="warn">{i18n.t('services.rolled_back', { why: describeErrorCause(service.went_back, i18n) })}</Notice>}
      {problem && <Notice tone="warn">{describeServiceProblem(pool, problem, createHostNamer(i18n).within(host), i18n)}</Notice>}
    </>
  );
}

/** Buttons that add or remove one member. Removing a stateful member requires confirmation. */
export function MemberCountButtons({ reported }: { reported: ReportedService }) {
  const session = useSession();
  const i18n = useI18n();
  const { id, scale, role, keeps_data: isStateful = false } = reported.service;
  const count = configuredMemberCount(scale);
  return (
    <>
      <Button
        small
        disabledReason={count >= SERVICE_MEMBER_LIMITS.max ? i18n.t('services.most') : undefined}
        onClick={() => setMemberCount(session, reported, count + 1)}
      >
        {i18n.t('services.more')}
      </Button>
      <Button
        small
        disabledReason={count <= SERVICE_MEMBER_LIMITS.min ? i18n.t(role ? 'stacks.least' : 'services.least') : undefined}
        onClick={() => (isStateful ? session.view.getState().openDialog({ kind: 'remove_member', id }) : setMemberCount(session, reported, count - 1))}
      >
        {i18n.t(isStateful ? 'stacks.fewer' : 'services.fewer')}
      </Button>
    </>
  );
}

/** Shows a service's cost on rented hosts against its budget. Renders nothing if it has no budget. */
export function CloudBurstingSummary({ reported: { service } }: { reported: ReportedService }) {
  const i18n = useI18n();
  const sites = listSites(useSession().pool((state) => state.pool));
  if (!service.rent) return null;
  const unknownSites = Object.keys(service.rent.prices).filter((site) => !sites.has(site));
  return (
    <>
      <p>{i18n.t('services.bursting.now', { cost: formatAmount(monthlyCost(service)), most: formatAmount(service.rent.cost_max) })}</p>
      {unknownSites.length > 0 && <Notice tone="warn">{i18n.t('services.bursting.unknown', { sites: formatList(unknownSites, i18n.locale) })}</Notice>}
    </>
  );
}

/** The action that opens the cloud bursting dialog. It is disabled until the pool has a rented site. */
export function useCloudBurstingAction({ id, rent }: ServiceState): MenuAction {
  const session = useSession();
  const i18n = useI18n();
  const isAvailable = session.pool((state) => rent !== undefined || canBurst(state.pool));
  return {
    label: i18n.t('services.bursting'),
    disabledReason: isAvailable ? undefined : i18n.t('services.bursting.no_site'),
    run: () => session.view.getState().openDialog({ kind: 'cloud_bursting', id }),
  };
}
