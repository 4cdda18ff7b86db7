import type { Instance } from '../../api/generated/contract';
import { unprovenUser } from '../../domain/login';
import { useWords } from '../../i18n/useWords';
import { useSession } from '../../session';

/** Says so where the login that is shown may not exist. */
export function UnprovenUser({ instance }: { instance: Instance }) {
  const words = useWords();
  const user = useSession().templates((state) => unprovenUser(instance, state.templates));
  return user !== undefined && <p>{words.t('login.unproven', { user })}</p>;
}
