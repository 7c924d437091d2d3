import { BASELINE_GATES } from '../src/cluster/baseline-gates.ts'

/**
 * The rules of the source tree, as pure functions from a file's path and text to its violations. The tests run them on
 * the real tree, and on planted violations that they must catch.
 */

/** The broker's top-level folders, lowest first. A folder may import only from earlier ones. */
export const LAYERS: readonly string[] = [
  'base',
  'domain',
  'cluster',
  'rpc',
  'kv',
  'events',
  'tenant',
  'plugin',
  'postgres-client',
  'auth',
  'dist',
  'inbox',
  'retain',
  'delayed',
  'stream',
  'groups',
  'mqtt',
  'presence',
  'rules',
  'mqtt-client',
  'connectors',
  'telemetry',
  'api',
  'config',
  'process',
  'data-dir',
  'runtime',
  'api-client',
  'command',
  'features',
  'node',
  'loadgen',
  'cli',
]
/** The broker's modules that the console may import. At run time they import only each other. */
const SHARED_WITH_CONSOLE = [
  'src/api-client/client.ts',
  'src/rpc/access/api-roles.ts',
  'src/domain/field-path.ts',
  'src/stream/fields/held-value.ts',
  'src/stream/fields/mean.ts',
  'src/features/stream/stream-end.ts',
  'src/domain/stream-size-limit.ts',
  ...['exact-json', 'fields', 'json', 'numbers', 'tokens'].map((name) => `src/domain/payload/${name}.ts`),
  'src/features/users/secrets-csv.ts',
  'src/domain/connector-health.ts',
  'src/domain/largest-backlogs.ts',
  'src/domain/stray-characters.ts',
  'src/events/describe.ts',
  'src/domain/rule-effects.ts',
  'src/domain/range-contents.ts',
]
/** Folders that are imported through their index.ts. Only `features/NAME/` also sees the other files of NAME. */
const STORES = ['dist', 'inbox', 'retain', 'delayed', 'stream']

const DESCRIPTOR = /^src\/features\/[^/]+\/index\.ts$/
const WIRING = /^src\/features\/(operations|.+\/wiring)\.ts$/
/** What only a running node needs: the routes with their schemas and admin classes, the wirings and the descriptors. */
const OF_SERVER =
  /^(@sinclair\/typebox|src\/api\/(define-route|schema)|src\/api-client\/contract|src\/features\/(index|operations|[^/]+\/index|.+[/-](routes|schemas|wiring|admin|all-stages))\.ts)/

/** The folders of `src/inbox` that have a part of its state machine. */
const INBOX_SUBJECTS = [
  'backlog',
  'backup',
  'connectors',
  'dead-letters',
  'fencing',
  'groups',
  'inserts',
  'partitions',
  'presence',
  'queue',
  'sessions',
  'tenants',
  'timers',
  'wills',
]

/** The other subjects of `src/inbox` build on this folder. Of `src/inbox`, it imports only `BELOW_SUBJECTS`. */
const INBOX_FOUNDATION = 'src/inbox/queue/store/'
const BELOW_SUBJECTS = [INBOX_FOUNDATION, 'src/inbox/store/', 'src/inbox/contract.ts']

/** Code that a simulator replays from a seed: no clock, no randomness, no timers, no I/O of its own. */
export const PURE: readonly string[] = [
  'src/base/',
  'src/domain/',
  'src/cluster/time/',
  'src/cluster/underlay/core/',
  'src/cluster/overlay/core/',
  'src/rpc/link/core/',
  'src/kv/balance/',
  'src/kv/client/core/',
  'src/kv/engine/memory/',
  'src/kv/flow/',
  'src/kv/lease/',
  'src/kv/meta/',
  'src/kv/raft/',
  'src/kv/range/',
  'src/kv/records/',
  'src/kv/slow/',
  'src/kv/snapshot/',
  'src/tenant/quota/',
  'src/mqtt/codec/',
  'src/mqtt/session/',
  'src/dist/store/',
  'src/inbox/feed/core/',
  'src/inbox/store/',
  ...INBOX_SUBJECTS.map((subject) => `src/inbox/${subject}/store/`),
  'src/retain/store/',
  'src/delayed/store/',
  'src/stream/store/',
  'src/rules/',
]
const PURE_EXCEPT = ['src/base/time/clock.ts', 'src/base/io/', 'src/base/net/', 'src/rules/libraries.ts']

