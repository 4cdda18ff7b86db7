import { useState } from 'react';

import { useI18n } from '../../i18n/useI18n';
import { FileField } from '../../primitives/FileField';
import { FormDialog } from '../../primitives/FormDialog';
import { UploadField } from '../../primitives/UploadField';
import { useSession } from '../../session';
import { openTemplateFile } from '../../session/templates';

/** Dialog that imports a template from a file: the alternative to dropping the file onto the app. */
export function ImportTemplateDialog() {
  const session = useSession();
  const i18n = useI18n();
  const [path, setPath] = useState('');
  const [files, setFiles] = useState<File[]>([]);
  const isUpload = session.platform.account !== undefined;
  const file = files[0] ?? path.trim();
  const disabledReason = file === '' ? i18n.t('file.path.none') : undefined;
  return (
    <FormDialog
      title={i18n.t('templates.import')}
      subtitle={i18n.t(session.platform.chooseFile || isUpload ? 'templates.import.line' : 'files.on_server')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('templates.import.open'), disabledReason }}
      onClose={() => session.view.getState().openDialog(undefined)}
      onSubmit={() => {
        if (disabledReason === undefined) void openTemplateFile(session, file);
      }}
    >
      {isUpload ? (
        <UploadField label={i18n.t('file.path')} hint={i18n.t('templates.import.hint')} chooseLabel={i18n.t('file.choose')} files={files} onFiles={setFiles} />
      ) : (
        <FileField label={i18n.t('file.path')} value={path} onValue={setPath} choose={session.platform.chooseFile} chooseLabel={i18n.t('file.choose')} />
      )}
    </FormDialog>
  );
}
