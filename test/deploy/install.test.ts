/** Installs the package in every documented way, outside the checkout and with a private prefix. */
import { spawn } from 'node:child_process'
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import { brokenLinks } from '../docs/links.ts'
import { freeBase } from '../modules/cli/cluster-ports.ts'
import { ANY_PORTS, CliProcess } from '../modules/cli/run-cli.ts'
import { INSTALL_MS_MAX, PackedRelease } from './packed-release.ts'

const manifest = JSON.parse(readFileSync('package.json', 'utf8'))
const VERSION = new RegExp(`^${manifest.version.replaceAll('.', '\\.')}\\+[0-9a-f]{8}$`, 'm')
/** Replaces the default timeouts of Jest and Vitest, 5 to 10 s, which starting a broker can exceed on a busy machine. */
const EXAMPLE_MS_MAX = 120_000

const release = new PackedRelease()
const { scratch, repository, tarball } = release
const run = release.run.bind(release)
const directory = release.directory.bind(release)

beforeAll(() => release.pack({ withRepository: true }), INSTALL_MS_MAX)
afterAll(() => release.remove(), INSTALL_MS_MAX)

/** Starts a node with the installed command, stores a message in it, reads it back, and loads its console. */
async function expectWorkingNode(flockmq: string, engine: string): Promise<void> {
  const cwd = mkdtempSync(join(scratch, 'node-'))
  await run(cwd, flockmq, 'start', '--daemon', ...ANY_PORTS, '--set', `store.engine=${engine}`)
  onTestFinished(async () => void (await run(cwd, flockmq, 'stop')))
  await run(cwd, flockmq, 'pub', '-t', 'a', '-m', 'installed', '-q', '1', '-r')
  expect(await run(cwd, flockmq, 'sub', '-t', 'a', '-C', '1')).toContain('installed')
  const { api } = JSON.parse(await run(cwd, flockmq, 'status', '--json')) as { api: string }
  expect(await (await fetch(api)).text()).toContain('src="console.js"')
  expect(await (await fetch(`${api}/console/console.js`)).text()).toContain('Sign in to FlockMQ')
}