/** Pure code that must also be synchronous. Folders with an asynchronous interface are excluded. */
export const MACHINES: readonly string[] = PURE.filter(
  (folder) => !/^src\/(base|cluster\/time|kv\/(engine|flow|range))\//.test(folder),
)

const IMPURE: readonly [RegExp, string][] = [
  [/\bDate\s*\.\s*now\b/, 'Date.now'],
  [/\bnew\s+Date\b/, 'new Date'],
  [/\bperformance\b/, 'performance'],
  [/\bMath\s*\.\s*random\b/, 'Math.random'],
  [/\bcrypto\s*\.\s*(getRandomValues|random\w+)\b/, 'crypto randomness'],
  [/\b(setTimeout|setInterval|setImmediate|queueMicrotask)\b/, 'a timer'],
  [/\bprocess\s*\./, 'process'],
  [/\b(fetch|console)\b/, 'I/O'],
]
const WAITING: readonly [RegExp, string][] = [
  [/\basync\b/, 'async'],
  [/\bawait\b/, 'await'],
  [/\bPromise\b/, 'Promise'],
]

/** Returns all violations in one file under src/. `path` is relative to the repository: `src/domain/ids.ts`. */
export function checkSource(path: string, text: string): string[] {
  return [
    ...checkImports(path, text),
    ...checkPurity(path, text),
    ...checkEnvironment(path, text),
    ...checkGateReads(path, text),
    ...checkBaselineGates(path, text),
    ...checkOwnTimers(path, text),
    ...checkWholeReads(path, text),
    ...checkLookups(path, text),
    ...checkInternals(path, text),
    ...checkPromiseTests(path, text),
    ...checkText(path, text),
  ]
}

/** A lookup that bypasses `resolveHost` could hold the threads of the system's resolver, or wait for them. */
function checkLookups(path: string, text: string): string[] {
  const isWrong = /'node:dns\b/.test(text) && !isIn(path, ['src/base/net/resolve-host.ts', ...COMMANDS])
  return isWrong ? [`${path}: looks up a name without base/net/resolve-host.ts`] : []
}

/** A program that embeds the broker may have replaced the global `Promise`. */
function checkPromiseTests(path: string, text: string): string[] {
  const isWrong = folderOf(path) !== 'console' && /\binstanceof Promise\b/.test(stripComments(text, true))
  return isWrong ? [`${path}: uses instanceof Promise instead of isPromise`] : []
}

