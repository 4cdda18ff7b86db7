import { useState } from 'react';

import { formatDateTime } from '../../domain/format';
import { STUDENT_FIELD_MAX_LENGTH, type Progress } from '../../domain/lessonProgress';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Field } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { Actions } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useLessons } from '../../session/lessons';

/** The dialogs that save, restore and clear progress. */
export function ProgressDialogs() {
  const { dialog } = useLessons();
  const open = dialog((state) => state.open);
  const close = () => dialog.setState({ open: undefined });
  switch (open?.kind) {
    case 'save':
      return <SaveDialog onClose={close} />;
    case 'clear':
      return <ClearDialog onClose={close} />;
    case 'restore':
      return <RestoreDialog file={open.file} progress={open.progress} onClose={close} />;
    case undefined:
      return null;
  }
}

function useDismissProps(onClose: () => void) {
  const i18n = useI18n();
  return { closeLabel: i18n.t('dialog.close'), cancelLabel: i18n.t('dialog.cancel'), onClose };
}

function SaveDialog({ onClose }: { onClose: () => void }) {
  const { progress: keeper, saveProgress } = useLessons();
  const i18n = useI18n();
  const stored = keeper.store((state) => state.progress);
  const [name, setName] = useState(stored.name);
  const [studentId, setStudentId] = useState(stored.student_id);
  const isNamed = name.trim() !== '';
  const save = () => {
    if (!isNamed) return;
    keeper.setStudent({ name: name.trim(), student_id: studentId.trim() });
    saveProgress();
    onClose();
  };
  return (
    <FormDialog
      {...useDismissProps(onClose)}
      title={i18n.t('lessons.save.title')}
      subtitle={i18n.t('lessons.save.help')}
      submit={{ label: i18n.t('lessons.save.submit'), disabledReason: isNamed ? undefined : i18n.t('lessons.save.unnamed') }}
      onSubmit={save}
    >
      <Field label={i18n.t('lessons.save.name')} value={name} onValue={setName} maxLength={STUDENT_FIELD_MAX_LENGTH} />
      <Field
        label={i18n.t('lessons.save.student_id')}
        hint={i18n.t('lessons.save.student_id.help')}
        value={studentId}
        onValue={setStudentId}
        maxLength={STUDENT_FIELD_MAX_LENGTH}
      />
    </FormDialog>
  );
}

function ClearDialog({ onClose }: { onClose: () => void }) {
  const { replaceProgress } = useLessons();
  const i18n = useI18n();
  return (
    <FormDialog
      {...useDismissProps(onClose)}
      title={i18n.t('lessons.clear.title')}
      subtitle={i18n.t('lessons.clear.help')}
      submit={{ label: i18n.t('lessons.clear.submit'), isDanger: true, disabledReason: undefined }}
      onSubmit={() => {
        onClose();
        replaceProgress();
      }}
    >
      <p>{i18n.t('lessons.discard_warning')}</p>
    </FormDialog>
  );
}

function RestoreDialog({ file, progress, onClose }: { file: File; progress: Progress; onClose: () => void }) {
  const { view } = useSession();
  const { gradebook, replaceProgress } = useLessons();
  const i18n = useI18n();
  const addToResults = () => {
    onClose();
    view.getState().navigate({ page: 'lessons', tab: 'results' });
    void gradebook.add([file]);
  };
  return (
    <FormDialog
      {...useDismissProps(onClose)}
      title={i18n.t('lessons.restore.title')}
      subtitle={i18n.t('lessons.restore.help', { name: progress.name, time: formatDateTime(new Date(progress.saved_at), i18n.locale) })}
      submit={{ label: i18n.t('lessons.restore.submit'), isDanger: true, disabledReason: undefined }}
      onSubmit={() => {
        onClose();
        replaceProgress(progress);
      }}
    >
      <p>{i18n.t('lessons.discard_warning')}</p>
      <Actions>
        <Button onClick={addToResults}>{i18n.t('lessons.restore.as_result')}</Button>
      </Actions>
    </FormDialog>
  );
}
