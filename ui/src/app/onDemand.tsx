import { useEffect, type ComponentType, type ReactNode } from 'react';
import { create } from 'zustand';

/**
 * A component whose code is read when it is first shown; until then it is nothing.
 *
 * Not React's `lazy`: what was suspended is drawn at the lowest priority, and anew after each change of a store. On a busy computer, with many
 * instances booting, that never comes to its end.
 */
export function onDemand<Props extends object>(read: () => Promise<ComponentType<Props>>): (props: Props) => ReactNode {
  const useRead = create<{ Component?: ComponentType<Props>; failure?: Error }>(() => ({}));
  let reading: Promise<void> | undefined;
  return function OnDemand(props) {
    const { Component, failure } = useRead();
    useEffect(() => {
      reading ??= read().then(
        (found) => useRead.setState({ Component: found }),
        (cause: unknown) => useRead.setState({ failure: new Error('a part of the window cannot be read', { cause }) }),
      );
    }, []);
    if (failure) throw failure;
    return Component && <Component {...props} />;
  };
}
