import { stackTitle } from '../../domain/stacks';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { MenuButton } from '../../primitives/MenuButton';
import { useSession } from '../../session';
import { useRestrictions } from '../../session/usePractice';

/** Creates a service, or starts one of the built-in stacks. */
export function ServiceActionBar() {
  const session = useSession();
  const i18n = useI18n();
  const restrictionOn = useRestrictions();
  const stackTemplates = session.stacks.store((state) => state.templates);
  const hasHost = session.pool((state) => [...state.pool.hosts.values()].some(({ link }) => link.state === 'connected'));
  const { openDialog } = session.view.getState();
  return (
    <>
      {stackTemplates.length > 0 && (
        <MenuButton
          label={i18n.t('stacks.start.yes')}
          actions={stackTemplates.map((template) => ({ label: `${stackTitle(template)}…`, run: () => openDialog({ kind: 'start_stack', template }) }))}
        />
      )}
      <Button
        kind="primary"
        icon="plus"
        disabledReason={hasHost ? restrictionOn('set_service') : i18n.t('stacks.start.no_host')}
        onClick={() => openDialog({ kind: 'new_service' })}
      >
        {i18n.t('services.open')}
      </Button>
    </>
  );
}
