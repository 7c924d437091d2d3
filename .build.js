/**
 * Bundles the program into a few files in build/, because loading a thousand modules doubles the start-up time.
 * The output is not minified, so stack traces keep their names. `node --enable-source-maps` shows the lines of src/.
 */
import { createHash } from 'node:crypto'
import { chmodSync, writeFileSync } from 'node:fs'
import { relative } from 'node:path'
import { build } from 'rolldown'

const THREADS = ['kv/engine/rocksdb/worker', 'kv/engine/rocksdb/prefetch-worker', 'kv/engine/lmdb/worker']
const PROCESSES = { 'mqtt/listener/tls-offload/main': 'src/mqtt/listener/tls-offload/main.ts' }
/** Not bundled, because these packages load native binaries from their own directories. */
const WITH_BINARIES = [/^rocksdb\b/, 'lmdb']
/** Parts of Fastify that are loaded only by features that are not used here. */
const UNUSED = ['@fastify/ajv-compiler', '@fastify/fast-json-stringify-compiler', 'light-my-request']

const NODE = 'node --max-semi-space-size=32 --initial-heap-size=256'
/** Debian's /bin/sh drops variables with `-` or `.` in their names. This passes them on to src/main.ts, from Linux's copy. */
const KEEP_VARIABLES = `LAUNCHER_FLOCKMQ_VARIABLES="$(exec 2>/dev/null; grep -z '^FLOCKMQ_[^=]*[^A-Za-z0-9_=][^=]*=' /proc/$$/environ | base64)"`
/**
 * The first lines of build/main.js. V8 accepts the heap flags only at startup, and BusyBox has no `env -S` to pass them
 * in a shebang. So the second line is both a shell command that starts Node.js and a JavaScript no-op. Windows has no
 * /bin/sh: there, npm copies the flags from the shebang into its own launcher.
 */
const LAUNCHER =
  process.platform === 'win32'
    ? `#!/usr/bin/env -S ${NODE}`
    : `#!/bin/sh\n':' //; ${KEEP_VARIABLES} exec ${NODE} -- "$0" "$@"`

const { output } = await build({
  input: { main: 'src/main.ts', ...PROCESSES, ...Object.fromEntries(THREADS.map((name) => [name, `src/${name}.ts`])) },
  platform: 'node',
  external: [...WITH_BINARIES, ...UNUSED],
  output: {
    dir: 'build',
    postBanner: ({ fileName }) => (fileName === 'main.js' ? LAUNCHER : ''),
    // V8 stores ASCII source with one byte per character.
    charset: 'ascii',
    comments: { jsdoc: false },
    sourcemap: true,
    sourcemapExcludeSources: true,
    chunkFileNames: ({ facadeModuleId, moduleIds }) => placeOf(facadeModuleId ?? moduleIds.at(-1)),
  },
})
chmodSync('build/main.js', 0o755)
writeFileSync('build/build-id', `${idOf(output)}\n`)

/** A hash of the output, so identical builds have the same id on every machine. */
function idOf(files) {
  const hash = createHash('sha256')
  for (const { type, fileName, code } of files) if (type === 'chunk') hash.update(`${fileName}\0${code}\0`)
  return hash.digest('hex').slice(0, 8)
}

/** Keeps a chunk at the path of its source, so that paths relative to a module still resolve. */
function placeOf(module) {
  const path = relative('src', module)
  return path.startsWith('..') ? 'shared/[name].js' : path.replace(/\.ts$/, '.js')
}
