import { useRef, useState } from 'react';

import type { Lab } from '../../api/generated/contract';
import { localize } from '../../domain/labs';
import { useI18n } from '../../i18n/useI18n';
import { Badge } from '../../primitives/Badge';
import { Button } from '../../primitives/Button';
import { MenuButton } from '../../primitives/MenuButton';
import { Card, Item, Items } from '../../primitives/Page';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { downloadFile } from '../../session/download';
import { describeCommandError, showCommandError } from '../../session/instances';
import { readBase64 } from '../../session/readBase64';
import type { ToastBody } from '../../session/toasts';
import { CaptureLabDialog } from './CaptureLabDialog';
import { describeSize } from './labSize';
import { RequestDialog } from './RequestDialog';

const FILE_BYTES_MAX = 96 * 1024;

interface LabLibraryProps {
  host: string;
  library: readonly Lab[];
  /** The name of the class's lab. */
  assigned: string | undefined;
  onAssign: (lab: Lab) => void;
  onChanged: () => void;
}

/** The pool's labs, which all classes share. */
export function LabLibrary({ host, library, assigned, onAssign, onChanged }: LabLibraryProps) {
  const { platform, toasts } = useSession();
  const i18n = useI18n();
  const [isCapturing, setCapturing] = useState(false);
  const [deleting, setDeleting] = useState<Lab>();

  const download = ({ name }: Lab) =>
    platform.call('get_lab_file', { host, name }).then(
      ({ text }) => downloadFile(toasts, `${name}.toml`, 'application/toml', text),
      (thrown: unknown) => showCommandError(toasts, thrown),
    );

  const renderActions = (lab: Lab) => (
    <>
      <Button small onClick={() => onAssign(lab)}>
        {i18n.t(lab.name === assigned ? 'labs.limits.open' : 'labs.assign.open')}
      </Button>
      <MenuButton
        compact
        small
        label={i18n.t('labs.actions', { name: localize(lab.title, i18n.locale) })}
        actions={[
          { label: i18n.t('labs.download'), run: () => void download(lab) },
          {
            label: i18n.t('labs.delete.open'),
            isDanger: true,
            disabledReason: lab.is_built_in ? i18n.t('labs.delete.built_in') : undefined,
            run: () => setDeleting(lab),
          },
        ]}
      />
    </>
  );

  const actions = (
    <>
      <OpenLabButton host={host} onSaved={onChanged} />
      <Button icon="copy" onClick={() => setCapturing(true)}>
        {i18n.t('labs.capture.open')}
      </Button>
    </>
  );
  return (
    <Card title={i18n.t('labs.library')} hint={i18n.t('labs.library.hint')} actions={actions}>
      <Items>
        {library.map((lab) => (
          <Item
            key={lab.name}
            icon="flask"
            tone={lab.name === assigned ? 'accent' : 'plain'}
            title={<bdi>{localize(lab.title, i18n.locale)}</bdi>}
            trailing={lab.name === assigned && <Badge tone="accent">{i18n.t('labs.assigned')}</Badge>}
            actions={renderActions(lab)}
          >
            {describeSize(lab, i18n)}
          </Item>
        ))}
      </Items>

      {isCapturing && <CaptureLabDialog host={host} onDone={onChanged} onClose={() => setCapturing(false)} />}
      {deleting && (
        <RequestDialog
          isDanger
          title={i18n.t('labs.delete')}
          subtitle={localize(deleting.title, i18n.locale)}
          submitLabel={i18n.t('labs.delete')}
          request={() => platform.call('delete_lab', { host, name: deleting.name })}
          onDone={onChanged}
          onClose={() => setDeleting(undefined)}
        >
          <Notice tone="warn">{i18n.t('labs.delete.loss')}</Notice>
        </RequestDialog>
      )}
    </Card>
  );
}

function OpenLabButton({ host, onSaved }: { host: string; onSaved: () => void }) {
  const { platform, toasts } = useSession();
  const i18n = useI18n();
  const input = useRef<HTMLInputElement>(null);
  const latestToast = useRef<number>(undefined);

  const save = async (file: File): Promise<ToastBody> => {
    // Teachers save these with the same editors as rosters, and so in the same encodings.
    const decoded = file.size > FILE_BYTES_MAX ? undefined : await platform.call('roster_decode', { base64: await readBase64(file), language: i18n.locale });
    if (decoded?.outcome !== 'text') {
      return {
        kind: 'refused',
        title: { key: 'labs.open.failed', values: { file: file.name } },
        reasons: [{ key: 'labs.open.unreadable', values: { kib: FILE_BYTES_MAX / 1024 } }],
      };
    }

    const lab = await platform.call('save_lab', { host, request: { text: decoded.text } });
    onSaved();
    return { kind: 'said', message: { key: 'labs.open.saved', values: { name: localize(lab.title, i18n.locale) } } };
  };

  // A mistake stays on the screen while the teacher corrects it, and no longer.
  const open = async (file: File) => {
    const { show, dismiss } = toasts.getState();
    if (latestToast.current !== undefined) dismiss(latestToast.current);

    latestToast.current = show(await save(file).catch(describeCommandError));
  };

  return (
    <>
      <Button icon="folder" onClick={() => input.current?.click()}>
        {i18n.t('labs.open')}
      </Button>
      <input
        ref={input}
        type="file"
        hidden
        aria-label={i18n.t('labs.open.file')}
        onChange={({ target }) => {
          const file = target.files?.[0];
          if (file) void open(file);
          // Lets the same file be chosen again after it was corrected.
          target.value = '';
        }}
      />
    </>
  );
}
