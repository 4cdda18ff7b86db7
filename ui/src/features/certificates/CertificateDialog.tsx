import { useState } from 'react';

import type { AcmeOrder, CertificateWarning } from '../../api/generated/contract';
import { AcmeAuthorityFields } from '../../components/AcmeAuthorityFields';
import { CertificateState } from '../../components/CertificateState';
import { EditDialog } from '../../components/EditDialog';
import { formatDateTime } from '../../domain/format';
import { listServices } from '../../domain/services';
import { findRecordHost, WEB_CONSOLE_CERTIFICATE } from '../../domain/webConsole';
import { useI18n } from '../../i18n/useI18n';
import { Field, Select, TextArea } from '../../primitives/Field';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useDialogSubmit } from '../../session/useDialogSubmit';
import { useQuery } from '../../session/useQuery';

const REFRESH_INTERVAL_MS = 3000;

/**
 * Dialog that orders, sets or removes the TLS certificate of a service or of the web console. The installed PEM is never
 * shown because it contains the private key.
 */
export function CertificateDialog({ id, domain }: { id: string; domain: string | undefined }) {
  const { platform, pool: poolStore } = useSession();
  const i18n = useI18n();
  const pool = poolStore((state) => state.pool);
  const { service, host: serviceHost } = listServices(pool).find((reported) => reported.service.id === id) ?? {};
  const host = (id === WEB_CONSOLE_CERTIFICATE ? findRecordHost(pool.hosts) : serviceHost)?.id;
  const certificates = useQuery('list_certificates', host === undefined ? undefined : { host }, REFRESH_INTERVAL_MS).data;
  const stored = certificates?.find((found) => found.id === id);
  const [chosenSource, setSource] = useState<string>();
  const [editedOrder, setOrder] = useState<AcmeOrder>();
  const [pem, setPem] = useState('');
  const { isBusy, close, submit } = useDialogSubmit();
  const source = chosenSource ?? ((stored ? stored.acme !== null : domain !== undefined) ? 'acme' : 'pem');
  // Saving reports any error of the preview.
  const isPreviewed = host !== undefined && source === 'pem' && pem.includes('PRIVATE KEY');
  const warnings = useQuery('preview_certificate', isPreviewed ? { host, id, request: { pem } } : undefined).data ?? [];
  if (host === undefined) return null;
  const order = editedOrder ?? stored?.acme ?? { domains: [domain ?? ''], directory: null, directory_ca: null };
  const isEmpty = pem.trim() === '';
  const isInstalled = stored !== undefined || service?.has_certificate === true;
  // Text pasted from a web page or an email can have different whitespace; the agent normalizes it.
  const normalized = pem.replace(/\s+/g, ' ');
  const missingBlock = isEmpty ? undefined : ['BEGIN CERTIFICATE', 'PRIVATE KEY'].find((part) => !normalized.includes(part));
  const pemError = missingBlock === undefined ? undefined : i18n.t('services.certificate.lacks', { part: missingBlock });
  const disabledReason = source === 'acme' ? undefined : isEmpty && !isInstalled ? i18n.t('services.certificate.none') : pemError;
  const upload = { pem, ...(warnings.length > 0 && { force: true }) };
  const savePem = () => (isEmpty ? platform.call('remove_certificate', { host, id }) : platform.call('set_certificate', { host, id, request: upload }));
  const readOrder = async () => (await platform.call('list_certificates', { host })).find((found) => found.id === id)?.acme;
  const saveOrder = () =>
    platform.call('set_certificate', { host, id, request: { acme: { ...order, domains: order.domains.join(' ').match(/[^\s,;，、]+/g) ?? [] } } });
  const owner = service ? 'services' : 'web_console';
  const saveLabel = warnings.length > 0 ? 'certificate.save_anyway' : 'services.certificate.yes';
  const pemLabel = isEmpty && isInstalled ? (`${owner}.certificate.end` as const) : saveLabel;
  return (
    <EditDialog
      stored={stored?.acme}
      readStored={source === 'acme' ? readOrder : undefined}
      isLoading={!certificates}
      title={i18n.t(`${owner}.certificate.ask`, { name: service?.name ?? '' })}
      subtitle={i18n.t(`${owner}.certificate.line`)}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{
        label: i18n.t(source === 'acme' ? 'certificate.order' : pemLabel),
        disabledReason,
      }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      onClose={close}
      onSubmit={() => {
        if (!isBusy && disabledReason === undefined) void (source === 'acme' ? submit(saveOrder(), { key: 'certificate.pending' }) : submit(savePem()));
      }}
    >
      {stored && <CertificateState certificate={stored} />}
      <Select
        label={i18n.t('certificate.source')}
        value={source}
        options={(['acme', 'pem'] as const).map((value) => ({ value, label: i18n.t(`certificate.source.${value}`) }))}
        onValue={setSource}
      />
      {source === 'acme' ? (
        <OrderFields order={order} onChange={setOrder} />
      ) : (
        <TextArea
          label={i18n.t('services.certificate.pem')}
          value={pem}
          onValue={setPem}
          hint={i18n.t(isInstalled ? `${owner}.certificate.there` : 'services.certificate.hint')}
          problem={pemError}
          isCode
        />
      )}
      {warnings.map((warning) => (
        <WarningNotice key={warning.kind} warning={warning} />
      ))}
    </EditDialog>
  );
}

function WarningNotice({ warning }: { warning: CertificateWarning }) {
  const i18n = useI18n();
  const time = 'at' in warning ? warning.at : 'until' in warning ? warning.until : undefined;
  const values = { date: time === undefined ? '' : formatDateTime(new Date(time), i18n.locale), domain: 'domain' in warning ? warning.domain : '' };
  return <Notice tone="warn">{i18n.t(`certificate.warning.${warning.kind}`, values)}</Notice>;
}

function OrderFields({ order, onChange }: { order: AcmeOrder; onChange: (order: AcmeOrder) => void }) {
  const i18n = useI18n();
  return (
    <>
      <Field
        required
        label={i18n.t('certificate.domains')}
        hint={i18n.t('certificate.domains.hint')}
        value={order.domains.join(' ')}
        onValue={(text) => onChange({ ...order, domains: [text] })}
      />
      <AcmeAuthorityFields value={order} onChange={onChange} />
    </>
  );
}
