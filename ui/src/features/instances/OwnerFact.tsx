import type { Instance } from '../../api/generated/contract';
import { Link } from '../../components/Link';
import { userLabel } from '../../domain/users';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Fact } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useUsers } from '../../session/useUsers';

/** The user who owns an instance. Absent in a pool without users, and if a service or a rehearsal fixes its group. */
export function OwnerFact({ instance: { id, spec, rehearsal } }: { instance: Instance }) {
  const { view } = useSession();
  const i18n = useI18n();
  const users = useUsers().data?.users ?? [];
  if (users.length === 0 || spec.placement?.service !== undefined || rehearsal) return null;
  const owner = users.find(({ group }) => group === spec.placement?.group);
  return (
    <Fact name={i18n.t('users.owner')}>
      {owner ? (
        <Link to={{ page: 'users', ...(owner.spec.class !== undefined && { id: owner.spec.class }) }}>{userLabel(owner)}</Link>
      ) : (
        i18n.t('instance.none')
      )}{' '}
      <Button small kind="quiet" onClick={() => view.getState().openDialog({ kind: 'change_owner', id, users })}>
        {i18n.t('users.owner.open')}
      </Button>
    </Fact>
  );
}
