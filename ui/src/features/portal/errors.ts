import type { ApiError } from '../../api/generated/contract';
import { formatError } from '../../domain/errors';
import type { I18n } from '../../i18n/useI18n';

/** Describes a failed request. The app's own remedies for these codes need an administrator, so they are replaced. */
export function describeFailure(error: ApiError, i18n: I18n): string {
  switch (error.code) {
    case 'unreachable':
    case 'timed_out':
    case 'internal':
      return i18n.t('portal.error.unreachable');
    case 'instance_not_found':
      return i18n.t('portal.error.not_found');
    case 'insufficient_memory':
    case 'insufficient_disk':
      return i18n.t('portal.error.full');
    default:
      return formatError(error, i18n);
  }
}
