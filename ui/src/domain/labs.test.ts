import { expect, it, onTestFinished, vi } from 'vitest';

import type { LabStudent } from '../api/generated/contract';
import { buildLabResult, buildStudentLab, SAMPLE_LAB } from '../platform/testing/labs';
import { layOutLab } from './labDiagram';
import { formatLabCsv, localize } from './labs';

const HEADERS = { student: 'Student', user: 'User', passed: 'Passed', completed: 'Completed', checked: 'Checked' };

function student(display_name: string, results: LabStudent['results'] = []): LabStudent {
  return { user: '', user_name: 'mei', display_name, lab: null, state: 'missing', hosts: [], activity: null, problem: null, results };
}

const csvLines = (...students: LabStudent[]) => formatLabCsv(SAMPLE_LAB, students, HEADERS, 'en').trim().split(/\r?\n/);

it('exports 1 or 0 for each check, and nothing for a student who has not checked', () => {
  const [header, checked, unchecked] = csvLines(student('李梅', [buildLabResult('passed', 'not_running')]), student('Ada'));

  expect(header).toBe('"Student","User","Both web servers get requests","The site answers while web-1 is off","Passed","Completed","Checked"');
  expect(checked).toMatch(/^"李梅","mei",1,0,1,,"\d{4}-/);
  expect(unchecked).toBe('"Ada","mei",,,,,');
});

it('exports times in the time zone of the grid', () => {
  const inShanghai = vi.spyOn(Date.prototype, 'getTimezoneOffset').mockReturnValue(-480);
  onTestFinished(() => inShanghai.mockRestore());

  const result = { ...buildLabResult('passed', 'passed'), completed_at: '2027-03-01T18:30:00Z', checked_at: '2027-03-02T01:00:05Z' };
  expect(csvLines(student('Ada', [result]))[1]).toBe('"Ada","mei",1,1,2,"2027-03-02 02:30:00","2027-03-02 09:00:05"');
});

it.each(['=1+1', '+49 30', '-2', '@mei', '2024017', '007', '1/2'])('exports the name %s so that a spreadsheet does not evaluate it', (name) => {
  expect(csvLines(student(name))[1]).toBe(`"'${name}","mei",,,,,`);
});

it('falls back from a language to a related one, and then to the original', () => {
  const text = { text: 'Router', translations: { 'zh-Hans': '路由器' } };
  expect(['zh-CN', 'en'].map((locale) => localize(text, locale))).toEqual(['路由器', 'Router']);
});

it('ends each cable on its network, and moves nothing when a student adds an instance and a network', () => {
  const { instances } = buildStudentLab();
  const before = layOutLab(instances, []);
  for (const { network, y } of before.cables) expect(before.networks).toContainEqual({ name: network, y });

  const probe = { node: 'probe', id: null, state: 'missing', is_added: true, needs_restart: false } as const;
  const after = layOutLab([...instances, { ...probe, interfaces: [{ network: 'dmz', address: null, is_connected: true }] }], ['dmz']);
  expect(after.cables.slice(0, -1)).toEqual(before.cables);
  expect(after.networks.map(({ name }) => name)).toEqual(['outside', 'inside', 'dmz']);
});
