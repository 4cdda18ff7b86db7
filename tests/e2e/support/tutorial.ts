// Follows a tutorial in the UI, and checks that the two name the same labels.

import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import { expect, test, type Locator, type Page } from '@playwright/test';

import { REPO_ROOT } from './process.ts';
import { openScene, serveTestPage } from './views.ts';

const CONTROL_ROLES = ['button', 'link', 'tab', 'menuitem'] as const;

/** Matches a label, which a count or a sentence of explanation may follow. */
function namePattern(label: string): RegExp {
  return new RegExp(`^${label.replace(/[.*+?()]/g, '\\$&')}(\\s*\\d*| [A-Z][a-z]+ .*)$`);
}

/** Finds controls by a tutorial's labels, in the open dialog if there is one. */
export class Reader {
  readonly usedLabels = new Set<string>();

  constructor(readonly page: Page) {}

  /** Continues on another scripted pool, for a step that the previous ones cannot bring about. */
  async load(scene: string, view?: string): Promise<void> {
    await openScene(this.page, scene);
    if (view !== undefined) await this.page.evaluate((name) => stage.show(name), view);
  }

  async openInstance(name: string): Promise<void> {
    await this.page.locator(`[data-instance-name="${name}"]`).first().click();
  }

  /** Clicks controls in turn. */
  async choose(...labels: string[]): Promise<void> {
    for (const label of labels) await this.control(label).click();
  }

  /** Checks that a control is offered, without using it. */
  async find(label: string): Promise<void> {
    await expect(this.control(label)).toBeVisible();
  }

  async see(...labels: string[]): Promise<void> {
    for (const label of labels) await expect(this.scope(label).getByText(label, { exact: true }).filter({ visible: true }).first()).toBeVisible();
  }

  field(label: string): Locator {
    const scope = this.scope(label);
    return scope
      .getByLabel(label, { exact: true })
      .or(scope.getByRole('checkbox', { name: namePattern(label) }))
      .and(scope.locator('input, select, textarea'));
  }

  /** Selects an option that the tutorial names in bold. */
  async select(label: string, option: string): Promise<void> {
    this.usedLabels.add(option);
    await this.field(label).selectOption({ label: option });
  }

  async drag(template: string, host: string): Promise<void> {
    const card = this.scope(template).getByRole('button', { name: template, exact: true });
    const target = this.page.locator(`[data-machine-name="${host}"], [data-machine-id]:has-text("${host}")`).first();
    await card.hover();
    await this.page.mouse.down();
    // The first move only starts the drag.
    await target.hover({ force: true, position: { x: 10, y: 10 } });
    await target.hover({ force: true });
    await this.page.mouse.up();
  }

  private control(label: string): Locator {
    const scope = this.scope(label);
    // A row's action has its object in its accessible name, but not in its text.
    const name = namePattern(label);
    const controls = CONTROL_ROLES.flatMap((role) => [scope.getByRole(role, { name }), scope.getByRole(role).filter({ hasText: name })]);
    return controls.reduce((all, control) => all.or(control)).last();
  }

  private scope(label: string): Locator {
    this.usedLabels.add(label);
    return this.page.locator('dialog[open], body:not(:has(dialog[open]))');
  }
}

/**
 * Returns the labels that each section of a tutorial names, which are its bold phrases, by the section's title. With `part`, the
 * sections are the subsections of that heading.
 */
export function readLabels(file: string, part?: string): ReadonlyMap<string, readonly string[]> {
  const [, ...parts] = readFileSync(join(REPO_ROOT, 'host-runner/docs', file), 'utf8').split(/^## /m);
  const sections =
    part === undefined
      ? parts
      : parts
          .find((text) => text.startsWith(`${part}\n`))
          ?.split(/^### /m)
          .slice(1);
  if (!sections) throw new Error(`${file} has no part "${part}"`);

  const labelsOf = (section: string) => new Set([...section.matchAll(/\*\*([^*]+)\*\*/g)].map(([, label = '']) => label.replace(/\s+/g, ' ')));
  return new Map(sections.map((section) => [section.slice(0, section.indexOf('\n')), [...labelsOf(section)].sort()]));
}

/** Defines a test for each section that names labels in one part of the tutorial. */
export function followTutorial(part: string, walks: Readonly<Record<string, (reader: Reader) => Promise<void>>>): void {
  for (const [title, labels] of readLabels('tutorial.md', part)) {
    const walk = walks[title];
    if (labels.length === 0 && !walk) continue;
    test(`${part}: ${title}`, async ({ context, page }) => {
      await serveTestPage(context);
      page.setDefaultTimeout(15_000);
      const reader = new Reader(page);
      await walk?.(reader);
      expect([...reader.usedLabels].sort(), 'the labels used, against those that the section names').toEqual(labels);
    });
  }
}
