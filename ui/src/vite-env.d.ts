/// <reference types="vite/client" />

/** The practice pool's WebAssembly module, gzipped and in Base64; empty if it has not been built. */
declare module 'virtual:practice-wasm' {
  const base64: string;
  export default base64;
}
