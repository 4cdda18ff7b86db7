import { useEffect, useRef, useState } from 'react';

import type { ApiError, ImportSource, SavedImportServer } from '../../api/generated/contract';
import { createHostNamer } from '../../domain/displayNames';
import { DEFAULT_SSH_PORT, isSameEndpoint, listImportingHosts, withSavedServer } from '../../domain/vmImport';
import { useI18n } from '../../i18n/useI18n';
import { toCommandRefused } from '../../platform/platform';
import { Field, Select } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useCloseDialog } from '../../session/useCloseDialog';
import { useSampledPool } from '../../session/useSampledPool';
import { HostKeyDialog, type HostKeyQuestion } from './HostKeyDialog';
import { ImportError } from './ImportError';
import { LocalFilesFields, useLocalFiles } from './LocalFilesFields';
import { RadioCards } from './RadioCards';
import { ServerFields } from './ServerFields';
import { EMPTY_SOURCE_FORM, parseSourceForm, SOURCE_CHOICES, usesRemotePath, usesSsh, type SourceForm } from './sourceForm';

/** Asks where the VMs are, and opens that source. `file` is a VM file that was dropped on the window. */
export function SourceDialog({ file }: { file: string | undefined }) {
  const session = useSession();
  const i18n = useI18n();
  const close = useCloseDialog();
  const pool = useSampledPool();
  const [form, setForm] = useState<SourceForm>({ ...EMPTY_SOURCE_FORM, ...(file !== undefined && { choice: 'upload' }) });
  const [hostId, setHostId] = useState<string>();
  const localFiles = useLocalFiles(file ?? '');
  const hosts = listImportingHosts(pool.hosts);
  // This computer may be disconnected at any time, so any other host is the better default.
  const host = hosts.find(({ id }) => id === hostId) ?? hosts.find(({ address }) => address.kind !== 'local') ?? hosts[0];
  const { isBusy, error, question, scan, reset } = useSourceScan(close);

  const isUpload = form.choice === 'upload';
  const parsed = parseSourceForm(form);
  const problem = host === undefined ? 'import.no_host' : isUpload ? localFiles.problem : 'problem' in parsed ? parsed.problem : undefined;
  const submit = (trustedFingerprint?: string) => {
    if (!host || problem !== undefined || isBusy) return;
    if (isUpload) {
      session.imports.upload({ host: host.id, ...localFiles.selection });
      close();
    } else if ('source' in parsed) void scan(host.id, parsed.source, trustedFingerprint);
  };
  const change = (next: SourceForm) => {
    setForm(next);
    reset();
  };

  if (question) return <HostKeyDialog question={question} onTrust={() => submit(question.fingerprint)} onReject={reset} />;
  const hostRole = usesSsh(form.choice) ? 'ssh' : isUpload ? 'upload' : 'files';
  return (
    <FormDialog
      title={i18n.t('import.title')}
      subtitle={i18n.t('import.source.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t(isUpload ? 'import.upload.start' : 'import.scan'), disabledReason: problem && i18n.t(problem) }}
      busyLabel={isBusy ? i18n.t('import.scan.busy') : undefined}
      note={host === undefined ? <Notice tone="no">{i18n.t('import.no_host')}</Notice> : error && <ImportError error={error} />}
      onClose={close}
      onSubmit={() => submit()}
    >
      <RadioCards
        label={i18n.t('import.source')}
        columns={2}
        options={SOURCE_CHOICES.map((id) => ({ id, label: i18n.t(`import.source.${id}`), hint: i18n.t(`import.source.${id}.line`) }))}
        selected={form.choice}
        onSelect={(choice) => change({ ...form, choice })}
      />
      {usesSsh(form.choice) && <ServerFields form={form} hosts={hosts} onChange={change} />}
      {usesRemotePath(form.choice) && (
        <Field label={i18n.t('import.path')} hint={i18n.t('import.path.hint')} value={form.path} onValue={(path) => change({ ...form, path })} />
      )}
      {isUpload && <LocalFilesFields files={localFiles} />}
      {host && pool.hosts.size > 1 && (
        <Select
          label={i18n.t(`import.host.${hostRole}`)}
          hint={i18n.t(hostRole === 'ssh' ? 'import.host.ssh.hint' : 'import.host.files.hint')}
          value={host.id}
          options={hosts.map((option) => ({ value: option.id, label: createHostNamer(i18n).title(option) }))}
          onValue={setHostId}
        />
      )}
    </FormDialog>
  );
}

interface ScanState {
  readonly isBusy: boolean;
  readonly error?: ApiError;
  readonly question?: HostKeyQuestion;
}

/** Lists a source's VMs and opens it. A host key is used only if the user has confirmed it, now or earlier. */
function useSourceScan(onOpened: () => void) {
  const { imports, settings } = useSession();
  const [state, setState] = useState<ScanState>({ isBusy: false });
  // Identifies the scan whose result is wanted. Editing the form or closing the dialog abandons it.
  const currentScan = useRef<symbol>(undefined);
  useEffect(() => () => (currentScan.current = undefined), []);
  const savedServers = () => settings.store.getState().settings.import_servers ?? [];
  // If saving fails, the key is still remembered until the app is closed.
  const remember = (server: SavedImportServer) => void settings.update({ import_servers: withSavedServer(savedServers(), server) }).catch(() => undefined);

  const scan = async (host: string, source: ImportSource, trustedFingerprint: string | undefined) => {
    const { server, kind } = source;
    const known = server && savedServers().find((saved) => isSameEndpoint(saved, server))?.fingerprint;
    const fingerprint = trustedFingerprint ?? known;
    const isTrusted = server !== undefined && fingerprint !== undefined;
    if (isTrusted) remember({ kind, address: server.address, port: server.port ?? DEFAULT_SSH_PORT, user: server.user, fingerprint });
    const ownScan = (currentScan.current = Symbol());
    setState({ isBusy: true });
    try {
      const listing = await imports.scan(host, isTrusted ? { ...source, server: { ...server, fingerprint } } : source);
      if (currentScan.current !== ownScan) return;
      await imports.show(listing);
      onOpened();
    } catch (thrown) {
      if (currentScan.current !== ownScan) return;
      const { error } = toCommandRefused(thrown, '');
      const { fingerprint: presented, key_type: keyType = '' } = error.details;
      if (server && typeof presented === 'string' && (error.code === 'host_key_unknown' || error.code === 'host_key_changed')) {
        setState({
          isBusy: false,
          question: { address: server.address, isEsxi: kind === 'esxi', keyType: String(keyType), fingerprint: presented, previous: fingerprint },
        });
      } else setState({ isBusy: false, error });
    }
  };
  const reset = () => {
    currentScan.current = undefined;
    setState({ isBusy: false });
  };
  return { ...state, scan, reset };
}