const INTERNALS_HOME = 'src/base/io/node-internals/'
const INTERNALS: readonly RegExp[] = [
  // A member with a leading underscore that is accessed, quoted or destructured. The exception is an API of grpc-js.
  /(?<!\.)\._(?!createSecureConnector\b)[a-z]\w+|['"`]_[a-z][A-Za-z]+['"`]|\{[\w\s,:]*(?<!\w)_[a-z]\w+[\w\s,:]*\} =/,
  /\bprocess\s*\.\s*binding\b|\.binding\(|\bprocess as\b|\binternalBinding\b|['"](node:)?(internal\/|_(http|tls|stream)_)/,
  /\b(SendHandle|internalMessage|pauseOnCreate|getOwnPropertySymbols)\b/,
  /\.(onconnection|onread|useUserBuffer|readStart|readStop|getpeername|getsockname|enableTicketKeyCallback)\b/,
  /\.(utf8|latin1|ascii|hex|base64|ucs2)(Slice|Write)\b/,
]

/** Undocumented parts of Node.js are used in one folder, which also checks that they exist. */
function checkInternals(path: string, text: string): string[] {
  if (path.startsWith(INTERNALS_HOME)) return []
  const code = stripComments(text, false)
  const uses = INTERNALS.flatMap((pattern) => pattern.exec(code)?.[0] ?? [])
  return uses.map((use) => `${path}: uses a Node.js internal (${use}) outside of ${INTERNALS_HOME}`)
}

/** The code that runs only in a command. */
const COMMANDS = ['src/cli/', 'src/command/', 'src/features/*/cli/']

function isIn(path: string, starts: readonly string[]): boolean {
  const anyFeature = path.replace(/^src\/features\/[^/]+/, 'src/features/*')
  return starts.some((start) => path.startsWith(start) || anyFeature.startsWith(start))
}

/** The code that reads only the system's files, or those that FlockMQ wrote or installed itself. */
const OWN_FILES = [
  'src/api/console.ts',
  'src/auth/file-mount.ts',
  'src/base/io/process-memory.ts',
  'src/cluster/underlay/shell/state-file.ts',
  'src/kv/engine/',
  'src/loadgen/proc.ts',
  'src/loadgen/fleet/resources.ts',
  'src/process/busy-time.ts',
  'src/process/cgroup.ts',
  'src/data-dir/',
  'src/process/fd-limit.ts',
  'src/process/version.ts',
]

/** The code that opens a path itself: to write it, to read it in parts for a command, or for everyone else. */
const OPENS_FILES = [
  'src/features/backup/format/file.ts',
  'src/features/import/mosquitto-db.ts',
  'src/auth/users-edit.ts',
  'src/base/io/bounded-read.ts',
  'src/base/io/sync-directory.ts',
  ...COMMANDS,
]
/** The code whose reads may wait for a pipe, because it runs in a command, at the start, or within `withoutStalling`. */
const READS_SYNCHRONOUSLY: readonly [RegExp, readonly string[]][] = [
  [/\breadBoundedFileSync\b/, ['src/base/io/bounded-read.ts', ...COMMANDS]],
  [
    /\b(readStartupFileSync|readTextFileSync)\b/,
    [
      'src/base/io/bounded-read.ts',
      'src/base/io/text-file.ts',
      'src/base/net/system-cas.ts',
      'src/config/',
      ...COMMANDS,
    ],
  ],
]

/** Every other file or stream is read through `base/io/bounded-read.ts`, so that it has limits on size and time. */
function checkWholeReads(path: string, text: string): string[] {
  if (isIn(path, OWN_FILES)) return []
  const code = stripComments(text, false)
  const problems: string[] = []
  if (/\breadFile(Sync)?\b[^}]*\} from '(node:)?fs|'node:stream\/consumers'/.test(code)) {
    problems.push(`${path}: reads a whole file or stream without a limit`)
  }
  const byName = /\b((open|copyFile|cp)(Sync)?|openAsBlob|(create)?ReadStream|promises)\b[^{}]*\} from '(node:)?fs/
  const wholeModule = /(\w from |\()'(node:)?fs(\/promises)?'/
  if (wholeModule.test(code) || (byName.test(code) && !isIn(path, OPENS_FILES))) {
    problems.push(`${path}: may open a named pipe or device; use base/io/bounded-read.ts`)
  }
  if (READS_SYNCHRONOUSLY.some(([reader, allowed]) => reader.test(code) && !isIn(path, allowed))) {
    problems.push(`${path}: may stall a running node on a pipe; use readBoundedFile or readRegularFile`)
  }
  return problems
}

/** Checks that imports go only to lower layers, and into a store only through its index.ts. */
export function checkImports(path: string, text: string): string[] {
  const problems: string[] = []
  for (const specifier of importsOf(text)) {
    if (!specifier.startsWith('.')) continue
    const target = resolvePath(path, specifier)
    if (!/\.tsx?$/.test(specifier)) problems.push(`${path}: imports "${specifier}" without .ts`)
    if (!target.startsWith('src/')) problems.push(`${path}: imports ${target}, which is outside of src`)
    else problems.push(...checkDirection(path, target), ...checkSeparation(path, target))
  }
  return [...problems, ...checkLoaded(path, text)]
}

/** Checks the imports that remain at run time, so that the API's clients load neither TypeBox nor the routes. */
function checkLoaded(path: string, text: string): string[] {
  const code = stripComments(text, false).replaceAll(/\b(import|export) type \{[^}]*\} from '[^']*'/g, '')
  return importsOf(code).flatMap((specifier) => {
    const target = specifier.startsWith('.') ? resolvePath(path, specifier) : specifier
    if (SHARED_WITH_CONSOLE.includes(path) && !SHARED_WITH_CONSOLE.includes(target)) {
      return [`${path}: is shared with the console, and may import only types from ${target}`]
    }
    const isServer = ['api', 'features', 'node'].includes(folderOf(path)) && !isIn(path, COMMANDS)
    // A command that needs the features loads them with `import()`, so that the other commands start without them.
    const isLazy = target.startsWith('src/features/') && code.includes(`import('${specifier}')`)
    return OF_SERVER.test(target) && !isLazy && !isServer ? [`${path}: may import only types from ${target}`] : []
  })
}

