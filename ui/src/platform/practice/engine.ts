// Loads the practice pool's WebAssembly module and passes JSON to and from it.

/** Handles one request. Throws `WebAssembly.RuntimeError` if the module crashes, after which it is unusable. */
export type Engine = (requestJson: string) => string;

/** Defined in `host-runner/crates/clients/practice/src/wasm.rs`. Addresses arrive as signed 32-bit integers. */
interface Exports {
  readonly memory: WebAssembly.Memory;
  readonly reserve_request: (length: number) => number;
  readonly handle_request: () => number;
  readonly response_address: () => number;
}

/** Starts a new engine. Resolves to `undefined` if the UI was built without the module. */
export async function loadEngine(): Promise<Engine | undefined> {
  const { default: base64 } = await import('virtual:practice-wasm');
  if (base64 === '') return undefined;
  const { instance } = await WebAssembly.instantiate(await gunzip(decodeBase64(base64)));
  const exports = instance.exports as unknown as Exports;
  // A call can grow the memory, which replaces its buffer, so a view is made only after the call.
  const view = (address: number, length: number) => new Uint8Array(exports.memory.buffer, address >>> 0, length);
  return (requestJson) => {
    const request = new TextEncoder().encode(requestJson);
    view(exports.reserve_request(request.length), request.length).set(request);
    const length = exports.handle_request();
    return new TextDecoder().decode(view(exports.response_address(), length));
  };
}

function gunzip(bytes: Uint8Array<ArrayBuffer>): Promise<ArrayBuffer> {
  return new Response(new Response(bytes).body?.pipeThrough(new DecompressionStream('gzip'))).arrayBuffer();
}

/** An indexed loop is many times faster than `Uint8Array.from` for megabytes. */
function decodeBase64(base64: string): Uint8Array<ArrayBuffer> {
  const text = atob(base64);
  const bytes = new Uint8Array(text.length);
  for (let index = 0; index < text.length; index++) bytes[index] = text.charCodeAt(index);
  return bytes;
}
