import { useState } from 'react';

import type { DnsSettings, DomainSettings } from '../../api/generated/contract';
import { AcmeAuthorityFields } from '../../components/AcmeAuthorityFields';
import { EditDialog } from '../../components/EditDialog';
import { formatError } from '../../domain/errors';
import { DEFAULT_DNS, DEFAULT_DOMAIN } from '../../domain/names';
import { useI18n } from '../../i18n/useI18n';
import { Checkbox, Field, Select } from '../../primitives/Field';
import { Disclosure, Notice, Stack } from '../../primitives/Panel';
import { useSession } from '../../session';
import type { DomainQuery } from '../../session/useDomain';
import { useRequest } from '../../session/useRequest';

const PROVIDERS = ['cloudflare', 'alibaba', 'dnspod', 'huawei', 'rfc2136'] as const;
const TSIG_ALGORITHMS = ['hmac-sha256', 'hmac-sha512', 'hmac-sha384', 'hmac-sha224', 'hmac-sha1'];

/** Form that gives the pool its domain, and says where the certificate comes from. */
export function DomainDialog({ domain: { host, data, reload }, onClose }: { domain: DomainQuery; onClose: () => void }) {
  const { platform } = useSession();
  const i18n = useI18n();
  const stored = data?.settings ?? null;
  const [name, setName] = useState(stored?.name ?? '');
  const [dns, setDns] = useState(stored ? stored.dns : DEFAULT_DNS);
  const [port, setPort] = useState(String(stored?.port ?? DEFAULT_DOMAIN.port));
  const [networks, setNetworks] = useState(stored?.lan_networks.join(' ') ?? '');
  const { isBusy, error, run } = useRequest();

  const chooseProvider = (chosen: string) => {
    const provider = PROVIDERS.find((candidate) => candidate === chosen);
    // What was typed for one provider must not go to another.
    setDns(provider === undefined ? null : provider === stored?.dns?.provider ? stored.dns : { ...DEFAULT_DNS, provider });
  };

  const save = async () => {
    const request: DomainSettings = {
      name: name.trim() || DEFAULT_DOMAIN.name,
      dns,
      port: Number(port),
      lan_networks: [...(networks.normalize('NFKC').match(/[^\s,;、]+/g) ?? [])],
    };
    await platform.call('set_domain', { host, request });
    reload();
    onClose();
  };

  return (
    <EditDialog
      stored={stored}
      readStored={async () => (await platform.call('get_domain', { host })).settings}
      title={i18n.t('names.domain.title')}
      subtitle={i18n.t('names.domain.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('names.domain.save'), disabledReason: undefined }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      note={error && <Notice tone="no">{formatError(error, i18n)}</Notice>}
      onClose={onClose}
      onSubmit={() => run(save)}
    >
      <Select
        label={i18n.t('names.provider')}
        value={dns?.provider ?? ''}
        options={[...PROVIDERS.map((value) => ({ value, label: i18n.t(`names.provider.${value}`) })), { value: '', label: i18n.t('names.provider.none') }]}
        hint={dns?.directory ? undefined : i18n.t(dns ? 'names.provider.hint' : 'names.provider.none.hint')}
        onValue={chooseProvider}
      />
      <Field
        required={dns !== null}
        label={i18n.t('names.domain')}
        placeholder={dns ? 'home.example.com' : DEFAULT_DOMAIN.name}
        hint={stored && stored.name !== name.trim() && data?.names.length ? i18n.t('names.domain.moves') : undefined}
        value={name}
        onValue={setName}
      />
      {dns && <CredentialFields dns={dns} stored={stored?.dns} onChange={setDns} />}
      <Disclosure title={i18n.t('names.advanced')}>
        <Stack>
          <Field type="number" min={1} max={65_535} label={i18n.t('names.port')} value={port} onValue={setPort} />
          <Field label={i18n.t('names.lan_networks')} hint={i18n.t('names.lan_networks.hint')} value={networks} onValue={setNetworks} />
          {dns && <ZoneFields dns={dns} onChange={setDns} />}
        </Stack>
      </Disclosure>
      {dns && <AcmeAuthorityFields value={dns} onChange={setDns} />}
    </EditDialog>
  );
}

interface DnsFieldsProps {
  dns: DnsSettings;
  onChange: (dns: DnsSettings) => void;
}

function CredentialFields({ dns, stored, onChange }: DnsFieldsProps & { stored: DnsSettings | null | undefined }) {
  const i18n = useI18n();
  const credential = dns.provider === 'cloudflare' ? 'token' : dns.provider === 'rfc2136' ? 'tsig' : 'access_key';
  // The agent keeps a secret only for the receiver that it was entered for.
  const keepsSecret = stored?.provider === dns.provider && stored.key_id === dns.key_id && stored.server === dns.server;

  return (
    <>
      {credential === 'tsig' && (
        <Field
          required
          label={i18n.t('names.name_server')}
          placeholder="ns1.example.com"
          value={dns.server}
          onValue={(server) => onChange({ ...dns, server })}
        />
      )}
      {credential !== 'token' && (
        <Field required autoComplete="off" label={i18n.t(`names.key_id.${credential}`)} value={dns.key_id} onValue={(id) => onChange({ ...dns, key_id: id })} />
      )}
      <Field
        required={!keepsSecret}
        type="password"
        autoComplete="new-password"
        label={i18n.t(`names.secret.${credential}`)}
        hint={i18n.t(keepsSecret ? 'names.secret.kept' : `names.secret.${credential}.hint`)}
        value={dns.secret}
        onValue={(secret) => onChange({ ...dns, secret })}
      />
      {credential === 'tsig' && (
        <Select
          label={i18n.t('names.algorithm')}
          value={dns.algorithm}
          options={TSIG_ALGORITHMS.map((value) => ({ value, label: value }))}
          onValue={(algorithm) => onChange({ ...dns, algorithm })}
        />
      )}
    </>
  );
}

function ZoneFields({ dns, onChange }: DnsFieldsProps) {
  const i18n = useI18n();

  return (
    <>
      <Field
        type="number"
        min={0}
        max={600}
        label={i18n.t('names.propagation')}
        value={String(dns.propagation_s)}
        onValue={(seconds) => onChange({ ...dns, propagation_s: Number(seconds) })}
      />
      <Checkbox
        label={i18n.t('names.sets_address')}
        hint={i18n.t('names.sets_address.hint')}
        checked={dns.sets_address}
        onCheck={(setsAddress) => onChange({ ...dns, sets_address: setsAddress })}
      />
    </>
  );
}