/** Finds the server's modules that `entry` loads through any chain of static imports. */
export function checkStartup(entry: string, read: (path: string) => string): string[] {
  const problems: string[] = []
  const loaded = new Set([entry])
  for (const path of loaded) {
    for (const [, specifier] of read(path).matchAll(/^(?:import|export) (?!type )(?:[\w\s,{}*]* from )?'([^']*)'/gm)) {
      const target = specifier!.startsWith('.') ? resolvePath(path, specifier!) : specifier!
      if (OF_SERVER.test(target)) problems.push(`${entry} loads ${target} through ${path}`)
      else if (target.startsWith('src/')) loaded.add(target)
    }
  }
  return problems
}

function checkDirection(path: string, target: string): string[] {
  const from = folderOf(path)
  const to = folderOf(target)
  if (
    path.startsWith(INBOX_FOUNDATION) &&
    to === 'inbox' &&
    !BELOW_SUBJECTS.some((start) => target.startsWith(start))
  ) {
    return [`${path}: imports ${target}, which is above ${INBOX_FOUNDATION}`]
  }
  if (DESCRIPTOR.test(target) && path !== 'src/features/index.ts') {
    return [`${path}: imports ${target}; a descriptor is reached only through src/features/index.ts`]
  }
  if (from === to) return []
  if (from === 'console' && SHARED_WITH_CONSOLE.includes(target)) return []
  if (from === 'console' || to === 'console') {
    return [`${path}: imports ${target}; the console and the broker communicate only over HTTP`]
  }
  if (to === '') return [`${path}: imports ${target}, which is above all folders`]
  const toRank = LAYERS.indexOf(to)
  if (toRank < 0) return [`${path}: imports ${target}, a folder that is not in the layer table`]
  if (from !== '' && LAYERS.indexOf(from) < 0) return [`${path}: is in a folder that is not in the layer table`]
  if (from !== '' && toRank > LAYERS.indexOf(from)) return [`${path}: imports ${target}, which is above ${from}`]
  if (STORES.includes(to) && target !== `src/${to}/index.ts` && !path.startsWith(`src/features/${to}/`)) {
    return [`${path}: imports ${target}; ${to} is reached only through src/${to}/index.ts`]
  }
  return []
}

/** Keeps the commands out of a node's code, and a feature's wiring out of the code that it builds. */
function checkSeparation(path: string, target: string): string[] {
  if (folderOf(path) !== 'features' && folderOf(path) !== 'node') return []
  const isCommand = isIn(path, COMMANDS)
  if (!isCommand && isIn(target, [...COMMANDS, 'src/api-client/'])) {
    return [`${path}: imports ${target}, which is only for commands`]
  }
  if (!isCommand && !WIRING.test(path)) {
    return WIRING.test(target) && folderOf(path) !== 'node' ? [`${path}: imports ${target}, which builds it`] : []
  }
  const store = folderOf(target)
  const isInternal = STORES.includes(store) && target !== `src/${store}/index.ts`
  return isInternal ? [`${path}: imports ${target}; it reaches ${store} only through src/${store}/index.ts`] : []
}

