// A template's card, which can be dragged onto the map by pointer or keyboard, or clicked to open its menu.

import { useId } from 'react';

import type { CatalogApp, StackTemplate, Template } from '../../api/generated/contract';
import { templateDisplayTitle } from '../../domain/displayNames';
import { totalDiskMib } from '../../domain/limits';
import { describeStackSize, stackTitle } from '../../domain/stacks';
import { useI18n } from '../../i18n/useI18n';
import { TemplateTile } from '../../primitives/TemplateTile';
import { useSession } from '../../session';
import type { LiftedItem } from '../../session/dragStore';
import { useDraggable } from '../../session/useDraggable';
import styles from './TemplateDock.module.css';

/** ID of the element that tells screen reader users how to drag a card. */
export const DRAG_HELP_ID = 'template-drag-help';

/** `isDetailed` adds the disk size and the description. */
export function InstanceTemplateCard({ template, isDetailed, onMenu }: { template: Template; isDetailed: boolean; onMenu: (element: HTMLElement) => void }) {
  const session = useSession();
  const i18n = useI18n();
  const disk = totalDiskMib(template.spec);
  return (
    <TemplateCard
      id={template.id}
      title={templateDisplayTitle(template, i18n)}
      resources={i18n.t(isDetailed && disk > 0 ? 'templates.spec_disk' : 'templates.spec', {
        vcpus: template.spec.vcpus,
        memory: template.spec.memory_mib,
        disk,
      })}
      description={isDetailed ? i18n.find(`template.${template.id}.line`) : undefined}
      matchesDrag={(lifted) => lifted.kind === 'instance' && lifted.importedVm === undefined && !lifted.app && lifted.template.id === template.id}
      onDragStart={(inputMethod) => session.dragController.lift(template, inputMethod)}
      onMenu={onMenu}
    />
  );
}

export function StackTemplateCard({ template }: { template: StackTemplate }) {
  const session = useSession();
  const i18n = useI18n();
  return (
    <TemplateCard
      id={template.name}
      title={stackTitle(template)}
      resources={i18n.format(describeStackSize(template))}
      description={i18n.find(`stacks.template.${template.name}.line`)}
      isStack
      matchesDrag={(lifted) => lifted.kind === 'stack' && lifted.template.name === template.name}
      onDragStart={(inputMethod) => session.dragController.liftStack(template, inputMethod)}
      onMenu={() => session.view.getState().openDialog({ kind: 'start_stack', template })}
    />
  );
}

export function AppCard({ entry }: { entry: CatalogApp }) {
  const session = useSession();
  const i18n = useI18n();
  const { app, size, title } = entry;
  return (
    <TemplateCard
      id={app.name}
      title={title}
      resources={i18n.t('templates.spec_disk', { vcpus: size.vcpus, memory: size.memory_mib, disk: size.data_mib })}
      description={i18n.find(`apps.built_in.${app.name}`)}
      matchesDrag={(lifted) => lifted.kind === 'instance' && lifted.app?.app.name === app.name}
      onDragStart={(inputMethod) => session.dragController.liftApp(entry, inputMethod)}
      onMenu={() => session.view.getState().openDialog({ kind: 'new_app', dropped: app, size })}
    />
  );
}

interface TemplateCardProps {
  id: string;
  title: string;
  resources: string;
  description: string | undefined;
  isStack?: boolean;
  /** Whether the dragged item belongs to this card. */
  matchesDrag: (lifted: LiftedItem) => boolean;
  onDragStart: (inputMethod: LiftedItem['by']) => void;
  onMenu: (element: HTMLElement) => void;
}

function TemplateCard({ id, title, resources, description, isStack = false, matchesDrag, onDragStart, onMenu }: TemplateCardProps) {
  const session = useSession();
  const isDragged = session.drag((state) => state.lifted !== undefined && matchesDrag(state.lifted));
  const handlers = useDraggable(matchesDrag, onDragStart, onMenu);
  const resourcesId = useId();
  return (
    <button
      type="button"
      className={styles.card}
      data-lifted={isDragged}
      data-template-id={id}
      aria-label={title}
      aria-describedby={`${resourcesId} ${DRAG_HELP_ID}`}
      aria-pressed={isDragged}
      {...handlers}
      onContextMenu={(event) => {
        event.preventDefault();
        onMenu(event.currentTarget);
      }}
      onClick={(event) => {
        // `detail` is 0 for a click that comes from a screen reader or voice control instead of a pointer.
        if (event.detail === 0 && !session.drag.getState().lifted) onMenu(event.currentTarget);
      }}
    >
      <TemplateTile id={id} title={title} isStack={isStack} />
      <span className={styles.words}>
        <b data-tip={title}>{title}</b>
        <small id={resourcesId} data-tip={resources}>
          {resources}
        </small>
        {description !== undefined && (
          <small className={styles.line} data-tip={description}>
            {description}
          </small>
        )}
      </span>
    </button>
  );
}
