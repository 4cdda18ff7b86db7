import { useRef } from 'react';

import type { Recording } from '../../api/generated/practice';
import { useI18n } from '../../i18n/useI18n';
import { PracticeError } from '../../platform';
import { MenuButton, type MenuAction } from '../../primitives/MenuButton';
import { useSession } from '../../session';
import { downloadFile } from '../../session/download';
import { usePractice, useRestrictions } from '../../session/usePractice';

const RECORDING_FILE_NAME = 'millpond-recording.json';
/** Far more than the simulator's largest recording. */
const RECORDING_BYTES_MAX = 8 * 1024 * 1024;

/** The less frequent controls: loads, traffic, automation, recordings and the reset. */
export function PracticeMenu() {
  const session = useSession();
  const i18n = useI18n();
  const practice = usePractice();
  const restrictionOn = useRestrictions();
  const fileInput = useRef<HTMLInputElement>(null);
  const hasInstances = practice.store(({ snapshot }) => snapshot.instances.length > 0);
  const hasGroups = practice.store(({ snapshot }) => snapshot.groups.length > 0);
  const { allowedActions, lockedReason } = practice.store((state) => state.restrictions);
  const { openDialog } = session.view.getState();

  const openRecording = async (file: File) => {
    const refuse = (key: 'practice.recording.invalid' | 'practice.recording.unplayable') =>
      session.toasts.getState().show({ kind: 'refused', title: { key: 'practice.recording.failed', values: { file: file.name } }, reasons: [{ key }] });
    try {
      if (file.size > RECORDING_BYTES_MAX) refuse('practice.recording.invalid');
      else practice.replay(JSON.parse(await file.text()) as Recording);
    } catch (thrown) {
      refuse(thrown instanceof PracticeError && thrown.error.code === 'unplayable' ? 'practice.recording.unplayable' : 'practice.recording.invalid');
    }
  };

  const actions: readonly MenuAction[] = [
    {
      label: i18n.t('practice.load.open'),
      disabledReason: restrictionOn('set_load') ?? (hasInstances ? undefined : i18n.t('list.empty')),
      run: () => openDialog({ kind: 'practice_load' }),
    },
    {
      label: i18n.t('practice.traffic.open'),
      disabledReason: restrictionOn('set_traffic') ?? (hasGroups ? undefined : i18n.t('practice.traffic.none')),
      run: () => openDialog({ kind: 'practice_traffic' }),
    },
    { label: i18n.t('practice.automation.open'), disabledReason: restrictionOn('set_automation'), run: () => openDialog({ kind: 'automation' }) },
    // Not last: the menu opens upwards, and its last entry lies under a double click.
    {
      label: i18n.t('practice.reset'),
      note: i18n.t('practice.reset.line'),
      disabledReason: lockedReason,
      isDanger: true,
      separated: true,
      run: practice.reset,
    },
    {
      label: i18n.t('practice.recording.save'),
      separated: true,
      run: () => downloadFile(session.toasts, RECORDING_FILE_NAME, 'application/json', JSON.stringify(practice.recording(), null, 2)),
    },
    {
      label: i18n.t('practice.recording.open'),
      disabledReason: lockedReason ?? (allowedActions && i18n.t('practice.forbidden')),
      run: () => fileInput.current?.click(),
    },
  ];
  return (
    <>
      <MenuButton compact label={i18n.t('practice.more')} actions={actions} />
      <input
        ref={fileInput}
        hidden
        type="file"
        accept=".json,application/json"
        aria-label={i18n.t('practice.recording.open')}
        onChange={({ target }) => {
          const file = target.files?.[0];
          // Otherwise, choosing the same file again would fire no event.
          target.value = '';
          if (file) void openRecording(file);
        }}
      />
    </>
  );
}
