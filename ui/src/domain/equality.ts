/** Compares JSON values. The order of members is ignored, and an absent value equals `null`. */
export function isSameValue(a: unknown, b: unknown): boolean {
  if (!hasMembers(a) || !hasMembers(b)) return (a ?? null) === (b ?? null);
  return Object.keys({ ...a, ...b }).every((key) => isSameValue(a[key], b[key]));
}

function hasMembers(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null;
}