/**
 * Finds import cycles, type imports included. `sources` maps each file's path to its text. Returns one path around each
 * cycle that a depth-first search meets, so the result is empty only if there is none.
 */
export function checkCycles(sources: ReadonlyMap<string, string>): string[] {
  return cyclesOf(new Map([...sources].map(([path, text]) => [path, relativeImports(path, text)])))
}

function relativeImports(path: string, text: string): string[] {
  return importsOf(text).flatMap((specifier) => (specifier.startsWith('.') ? resolvePath(path, specifier) : []))
}

function cyclesOf(imports: ReadonlyMap<string, readonly string[]>): string[] {
  const problems: string[] = []
  const visited = new Set<string>()
  const visit = (path: string, importers: readonly string[]): void => {
    if (importers.includes(path)) {
      problems.push(`import cycle: ${[...importers.slice(importers.indexOf(path)), path].join(' -> ')}`)
    }
    if (visited.has(path)) return
    visited.add(path)
    for (const target of new Set(imports.get(path))) visit(target, [...importers, path])
  }
  for (const path of imports.keys()) visit(path, [])
  return problems
}

/**
 * Finds the cycles between files and folders that have the same parent. A folder imports whatever its files import, so
 * two folders can form a cycle although their files form none.
 */
export function checkFolderCycles(sources: ReadonlyMap<string, string>): string[] {
  const siblings = new Map<string, string[]>()
  for (const [path, text] of sources) {
    for (const target of relativeImports(path, text)) {
      const [from, to] = [path.split('/'), target.split('/')]
      const depth = from.findIndex((part, at) => part !== to[at]) + 1
      const importer = from.slice(0, depth).join('/')
      siblings.set(importer, [...(siblings.get(importer) ?? []), to.slice(0, depth).join('/')])
    }
  }
  return cyclesOf(siblings)
}

/** Pure folders take time, randomness and I/O as inputs. */
export function checkPurity(path: string, text: string): string[] {
  if (!PURE.some((folder) => path.startsWith(folder)) || PURE_EXCEPT.some((start) => path.startsWith(start))) return []
  const code = stripComments(text, true)
  const problems = importsOf(text)
    .filter((specifier) => !specifier.startsWith('.') && specifier !== 'node:buffer')
    .map((specifier) => `${path}: is pure and imports "${specifier}"`)
  const banned = MACHINES.some((folder) => path.startsWith(folder)) ? [...IMPURE, ...WAITING] : IMPURE
  for (const [pattern, what] of banned) if (pattern.test(code)) problems.push(`${path}: is pure and uses ${what}`)
  return problems
}

/** Only commands and the code that builds a node may read the environment. The rest receives its configuration as arguments. */
export function checkEnvironment(path: string, text: string): string[] {
  if (isIn(path, ['src/main.ts', 'src/node/', 'src/process/', 'src/runtime/hidden-addresses.ts', ...COMMANDS]))
    return []
  return /\bprocess\s*\.\s*env\b/.test(stripComments(text, true)) ? [`${path}: reads process.env`] : []
}

/** The runner itself, and the code whose timers are the deadlines of one request, connection or subscription. */
const OWN_TIMERS = [
  'src/base/scheduling/background-task.ts',
  'src/cluster/underlay/shell/probe.ts',
  'src/connectors/runner/sender.ts',
  'src/kv/store/scrub/replica-scrub.ts',
  'src/mqtt/outbound/windowed-deliveries.ts',
  'src/mqtt/subscriptions/queue-membership.ts',
  'src/stream/read/tail.ts',
]

