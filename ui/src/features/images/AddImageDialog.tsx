import { useState } from 'react';

import type { PoolHost } from '../../api/generated/contract';
import { ReplaceImageField } from '../../components/ReplaceImageField';
import { isContainerImage, parseImageReference } from '../../domain/containers';
import { toInstanceName } from '../../domain/instanceNames';
import { isInstanceName, createHostNamer, formatNameList } from '../../domain/displayNames';
import { sharesImages, withoutRedundantHosts } from '../../domain/images';
import { useI18n, type I18n } from '../../i18n/useI18n';
import { Select, Field } from '../../primitives/Field';
import { FileField } from '../../primitives/FileField';
import { FormDialog } from '../../primitives/FormDialog';
import { UploadField } from '../../primitives/UploadField';
import { useSession } from '../../session';
import { useDialogSubmit } from '../../session/useDialogSubmit';
import { useImageReplacement } from '../../session/useImageReplacement';
import { fileStem, isValidDigest, classifySource, hostsAcceptingImages } from './poolImages';

const USUAL_ARCHITECTURE = 'x86_64';

/** Dialog that adds an image from a URL or a local file to the pool by way of one host, and to the hosts that cannot copy it. */
export function AddImageDialog({ source: initialSource }: { source: string }) {
  const session = useSession();
  const i18n = useI18n();
  const eligibleHosts = hostsAcceptingImages([...session.pool((state) => state.pool.hosts).values()]);
  const { isBusy, close, submit } = useDialogSubmit();
  const [source, setSource] = useState(initialSource);
  const [file, setFile] = useState<File>();
  const { account, chooseFile, uploadChunk } = session.platform;
  const [nameInput, setNameInput] = useState('');
  const [digest, setDigest] = useState('');
  const [targetId, setTargetId] = useState(() => {
    const { route } = session.view.getState();
    return route.page === 'host' ? route.id : undefined;
  });
  const sourceType = file ? 'file' : classifySource(source);
  const name =
    (isContainerImage(nameInput) ? parseImageReference(nameInput) : undefined) ??
    (nameInput !== '' && isInstanceName(nameInput) ? nameInput : toInstanceName(nameInput || fileStem(file?.name ?? source)));
  const replacement = useImageReplacement(name);
  const choices = listTargetChoices(eligibleHosts, i18n);
  const choice = choices.find(({ value }) => value === targetId) ?? choices.find(({ hosts }) => hosts[0]?.host?.arch === USUAL_ARCHITECTURE) ?? choices[0];
  const targets = choice?.hosts ?? [];
  const disabledReason = [
    targets.length === 0 && i18n.t('images.add.no_host'),
    sourceType === undefined && i18n.t('images.add.not_yet'),
    name === '' && i18n.t('images.add.name.missing'),
    replacement.isTaken && !replacement.isConfirmed && i18n.t('images.replace.needed', { name }),
    !isValidDigest(digest) && i18n.t('images.add.digest.bad'),
  ].find((reason) => reason !== false);
  const add = async () => {
    const request = { address: source.trim(), ...(digest === '' ? {} : { digest: digest.trim() }) };
    const addToHost = async (host: PoolHost) => {
      const { id } = host;
      const replace = replacement.isConfirmed && ({ replace: true } as const);

      if (file) session.imageUploads.start({ host: id, image: name, file, ...replace });
      else if (sourceType === 'file') await session.platform.call('image_upload', { machine: id, image: name, path: source.trim(), ...replace });
      else await session.platform.call('download_image', { host: id, image: name, request: { ...request, ...replace } });
    };
    await Promise.all(targets.map(addToHost));
    // That page shows the progress.
    session.view.getState().navigate({ page: 'images' });
  };
  return (
    <FormDialog
      title={i18n.t('images.add')}
      subtitle={i18n.t(chooseFile ? 'images.add.line' : account ? 'upload.image.line' : 'files.on_server')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('images.add'), icon: 'plus', disabledReason }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      onClose={close}
      onSubmit={() => {
        if (disabledReason === undefined && !isBusy) void submit(add());
      }}
    >
      {uploadChunk && (
        <UploadField
          label={i18n.t('upload.file')}
          hint={i18n.t('upload.file.hint')}
          chooseLabel={i18n.t('file.choose')}
          files={file ? [file] : []}
          onFiles={([chosen]) => {
            setFile(chosen);
            setSource('');
          }}
        />
      )}
      <FileField
        label={i18n.t(account ? 'upload.url' : 'images.add.source')}
        choose={chooseFile}
        chooseLabel={i18n.t('file.choose')}
        value={source}
        onValue={(text) => {
          setSource(text);
          setFile(undefined);
        }}
        hint={account ? undefined : i18n.t('images.add.source.hint')}
        problem={source !== '' && !sourceType ? i18n.t('images.add.source.bad') : undefined}
      />
      <Field
        label={i18n.t('images.add.name')}
        value={nameInput}
        placeholder={name}
        onValue={setNameInput}
        hint={i18n.t(/\.(?:tar|tgz)\b/i.test(file?.name ?? source) ? 'container.archive.hint' : 'images.add.name.hint')}
      />
      <ReplaceImageField replacement={replacement} />
      {sourceType === 'address' && (
        <Field
          label={i18n.t('images.add.digest')}
          value={digest}
          onValue={setDigest}
          hint={i18n.t('images.add.digest.hint')}
          problem={isValidDigest(digest) ? undefined : i18n.t('images.add.digest.bad')}
        />
      )}
      {choice && choices.length > 1 && (
        <Select label={i18n.t('images.add.host')} value={choice.value} onValue={setTargetId} options={choices} hint={choice.hint} />
      )}
    </FormDialog>
  );
}

interface TargetChoice {
  readonly value: string;
  readonly label: string;
  readonly hint: string | undefined;
  /** The hosts that receive the image directly. */
  readonly hosts: readonly PoolHost[];
}

/** Lists the hosts, preceded by all those of one CPU architecture if some of them could not copy the image from another. */
function listTargetChoices(hosts: readonly PoolHost[], i18n: I18n): readonly TargetChoice[] {
  const namer = createHostNamer(i18n);
  const architectures = [...new Set(hosts.flatMap(({ host }) => host?.arch ?? []))];
  const isMixed = architectures.length > 1;

  const groups = architectures.flatMap((architecture): TargetChoice[] => {
    const members = hosts.filter(({ host }) => host?.arch === architecture);
    const receivers = withoutRedundantHosts(members);
    if (receivers.length < 2) return [];

    const apart = members.filter((host) => !sharesImages(host)).map(namer.title);
    const label = isMixed ? i18n.t('images.add.all_of', { architecture }) : i18n.t('images.add.all');
    return [{ value: architecture, label, hint: i18n.t('images.add.host.apart', { hosts: formatNameList(apart, i18n) }), hosts: receivers }];
  });

  const singles = hosts.map((host) => ({
    value: host.id,
    label: isMixed ? i18n.t('images.add.host.architecture', { host: namer.title(host), architecture: host.host?.arch ?? '' }) : namer.title(host),
    hint: sharesImages(host) ? i18n.t('images.add.host.shared') : undefined,
    hosts: [host],
  }));

  return [...groups, ...singles];
}
