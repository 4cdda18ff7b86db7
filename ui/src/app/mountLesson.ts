import { loadEngine } from '../platform/practice/engine';
import { loadBrowserSettings } from '../session/browserSettings';
import { mountPractice } from './mountPractice';

/** Renders the practice pool that a lab's link leads to, in the language and theme of the portal. */
export async function mountLesson(): Promise<void> {
  const [engine, settings] = await Promise.all([loadEngine(), loadBrowserSettings()]);
  if (!engine) throw new Error('this server was built without the practice pool');

  await mountPractice(engine, { settings: settings.store.getState().settings });
}
