import { useMemo, useState } from 'react';

import type { Template } from '../../api/generated/contract';
import { mostUsedTemplates } from '../../domain/templateUsage';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';
import { useRestrictions } from '../../session/usePractice';
import { useQuery } from '../../session/useQuery';
import { toInstanceRequest } from '../../session/view';
import { AppCard, DRAG_HELP_ID, InstanceTemplateCard, StackTemplateCard } from './TemplateCard';
import styles from './TemplateDock.module.css';
import { TemplateMenu, type TemplateMenuState } from './TemplateMenu';

const DOCKED_TEMPLATE_COUNT = 4;

/**
 * The most used templates, below the map. "All" expands it to every template, app and stack. It expands in place: laid over
 * the map, it would hide the drop targets, and putting a card back would start an instance.
 */
export function TemplateDock() {
  const session = useSession();
  const i18n = useI18n();
  const { templates, state, reload } = session.templates();
  const stacks = session.stacks.store((store) => store.templates);
  const apps = useQuery('compose_catalog', session.supports('guests') ? {} : undefined).data ?? [];
  const canCreate = useRestrictions()('create_instance') === undefined;
  const docked = useDockedTemplates(templates);
  const [isExpanded, setIsExpanded] = useState(false);
  const [menu, setMenu] = useState<TemplateMenuState | undefined>(undefined);

  const openMenu = async (template: Template, element: HTMLElement) => {
    const { left, top } = element.getBoundingClientRect();
    try {
      const preview = await session.platform.call('placement_preview', { request: toInstanceRequest(template) });
      setMenu({ template, preview, at: { x: left + 30, y: top } });
    } catch (thrown) {
      showCommandError(session.toasts, thrown);
    }
  };

  return (
    <nav className={styles.dock} aria-label={i18n.t('templates.region')} data-expanded={isExpanded}>
      <div className={styles.head}>
        <h2>{i18n.t('templates.region')}</h2>
        <p>{canCreate && i18n.t('templates.hint')}</p>
        <button type="button" aria-expanded={isExpanded} onClick={() => setIsExpanded(!isExpanded)}>
          {isExpanded ? i18n.t('templates.fewer') : i18n.t('templates.all', { count: templates.length + apps.length + stacks.length })}
        </button>
      </div>
      <div className={styles.scroller}>
        <ul className={styles.cards}>
          {(isExpanded ? templates : docked).map((template) => (
            <li key={template.id}>
              <InstanceTemplateCard template={template} isDetailed={isExpanded} onMenu={(element) => void openMenu(template, element)} />
            </li>
          ))}
        </ul>
        {state !== 'reading' && templates.length === 0 && (
          <p className={styles.empty}>
            {i18n.t(state === 'failed' ? 'templates.failed' : 'templates.empty')}
            {state === 'failed' && <Button onClick={() => void reload()}>{i18n.t('templates.reload')}</Button>}
          </p>
        )}
        {isExpanded && apps.length > 0 && (
          <>
            <h3>{i18n.t('apps.built_in')}</h3>
            <ul className={styles.cards}>
              {apps.map((entry) => (
                <li key={entry.app.name}>
                  <AppCard entry={entry} />
                </li>
              ))}
            </ul>
          </>
        )}
        {isExpanded && stacks.length > 0 && (
          <>
            <h3>{i18n.t('stacks.title')}</h3>
            <ul className={styles.cards}>
              {stacks.map((template) => (
                <li key={template.name}>
                  <StackTemplateCard template={template} />
                </li>
              ))}
            </ul>
          </>
        )}
      </div>
      <p className="visually-hidden" id={DRAG_HELP_ID}>
        {i18n.t('templates.card.how')}
      </p>
      {menu && <TemplateMenu menu={menu} onClose={() => setMenu(undefined)} />}
    </nav>
  );
}

/** Ranks the templates once per visit, so that a card does not move away from the pointer after each drop. */
function useDockedTemplates(templates: readonly Template[]): readonly Template[] {
  const { pool } = useSession();
  const isLoaded = pool((state) => state.read);
  return useMemo(() => (isLoaded ? mostUsedTemplates(templates, pool.getState().pool, DOCKED_TEMPLATE_COUNT) : []), [templates, pool, isLoaded]);
}
