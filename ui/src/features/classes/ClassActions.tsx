import type { InstanceAction } from '../../api/generated/contract';
import { actionDisabledReason } from '../../domain/actions';
import { isLabInstance } from '../../domain/labs';
import type { SchoolClass } from '../../domain/users';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { MenuButton } from '../../primitives/MenuButton';
import { useSession } from '../../session';

/** The actions on a whole class. Those on its instances use the confirmation of every bulk action. */
export function ClassActions({ schoolClass }: { schoolClass: SchoolClass }) {
  const session = useSession();
  const { openDialog } = session.view.getState();
  const i18n = useI18n();
  const { name, members } = schoolClass;
  const owned = members.flatMap((member) => member.owned);
  const onAll = (action: InstanceAction, targets = owned) => ({
    disabledReason: targets.some(({ host, instance }) => !actionDisabledReason(action, instance, host.link)) ? undefined : i18n.t('classes.all.none'),
    onClick: () =>
      openDialog({
        kind: 'bulk_action',
        action,
        ids: targets.map(({ instance }) => instance.id),
        ...(action === 'reset' && { warning: { key: 'classes.all.reset.loss' } }),
      }),
  });

  // Reinstalling a lab's instances would keep its pulled cables and what the student has added.
  const outsideLabs = owned.filter(({ instance }) => !isLabInstance(instance));
  const reset = onAll('reset', outsideLabs);
  const hasOnlyLabs = owned.length > 0 && outsideLabs.length === 0;

  const includesSelf = session.signedInUser(({ id }) => members.some(({ user }) => user.id === id));
  const lockoutReason = includesSelf ? i18n.t('users.self.class') : undefined;

  return (
    <>
      <Button icon="play" {...onAll('start')}>
        {i18n.t('classes.all.start')}
      </Button>
      <Button icon="power" {...onAll('stop')}>
        {i18n.t('classes.all.stop')}
      </Button>
      <Button icon="plus" onClick={() => openDialog({ kind: 'enroll_students', existing: schoolClass })}>
        {i18n.t('classes.add.open')}
      </Button>
      <MenuButton
        label={i18n.t('classes.more')}
        actions={[
          {
            label: i18n.t('classes.slips.open'),
            note: i18n.t('classes.slips.note'),
            disabledReason: lockoutReason,
            run: () => openDialog({ kind: 'issue_links', users: members.map(({ user }) => user) }),
          },
          { label: i18n.t('classes.date.open'), run: () => openDialog({ kind: 'class_end_date', schoolClass }) },
          {
            label: i18n.t('classes.all.reset'),
            note: i18n.t('classes.all.reset.note'),
            isDanger: true,
            separated: true,
            disabledReason: hasOnlyLabs ? i18n.t('labs.reset_all.elsewhere') : reset.disabledReason,
            run: reset.onClick,
          },
          {
            label: i18n.t('classes.end.open'),
            isDanger: true,
            disabledReason: lockoutReason,
            run: () => openDialog({ kind: 'remove_users', accounts: members, className: name }),
          },
        ]}
      />
    </>
  );
}
