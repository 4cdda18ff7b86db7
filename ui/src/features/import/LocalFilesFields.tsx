// Choosing the files on this computer that make up a VM.

import { useEffect, useState } from 'react';

import { formatError } from '../../domain/errors';
import { formatMib } from '../../domain/format';
import { useI18n } from '../../i18n/useI18n';
import { Checkbox } from '../../primitives/Field';
import { FileField } from '../../primitives/FileField';
import { UploadField } from '../../primitives/UploadField';
import { useSession } from '../../session';
import { useQuery } from '../../session/useQuery';
import styles from './Import.module.css';

/** Pause in typing after which the path is looked up. */
const LOOKUP_DELAY_MS = 300;

/** Holds a path and the files found there. Those that the VM needs are selected until the user decides otherwise. */
export function useLocalFiles(initialPath: string) {
  const [path, setPath] = useState(initialPath);
  const [settledPath, setSettledPath] = useState(initialPath);
  const [browserFiles, setBrowserFiles] = useState<readonly File[]>([]);
  const [choices, setChoices] = useState<ReadonlyMap<string, boolean>>(new Map());
  useEffect(() => {
    const timer = setTimeout(() => setSettledPath(path), LOOKUP_DELAY_MS);
    return () => clearTimeout(timer);
  }, [path]);
  const { data, error } = useQuery('import_files_list', path === settledPath && path.trim() !== '' ? { path: path.trim() } : undefined);
  const found = data?.files.map((file) => ({ ...file, isSelected: choices.get(file.name) ?? file.is_needed }));
  const files = found?.flatMap(({ name, isSelected }) => (isSelected ? [name] : [])) ?? [];
  return {
    path,
    found,
    error,
    browserFiles,
    selection: browserFiles.length > 0 ? { browserFiles } : { folder: data?.folder ?? '', files },
    problem: files.length + browserFiles.length === 0 ? ('import.files.missing' as const) : undefined,
    setPath: (next: string) => {
      setPath(next);
      setChoices(new Map());
      setBrowserFiles([]);
    },
    setBrowserFiles: (next: readonly File[]) => {
      setPath('');
      setBrowserFiles(next);
    },
    select: (name: string, isSelected: boolean) => setChoices(new Map(choices).set(name, isSelected)),
  };
}

export function LocalFilesFields({
  files: { path, found, error, browserFiles, setPath, setBrowserFiles, select },
}: {
  files: ReturnType<typeof useLocalFiles>;
}) {
  const { account, chooseFile, uploadChunk } = useSession().platform;
  const i18n = useI18n();
  const selected = found?.filter(({ isSelected }) => isSelected) ?? [];
  const uploadField = uploadChunk && (
    <UploadField
      multiple
      label={i18n.t('upload.files')}
      hint={i18n.t('upload.files.hint')}
      chooseLabel={i18n.t('file.choose')}
      files={browserFiles}
      onFiles={setBrowserFiles}
    />
  );
  if (account) return uploadField;
  return (
    <>
      {uploadField}
      <FileField
        label={i18n.t('import.file')}
        choose={chooseFile}
        chooseLabel={i18n.t('file.choose')}
        value={path}
        onValue={setPath}
        hint={i18n.join(i18n.t('import.file.hint'), chooseFile ? undefined : i18n.t('import.file.browser'))}
        problem={error ? formatError(error, i18n) : found?.length === 0 ? i18n.t('import.files.none') : undefined}
      />
      {found !== undefined && found.length > 0 && (
        <fieldset className={styles.files}>
          <legend>{i18n.t('import.files', { count: selected.length, size: selected.reduce((sum, file) => sum + file.size_mib, 0) })}</legend>
          {found.map((file) => (
            <Checkbox
              key={file.name}
              label={file.name}
              hint={formatMib(file.size_mib, i18n.locale)}
              checked={file.isSelected}
              onCheck={(isSelected) => select(file.name, isSelected)}
            />
          ))}
        </fieldset>
      )}
    </>
  );
}
