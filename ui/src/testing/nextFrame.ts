import { act } from '@testing-library/react';

/** Waits until the pool updates received so far are rendered. */
export const nextFrame = () => act(() => new Promise(requestAnimationFrame));
