import type { ReactNode } from 'react';

import type { ApiError, ServiceChange, ServiceScale } from '../../api/generated/contract';
import { poolAddressOf } from '../../domain/address';
import { errorWords } from '../../domain/errors';
import { formatClock, formatDuration, formatList, formatRate } from '../../domain/format';
import { machineOfHost } from '../../domain/moves';
import { addressOf, machineNamer } from '../../domain/naming';
import {
  askedOf,
  changesOf,
  loadOfService,
  machinesOf,
  membersSet,
  SERVICE_MEMBERS,
  type Served,
  servicesOf,
  sleepsAfterS,
} from '../../domain/services';
import { useWords, type Words } from '../../i18n/useWords';
import { Button } from '../../primitives/Button';
import { Actions, Notice, Section } from '../../primitives/Panel';
import { useSession } from '../../session';
import { tellRefusal } from '../../session/instances';
import styles from './Services.module.css';

/** The pool's services: who answers, where, and how many there are. `internet` is where one is found there, drawn by whoever puts the window together. */
export function PoolServices({ internet }: { internet: (service: string) => ReactNode }) {
  const session = useSession();
  const words = useWords();
  const pool = session.pool((state) => state.pool);
  const services = servicesOf(pool);
  if (services.length === 0) return null;
  return (
    <div className={styles.services}>
      <Section title={words.t('services.title')}>
        <ul className={styles.list}>
          {services.map((served) => (
            <li key={served.service.id}>
              <Service served={served} internet={internet(served.service.id)} />
            </li>
          ))}
        </ul>
      </Section>
    </div>
  );
}

/** What is wrong with a service, as the machine says that tells of it. */
function troubleWords(problem: ApiError, machine: string, words: Words): string {
  if (problem.code === 'port_taken') return words.t('services.port_taken', { machine });
  // What stands in HAProxy's way is told as it is: most often its package is missing.
  if (problem.code === 'internal') return words.t('services.balancer', { machine, why: problem.message });
  const { cause, details: untold } = errorWords(problem, words);
  if (problem.code === 'insufficient_memory' && untold !== undefined) return words.t('services.no_room');
  return words.t('services.trouble', { why: cause });
}

/** When and why a service got another number of members, with what was measured then. */
function changeWords({ at, from, to, why, cpu_percent: cpu, requests_per_s: requests }: ServiceChange, words: Words): string {
  const reason = words.t(`services.why.${why}`, {
    load: requests === undefined ? words.t('services.load.cpu', { percent: cpu ?? 0 }) : words.t('services.load.requests', { rate: requests }),
  });
  return words.t('services.change', { at: formatClock(new Date(at), words.locale), from, count: to, reason });
}