/** A file that keeps both a timer and a stop flag has written a background task by hand. */
function checkOwnTimers(path: string, text: string): string[] {
  if (OWN_TIMERS.includes(path)) return []
  const code = stripComments(text, true)
  const hasTimer = /(this\.#\w+|^ +\w+|\) \w+) (\?\?)?= .*\b(after|atMonotonic|new DeadlineTimer)\(/m.test(code)
  const hasFlag = /(#|\blet )(is)?(stopped|closed) = false/i.test(code)
  return hasTimer && hasFlag ? [`${path}: has its own timer and stop flag; use base/scheduling/background-task.ts`] : []
}

/** A file reads a feature gate in one place, unless it is a subject's `older-releases.ts`. */
function checkGateReads(path: string, text: string): string[] {
  if (path.endsWith('/older-releases.ts')) return []
  const calls = stripComments(text, false).match(/\b(isOpen|isKeptClosed|requireGate)(\?\.)?\([^)]*/g) ?? []
  const gates = calls.flatMap((call) => call.match(/'[a-z\d-]+'/g) ?? [])
  return gates.filter((gate, at) => gates.indexOf(gate) < at).map((gate) => `${path}: reads the gate ${gate} again`)
}

const MAY_NAME_BASELINE = /^src\/(cluster\/baseline-gates\.ts$|kv\/meta\/|.*\/migrations\/)/
const BASELINE_NAME = `['"\`](${BASELINE_GATES.join('|')})['"\`]`
/** Names such as `users` mean other things too, so only a name that follows a word for gates counts. */
const BASELINE_USE = new RegExp(
  `(?:\\bgates?|Gates?|GATES?|isOpen|isKeptClosed)\\b[^\\n'"\`]{0,24}${BASELINE_NAME}`,
  'g',
)

/** Only the frozen list, the metadata's state machine and the migrations name a baseline gate, even in a comment. */
function checkBaselineGates(path: string, text: string): string[] {
  if (MAY_NAME_BASELINE.test(path)) return []
  return [...text.matchAll(BASELINE_USE)].map(([, gate]) => `${path}: names the baseline gate ${gate}`)
}

/** The product does not depend on its tests. Only a README may say where they are. */
export function checkTestReferences(path: string, text: string): string[] {
  const refers = /(?<![\w./-])(\.{1,2}\/)*test\/|\.\.\/test\b|\.test\.tsx?\b/.test(text)
  return refers && !path.endsWith('/README.md') ? [`${path}: refers to test/`] : []
}

/** Rules for every file, including tests. */
export function checkText(path: string, text: string): string[] {
  const problems: string[] = []
  if (/\b(TODO|FIXME|XXX|HACK)\b/.test(text)) problems.push(`${path}: leaves a mark for later work`)
  if (/\b(test|it|describe|suite)\s*\.\s*only\b/.test(stripComments(text, true))) {
    problems.push(`${path}: runs only some of the tests`)
  }
  return problems
}

/** The loops that sleep for another reason than to wait for one state. */
const SLEEPING_LOOPS = [
  'test/support/wait.ts',
  // This waits for an installation, which can take longer than any test.
  'test/suite/await-tools.ts',
  // These generate load.
  'test/faults/chaos/probes.ts',
  'test/deploy/rolling-restart.test.ts',
  'test/faults/durability/bad-disk.test.ts',
  // These collect what arrives until it stops, and their callers report what is missing.
  'test/modules/features/import/differential/observe.ts',
  'test/faults/chaos/connectors/workload.ts',
  'test/faults/chaos/rules/driver.ts',
  'test/faults/chaos/streams/driver.ts',
  'test/compat/probe.ts',
  'test/faults/fuzz/targets/kafka-replies.ts',
]

/** Checks that a file under test/ waits in real time only with `until`, and retries no failed test. */
export function checkWaits(path: string, text: string): string[] {
  const code = stripComments(text, true)
  const problems: string[] = []
  if (/\b(expect\s*\.\s*poll|vi\s*\.\s*wait(For|Until))\b/.test(code)) {
    problems.push(`${path}: waits with vitest; use until from test/support/wait.ts`)
  }
  if (/\b(test|it|describe)\b[.\w]*\(\s*['"`]+,\s*\{[^}]*\bretry:/.test(code)) {
    problems.push(`${path}: retries a failed test`)
  }
  if (!SLEEPING_LOOPS.includes(path) && openLoopsOf(code).some((loop) => SLEEP.test(loop))) {
    problems.push(`${path}: polls in a loop; use until from test/support/wait.ts`)
  }
  return problems
}

const SLEEP = /\bawait (delay\(|sleep\(|setTimeout\(|new Promise\b.*\bsetTimeout\()/

/** Returns the formatted loops that have no fixed number of rounds: `while`, `do`, and `for` without a counter. */
function openLoopsOf(code: string): string[] {
  return [...code.matchAll(/^ *(while \(|do \{|for \((?!.*\b(of|in)\b|.*(\+\+|--|[+-]= \w+)\)) ?).*/gm)].map(
    (match) => {
      const end = match.index + match[0].length
      return match[0].endsWith('{') ? code.slice(match.index, closingBrace(code, end)) : match[0]
    },
  )
}

export function importsOf(text: string): string[] {
  const code = stripComments(text, false)
  const pattern = /(?:\bfrom\s*|\bimport\s*\(\s*|\bimport\s+)(['"])([^'"\n]+)\1/g
  return [...code.matchAll(pattern)].map((match) => match[2]!)
}

/** Returns the top-level folder under src/, or '' for a file directly in src/. */
function folderOf(path: string): string {
  const parts = path.split('/')
  return parts.length > 2 ? parts[1]! : ''
}

function resolvePath(from: string, specifier: string): string {
  const parts = from.split('/').slice(0, -1)
  for (const part of specifier.split('/')) {
    if (part === '..') parts.pop()
    else if (part !== '.') parts.push(part)
  }
  return parts.join('/')
}

/**
 * Removes comments and, if `strings` is set, string contents. It keeps the code inside template literals, and
 * distinguishes a regular expression from a division by the preceding token.
 */
export function stripComments(text: string, strings: boolean): string {
  const token =
    /\/\/[^\n]*|\/\*[\s\S]*?\*\/|'(?:\\.|[^'\\\n])*'|"(?:\\.|[^"\\\n])*"|(?<=(?:^|[=(,:[!&|?{};+\n]|\breturn)\s*)\/(?![*/])(?:\\.|\[(?:\\.|[^\]\\\n])*\]|[^/\\[\n])+\/[a-z]*|`/g
  let result = ''
  let at = 0
  for (let match = token.exec(text); match !== null; match = token.exec(text)) {
    result += text.slice(at, match.index)
    const found = match[0]
    at = match.index + found.length
    if (found === '`') {
      const template = readTemplate(text, match.index, strings)
      result += template.code
      at = template.end
      token.lastIndex = at
    } else if (found.startsWith('//') || found.startsWith('/*')) result += ' '
    else result += strings ? "''" : found
  }
  return result + text.slice(at)
}

/**
 * Reads a template literal from its opening backquote. It keeps the code in ${}, and drops the text if `strings` is
 * set.
 */
function readTemplate(text: string, start: number, strings: boolean): { code: string; end: number } {
  let code = '`'
  let at = start + 1
  while (at < text.length && text[at] !== '`') {
    if (text[at] === '\\') {
      if (!strings) code += text.slice(at, at + 2)
      at += 2
    } else if (text.startsWith('${', at)) {
      const end = closingBrace(text, at + 2)
      code += `\${${stripComments(text.slice(at + 2, end), strings)}}`
      at = end + 1
    } else {
      if (!strings) code += text[at]
      at++
    }
  }
  return { code: `${code}\``, end: at + 1 }
}

function closingBrace(text: string, start: number): number {
  let depth = 1
  for (let at = start; at < text.length; at++) {
    if (text[at] === '{') depth++
    else if (text[at] === '`') at = readTemplate(text, at, true).end - 1
    else if (text[at] === '}' && --depth === 0) return at
  }
  return text.length
}
