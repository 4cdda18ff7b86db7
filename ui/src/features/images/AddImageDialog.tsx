import { useState } from 'react';

import type { PoolHost } from '../../api/generated/contract';
import { isContainerImage, parseImageReference } from '../../domain/containers';
import { toInstanceName } from '../../domain/instanceNames';
import { isInstanceName, createHostNamer } from '../../domain/displayNames';
import { useI18n } from '../../i18n/useI18n';
import { Select, Field } from '../../primitives/Field';
import { FileField } from '../../primitives/FileField';
import { FormDialog } from '../../primitives/FormDialog';
import { useSession } from '../../session';
import { useDialogSubmit } from '../../session/useDialogSubmit';
import { fileStem, isValidDigest, classifySource, hostsAcceptingImages } from './poolImages';

const ALL_HOSTS = 'all';

/** Dialog that adds an image from a URL or a local file to one host or all of them. */
export function AddImageDialog({ source: initialSource }: { source: string }) {
  const session = useSession();
  const i18n = useI18n();
  const eligibleHosts = hostsAcceptingImages([...session.pool((state) => state.pool.hosts).values()]);
  const { isBusy, close, submit } = useDialogSubmit();
  const [source, setSource] = useState(initialSource);
  const [nameInput, setNameInput] = useState('');
  const [digest, setDigest] = useState('');
  const [targetId, setTargetId] = useState(() => {
    const { route } = session.view.getState();
    return route.page === 'host' ? route.id : ALL_HOSTS;
  });
  const sourceType = classifySource(source);
  const name =
    (isContainerImage(nameInput) ? parseImageReference(nameInput) : undefined) ??
    (nameInput !== '' && isInstanceName(nameInput) ? nameInput : toInstanceName(nameInput || fileStem(source)));
  const selectedHost = eligibleHosts.find(({ id }) => id === targetId);
  const targets = selectedHost ? [selectedHost] : eligibleHosts;
  const disabledReason = [
    targets.length === 0 && i18n.t('images.add.no_host'),
    sourceType === undefined && i18n.t('images.add.not_yet'),
    name === '' && i18n.t('images.add.name.missing'),
    !isValidDigest(digest) && i18n.t('images.add.digest.bad'),
  ].find((reason) => reason !== false);
  const add = async () => {
    const request = { address: source.trim(), ...(digest === '' ? {} : { digest: digest.trim() }) };
    const addToHost = async ({ id }: PoolHost) => {
      if (sourceType === 'file') await session.platform.call('image_upload', { machine: id, image: name, path: source.trim() });
      else await session.platform.call('download_image', { host: id, image: name, request });
    };
    await Promise.all(targets.map(addToHost));
    // That page shows the progress.
    session.view.getState().navigate({ page: 'images' });
  };
  return (
    <FormDialog
      title={i18n.t('images.add')}
      subtitle={i18n.t(session.platform.chooseFile ? 'images.add.line' : 'files.on_server')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('images.add'), icon: 'plus', disabledReason }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      onClose={close}
      onSubmit={() => {
        if (disabledReason === undefined && !isBusy) void submit(add());
      }}
    >
      <FileField
        label={i18n.t('images.add.source')}
        choose={session.platform.chooseFile}
        chooseLabel={i18n.t('file.choose')}
        value={source}
        onValue={setSource}
        hint={i18n.t('images.add.source.hint')}
        problem={source !== '' && !sourceType ? i18n.t('images.add.source.bad') : undefined}
      />
      <Field
        label={i18n.t('images.add.name')}
        value={nameInput}
        placeholder={name}
        onValue={setNameInput}
        hint={i18n.t(/\.(?:tar|tgz)\b/i.test(source) ? 'container.archive.hint' : 'images.add.name.hint')}
      />
      {sourceType === 'address' && (
        <Field
          label={i18n.t('images.add.digest')}
          value={digest}
          onValue={setDigest}
          hint={i18n.t('images.add.digest.hint')}
          problem={isValidDigest(digest) ? undefined : i18n.t('images.add.digest.bad')}
        />
      )}
      {eligibleHosts.length > 1 && (
        <Select
          label={i18n.t('images.add.host')}
          value={selectedHost?.id ?? ALL_HOSTS}
          onValue={setTargetId}
          options={[
            { value: ALL_HOSTS, label: i18n.t('images.add.all') },
            ...eligibleHosts.map((host) => ({ value: host.id, label: createHostNamer(i18n).title(host) })),
          ]}
        />
      )}
    </FormDialog>
  );
}
