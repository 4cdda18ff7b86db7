// Publishes and withdraws names, with what has to follow.

import type { NameStatus, NameTarget } from '../../api/generated/contract';
import { findInstance } from '../../domain/pool';
import type { Session } from '../../session';
import { showCommandError } from '../../session/instances';
import { offerAction } from '../../session/toasts';
import type { DomainQuery } from '../../session/useDomain';

/** The variables through which a deployment tells a project its name. */
const NAME_VARIABLES = /MILLPOND_(URL|HOST_NAME)/;

/** Publishes a name for the LAN. Rejects if the pool refuses it. */
export async function publishName(session: Session, domain: DomainQuery, name: string, target: NameTarget): Promise<void> {
  await session.platform.call('publish_name', { host: domain.host, name, request: { target, is_public: false } });
  domain.reload();

  // The name is published, whatever becomes of the offer.
  if (target.kind === 'instance') await offerDeployment(session, target.id).catch(() => undefined);
}

/** An app that uses its name, as for links or to check the origin of forms, learns it only in a deployment. */
async function offerDeployment({ platform, pool, toasts }: Session, id: string): Promise<void> {
  const found = findInstance(pool.getState().pool, id);
  if (!found?.instance.app) return;

  const app = { host: found.host.id, id };
  const { project } = await platform.call('compose_app_definition', app);
  if (!Object.values(project.files).some((text) => NAME_VARIABLES.test(text))) return;

  const deploy = async () => platform.call('compose_app_apply', { ...app, definition: await platform.call('compose_app_definition', app) });
  offerAction(
    toasts,
    { kind: 'said', message: { key: 'names.needs_deployment', values: { name: found.instance.spec.name } } },
    { label: { key: 'apps.deploy' }, run: () => void deploy().catch((thrown: unknown) => showCommandError(toasts, thrown)) },
  );
}

export async function setPublic({ platform, toasts }: Session, domain: DomainQuery, { name, target }: NameStatus, isPublic: boolean): Promise<void> {
  await platform
    .call('publish_name', { host: domain.host, name, request: { target, is_public: isPublic } })
    .then(domain.reload, (thrown: unknown) => showCommandError(toasts, thrown));
}

/** Refuses to withdraw the name under which this page is open, which would leave no way back. Returns whether it has. */
export function refuseLockout({ toasts }: Session, withdrawn: readonly NameStatus[]): boolean {
  const isOwn = withdrawn.some(({ url }) => url === window.location.origin);
  if (isOwn) toasts.getState().show({ kind: 'refused', title: { key: 'names.lockout' }, reasons: [{ key: 'names.lockout.line' }] });
  return isOwn;
}

export async function unpublishName(session: Session, domain: DomainQuery, published: NameStatus): Promise<void> {
  const { platform, toasts } = session;
  if (refuseLockout(session, [published])) return;

  try {
    await platform.call('unpublish_name', { host: domain.host, name: published.name });
  } catch (thrown) {
    showCommandError(toasts, thrown);
    return;
  }

  domain.reload();
  offerAction(
    toasts,
    { kind: 'said', message: { key: 'names.withdrawn', values: { url: published.url } } },
    { label: { key: 'names.undo' }, run: () => void setPublic(session, domain, published, published.is_public) },
  );
}
