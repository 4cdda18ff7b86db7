import { useState } from 'react';

import type { ApiError, AppDefinition, AppResources, ComposeReview } from '../../../api/generated/contract';
import { composeFileOf, isComplete, listMounts } from '../../../domain/apps';
import type { MessageKey } from '../../../i18n/en';
import { useI18n } from '../../../i18n/useI18n';
import { useQuery } from '../../../session/useQuery';

export interface Review {
  /** Lags behind an edit, so that the form does not flicker. The backend reviews again when it deploys. */
  readonly result: ComposeReview | undefined;
  readonly error: ApiError | undefined;
  /** Why the project cannot be deployed. */
  readonly blocker: string | undefined;
}

/** Reviews a project while the user edits it. */
export function useReview({ project, resources }: AppDefinition): Review {
  const i18n = useI18n();
  const isEmpty = !project.files[composeFileOf(project)]?.trim();
  const { data, error } = useQuery('compose_review', isEmpty ? undefined : { project });
  const [last, setLast] = useState(data);
  if (data && data !== last) setLast(data);
  const result = isEmpty ? undefined : last;
  const blocker = error ? 'apps.blocked.problems' : blockerOf(result, resources);
  return { result, error, blocker: blocker && i18n.t(blocker) };
}

function blockerOf(result: ComposeReview | undefined, resources: AppResources): MessageKey | undefined {
  if (!result) return 'apps.blocked.empty';
  if (result.problems.some((problem) => !problem.is_warning)) return 'apps.blocked.problems';
  if (result.missing_variables.some((variable) => variable.is_required)) return 'apps.blocked.variables';
  return listMounts(result, resources).some(({ location }) => location && !isComplete(location)) ? 'apps.blocked.location' : undefined;
}
