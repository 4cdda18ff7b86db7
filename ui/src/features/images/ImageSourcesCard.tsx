import type { ApiError, ProxySettings, Registry } from '../../api/generated/contract';
import { TopicManualLink } from '../../components/ManualLink';
import { formatError } from '../../domain/errors';
import { formatList } from '../../domain/format';
import { useI18n, type I18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { ConfirmButton } from '../../primitives/ConfirmButton';
import { Card, Item, Items } from '../../primitives/Page';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';
import { useQuery } from '../../session/useQuery';
import { useReloadAfterDialog } from '../../session/useReloadAfterDialog';
import styles from './Images.module.css';
import { findSourceHost } from './sourceForms';

/** The pool's settings for container registries, and its proxy. */
export function ImageSourcesCard() {
  const i18n = useI18n();
  const hosts = useSession().pool((state) => state.pool.hosts);
  const host = findSourceHost(hosts.values())?.id;

  return (
    <Card title={i18n.t('sources.title')} hint={i18n.t('sources.hint')} actions={<TopicManualLink topic="image_sources" />}>
      <Items>
        <ProxyItem host={host} />
        <RegistryItems host={host} />
      </Items>
    </Card>
  );
}

interface SourceProps {
  /** The host by way of which the setting is read and changed. */
  host: string | undefined;
}

/** Explains why a setting has not been read. */
function describeUnread({ host }: SourceProps, error: ApiError | undefined, i18n: I18n): string {
  if (host === undefined) return i18n.t('images.add.no_host');
  if (!error) return i18n.t('sources.loading');
  return formatError(error, i18n);
}

function ProxyItem(props: SourceProps) {
  const { platform, view } = useSession();
  const i18n = useI18n();
  const { host = '' } = props;
  const { data: proxy, error, reload } = useQuery('get_proxy', host ? { host } : undefined);
  useReloadAfterDialog(reload, 'proxy');

  const edit = () => view.getState().openDialog({ kind: 'proxy', stored: proxy ?? undefined });
  const unreadReason = proxy === undefined ? describeUnread(props, error, i18n) : undefined;
  const actions = proxy ? (
    <SourceActions name={i18n.t('proxy.within')} onEdit={edit} remove={() => platform.call('proxy_save', { host, proxy: null }).finally(reload)} />
  ) : (
    <Button small disabledReason={unreadReason} onClick={edit}>
      {i18n.t('proxy.set')}
    </Button>
  );

  return (
    <Item icon="network" title={proxy ? i18n.t('proxy.named', { url: proxy.url }) : i18n.t('proxy.title')} trailing={actions}>
      {proxy ? describeProxy(proxy, i18n) : (unreadReason ?? i18n.t('proxy.none'))}
    </Item>
  );
}

function describeProxy({ user, exceptions }: ProxySettings, i18n: I18n): string {
  return i18n.join(
    user === null ? undefined : i18n.t('sources.login', { user }),
    exceptions.length > 0 ? i18n.t('proxy.summary.exceptions', { exceptions: formatList(exceptions, i18n.locale) }) : undefined,
    i18n.t('proxy.line'),
  );
}

function RegistryItems(props: SourceProps) {
  const { platform, view } = useSession();
  const i18n = useI18n();
  const { host = '' } = props;
  const { data: registries, error, reload } = useQuery('list_registries', host ? { host } : undefined);
  useReloadAfterDialog(reload, 'registry');

  const unreadReason = registries ? undefined : describeUnread(props, error, i18n);
  const edit = (stored: Registry | undefined) => {
    const takenNames = (registries ?? []).filter((registry) => registry !== stored).map(({ name }) => name);
    view.getState().openDialog({ kind: 'registry', stored, takenNames });
  };
  const remove = ({ name }: Registry) => platform.call('registry_save', { host, name, registry: null }).finally(reload);

  const addButton = (
    <Button small disabledReason={unreadReason} onClick={() => edit(undefined)}>
      {i18n.t('registry.add')}
    </Button>
  );

  return (
    <>
      <Item icon="service" title={i18n.t('registry.title')} trailing={addButton}>
        {unreadReason ?? i18n.t('registry.none')}
      </Item>
      {registries?.map((registry) => (
        <Item
          key={registry.name}
          icon="key"
          title={registry.name}
          trailing={<SourceActions name={registry.name} onEdit={() => edit(registry)} remove={() => remove(registry)} />}
        >
          {describeRegistry(registry, i18n)}
        </Item>
      ))}
    </>
  );
}

function describeRegistry({ user, ca_certificate: caCertificate, plain_http: isPlainHttp, mirrors }: Registry, i18n: I18n): string {
  return i18n.join(
    user === null ? i18n.t('registry.summary.anonymous') : i18n.t('sources.login', { user }),
    caCertificate === null ? undefined : i18n.t('registry.summary.ca'),
    isPlainHttp ? i18n.t('registry.summary.plain_http') : undefined,
    mirrors.length > 0 ? i18n.t('registry.summary.mirrors', { mirrors: formatList(mirrors, i18n.locale) }) : undefined,
  );
}

function SourceActions({ name, onEdit, remove }: { name: string; onEdit: () => void; remove: () => Promise<unknown> }) {
  const { toasts } = useSession();
  const i18n = useI18n();

  return (
    <div className={styles.rowActions}>
      <Button small aria-label={i18n.t('sources.edit.label', { name })} onClick={onEdit}>
        {i18n.t('sources.edit')}
      </Button>
      <ConfirmButton
        label={i18n.t('sources.remove')}
        confirmLabel={i18n.t('sources.remove.sure')}
        description={i18n.t('sources.remove.label', { name })}
        onConfirm={() => void remove().catch((thrown: unknown) => showCommandError(toasts, thrown))}
      />
    </div>
  );
}
