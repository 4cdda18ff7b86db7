import { createHostNamer } from '../../domain/displayNames';
import { stackTitle } from '../../domain/stacks';
import { useI18n } from '../../i18n/useI18n';
import { useSession } from '../../session';
import { selectStackPreview } from '../../session/dragStore';
import { StackPreview } from './StackPreview';
import styles from './StackPlacementPanel.module.css';

/**
 * Side panel shown while a stack is dragged. It previews the result of a drop on the current target, or explains why
 * the stack does not fit.
 */
export function StackPlacementPanel() {
  const session = useSession();
  const i18n = useI18n();
  const lifted = session.drag((state) => state.lifted);
  const preview = session.drag(selectStackPreview);
  const hasNoValidHost = session.drag((state) => state.survey?.best === null);
  const targetId = session.drag(({ target }) => (target.kind === 'machine' ? target.id : undefined));
  const host = session.pool((state) => (targetId === undefined ? undefined : state.pool.hosts.get(targetId)));
  const firstCandidateId = session.drag((state) => state.survey?.first);
  const firstCandidate = session.pool((state) => (firstCandidateId === undefined ? undefined : state.pool.hosts.get(firstCandidateId)));
  if (lifted?.kind !== 'stack') return null;
  const templateTitle = stackTitle(lifted.template);
  const hostName = host && createHostNamer(i18n).within(host);
  const isUnreachable = host !== undefined && host.link.state !== 'connected';
  const getHeading = () => {
    if (preview?.kind === 'fits') return [i18n.t('stacks.held', { template: templateTitle }), i18n.t('stacks.plan.name', { name: preview.plan.name })];
    if (hostName !== undefined && isUnreachable) return [i18n.t('placement.title_not', { host: hostName }), i18n.t('refusal.unreachable', { host: hostName })];
    if (hostName !== undefined && preview) return [i18n.t('placement.title_not', { host: hostName }), i18n.t('stacks.held.for', { template: templateTitle })];
    if (!hasNoValidHost) return [templateTitle, i18n.t('drag.asking')];
    return [
      i18n.t('placement.title_none'),
      firstCandidate
        ? i18n.t('stacks.held.none', { template: templateTitle, host: createHostNamer(i18n).within(firstCandidate) })
        : i18n.t('stacks.start.no_host'),
    ];
  };
  const [title, subtitle] = getHeading();
  return (
    <section className={styles.panel} aria-label={i18n.t('placement.region')}>
      <header>
        <h2>{title}</h2>
        <p>{subtitle}</p>
      </header>
      {preview && <StackPreview template={lifted.template} preview={preview} isDragging />}
    </section>
  );
}