describe('the tarball, installed globally', () => {
  let root: string
  let flockmq: string
  let files: string[]

  beforeAll(async () => {
    const prefix = directory('from-tarball')
    await run(scratch, 'npm', 'install', '--global', `--prefix=${prefix}`, tarball)
    root = join(prefix, 'lib/node_modules/flockmq')
    flockmq = join(prefix, 'bin/flockmq')
    files = readdirSync(root, { recursive: true, encoding: 'utf8' }).filter((path) => !path.startsWith('node_modules'))
  }, INSTALL_MS_MAX)

  test.each(['rocksdb', 'lmdb'])('runs a node on %s', (engine) => expectWorkingNode(flockmq, engine))

  test('starts a cluster of three, and load-tests it', async () => {
    const cwd = directory('cluster')
    const port = await freeBase(3)
    const cluster = new CliProcess(spawn(flockmq, ['cluster', '3', `--base-port=${port}`], { cwd }))
    onTestFinished(async () => {
      cluster.kill('SIGTERM')
      await cluster.finished
    })
    await cluster.waitFor(/flockmq members/)
    const urls = [0, 1, 2].map((index) => `--url=mqtt://127.0.0.1:${port + index}`)
    // The command fails if nothing arrives during the measurement, which must outlast an election or a stall.
    const load = ['--connections=3', '--qos=1', '--rate=20', '--seconds=6', '--warmup=0']
    await run(cwd, flockmq, 'bench', 'pairs', ...urls, ...load, '--report=report.html')
    expect(readFileSync(join(cwd, 'report.html'), 'utf8')).toContain('<svg')
    cluster.kill('SIGTERM')
    expect((await cluster.finished).code).toBe(0)
  })

  test('loads the Kafka client', async () => {
    const driver = JSON.stringify(join(root, 'build/connectors/kafka/driver.js'))
    const script = `import(${driver}).then(({ kafkaDriver }) => console.log(typeof kafkaDriver.open))`
    expect(await run(scratch, process.execPath, '-e', script)).toBe('function\n')
  })

  test('has no dead link', () => {
    const pages = files.filter((path) => path.endsWith('.md'))
    expect(pages).toContain('docs/applications/embedding.md')
    expect(pages).toContain('deploy/README.md')
    const broken = pages.flatMap((page) => {
      return brokenLinks(join(root, page), readFileSync(join(root, page), 'utf8')).map((link) => `${page}: ${link}`)
    })
    expect(broken).toEqual([])
  })

  test('has only the public types, and no sources or secrets', () => {
    const types = files.filter((path) => path.endsWith('.d.ts'))
    expect(types).toEqual(expect.arrayContaining(['build/types/index.d.ts', 'build/types/plugin/contract.d.ts']))
    expect(types.filter((path) => /^build\/types\/(kv|mqtt|cluster|rpc|cli|api|services)\//.test(path))).toEqual([])
    expect(files.filter((path) => /^build\/dev|(?<!\.d)\.ts$|\.env$/.test(path))).toEqual([])
  })

  test('bundles only the listed packages, with their licences and an SBOM, and no WebAssembly', () => {
    const read = (path: string) => readFileSync(join(root, path), 'utf8')
    const { components } = JSON.parse(read('build/sbom.cdx.json')) as { components: Record<string, string>[] }
    expect(components.map(({ name }) => name).filter((name) => name !== '@sinclair/typebox')).toEqual([
      'preact',
      'uplot',
    ])
    const notices = read('build/THIRD-PARTY-NOTICES.txt').split('===== ').slice(1)
    expect(notices.map((notice) => notice.split(' ', 2))).toEqual(
      components.map(({ name, version }) => [name, version]),
    )
    for (const notice of notices) expect(notice).toContain('Copyright')
    // "AGFzbQ" is the start of a WebAssembly module in base64.
    expect(
      files.filter((path) => path.endsWith('.wasm') || (path.endsWith('.js') && read(path).includes('AGFzbQ'))),
    ).toEqual([])
  })

  test('installs the libraries that parse network input, and no install script that is not known', async () => {
    const query = async (selector: string) => {
      const found = JSON.parse(await run(root, 'npm', 'query', `--prefix=${root}`, selector)) as { name: string }[]
      return found.map(({ name }) => name)
    }
    const parsers = [
      'ws',
      'fastify',
      'jose',
      'oauth4webapi',
      '@grpc/grpc-js',
      'protobufjs',
      'mqtt-packet',
      '@platformatic/kafka',
      'yaml',
    ]
    expect(await query(':root > .prod')).toEqual(expect.arrayContaining(parsers))
    const scripted = await query(
      ['preinstall', 'install', 'postinstall'].map((name) => `:attr(scripts, [${name}])`).join(),
    )
    expect(scripted).toContain('lmdb')
    expect(scripted.filter((name) => !(name in manifest.allowScripts) && name !== 'rocksdb')).toEqual([])
  })
})

describe('a CommonJS project with the tarball', () => {
  let project: string
  const tool = (name: string, ...args: string[]) => run(project, join(project, 'node_modules/.bin', name), ...args)

  beforeAll(async () => {
    project = directory('commonjs')
    writeFileSync(join(project, 'package.json'), '{}')
    // Jest has deprecated dependencies of its own, so npm's warnings are turned off.
    await run(
      project,
      'npm',
      'install',
      `--prefix=${project}`,
      '--ignore-scripts',
      '--loglevel=error',
      tarball,
      ...TOOLS,
    )
  }, INSTALL_MS_MAX)

  test('passes the Jest example in docs/applications/embedding.md without a configuration', async () => {
    const [, example] = /```js\n(\/\/ broker\.test\.js\n[\s\S]*?)```/.exec(
      readFileSync('docs/applications/embedding.md', 'utf8'),
    )!
    writeFileSync(join(project, 'broker.test.js'), example!)
    writeFileSync(join(project, 'engines.test.js'), JEST_ENGINES)
    // The report goes to a file, because the broker may log a warning to standard output, such as a stall.
    await tool('jest', '--json', '--outputFile=report.json', '--runInBand', `--testTimeout=${EXAMPLE_MS_MAX}`)
    const report = JSON.parse(readFileSync(join(project, 'report.json'), 'utf8'))
    expect(report).toMatchObject({ success: true, numPassedTests: 4 })
  })

  test.each([
    ['esm', "import { startBroker } from 'flockmq'"],
    ['cjs', "const { startBroker } = require('flockmq')"],
  ])('an esbuild bundle (%s) names the cause, and starts if the package is external', async (format, head) => {
    const program = `startBroker().then((broker) => broker.stop()).then(() => console.log('started'), (error) => console.log(error.message))`
    writeFileSync(join(project, `${format}.js`), `${head}\n${program}`)
    const runBundle = async (place: string, ...flags: string[]) => {
      const file = join(place, `index.${format === 'esm' ? 'mjs' : 'cjs'}`)
      await tool(
        'esbuild',
        `${format}.js`,
        '--bundle',
        '--platform=node',
        `--format=${format}`,
        `--outfile=${file}`,
        ...flags,
      )
      return await run(place, process.execPath, file)
    }
    expect(await runBundle(directory(`bundle-${format}`))).toMatch(/cannot run from a bundle.*--external:flockmq/)
    expect(await runBundle(project, '--external:flockmq')).toContain('started')
  })
})

// These tests run one at a time, so that the timeout of one does not include the CPU time of the others.
describe('the other ways to install', { timeout: INSTALL_MS_MAX }, () => {
  test('npx runs the tarball', async () => {
    expect(await run(directory('npx'), 'npx', '--yes', `file:${tarball}`, '--version')).toMatch(VERSION)
  })

  test('a global install from git works through npm pack and with --install-links, and otherwise names both', async () => {
    const prefix = directory('from-git')
    const install = (...args: string[]) => run(prefix, 'npm', 'install', '--global', `--prefix=${prefix}`, ...args)
    const expectInstalled = async () => {
      expect(await run(scratch, join(prefix, 'bin/flockmq'), '--version')).toMatch(VERSION)
      expect(existsSync(join(prefix, 'lib/node_modules/flockmq/node_modules/lmdb/package.json'))).toBe(true)
    }
    await expect(install(repository)).rejects.toThrow(/A global install from git needs --install-links.*npm pack/)
    await run(prefix, 'npm', 'pack', repository)
    await install(`./flockmq-${manifest.version}.tgz`)
    await expectInstalled()
    // npm 11 builds the clone in a second global installation, which races with the first if that unpacks dependencies.
    // Here they are already installed.
    await install('--install-links', repository)
    await expectInstalled()
  })

  test('a project with a git dependency type-checks and passes the example in docs/applications/embedding.md', async () => {
    const project = directory('project')
    writeFileSync(join(project, 'package.json'), JSON.stringify({ type: 'module' }))
    await run(project, 'npm', 'install', `--prefix=${project}`, repository)
    for (const name of ['vitest', 'mqtt', '@types']) {
      // A dependency installs @types/node too, in its newest version.
      rmSync(join(project, 'node_modules', name), { recursive: true, force: true })
      symlinkSync(resolve('node_modules', name), join(project, 'node_modules', name))
    }
    const [, example] = /```ts\n(\/\/ broker\.test\.ts\n[\s\S]*?)```/.exec(
      readFileSync('docs/applications/embedding.md', 'utf8'),
    )!
    writeFileSync(join(project, 'broker.test.ts'), example!)
    const timeouts = [`--testTimeout=${EXAMPLE_MS_MAX}`, `--hookTimeout=${EXAMPLE_MS_MAX}`]
    expect(await run(project, resolve('node_modules/.bin/vitest'), 'run', ...timeouts)).toMatch(/Tests +2 passed/)

    // Library checks are on, so that a declaration which imports a file that was not shipped is an error.
    writeFileSync(join(project, 'types.ts'), TYPE_USES)
    const flags = ['--noEmit', '--strict', '--module', 'nodenext', '--target', 'es2023', '--types', 'node']
    const tsc = resolve('node_modules/.bin/tsc')
    await run(project, tsc, ...flags, 'types.ts')
    await run(project, tsc, ...flags, '--skipLibCheck', 'broker.test.ts')
  })
})

const TYPE_USES = `
  import type { BrokerConfig } from 'flockmq'
  import type { EventPlugin } from 'flockmq/plugin'
  const audit: EventPlugin = { name: 'audit', types: null, report() {} }
  export const config: BrokerConfig = {
    store: { engine: 'lmdb', cacheBytes: '8MiB' },
    api: { tokenFile: 'token' },
    tenants: { acme: { maximumQos: 1 } },
    plugins: { auth: 'file', events: [audit, ({ logger }) => ({ ...audit, report: (event) => logger.info(event, '') })] },
  }
  type Accepts<Config> = Config extends BrokerConfig ? true : false
  export const wrong: [Accepts<{ store: { engine: 'ram' } }>, Accepts<{ api: { port: true } }>] = [false, false]
`

const TOOLS = ['jest@30.5.2', 'esbuild@0.28.2', `mqtt@${manifest.devDependencies.mqtt}`]

/** Jest's test files have their own globals, so their objects and byte arrays are not instances of the broker's classes. */
const JEST_ENGINES = `
  const { BrokerError, startBroker } = require('flockmq')
  test.each(['rocksdb', 'lmdb'])('%s', async (engine) => {
    const broker = await startBroker({ store: { engine }, plugins: { settings: { provide: async () => null } } })
    await broker.publish('a', new Uint8Array([1, 2]), { qos: 1, retain: true, correlationData: new Uint8Array([3]) })
    const { payload } = await new Promise((resolve) => broker.subscribe('a', resolve))
    expect(payload).toEqual(Buffer.from([1, 2]))
    await broker.stop()
  })
  test('errors', () => expect(startBroker({ unknown: 1 })).rejects.toThrow(BrokerError), 60_000)
`
