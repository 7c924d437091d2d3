import { readdirSync, readFileSync } from 'node:fs'
import { posix } from 'node:path'
import { describe, expect, test } from 'vitest'
import { TABLE } from './modules/telemetry/table.ts'
import {
  checkCycles,
  checkEnvironment,
  checkFolderCycles,
  checkImports,
  checkPurity,
  checkSource,
  checkStartup,
  checkTestReferences,
  checkText,
  checkWaits,
  importsOf,
  LAYERS,
  MACHINES,
  PURE,
  stripComments,
} from './tidy-rules.ts'

function filesOf(...folders: string[]): string[] {
  return folders.flatMap((folder) =>
    readdirSync(folder, { recursive: true, withFileTypes: true })
      .filter((entry) => entry.isFile())
      .map((entry) => `${entry.parentPath}/${entry.name}`),
  )
}

describe('the source tree', () => {
  const sources = filesOf('src')

  test('src obeys the layer table and the purity rules', () => {
    const code = sources.filter((path) => /\.tsx?$/.test(path))
    expect(code.length).toBeGreaterThan(10)
    expect(code.flatMap((path) => checkSource(path, readFileSync(path, 'utf8')))).toEqual([])
  })

  test('src/README.md lists the folders in the order of the layer table', () => {
    const rows = [...readFileSync('src/README.md', 'utf8').matchAll(/^\| \[`([\w-]+)\/`\]/gm)].map(([, name]) => name)
    expect(rows.reverse()).toEqual([...LAYERS, 'console'])
  })

  test('the CLI starts without the routes, their schemas and the descriptors', () => {
    expect(checkStartup('src/cli/index.ts', (path) => readFileSync(path, 'utf8'))).toEqual([])
    const planted = (path: string) =>
      path === 'src/cli/x.ts' ? "import '../features/bans/y.ts'" : "import { b } from './routes.ts'"
    expect(checkStartup('src/cli/x.ts', planted)).toHaveLength(1)
  })

  test('each screen of the console has the name of its feature', () => {
    const features = readdirSync('src/features')
    expect(readdirSync('src/console/screens').filter((name) => !features.includes(name))).toEqual([])
  })

  test('src has no import cycle', () => {
    const code = sources.filter((path) => /\.tsx?$/.test(path))
    expect(checkCycles(new Map(code.map((path) => [path, readFileSync(path, 'utf8')])))).toEqual([])
  })

  test('bench has no import cycle, between files or between folders', () => {
    const code = filesOf('bench').filter((path) => path.endsWith('.ts'))
    expect(code.length).toBeGreaterThan(10)
    expect(checkFolderCycles(new Map(code.map((path) => [path, readFileSync(path, 'utf8')])))).toEqual([])
  })

  test("the feeds' machines reach no clock, scheduler or range client", () => {
    const allowed =
      /^\.\/|\/store\/|\/domain\/|\/read-budget|\/feature-gates|\/base\/(?!time\/clock|scheduling\/scheduler|logging|io\/|net\/)|^\.\.\/\.\.\/(contract|errors)\.ts$/
    const imports = filesOf('src/inbox/feed/core').flatMap((path) => importsOf(readFileSync(path, 'utf8')))
    expect(imports.filter((specifier) => !allowed.test(specifier))).toEqual([])
  })

  test('src does not refer to test/', () => {
    expect(sources.flatMap((path) => checkTestReferences(path, readFileSync(path, 'utf8')))).toEqual([])
  })

  test('the purity rules cover every file of inbox that its state machine loads', () => {
    const loaded = new Set(['src/inbox/store/coprocessor.ts'])
    for (const path of loaded) {
      const code = readFileSync(path, 'utf8').replaceAll(/^import type [^']*'.*'$/gm, '')
      const targets = importsOf(code).flatMap((each) => (each.startsWith('.') ? posix.join(path, '..', each) : []))
      for (const target of targets) if (target.startsWith('src/inbox/')) loaded.add(target)
    }
    expect(loaded.size).toBeGreaterThan(60)
    expect([...loaded].filter((path) => checkPurity(path, 'await 0').length === 0)).toEqual([])
  })

  test('src has no JavaScript files', () => {
    expect(sources.filter((path) => /\.[cm]?js$/.test(path))).toEqual([])
  })

  test('test, bench and deploy have no focused tests or work markers', () => {
    const own = filesOf('test', 'bench', 'deploy').filter(
      (path) => path.endsWith('.ts') && !path.startsWith('test/tidy'),
    )
    expect(own.flatMap((path) => checkText(path, readFileSync(path, 'utf8')))).toEqual([])
  })

  test('tests wait in one way', () => {
    const own = filesOf('test').filter((path) => path.endsWith('.ts') && !path.startsWith('test/tidy'))
    expect(own.flatMap((path) => checkWaits(path, readFileSync(path, 'utf8')))).toEqual([])
  })

  test('every metric named in src has a row in docs/reference/metrics.md', () => {
    const rows = TABLE.map(({ name }) => name)
    const code = sources.filter((path) => /\.tsx?$/.test(path)).map((path) => readFileSync(path, 'utf8'))
    const named = [...code.join('').matchAll(/'(flockmq_\w+)'/g)].map(([, name]) => name!)
    expect(named.length).toBeGreaterThan(100)
    expect(named.filter((name) => !rows.includes(name))).toEqual([])
  })

  test('every versioned format has a frozen-bytes test: see test/support/formats.ts', () => {
    const versioned = sources.filter((path) =>
      /^(export )?const \w*(VERSION|FORMAT) = [1-9]/m.test(readFileSync(path, 'utf8')),
    )
    expect(versioned.length).toBeGreaterThan(25)
    const tests = filesOf('test').map((path) => readFileSync(path, 'utf8'))
    const frozen = tests.flatMap((text) => (/\/formats\.ts'/.test(text) ? importsOf(text) : []))
    expect(versioned.filter((path) => !frozen.some((specifier) => specifier.endsWith(`../${path}`)))).toEqual([])
  })

  test('test/README.md maps every folder of test', () => {
    const folders = readdirSync('test', { withFileTypes: true }).filter((entry) => entry.isDirectory())
    const map = readFileSync('test/README.md', 'utf8').match(/(?<=^\| \[?`)[\w-]+(?=\/`)/gm)!
    expect(folders.map(({ name }) => name).sort()).toEqual([...map, 'suite', 'support'].sort())
  })

  test('every folder of test/modules mirrors a folder of src', () => {
    const foldersOf = (parent: string) =>
      readdirSync(parent, { withFileTypes: true }).flatMap((entry) => (entry.isDirectory() ? entry.name : []))
    const unmatched = (below: string) =>
      foldersOf(`test/modules/${below}`).filter((name) => !foldersOf(`src/${below}`).includes(name))
    expect(unmatched('')).toEqual(['bench'])
    // `notes` is the example feature of src/features/README.md.
    expect(unmatched('features')).toEqual(['notes'])
  })

  test('the top level has only the allowed files and folders', () => {
    const allowed = ['LICENSE', 'README.md', 'CHANGELOG.md', 'package.json', 'package-lock.json', 'tsconfig.json']
    const folders = ['proto', 'src', 'conf', 'deploy', 'test', 'bench', 'docs']
    // `start --instance` creates the data directories n1 to n8.
    const local = ['build', 'node_modules', 'data', 'n1', 'n2', 'n3', 'n4', 'n5', 'n6', 'n7', 'n8']
    const names = readdirSync('.').filter((name) => !name.startsWith('.'))
    expect(names.filter((name) => ![...allowed, ...folders, ...local].includes(name))).toEqual([])
  })
})

test('a read of a whole file without a limit is caught', () => {
  const text = "import { open, readFile } from 'node:fs/promises'"
  expect(checkSource('src/cli/x.ts', text)).toEqual(['src/cli/x.ts: reads a whole file or stream without a limit'])
})

test.each([
  ["import { open, stat } from 'node:fs/promises'", 'may open a named pipe'],
  ["import { createReadStream as read } from 'node:fs'", 'may open a named pipe'],
  ["import * as fs from 'node:fs'", 'may open a named pipe'],
  ["const fs = await import('node:fs')", 'may open a named pipe'],
  ["import { readTextFileSync } from '../base/io/text-file.ts'", 'may stall a running node'],
  ["import { readBoundedFileSync } from '../base/io/bounded-read.ts'", 'may stall a running node'],
])('a read that can block is caught: %s', (text, problem) => {
  expect(checkSource('src/auth/x.ts', text)).toEqual([expect.stringContaining(problem)])
})

test.each([
  "process.binding('tcp_wrap')",
  'const { binding } = process as Internals',
  'process._getActiveHandles()',
  'socket?._handle.fd',
  "socket['_handle']",
  "Reflect.get(socket, '_parent')",
  'const { bytesRead, _handle: handle } = socket',
  "import { HTTPParser } from 'node:_http_common'",
  'child.send(message, handle as SendHandle)',
  'handle.readStart()',
  'buffer.utf8Slice(0, 1)',
])('a Node.js internal outside of its folder is caught: %s', (text) => {
  expect(checkSource('src/mqtt/x.ts', text)).toEqual([expect.stringContaining('uses a Node.js internal')])
  expect(checkSource('src/base/io/node-internals/x.ts', text)).toEqual([])
})

describe('planted violations of the layer table are caught', () => {
  const cases: [string, string, string][] = [
    ['src/base/x.ts', "import { a } from '../kv/engine/engine.ts'", 'above base'],
    ['src/mqtt/x.ts', "import type { A } from '../node/index.ts'", 'above mqtt'],
    ['src/mqtt/session/x.ts', "export * from '../../api/index.ts'", 'above mqtt'],
    ['src/mqtt/x.ts', "const a = await import('../api/index.ts')", 'above mqtt'],
    ['src/kv/x.ts', "import {\n  a,\n} from '../dist/index.ts'", 'above kv'],
    ['src/mqtt/x.ts', "import { a } from '../dist/client.ts'", 'only through src/dist/index.ts'],
    ['src/inbox/store/x.ts', "import { a } from '../../dist/store/schema.ts'", 'only through src/dist/index.ts'],
    ['src/inbox/service/x.ts', "import type { A } from '../../telemetry/index.ts'", 'above inbox'],
    ['src/inbox/queue/store/x.ts', "import { a } from '../../groups/store/group.ts'", 'above src/inbox/queue/store/'],
    ['src/inbox/queue/store/x.ts', "import type { A } from '../../sessions/store/types.ts'", 'above src/inbox/queue/'],
    ['src/inbox/queue/store/x.ts', "import { a } from '../insert.ts'", 'above src/inbox/queue/store/'],
    ['src/node/index.ts', "import '../retain/server.ts'", 'only through src/retain/index.ts'],
    ['src/node/x.ts', "import { a } from '../main.ts'", 'above all'],
    ['src/node/x.ts', "import { a } from '../util/a.ts'", 'not in the layer table'],
    ['src/util/x.ts', "import { a } from '../base/ids.ts'", 'not in the layer table'],
    ['src/node/x.ts', "import { a } from '../../test/sim/world.ts'", 'outside of src'],
    ['src/node/x.ts', "import { a } from './contract'", 'without .ts'],
    ['src/console/x.tsx', "import { a } from '../base/ids.ts'", 'only over HTTP'],
    ['src/console/x.tsx', "import type { A } from '../features/bans/routes.ts'", 'only over HTTP'],
    ['src/api-client/client.ts', "import { a } from './contract.ts'", 'only types'],
    ['src/cli/x.ts', "import { a } from '../features/bans/routes.ts'", 'only types'],
    ['src/telemetry/x.ts', "import { Type } from '@sinclair/typebox'", 'only types'],
    ['src/api/x.ts', "import { a } from '../console/format.ts'", 'only over HTTP'],
    ['src/stream/x.ts', "import type { A } from '../features/stream/admin.ts'", 'above stream'],
    ['src/stream/x.ts', "import { a } from '../api/define-route.ts'", 'above stream'],
    ['src/api/x.ts', "import type { A } from '../features/index.ts'", 'above api'],
    ['src/config/x.ts', "import type { A } from '../features/delayed/admin.ts'", 'above config'],
    ['src/features/bans/cli/x.ts', "import { a } from '../admin.ts'", 'only types'],
    ['src/features/retain/wiring.ts', "import { a } from '../../retain/store/codec.ts'", 'only through src/retain/'],
    ['src/features/stream/cli/x.ts', "import { a } from '../../../stream/store/a.ts'", 'only through src/stream/'],
    ['src/features/bans/admin.ts', "import type { A } from './wiring.ts'", 'which builds it'],
    ['src/features/bans/wiring.ts', "import { a } from './cli/command.ts'", 'only for commands'],
    ['src/node/x.ts', "import { a } from '../command/table.ts'", 'only for commands'],
    ['src/features/bans/wiring.ts', "import type { A } from '../../node/contract.ts'", 'above features'],
    ['src/features/bans/cli/x.ts', "import { a } from '../../../cli/daemon.ts'", 'above features'],
    ['src/features/bans/cli/x.ts', "import { a } from '../routes.ts'", 'only types'],
    ['src/features/bans/x.ts', "import { a } from '../rules/index.ts'", 'only through src/features/'],
    ['src/features/stream/x.ts', "import type { A } from '../../node/data-plane.ts'", 'above features'],
    ['src/features/stream/x.ts', "import { a } from '../../inbox/client.ts'", 'only through src/inbox/index.ts'],
    ['src/node/x.ts', "import { a } from '../features/stream/index.ts'", 'only through src/features/'],
    ['src/cli/x.ts', "import { a } from '../features/index.ts'", 'only types'],
    ['src/console/x.tsx', "import { a } from '../features/index.ts'", 'only over HTTP'],
    ['src/main.ts', "import { a } from './inbox/client.ts'", 'only through src/inbox/index.ts'],
  ]
  test.each(cases)('%s: %s', (path, text, problem) => {
    expect(checkImports(path, text).join('\n')).toContain(problem)
  })

  test.each([
    "import { a } from 'PATH'",
    "import type { A } from 'PATH'",
    "export type * from 'PATH'",
    "type A = import('PATH').A",
    "const a = await import('PATH')",
  ])('no folder reaches a later one with %s', (line) => {
    for (const [rank, from] of LAYERS.entries()) {
      for (const to of LAYERS.slice(rank + 1)) {
        const problems = checkImports(`src/${from}/x.ts`, line.replace('PATH', `../${to}/index.ts`))
        expect(problems).toContain(`src/${from}/x.ts: imports src/${to}/index.ts, which is above ${from}`)
      }
    }
  })

  test('allowed imports pass', () => {
    const descriptor =
      "import { a } from '../../delayed/store/schema.ts'\nimport { b } from '../../api/define-route.ts'"
    expect(checkImports('src/features/delayed/x.ts', descriptor)).toEqual([])
    expect(checkImports('src/cli/x.ts', "const a = await import('../features/index.ts')")).toEqual([])
    expect(checkImports('src/inbox/client.ts', "import { a } from '../dist/index.ts'")).toEqual([])
    expect(checkImports('src/dist/client.ts', "import { a } from './store/schema.ts'")).toEqual([])
    expect(checkImports('src/mqtt/x.ts', "import { a } from '../kv/range/range.ts'\nimport b from 'ws'")).toEqual([])
    expect(checkImports('src/main.ts', "import { a } from './cli/index.ts'")).toEqual([])
    expect(checkImports('src/base/x.ts', "// as import { a } from '../kv/x.ts' would\n")).toEqual([])
  })
})

describe('planted import cycles are caught', () => {
  const tree = (last: string) =>
    new Map([
      ['src/kv/entry.ts', "import { a } from './a.ts'"],
      ['src/kv/a.ts', "import { b } from './store/b.ts'\nimport { c } from './c.ts'"],
      ['src/kv/store/b.ts', "import { c } from '../c.ts'"],
      ['src/kv/c.ts', last],
    ])

  test.each([
    "import { a } from './a.ts'",
    "import type { A } from './a.ts'",
    "export type { A } from './a.ts'",
    "type A = import('./a.ts').A",
    "const a = await import('./a.ts')",
  ])('%s', (line) => {
    expect(checkCycles(tree(line))).toEqual([
      'import cycle: src/kv/a.ts -> src/kv/store/b.ts -> src/kv/c.ts -> src/kv/a.ts',
    ])
  })

  test('a cycle between two folders, or between two files of one', () => {
    const folders = new Map([
      ['bench/a/x.ts', "import { y } from '../b/deep/y.ts'"],
      ['bench/b/z.ts', "import type { W } from '../a/w.ts'"],
    ])
    expect(checkCycles(folders)).toEqual([])
    expect(checkFolderCycles(folders)).toEqual(['import cycle: bench/a -> bench/b -> bench/a'])
    const files = new Map([
      ['bench/a/x.ts', "import { y } from './y.ts'"],
      ['bench/a/y.ts', "import { x } from './x.ts'"],
    ])
    expect(checkFolderCycles(files)).toEqual(['import cycle: bench/a/x.ts -> bench/a/y.ts -> bench/a/x.ts'])
  })

  test('two paths to one file, and an import in a comment, are not cycles', () => {
    expect(checkCycles(tree("// import { a } from './a.ts'"))).toEqual([])
  })
})

describe('planted violations of purity are caught', () => {
  const lines = [
    'const now = Date.now()',
    'const now = Date\n  .now()',
    'const now = new Date(5)',
    'const now = performance.now()',
    'const x = Math.random()',
    'setTimeout(f, 1)',
    'setInterval(f, 1)',
    'setImmediate(f)',
    'queueMicrotask(f)',
    'const pid = process.pid',
    "console.log('x')",
    `const text = \`at \${Date.now()}\``,
    "import { readFileSync } from 'node:fs'",
    "import { x } from 'ws'",
  ]
  test.each(lines)('%s', (line) => {
    for (const folder of PURE) expect(checkPurity(`${folder}x.ts`, line)).toHaveLength(1)
    expect(checkPurity('src/node/x.ts', line)).toEqual([])
  })

  test.each(['async function f() {}', 'let p: Promise<void>', 'await f()'])('in a machine: %s', (line) => {
    expect(MACHINES).toContain('src/mqtt/session/')
    for (const folder of MACHINES) expect(checkPurity(`${folder}x.ts`, line)).toHaveLength(1)
  })

  test('banned names in comments, strings and regular expressions are ignored', () => {
    const text = [
      '// Date.now is banned, and so is setTimeout',
      '/* process.env\n Math.random */',
      "const a = 'the process. setTimeout'",
      `const b = \`Math.random \${a} new Date\``,
      'const c = /process.env "/',
      "import { Buffer } from 'node:buffer'",
      "import { assert } from '../../base/assert.ts'",
    ].join('\n')
    expect(checkPurity('src/mqtt/codec/x.ts', text)).toEqual([])
    expect(checkPurity('src/base/time/clock.ts', 'Date.now()')).toEqual([])
  })

  test('a quote in a pattern or a comment does not hide what follows', () => {
    expect(checkPurity('src/base/x.ts', "const a = /'/\nDate.now()\nconst b = '")).toHaveLength(1)
    expect(checkPurity('src/base/x.ts', "// it's\nDate.now() // it's")).toHaveLength(1)
    expect(checkPurity('src/base/x.ts', 'const a = b / 2\nDate.now()\nconst c = d / 2')).toHaveLength(1)
  })
})

test.each([
  ['src/kv/x.ts', "new URL('../../test/bundle-worker.js', import.meta.url)", 1],
  ['src/kv/x.ts', '// See test/modules/kv.', 1],
  ['src/console/tsconfig.json', '"include": ["../../test"]', 1],
  ['src/kv/x.ts', "get('latest/a', '/rules/test/a')", 0],
  ['src/kv/README.md', '`test/modules/kv` checks this.', 0],
])('references to tests are caught: %s: %s', (path, text, count) => {
  expect(checkTestReferences(path, text)).toHaveLength(count)
})

test.each([
  ['src/kv/x.ts', "state.isOpen('space-ceiling')", 1],
  ['src/kv/x.ts', "isKeptClosed(state, 'space-ceiling')", 1],
  ['src/kv/x.ts', "meta.requireGate(a ? 'default-role' : 'space-ceiling', 'Cannot do that yet')", 1],
  ['src/kv/x.ts', "state.isOpen('default-role')", 0],
  ['src/kv/older-releases.ts', "state.isOpen('space-ceiling')", 0],
])('a second read of a gate is caught: %s: %s', (path, text, count) => {
  expect(checkSource(path, `isOpen('space-ceiling')\n${text}`)).toHaveLength(count)
})

test.each([
  ['src/kv/x.ts', "state.gates.has('scrub')", 1],
  ['src/kv/x.ts', "isKeptClosed(state, 'users')", 1],
  ['src/kv/x.ts', "const KIND = { gate: 'streams' }", 1],
  ['src/kv/x.ts', '// Set with the feature gate `job-rules`.', 1],
  ['src/kv/x.ts', "records.count('users')", 0],
  ['src/kv/meta/x.ts', "state.gates.has('users')", 0],
  ['src/features/x/migrations/y.ts', "isKeptClosed(state, 'delayed')", 0],
])('the name of a baseline gate is caught: %s: %s', (path, text, count) => {
  expect(checkSource(path, text)).toHaveLength(count)
})

test('a test for a promise with instanceof is caught', () => {
  expect(checkSource('src/auth/x.ts', 'if (a instanceof Promise) return')).toHaveLength(1)
})

test('only the composition root reads the environment', () => {
  expect(checkEnvironment('src/mqtt/x.ts', 'const a = process.env.HOME')).toHaveLength(1)
  expect(checkEnvironment('src/api/index.ts', 'const a = process\n.env')).toHaveLength(1)
  expect(checkEnvironment('src/cli/x.ts', 'const a = process.env.HOME')).toEqual([])
})

test('work markers and focused tests are caught', () => {
  const mark = ['TO', 'DO'].join('')
  expect(checkText('test/x.test.ts', `// ${mark}: later`)).toHaveLength(1)
  expect(checkText('test/x.test.ts', "test.only('x', () => {})")).toHaveLength(1)
  expect(checkText('test/x.test.ts', 'describe.only("x", () => {})')).toHaveLength(1)
})

test.each([
  ['await expect\n  .poll(read).toBe(1)', 1],
  ['await vi.waitFor(check)', 1],
  ['await vi.waitUntil(isDone)', 1],
  ["test('x', { retry: 2 }, run)", 1],
  ['while (!isDone()) await delay(5)', 1],
  ['for (;;) {\n  if (isDone()) return\n  await new Promise((resolve) => setTimeout(resolve, 5))\n}', 1],
  ['for (const endMs = now() + 5; now() < endMs; await sleep(1)) check()', 1],
  ['for (let i = 0; i < 3; i++) await delay(5)', 0],
  ['while (!isDone()) {\n  await world.run(5)\n}\nawait delay(5)', 0],
])('other ways to wait are caught: %j', (text, count) => {
  expect(checkWaits('test/x.test.ts', text)).toHaveLength(count)
})

test('imports of every form are found', () => {
  const text = `import a from './a.ts'\nimport './b.ts'\nexport { c } from "./c.ts"\nawait import('./d.ts')`
  expect(importsOf(text)).toEqual(['./a.ts', './b.ts', './c.ts', './d.ts'])
  expect(stripComments('a // b', true)).toBe('a  ')
})

test.each([
  'class A {\n  #isStopped = false\n  start() {\n    this.#cancel ??= clock.after(MS, () => this.start())\n  }\n}',
  'let stopped = false\nconst poll = () => {\n  if (!stopped) cancel = clock.after(MS, poll)\n}',
])('a background task that is written by hand is caught: %j', (text) => {
  expect(checkSource('src/node/x.ts', text)).toEqual([expect.stringContaining('has its own timer and stop flag')])
})
