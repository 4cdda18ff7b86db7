import { expect, it } from 'vitest';

import { endOfDay, isLocalAddress, isUnusableEndDay, parseSignInAddress, personalLink, toDayInput } from './users';

it('lets access last through the chosen local day', () => {
  const noon = new Date(2027, 2, 5, 12).getTime();
  expect(endOfDay('2027-03-05')).toBe(new Date(2027, 2, 5, 23, 59, 59).toISOString());
  expect(toDayInput(endOfDay('2027-03-05'))).toBe('2027-03-05');
  expect(['', '2027-03-05', '2027-03-04', '20277-03-05'].map((day) => isUnusableEndDay(day, noon))).toEqual([false, false, true, true]);
});

it('builds links from addresses as people type them', () => {
  const linkFor = (text: string) => {
    const address = parseSignInAddress(text);
    return address && personalLink(address, 'a b');
  };
  for (const text of ['lab.example:4170', ' https://lab.example:4170/#/users ', 'lab.example：4170'])
    expect(linkFor(text)).toBe('https://lab.example:4170/#key=a%20b');
  for (const text of ['', 'ftp://lab.example', 'my laptop']) expect(linkFor(text)).toBeUndefined();
});

it('recognizes addresses that only work on one computer', () => {
  const hosts = ['localhost', '127.0.0.1', '0.0.0.0', '[::1]', '192.168.1.10', '127.example'];
  expect(hosts.map((host) => isLocalAddress(new URL(`https://${host}`)))).toEqual([true, true, true, true, false, false]);
});