function Service({ served: { service, machine }, internet }: { served: Served; internet: ReactNode }) {
  const session = useSession();
  const words = useWords();
  const pool = session.pool((state) => state.pool);
  const { id, name, port, members, scale, problem } = service;
  const { members_min: min, members_max: max, cpu_percent: cpu, requests_per_s: requests } = scale;
  const count = membersSet(scale);
  const isAsleep = min === 0 && members.length === 0 && (service.waiting ?? 0) === 0;
  const answering = members.filter(({ answers }) => answers).length;
  const outdated = members.filter((member) => member.outdated === true).length;
  const isScaled = cpu !== undefined || requests !== undefined;
  const load = loadOfService(pool, id);
  const places = machinesOf(pool, id).map((one) => `${addressOf(one) ?? 'localhost'}:${String(port)}`);
  const shared = poolAddressOf(pool);
  const first = shared === undefined ? places[0] : `${shared}:${String(port)}`;
  const visit = () =>
    void session.platform
      .openPage(`${service.has_certificate === true ? 'https' : 'http'}://${first ?? ''}/`)
      .catch((thrown: unknown) => tellRefusal(session.toasts, thrown));
  const change = (to: Partial<ServiceScale>) =>
    void session.platform
      .call('service_scale', { machine: machine.id, service: id, scale: { ...scale, ...to } })
      .catch((thrown: unknown) => tellRefusal(session.toasts, thrown));
  const resize = (to: number) => change({ members_min: min === 0 ? 0 : to, members_max: to });
  const least = isScaled ? Math.min(2, max) : max;
  const goBack = () =>
    void session.platform
      .call('service_roll_back', { machine: machine.id, service: id })
      .catch((thrown: unknown) => tellRefusal(session.toasts, thrown));
  return (
    <>
      <b>{name}</b>
      <p>
        {isAsleep
          ? words.t('services.asleep')
          : members.length === 0
            ? words.t('services.starting')
            : words.t('services.answers', { answering, count: members.length })}
      </p>
      {members.length > 1 && (
        <ul className={styles.members}>
          {members.map((member) => {
            const on = machineOfHost(pool, member.machine);
            const asked = askedOf(pool, id, member.instance);
            return (
              <li key={member.instance} data-answers={member.answers}>
                <button type="button" onClick={() => session.view.getState().select({ kind: 'instance', id: member.instance, tab: 'overview' })}>
                  {member.name}
                </button>
                <span>{on && machineNamer(words).within(on)}</span>
                <span>{member.answers ? asked !== undefined && words.t('services.member.load', { count: asked }) : words.t('services.member.silent')}</span>
              </li>
            );
          })}
        </ul>
      )}
      {load && load.perSecond > 0 && (
        <p>
          {words.t(load.responseMs === undefined ? 'services.load' : 'services.load.timed', {
            rate: formatRate(load.perSecond, words.locale),
            ms: formatRate(Math.round(load.responseMs ?? 0), words.locale),
          })}
        </p>
      )}
      <p>{words.t('services.at', { port, addresses: formatList(places, words.locale) })}</p>
      {service.is_http && (answering > 0 || isAsleep) && first !== undefined && (
        <Actions>
          <Button icon="arrow" onClick={visit}>
            {words.t('services.visit')}
          </Button>
        </Actions>
      )}
      {service.has_certificate === true && <p>{words.t('services.secure')}</p>}
      {internet}
      {isScaled && (
        <p>{words.t(`services.scales${min === 0 ? '.from_none' : ''}${requests === undefined ? '' : '.requests'}`, { min, max, each: requests ?? 0 })}</p>
      )}
      {min === 0 && !isAsleep && <p>{words.t('services.sleeps.now', { time: formatDuration(sleepsAfterS(scale) * 1000, words.locale) })}</p>}
      {changesOf(pool, id).map((one) => (
        <p key={one.at} className={styles.change}>
          {changeWords(one, words)}
        </p>
      ))}
      {(service.hours ?? []).map(({ days, from, until, members_min: count }) => (
        <p key={`${from}-${until}`}>{words.t(days.length === 5 ? 'services.hours.workdays' : 'services.hours.daily', { from, until, count })}</p>
      ))}
      {outdated > 0 && <p>{words.t('services.rolling', { outdated, count: members.length })}</p>}
      {service.went_back && <Notice tone="warn">{words.t('services.went_back', { why: errorWords(service.went_back, words).cause })}</Notice>}
      {problem && <Notice tone="warn">{troubleWords(problem, machineNamer(words).within(machine), words)}</Notice>}
      <Actions>
        {!isScaled && (
          <>
            <Button why={count >= SERVICE_MEMBERS.max ? words.t('services.most') : undefined} onClick={() => resize(count + 1)}>
              {words.t('services.more')}
            </Button>
            <Button why={count <= SERVICE_MEMBERS.min ? words.t('services.least') : undefined} onClick={() => resize(count - 1)}>
              {words.t('services.fewer')}
            </Button>
          </>
        )}
        <Button title={words.t('services.sleeps.hint')} onClick={() => change({ members_min: min === 0 ? least : 0 })}>
          {words.t(min === 0 ? 'services.sleeps.end' : 'services.sleeps.open')}
        </Button>
        <Button onClick={() => session.view.getState().openDialog({ kind: 'scale_service', id })}>{words.t('services.scale.open')}</Button>
        <Button onClick={() => session.view.getState().openDialog({ kind: 'busy_hours', id })}>
          {words.t('services.hours')}
        </Button>
        <Button onClick={() => session.view.getState().openDialog({ kind: 'certificate', id })}>
          {words.t('services.certificate')}
        </Button>
        {members.length > 0 && (
          <Button onClick={() => session.view.getState().openDialog({ kind: 'roll_out', id })}>
            {words.t('services.roll')}
          </Button>
        )}
        {service.has_before === true && (
          <Button title={words.t('services.back.title')} onClick={goBack}>
            {words.t('services.back')}
          </Button>
        )}
        <Button onClick={() => session.view.getState().openDialog({ kind: 'end_service', id })}>
          {words.t('services.end')}
        </Button>
      </Actions>
    </>
  );
}
