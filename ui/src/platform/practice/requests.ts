// Typed requests to the simulator.

import type { Request, RequestError, RequestResults } from '../../api/generated/practice';
import type { Engine } from './engine';

type RequestName = Request['name'];

/**
 * Sends a request and returns its result.
 *
 * @throws {PracticeError} if the simulator refuses it.
 */
export type Requester = <Name extends RequestName>(name: Name, args: Extract<Request, { name: Name }>['args']) => RequestResults[Name];

/** Thrown when the simulator refuses a request. */
export class PracticeError extends Error {
  constructor(readonly error: RequestError) {
    super(JSON.stringify(error));
    this.name = 'PracticeError';
  }
}

export function createRequester(engine: Engine): Requester {
  return (name, args) => {
    const response = JSON.parse(engine(JSON.stringify({ name, args }))) as { ok: RequestResults[typeof name] } | { error: RequestError };
    if ('error' in response) throw new PracticeError(response.error);
    return response.ok;
  };
}
