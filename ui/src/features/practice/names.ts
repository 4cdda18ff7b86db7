/** Returns the first of `prefix-1`, `prefix-2` and so on, from `first`, that is not in use. */
export function unusedName(prefix: string, used: readonly string[], first = 1): string {
  let number = first;
  while (used.includes(`${prefix}-${number}`)) number += 1;
  return `${prefix}-${number}`;
}

/** Returns the options of a drop-down list of names. */
export function nameOptions(names: readonly string[]) {
  return names.map((name) => ({ value: name, label: name }));
}
