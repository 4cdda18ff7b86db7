// The address at which a server's page is only a practice pool with one lesson, which needs no sign-in.

const PARAMETER = 'lesson';

export function lessonAddress(lesson: string): string {
  return `/?${new URLSearchParams({ [PARAMETER]: lesson })}`;
}

/** Returns the ID of the lesson that this page was opened for. */
export function requestedLesson(): string | undefined {
  return new URLSearchParams(location.search).get(PARAMETER) ?? undefined;
}
