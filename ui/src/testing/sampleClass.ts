// A class for tests and screenshots.

import type { SavedUser } from '../api/generated/contract';
import { uuidV7 } from '../domain/uuid';
import type { Platform } from '../platform';
import { TINY } from '../platform/testing/scenes';

export const SAMPLE_CLASS = 'Linux 101';

export const SAMPLE_STUDENTS: readonly string[] = [
  ...[
    'Ada Lovelace',
    'Alan Turing',
    'Grace Hopper',
    '张伟',
    '李娜',
    'María del Carmen García López',
    'Omar Haddad',
    'Priya Nair',
    'Jonas Müller',
    'Sofia Rossi',
  ],
  ...['Kwame Mensah', 'Yuki Tanaka', 'Chloé Martin', 'Ivan Petrov', 'Noah Smith', '欧阳明', '王芳', 'Leila Karimi', 'Mateo Silva', 'Emma Jansen'],
  ...['Tariq Aziz', 'Hana Novak', 'Liam Murphy', 'Zara Khan', 'Erik Lund', '陈静', '刘洋', 'Amara Okafor', 'Ben Cohen', 'Freya Olsen'],
];

/** Enrolls students in the sample class until a month from now. */
export async function enrollSampleClass(platform: Pick<Platform, 'call'>, names = SAMPLE_STUDENTS): Promise<SavedUser[]> {
  const settings = { name: SAMPLE_CLASS, template: TINY.spec, keep_user_data: false, ends_at: new Date(Date.now() + 30 * 86_400_000).toISOString() };
  const preview = await platform.call('class_preview', { class: settings, roster: names.join('\n') });
  const students = preview.outcome === 'read' ? preview.students : [];
  const enrollments = await platform.call('class_enroll', { batch: uuidV7(), class: settings, students });
  return enrollments.map(({ saved }) => saved);
}
