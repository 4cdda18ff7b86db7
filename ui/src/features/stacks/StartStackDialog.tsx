import { useEffect, useRef, useState } from 'react';

import type { StackTemplate } from '../../api/generated/contract';
import { createHostNamer, formatNameList } from '../../domain/displayNames';
import { capacityFingerprint } from '../../domain/pool';
import { previewHostFor, type HostGroup, listHostGroups, describeStackSize, type StackPlacement, stackTitle } from '../../domain/stacks';
import { useI18n } from '../../i18n/useI18n';
import { Select } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { useSession } from '../../session';
import { AUTO_PLACE_TARGET } from '../../session/dragStore';
import { useCloseDialog } from '../../session/useCloseDialog';
import { StackPreview } from './StackPreview';

/** Dialog that starts a stack without dragging, after previewing its placement on the selected hosts. */
export function StartStackDialog({ template }: { template: StackTemplate }) {
  const session = useSession();
  const i18n = useI18n();
  const pool = session.pool((state) => state.pool);
  const isSimulating = session.simulation.store((state) => state.on);
  const placement = useStackPlacement(template);
  const [selectedId, setSelectedId] = useState<string | undefined>(undefined);
  const [isBusy, setBusy] = useState(false);
  const hostGroups = listHostGroups(pool);
  // The selected host may have become unreachable since it was selected.
  const hostId = hostGroups.find((group) => group.some(({ id }) => id === selectedId))?.[0].id ?? (placement && previewHostFor(placement, AUTO_PLACE_TARGET));
  const preview = hostId === undefined ? undefined : placement?.previews.get(hostId);
  const pendingText = i18n.t(hostGroups.length === 0 ? 'stacks.start.no_host' : 'drag.asking');
  const disabledReason = isSimulating
    ? i18n.t('stacks.no_start')
    : !preview
      ? pendingText
      : preview.kind === 'refused'
        ? i18n.t('stacks.start.refused')
        : undefined;
  const close = useCloseDialog();
  const submit = async () => {
    if (isBusy || disabledReason !== undefined || hostId === undefined) return;
    setBusy(true);
    if (await session.stacks.start(template, hostId, preview)) close();
    else setBusy(false);
  };
  const groupLabel = (group: HostGroup) =>
    group.length === 1
      ? createHostNamer(i18n).title(group[0])
      : i18n.t('stacks.start.linked', { hosts: formatNameList(group.map(createHostNamer(i18n).within), i18n) });
  return (
    <FormDialog
      title={i18n.t('stacks.start.ask', { template: stackTitle(template) })}
      subtitle={i18n.find(`stacks.template.${template.name}.line`) ?? i18n.format(describeStackSize(template))}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('stacks.start.yes'), icon: 'play', disabledReason }}
      onClose={close}
      onSubmit={() => void submit()}
    >
      {hostGroups.length > 1 && (
        <Select
          label={i18n.t('stacks.start.where')}
          value={hostId ?? hostGroups[0]?.[0].id ?? ''}
          onValue={setSelectedId}
          options={hostGroups.map((group) => ({ value: group[0].id, label: groupLabel(group) }))}
        />
      )}
      {preview?.kind === 'fits' && <p>{i18n.t('stacks.plan.name', { name: preview.plan.name })}</p>}
      {preview ? <StackPreview template={template} preview={preview} /> : <p role="status">{pendingText}</p>}
    </FormDialog>
  );
}

/** Fetches the stack's placement previews, and refetches them when the pool's capacity changes. */
function useStackPlacement(template: StackTemplate): StackPlacement | undefined {
  const session = useSession();
  const capacityKey = session.pool((state) => capacityFingerprint(state.pool));
  const [placement, setPlacement] = useState<StackPlacement | undefined>(undefined);
  const latestRef = useRef(placement);
  useEffect(() => {
    let isCurrent = true;
    const onUpdate = (update: StackPlacement) => {
      if (!isCurrent) return;
      latestRef.current = update;
      setPlacement(update);
    };
    void session.stacks.survey(template, onUpdate, latestRef.current);
    return () => {
      isCurrent = false;
    };
  }, [session, template, capacityKey]);
  return placement;
}
