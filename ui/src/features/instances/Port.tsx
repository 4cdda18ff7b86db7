import type { Instance, PoolMachine, PublishedPort } from '../../api/generated/contract';
import { canKeepAddress } from '../../domain/address';
import { machineNamer } from '../../domain/naming';
import { SSH_PORT } from '../../domain/ports';
import { openAt } from '../../domain/reached';
import { useWords } from '../../i18n/useWords';
import { Button } from '../../primitives/Button';
import { Commands } from '../../primitives/Commands';
import { useSession } from '../../session';
import { tellRefusal } from '../../session/instances';

/** How long an address stays in sight that others have to be told. */
const TO_PASS_ON_MS = 30_000;

/** A published port: where it is, and a way to see what it serves, from whichever machine. */
export function Port({ instance, port, on }: { instance: Instance; port: PublishedPort; on: PoolMachine }) {
  const session = useSession();
  const words = useWords();
  const pool = session.pool((state) => state.pool);
  const machine = machineNamer(words).within(on);
  const place = openAt(pool, port, on);
  const address = `${place.host}:${String(place.port)}`;
  const taken = instance.ports_given_up?.find(({ guest }) => guest === port.guest)?.host ?? undefined;
  const open = async () => {
    try {
      const opened = await session.platform.call('port_open', { instance: instance.id, guest: port.guest });
      await session.platform.openPage(opened.address);
      // What the browser shows is this app's own way there, and of no use to others.
      if (port.open === true) {
        session.toasts.getState().show({ kind: 'said', message: { key: 'instance.port.others', values: { address } } }, { ms: TO_PASS_ON_MS });
      }
    } catch (thrown) {
      tellRefusal(session.toasts, thrown);
    }
  };
  return (
    <div>
      {words.t('instance.port', { guest: port.guest })}
      {' → '}
      {port.open === true ? (
        <>
          <Commands
            inline
            label={words.t('instance.port', { guest: port.guest })}
            text={address}
            copy={[words.t('login.copy'), words.t('login.copied')]}
          />
          <small>{place.stays ? words.t('address.port') : words.t('instance.port.network', { machine })}</small>
          {!place.stays && on.host?.links && canKeepAddress(pool) && (
            <Button kind="quiet" onClick={() => session.view.getState().openDialog({ kind: 'pool_address' })}>
              {words.t('address.port.keep')}
            </Button>
          )}
        </>
      ) : (
        <>
          <code>{`127.0.0.1:${String(port.host)}`}</code>
          <small>{words.t('instance.port.closed', { machine })}</small>
          {port.guest !== SSH_PORT && (
            <Button kind="quiet" onClick={() => session.view.getState().openDialog({ kind: 'change_instance', id: instance.id, share: true })}>
              {words.t('instance.port.share')}
            </Button>
          )}
        </>
      )}
      {taken !== undefined && <small>{words.t('instance.port.given_up', { taken, port: port.host, machine })}</small>}
      {/* No browser speaks SSH. */}
      {port.guest !== SSH_PORT && (
        <Button icon="arrow" aria-label={words.t('instance.port.open.label', { guest: port.guest })} onClick={() => void open()}>
          {words.t('instance.port.open')}
        </Button>
      )}
    </div>
  );
}
