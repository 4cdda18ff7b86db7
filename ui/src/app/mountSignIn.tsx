import { loadSignInOptions, type SignedOut } from '../platform';
import { Tooltip } from '../primitives/Tooltip';
import { loadBrowserSettings } from '../session/browserSettings';
import { createAppRoot } from './mountApp';
import { SignIn } from './SignIn';

/** Shows the sign-in page. */
export async function mountSignIn(state: SignedOut): Promise<void> {
  const [settings, options] = await Promise.all([loadBrowserSettings(), loadSignInOptions()]);
  // A login link opened in this tab changes only the fragment, and one opened in another tab only the storage.
  for (const event of ['hashchange', 'storage']) window.addEventListener(event, () => location.reload());
  createAppRoot().render(
    <>
      <SignIn initial={state} options={options} settings={settings} onSignedIn={() => location.reload()} />
      <Tooltip />
    </>,
  );
}
