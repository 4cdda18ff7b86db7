// The files that adding or upgrading a host may need from the browser's computer.

import { useRef, useState } from 'react';

import type { UploadedPackage } from '../../api/generated/contract';
import { formatError } from '../../domain/errors';
import { useI18n } from '../../i18n/useI18n';
import { toCommandRefused } from '../../platform/platform';
import { Notice } from '../../primitives/Panel';
import { UploadField } from '../../primitives/UploadField';
import { useSession } from '../../session';
import type { KeyFile } from './addHostFlow';

const KEY_BYTES_MAX = 32 * 1024;

interface Choice<Content> {
  readonly file: File;
  /** Absent while the file is on its way, and if it is refused. */
  readonly content?: Content;
  readonly problem?: string;
}

export type LoginFiles = ReturnType<typeof useLoginFiles>;

/** Holds the files for as long as the dialog is open, so that they serve every host of a list. */
export function useLoginFiles() {
  const { platform } = useSession();
  const i18n = useI18n();
  const [key, setKey] = useState<Choice<KeyFile>>();
  const [agentPackage, setAgentPackage] = useState<Choice<UploadedPackage> & { readonly percent?: number }>();
  const latestPackage = useRef<File>(undefined);

  const chooseKey = async (file: File) => {
    if (file.size > KEY_BYTES_MAX) setKey({ file, problem: i18n.t('add_host.web.key.too_large') });
    else setKey({ file, content: { name: file.name, text: await file.text() } });
  };

  const choosePackage = async (file: File) => {
    latestPackage.current = file;
    const update = (state: Omit<NonNullable<typeof agentPackage>, 'file'>) => {
      if (latestPackage.current === file) setAgentPackage({ file, ...state });
    };

    update({ percent: 0 });
    try {
      const content = await platform.uploadPackage?.(file, (percent) => update({ percent }));
      update(content ? { content } : {});
    } catch (thrown) {
      update({ problem: formatError(toCommandRefused(thrown, '').error, i18n) });
    }
  };

  const percent = agentPackage?.percent;
  const progress = percent === undefined ? undefined : i18n.t('add_host.web.package.uploading', { percent });
  return { key, agentPackage, chooseKey, choosePackage, progress, blocker: progress ?? agentPackage?.problem ?? key?.problem };
}

export function LoginFileFields({ files: { key, agentPackage, chooseKey, choosePackage, progress } }: { files: LoginFiles }) {
  const { version } = useSession();
  const i18n = useI18n();
  const uploaded = agentPackage?.content;
  const description = uploaded && i18n.t('add_host.web.package.ready', { version: uploaded.version, architecture: uploaded.architecture });
  const problem = agentPackage?.problem ?? key?.problem;

  return (
    <>
      <UploadField
        label={i18n.t('add_host.web.key')}
        hint={i18n.t('add_host.web.key.hint')}
        chooseLabel={i18n.t('file.choose')}
        files={key ? [key.file] : []}
        onFiles={([file]) => file && void chooseKey(file)}
      />
      <UploadField
        label={i18n.t('add_host.web.package')}
        hint={progress ?? description ?? i18n.t('add_host.web.package.hint', { version })}
        chooseLabel={i18n.t('file.choose')}
        files={agentPackage ? [agentPackage.file] : []}
        onFiles={([file]) => file && void choosePackage(file)}
      />
      {problem !== undefined && <Notice tone="no">{problem}</Notice>}
    </>
  );
}
