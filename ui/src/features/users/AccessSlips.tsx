import type { QrSymbol, User } from '../../api/generated/contract';
import { userLabel } from '../../domain/users';
import { useI18n } from '../../i18n/useI18n';
import { QrCode } from '../../primitives/QrCode';
import styles from './AccessSlips.module.css';

interface AccessSlipsProps {
  address: URL;
  slips: readonly { readonly user: User; readonly secret: string }[];
  /** The personal link of each slip. */
  codes: readonly QrSymbol[];
}

/** One strip per user, to cut off along the dashed lines. */
export function AccessSlips({ address, slips, codes }: AccessSlipsProps) {
  const i18n = useI18n();
  return slips.map(({ user, secret }, index) => {
    const { class: className, ends_at: end } = user.spec;
    const code = codes[index];
    return (
      <article key={user.id} className={styles.slip}>
        <div>
          <h2>
            <bdi>{userLabel(user)}</bdi> <small>{className}</small>
          </h2>
          <dl>
            <dt>{i18n.t('slips.open')}</dt>
            <dd>{address.origin}</dd>
            <dt>{i18n.t('slips.key')}</dt>
            <dd>{secret}</dd>
          </dl>
          <footer>
            {i18n.join(end && i18n.t('slips.until', { date: new Date(end).toLocaleDateString(i18n.locale, { dateStyle: 'long' }) }), i18n.t('slips.private'))}
          </footer>
        </div>
        {code && <QrCode label={i18n.t('slips.code')} symbol={code} />}
      </article>
    );
  });
}
