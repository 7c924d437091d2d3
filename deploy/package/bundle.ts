/**
 * Bundles FlockMQ's own modules into a few files in build/, because loading a thousand modules doubles the start-up time.
 * Libraries stay in node_modules, where `npm audit` and `overrides` reach them, except for those that notices.ts allows.
 * The output is not minified, so stack traces keep their names. `node --enable-source-maps` shows the lines of src/.
 */
import { createHash } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { dirname, join, relative, resolve } from 'node:path'
import {
  build,
  type ChunkingContext,
  type CodeSplittingGroup,
  type ModuleInfo,
  type OutputChunk,
  type Plugin,
} from 'rolldown'
import { bundleConsole } from './console.ts'
import { launcher, writeCommand } from './launcher.ts'
import { writeNotices } from './notices.ts'
import { fail } from './run.ts'

const THREADS = [
  'kv/engine/rocksdb/worker',
  'kv/engine/rocksdb/correction-worker',
  'kv/engine/rocksdb/keys-worker',
  'kv/engine/rocksdb/prefetch-worker',
  'kv/engine/rocksdb/reclaim-worker',
  'kv/engine/lmdb/worker',
  'auth/hash-threads/worker',
]
const PROCESSES = {
  'loadgen/fleet/main': 'src/loadgen/fleet/main.ts',
  'node/launch-main': 'src/node/launch-main.ts',
  'node/repair/probe-main': 'src/node/repair/probe-main.ts',
  'node/workers/main': 'src/node/workers/main.ts',
}
/** Every entry point but the command line, by its path in build/. */
const OTHER_ENTRIES = {
  index: 'src/index.ts',
  'node/embedded/broker': 'src/node/embedded/broker.ts',
  ...PROCESSES,
  ...Object.fromEntries(THREADS.map((name) => [name, `src/${name}.ts`])),
}
const MANIFEST = JSON.parse(readFileSync('package.json', 'utf8'))
const INSTALLED = Object.keys({ ...MANIFEST.dependencies, ...MANIFEST.optionalDependencies })

/**
 * build/index.cjs, the entry for `require('flockmq')`. It loads the ES module with Node.js's own loader, so both entries
 * share one instance. Jest replaces `require`, `process` and `node:module` with versions that cannot load ES modules, so
 * the loader is taken from the main context.
 */
const REQUIRE_ENTRY = `const { createRequire } = require('node:vm').runInThisContext('process').getBuiltinModule('node:module')
module.exports = { ...createRequire(__filename)('./index.js') }
`

export async function bundle(): Promise<void> {
  const consoleChunk = await bundleConsole()
  const { output } = await build({
    input: { main: 'src/main.ts', ...OTHER_ENTRIES },
    platform: 'node',
    preserveEntrySignatures: 'allow-extension',
    plugins: [httpWithoutUndici(), builtUrls()],
    external: (id) => INSTALLED.some((name) => id === name || id.startsWith(`${name}/`)),
    output: {
      dir: 'build',
      postBanner: ({ fileName }) => (fileName === 'main.js' ? launcher() : ''),
      // V8 stores ASCII source with one byte per character.
      charset: 'ascii',
      comments: { jsdoc: false },
      sourcemap: true,
      sourcemapExcludeSources: true,
      codeSplitting: { groups: [startupChunks()] },
      // The startup chunks are in node/, because they include src/node/options.ts with its relative URLs.
      chunkFileNames: ({ name, facadeModuleId, moduleIds }) =>
        name.startsWith('startup-') ? 'node/[name].js' : placeOf(facadeModuleId ?? moduleIds.at(-1) ?? '.'),
    },
  })
  const chunks = output.filter((file) => file.type === 'chunk')
  checkRelativeUrls(chunks)
  writeCommand()
  writeFileSync('build/build-id', `${idOf(chunks)}\n`)
  writeFileSync('build/index.cjs', REQUIRE_ENTRY)
  writeNotices(MANIFEST, [...chunks, consoleChunk])
}

/**
 * Merges the modules that every command loads, which the lazy imports of the commands would split into a hundred chunks.
 * Modules share a chunk if the same other entry points use them, so that a thread or a process loads nothing extra.
 */
function startupChunks(): CodeSplittingGroup {
  let names: Map<string, string> | undefined
  const nameAll = (graph: ChunkingContext) => {
    const reachable = (entry: string, importsOf: (module: ModuleInfo | null) => string[]) => {
      const ids = new Set([resolve(entry)])
      for (const id of ids) for (const next of importsOf(graph.getModuleInfo(id))) ids.add(next)
      return ids
    }
    const eager = (module: ModuleInfo | null) => module?.importedIds ?? []
    const all = (module: ModuleInfo | null) => [...eager(module), ...(module?.dynamicallyImportedIds ?? [])]
    const [, ...startup] = reachable('src/cli/index.ts', eager)
    const others = Object.values(OTHER_ENTRIES).map((entry) => reachable(entry, all))
    const usersOf = (id: string) => others.reduce((bits, ids) => 2 * bits + Number(ids.has(id)), 0)
    return new Map(startup.map((id) => [id, `startup-${usersOf(id).toString(16)}`]))
  }
  return {
    debugName: 'startup',
    name: (id, graph) => (names ??= nameAll(graph)).get(id),
    includeDependenciesRecursively: false,
  }
}

/**
 * Replaces imports of node:http with reads of its properties. An import also evaluates the module's getters, and
 * those load all of Undici, which takes a tenth of a command's CPU time.
 */
function httpWithoutUndici(): Plugin {
  const properties = Object.getOwnPropertyDescriptors(process.getBuiltinModule('node:http'))
  const names = Object.keys(properties).filter((name) => 'value' in properties[name]!)
  const code = [
    "const fromHttp = (name) => process.getBuiltinModule('node:http')[name]",
    ...names.sort().map((name) => `export const ${name} = /* @__PURE__ */ fromHttp('${name}')`),
  ].join('\n')
  return {
    name: 'http-without-undici',
    resolveId: { filter: { id: /^node:http$/ }, handler: () => '\0http' },
    load: { filter: { id: /^\0http$/ }, handler: () => code },
  }
}

/** The sources name a thread or a process by its .ts file. The new name has the same length, so source maps stay valid. */
function builtUrls(): Plugin {
  return {
    name: 'built-urls',
    renderChunk: (code) => ({ code: code.replaceAll('.ts", import.meta.url)', '.js", import.meta.url)'), map: null }),
  }
}

/** Fails if a module has moved to a chunk from which its relative URL of a thread or a process does not resolve. */
function checkRelativeUrls(chunks: readonly OutputChunk[]): void {
  const paths = new Set(chunks.map(({ fileName }) => join(fileName)))
  for (const { fileName, code } of chunks) {
    for (const [, url] of code.matchAll(/new URL\("(\.[^"]*)", import\.meta\.url\)/g)) {
      if (!paths.has(join(dirname(fileName), url!)))
        fail(`build/${fileName} refers to ${url}, which does not exist: see chunkFileNames in deploy/package/bundle.ts`)
    }
  }
}

/** A hash of the output, so identical builds have the same id on every machine. */
function idOf(chunks: readonly OutputChunk[]): string {
  const hash = createHash('sha256')
  for (const { fileName, code } of chunks) hash.update(`${fileName}\0${code}\0`)
  return hash.digest('hex').slice(0, 8)
}

/** Keeps a chunk at the path of its source, so that paths relative to a module still resolve. */
function placeOf(module: string): string {
  const path = relative('src', module)
  return path.startsWith('..') ? 'shared/[name].js' : path.replace(/\.ts$/, '.js')
}
