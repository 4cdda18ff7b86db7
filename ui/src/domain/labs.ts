// Labs: their text, and the students' results.

import type { Instance, Lab, LabCheckOutcome, LabResult, LabStudent, LabText } from '../api/generated/contract';
import { formatCsv, keepAsText, localTimeCell } from './csvExport';

/** As `LAB_SCRIPT_HEADER` in the API's types. */
const SCRIPT_HEADER = '#!/bin/sh\n# millpond-lab: ';

export function isLabInstance({ spec }: Instance): boolean {
  return spec.first_boot?.user_data?.startsWith(SCRIPT_HEADER) === true;
}

/** Returns a lab's text in the UI's language, or as it was written. */
export function localize({ text, translations }: LabText, locale: string): string {
  const language = (tag: string) => tag.toLowerCase().split(/[-_]/)[0];
  const related = Object.entries(translations).find(([tag]) => language(tag) === language(locale));
  return translations[locale] ?? related?.[1] ?? text;
}

export function resultFor(student: LabStudent, lab: Lab): LabResult | undefined {
  return student.results.find((result) => result.lab === lab.name);
}

/** Returns undefined for a check that has not run, such as one that was added to the lab later. */
export function outcomeOf(result: LabResult | null | undefined, check: string): LabCheckOutcome | undefined {
  return result?.checks.find(({ name }) => name === check)?.outcome;
}

export function countPassed(result: LabResult | null | undefined, lab: Lab): number {
  return lab.checks.filter(({ name }) => outcomeOf(result, name) === 'passed').length;
}

/** Returns what can be said of a lab that has been deleted, from the results that remain. */
export function labFromResults(name: string, students: readonly LabStudent[]): Lab {
  const plain = (text: string) => ({ text, translations: {} });
  const results = students.flatMap((student) => student.results.filter((result) => result.lab === name));
  const checks = new Set(results.flatMap((result) => result.checks.map((check) => check.name)));

  return {
    name,
    title: plain(name),
    instructions: plain(''),
    lesson: null,
    is_built_in: false,
    nodes: [],
    checks: [...checks].map((check) => ({ name: check, title: plain(check), hint: plain('') })),
  };
}

/** The headers of the columns that every lab's CSV has. */
export type ResultHeaders = Readonly<Record<'student' | 'user' | 'passed' | 'completed' | 'checked', string>>;

/** One row per student, with 1 or 0 for each check. The cells of a student who has not checked are empty. */
export function formatLabCsv(lab: Lab, students: readonly LabStudent[], headers: ResultHeaders, locale: string): string {
  const titles = lab.checks.map((check) => keepAsText(localize(check.title, locale)));

  const rows = students.map((student) => {
    const result = resultFor(student, lab);
    const outcomes = lab.checks.map(({ name }) => outcomeOf(result, name));
    return [
      keepAsText(student.display_name || student.user_name),
      keepAsText(student.user_name),
      ...outcomes.map((outcome) => (outcome === undefined ? null : Number(outcome === 'passed'))),
      result ? countPassed(result, lab) : null,
      localTimeCell(result?.completed_at),
      localTimeCell(result?.checked_at),
    ];
  });
  return formatCsv([[headers.student, headers.user, ...titles, headers.passed, headers.completed, headers.checked], ...rows]);
}
