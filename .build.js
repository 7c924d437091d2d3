/**
 * Bundles FlockMQ's own modules into a few files in build/, because loading a thousand modules doubles the start-up time.
 * Libraries stay in node_modules, where `npm audit` and `overrides` reach them, except for those in `BUNDLED`.
 * The output is not minified, so stack traces keep their names. `node --enable-source-maps` shows the lines of src/.
 * With `--package`, as in `npm run build`, it starts from an empty build/ and adds the public type declarations.
 * With `--console`, it builds only the web console, and with `--types` only the public type declarations.
 */
import { spawnSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { chmodSync, existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join, relative, resolve } from 'node:path'
import { gzipSync } from 'node:zlib'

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
/** The only packages whose code may be copied into build/, each with its reason. */
const BUNDLED = {
  preact: 'Part of the web console, which runs in a browser.',
  uplot: 'Part of the web console, which runs in a browser.',
  '@sinclair/typebox': "Only builds FlockMQ's own schemas and reads no input. Its 250 modules would slow every start.",
}
const MANIFEST = JSON.parse(readFileSync('package.json', 'utf8'))
const INSTALLED = Object.keys({ ...MANIFEST.dependencies, ...MANIFEST.optionalDependencies })

const IS_WINDOWS = process.platform === 'win32'
const NODE_ON_WINDOWS = 'node --max-semi-space-size=32 --initial-heap-size=256'
/** Runs src/node/launch-main.ts, without the user's preloads or debugger. `$0` may be a symbolic link. */
const PLAN = `NODE_OPTIONS= NODE_EXTRA_CA_CERTS= node --no-warnings -e 'require(path.join(fs.realpathSync(process.argv[1]), "../node/launch-main.js"))' -- "$0" "$NODE_OPTIONS"`
/** Only long-running commands repay that extra process. For the others, V8 starts with a small heap. */
const SET_HEAP_FLAGS = `heap_flags=--max-semi-space-size=32; case $1 in start|cluster|backup|restore|bench) eval "$(${PLAN})";; esac`
/** A request to reload must not kill a node that is starting. Node.js resets the signal, so src/main.ts does this again. */
const IGNORE_RELOAD = `if [ "$1" = start ] && [ ! -t 1 ]; then trap '' HUP; fi`
/** Debian's /bin/sh drops variables with `-` or `.` in their names. This passes them on to src/main.ts, from Linux's copy. */
const KEEP_VARIABLES = `LAUNCHER_FLOCKMQ_VARIABLES="$(exec 2>/dev/null; grep -z '^FLOCKMQ_[^=]*[^A-Za-z0-9_=][^=]*=' /proc/$$/environ | base64)"`
/**
 * The first lines of build/main.js. V8 accepts the heap flags only at startup, and they depend on the memory limit. So
 * the second line is both a shell command that starts Node.js and a JavaScript no-op. Windows has no /bin/sh: there, npm
 * copies fixed flags from the shebang into its own launcher.
 */
const LAUNCHER = IS_WINDOWS
  ? `#!/usr/bin/env -S ${NODE_ON_WINDOWS}`
  : `#!/bin/sh\n':' //; ${IGNORE_RELOAD}; ${SET_HEAP_FLAGS}; ${KEEP_VARIABLES} exec node $heap_flags -- "$0" "$@"`

/**
 * build/index.cjs, the entry for `require('flockmq')`. It loads the ES module with Node.js's own loader, so both entries
 * share one instance. Jest replaces `require`, `process` and `node:module` with versions that cannot load ES modules, so
 * the loader is taken from the main context.
 */
const REQUIRE_ENTRY = `const { createRequire } = require('node:vm').runInThisContext('process').getBuiltinModule('node:module')
module.exports = { ...createRequire(__filename)('./index.js') }
`

/** The declaration files that package.json exports. Only these and their imports are shipped. */
const PUBLIC_TYPES = ['build/types/index.d.ts', 'build/types/plugin/contract.d.ts']

if (process.argv.includes('--package')) {
  requireBuildTools()
  rmSync('build', { recursive: true, force: true })
  await bundle()
  emitPublicTypes()
} else if (process.argv.includes('--console')) await bundleConsole()
else if (process.argv.includes('--types')) emitPublicTypes()
else await bundle()

async function bundle() {
  const browserOutput = await bundleConsole()
  const { build } = await import('rolldown')
  const { output } = await build({
    input: { main: 'src/main.ts', ...OTHER_ENTRIES },
    platform: 'node',
    preserveEntrySignatures: 'allow-extension',
    plugins: [httpWithoutUndici(), builtUrls()],
    external: (id) => INSTALLED.some((name) => id === name || id.startsWith(`${name}/`)),
    output: {
      dir: 'build',
      postBanner: ({ fileName }) => (fileName === 'main.js' ? LAUNCHER : ''),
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
  checkRelativeUrls(output)
  chmodSync('build/main.js', 0o755)
  // The npm scripts run "build/flockmq", which every system's shell finds. Windows cannot execute main.js.
  if (IS_WINDOWS) writeFileSync('build/flockmq.cmd', `@${NODE_ON_WINDOWS} "%~dp0main.js" %*\r\n`)
  else writeFileSync('build/flockmq', '#!/bin/sh\nexec "$(dirname "$0")/main.js" "$@"\n', { mode: 0o755 })
  writeFileSync('build/build-id', `${idOf(output)}\n`)
  writeFileSync('build/index.cjs', REQUIRE_ENTRY)
  const packages = packagesIn([...output, ...browserOutput])
  writeFileSync('build/THIRD-PARTY-NOTICES.txt', noticesOf(packages))
  writeFileSync('build/sbom.cdx.json', `${JSON.stringify(sbomOf(packages), null, 2)}\n`)
}

/**
 * Merges the modules that every command loads, which the lazy imports of the commands would split into a hundred chunks.
 * Modules share a chunk if the same other entry points use them, so that a thread or a process loads nothing extra.
 */
function startupChunks() {
  let names
  const nameAll = (graph) => {
    const reachable = (entry, importsOf) => {
      const ids = new Set([resolve(entry)])
      for (const id of ids) for (const next of importsOf(graph.getModuleInfo(id))) ids.add(next)
      return ids
    }
    const eager = (module) => module?.importedIds ?? []
    const all = (module) => [...eager(module), ...(module?.dynamicallyImportedIds ?? [])]
    const [, ...startup] = reachable('src/cli/index.ts', eager)
    const others = Object.values(OTHER_ENTRIES).map((entry) => reachable(entry, all))
    const usersOf = (id) => others.reduce((bits, ids) => 2 * bits + Number(ids.has(id)), 0)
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
function httpWithoutUndici() {
  const properties = Object.getOwnPropertyDescriptors(process.getBuiltinModule('node:http'))
  const names = Object.keys(properties).filter((name) => 'value' in properties[name])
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
function builtUrls() {
  return {
    name: 'built-urls',
    renderChunk: (code) => ({ code: code.replaceAll('.ts", import.meta.url)', '.js", import.meta.url)'), map: null }),
  }
}

/** Fails if a module has moved to a chunk from which its relative URL of a thread or a process does not resolve. */
function checkRelativeUrls(files) {
  const paths = new Set(files.map(({ fileName }) => join(fileName)))
  for (const { fileName, code = '' } of files) {
    for (const [, url] of code.matchAll(/new URL\("(\.[^"]*)", import\.meta\.url\)/g)) {
      if (!paths.has(join(dirname(fileName), url)))
        fail(`build/${fileName} refers to ${url}, which does not exist: see chunkFileNames in .build.js`)
    }
  }
}

/** Writes the web console to build/console. Each file also gets a gzipped copy, so that no node has to compress it. */
async function bundleConsole() {
  const { build } = await import('rolldown')
  const { output } = await build({
    input: 'src/console/main.tsx',
    platform: 'browser',
    tsconfig: 'src/console/tsconfig.json',
    write: false,
    output: { minify: true, codeSplitting: false },
  })
  const read = (name) => readFileSync(join('src/console', name), 'utf8')
  // The shared stylesheet comes before those of the screens, so that they can override it.
  const sheets = readdirSync('src/console', { recursive: true }).filter((name) => /[\\/].*\.css$/.test(name))
  const styles = [
    readFileSync('node_modules/uplot/dist/uPlot.min.css', 'utf8'),
    ...['style.css', ...sheets.sort()].map(read),
  ]
  const files = {
    'index.html': read('index.html'),
    'icon.svg': read('icon.svg'),
    'console.js': output[0].code,
    'console.css': styles.join('\n'),
  }
  mkdirSync('build/console', { recursive: true })
  for (const [name, text] of Object.entries(files)) {
    writeFileSync(`build/console/${name}`, text)
    writeFileSync(`build/console/${name}.gz`, gzipSync(text, { level: 9 }))
  }
  return output
}

/**
 * Ensures that the build tools are installed. npm prepares a git dependency by running `npm install` in a temporary
 * clone. For a global install it passes `--global` on, so that command installs no tools, and instead links the clone
 * into the global directory. npm then deletes the clone and leaves a dead link, unless `--install-links` made it a copy.
 */
function requireBuildTools() {
  const { env } = process
  const isGlobal = env.npm_config_global === 'true' || env.npm_config_location === 'global'
  const isTemporaryClone = env._PACOTE_NO_PREPARE_ !== undefined
  if (isGlobal && isTemporaryClone && env.npm_config_install_links !== 'true') {
    fail('A global install from git needs --install-links. Better: run `npm pack git+URL`, and install that file')
  }
  if (existsSync('node_modules/rolldown')) return
  if (!isGlobal) fail('The build tools are not installed: run `npm ci` first, without --omit=dev')
  const here = ['--global=false', '--location=project', `--prefix=${process.cwd()}`]
  const flags = ['--include=dev', '--include=optional', '--ignore-scripts', '--no-audit', '--no-fund']
  runNode([env.npm_execpath, 'ci', ...here, ...flags], 'The build tools could not be installed')
}

/** Runs a script. Its output goes to standard error, because `npm pack` prints its result on standard output. */
function runNode(args, failure) {
  if (spawnSync(process.execPath, args, { stdio: ['ignore', 2, 2] }).status !== 0) fail(failure)
}

function fail(message) {
  console.error(`Cannot build FlockMQ. ${message}`)
  process.exit(1)
}

/** Compiles the public declarations, and deletes those that they do not import. */
function emitPublicTypes() {
  // src/index.ts mentions the type of the whole broker, which its own declarations do not need. So it is compiled alone.
  compileDeclarations(['src/node/embedded/types.ts', 'src/plugin/contract.ts', 'src/base/errors.ts'])
  compileDeclarations(['src/index.ts'], { noResolve: true, types: [] })
  const texts = new Map(PUBLIC_TYPES.map((path) => [join(path), readFileSync(path, 'utf8')]))
  for (const [path, text] of texts) {
    for (const [, module] of text.matchAll(/(?:from |import ?\(?)['"](\.[^'"]*)\.[jt]s['"]/g)) {
      const imported = join(dirname(path), `${module}.d.ts`)
      if (!texts.has(imported)) texts.set(imported, readFileSync(imported, 'utf8'))
    }
  }
  rmSync('build/types', { recursive: true })
  for (const [path, text] of texts) {
    mkdirSync(dirname(path), { recursive: true })
    writeFileSync(path, text)
  }
}

/** Writes the declarations of these sources, and of the sources that they import, to build/types. Those tagged as internal are left out. */
function compileDeclarations(sources, options = {}) {
  const project = 'build/tsconfig.json'
  // `npm run check` does the type check, which would slow down every install from git.
  const compilerOptions = {
    rootDir: '../src',
    outDir: 'types',
    noEmit: false,
    declaration: true,
    emitDeclarationOnly: true,
    stripInternal: true,
    noCheck: true,
    ...options,
  }
  const files = sources.map((path) => `../${path}`)
  writeFileSync(project, JSON.stringify({ extends: '../tsconfig.json', compilerOptions, files, include: [] }))
  // Each thread of the compiler infers the same types again, so one thread halves the CPU time.
  const compile = ['node_modules/typescript/bin/tsc', '-p', project, '--singleThreaded']
  runNode(compile, 'The type declarations could not be compiled')
  rmSync(project)
}

/** Describes the packages that have code in the output. Fails for one that is not in `BUNDLED`, or has no licence text. */
function packagesIn(files) {
  const modules = files.flatMap(({ moduleIds = [] }) => moduleIds).map((id) => id.replaceAll('\\', '/'))
  const directories = new Set(modules.flatMap((id) => /^[^\0]*\/node_modules\/(?:@[^/]+\/)?[^/]+/.exec(id) ?? []))
  return [...directories].sort().map((directory) => {
    const { name, version, license } = JSON.parse(readFileSync(join(directory, 'package.json'), 'utf8'))
    if (!Object.hasOwn(BUNDLED, name)) fail(`${name} would be bundled: add it to the dependencies in package.json`)
    const text = readdirSync(directory, { withFileTypes: true })
      .filter((entry) => entry.isFile() && /^(licen[cs]e|notice|copying)/i.test(entry.name))
      .map((entry) => readFileSync(join(directory, entry.name), 'utf8').trim())
      .join('\n\n')
    if (text === '') fail(`${name} has no licence file, so it cannot be bundled`)
    return { name, version, license, text }
  })
}

function noticesOf(packages) {
  const notices = packages.map(
    ({ name, version, license, text }) => `===== ${name} ${version} (${license})\n\n${text}\n`,
  )
  return ['The files in this directory include code from the packages below.\n', ...notices].join('\n')
}

/** A CycloneDX document of the bundled packages. It has no timestamp, so that builds are reproducible. */
function sbomOf(packages) {
  const componentOf = (type, { name, version, license }) => {
    const purl = `pkg:npm/${name.replace('@', '%40')}@${version}`
    return { type, 'bom-ref': purl, name, version, purl, licenses: [{ license: { id: license } }] }
  }
  const component = componentOf('application', MANIFEST)
  const components = packages.map((each) => ({
    ...componentOf('library', each),
    properties: [{ name: 'flockmq:bundled-because', value: BUNDLED[each.name] }],
  }))
  const dependencies = [{ ref: component.purl, dependsOn: components.map(({ purl }) => purl) }]
  return { bomFormat: 'CycloneDX', specVersion: '1.5', version: 1, metadata: { component }, components, dependencies }
}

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
