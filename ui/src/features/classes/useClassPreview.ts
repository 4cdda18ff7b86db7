import { useEffect, useState } from 'react';

import type { ClassPreview, ClassSettings } from '../../api/generated/contract';
import { useQuery, type Query } from '../../session/useQuery';

const TYPING_PAUSE_MS = 300;

/** The pool's capacity may change while the form is open. */
const REFRESH_INTERVAL_MS = 5_000;

interface PreviewState extends Pick<Query<ClassPreview>, 'error'> {
  /** The latest preview, kept while the next one loads so that the form does not jump. */
  readonly preview: ClassPreview | undefined;
  /** Whether `preview` describes the form as it is now. */
  readonly isCurrent: boolean;
}

/** Previews a roster once the teacher pauses typing. Without `settings` it makes no requests. */
export function useClassPreview(settings: ClassSettings | undefined, roster: string): PreviewState {
  const wanted = settings && roster.trim() !== '' ? JSON.stringify({ class: settings, roster }) : undefined;
  const [requested, setRequested] = useState(wanted);
  useEffect(() => {
    const timer = setTimeout(() => setRequested(wanted), TYPING_PAUSE_MS);
    return () => clearTimeout(timer);
  }, [wanted]);
  const { data, error } = useQuery(
    'class_preview',
    requested === undefined ? undefined : (JSON.parse(requested) as { class: ClassSettings; roster: string }),
    REFRESH_INTERVAL_MS,
  );
  const [latest, setLatest] = useState(data);
  if (data !== undefined && data !== latest) setLatest(data);
  if (wanted === undefined) return { preview: undefined, error: undefined, isCurrent: false };
  return { preview: data ?? latest, error, isCurrent: requested === wanted && data !== undefined && error === undefined };
}
