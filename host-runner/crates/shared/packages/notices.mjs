// Collects the licences of the third-party code in the binaries into one file for the packages.
//
//   node notices.mjs FILE             for the packages
//   node notices.mjs FILE practice    for the practice pool's HTML file
//   node notices.mjs FILE stick       for the page and the program on the USB stick
import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync, readdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';

const [target, product] = process.argv.slice(2);
const root = join(dirname(fileURLToPath(import.meta.url)), '../../../..');
const PRODUCTS = {
  packages: {
    platforms: ['x86_64-unknown-linux-gnu', 'aarch64-unknown-linux-gnu', 'x86_64-pc-windows-gnu'],
    programs: ['host-runner', 'microvm', 'millpond-init', 'millpond'],
    projects: ['ui', 'ui/manual'],
  },
  practice: { platforms: ['wasm32-unknown-unknown'], programs: ['practice'], projects: ['ui'] },
  stick: { platforms: ['x86_64-unknown-linux-gnu'], programs: ['millpond-stick'], projects: ['ui'] },
};
const { platforms: PLATFORMS, programs: PROGRAMS, projects: NPM_PROJECTS } = PRODUCTS[product ?? 'packages'];
const IS_LICENCE = /^(licen[cs]e|copying|copyright|notice|unlicense)/i;

/** Returns the Rust packages linked into the binaries on one platform. */
function crates(triple) {
  const platform = ['--filter-platform', triple];
  const options = { cwd: root, encoding: 'utf8', maxBuffer: 1 << 28 };
  const metadata = JSON.parse(execFileSync('cargo', ['metadata', '--locked', '--format-version', '1', ...platform], options));
  const nodes = new Map(metadata.resolve.nodes.map((node) => [node.id, node]));
  const packages = new Map(metadata.packages.map((one) => [one.id, one]));
  const waiting = metadata.packages.filter(({ name, source }) => source === null && PROGRAMS.includes(name)).map(({ id }) => id);
  const linked = new Set(waiting);
  for (const id of waiting) {
    for (const { pkg, dep_kinds: kinds } of nodes.get(id).deps) {
      if (!linked.has(pkg) && kinds.some(({ kind }) => kind === null)) {
        linked.add(pkg);
        waiting.push(pkg);
      }
    }
  }
  return [...linked]
    .map((id) => packages.get(id))
    .filter(({ source }) => source !== null)
    .map(({ name, version, license, manifest_path: manifest }) => ({ name: `${name} ${version}`, license, folder: dirname(manifest) }));
}

/** Returns the npm packages bundled from a project, such as `ui`. */
function modules(project) {
  const lock = JSON.parse(readFileSync(join(root, project, 'package-lock.json'), 'utf8'));
  return Object.entries(lock.packages)
    .filter(([path, { dev }]) => path !== '' && !dev && existsSync(join(root, project, path)))
    .map(([path, { version, license }]) => ({
      name: `${path.split('node_modules/').at(-1)} ${version}`,
      license,
      folder: join(root, project, path),
    }));
}

/** Maps each distinct licence text to the packages that use it, so that the text appears only once. */
const texts = new Map();
const parts = [...PLATFORMS.flatMap(crates), ...NPM_PROJECTS.flatMap(modules)];
const all = [...new Map(parts.map((part) => [part.name, part])).values()];
for (const { name, license, folder } of all.sort((a, b) => a.name.localeCompare(b.name))) {
  const files = readdirSync(folder, { withFileTypes: true }).filter((file) => file.isFile() && IS_LICENCE.test(file.name));
  const found = files.map((file) => readFileSync(join(folder, file.name), 'utf8').trim());
  for (const text of found.length > 0 ? found : [`Licensed under ${license ?? 'the terms of its authors'}.`]) {
    texts.set(text, [...(texts.get(text) ?? []), name]);
  }
}
const written = [...texts].map(([text, names]) => `${'='.repeat(80)}\n${names.join(', ')}\n\n${text}\n`);
writeFileSync(target, `Millpond includes third-party software under the following licences.\n\n${written.join('\n')}`);
console.log(`${target} (${texts.size} licences)`);
