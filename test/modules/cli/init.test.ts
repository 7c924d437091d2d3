import { spawnSync } from 'node:child_process'
import { X509Certificate } from 'node:crypto'
import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, afterEach, expect, test, vi } from 'vitest'
import { FirstUser } from '../../../src/auth/builtin/first-user.ts'
import { decodeRole } from '../../../src/auth/builtin/records.ts'
import { formatRuleLines } from '../../../src/auth/builtin/rule-lines.ts'
import { parseStoredPassword, verifyPassword } from '../../../src/auth/password.ts'
import { silentLogger } from '../../../src/base/logging.ts'
import { isLoopback } from '../../../src/base/net/loopback.ts'
import { systemClock } from '../../../src/base/time/clock.ts'
import { type InitFlags, init } from '../../../src/cli/init/init.ts'
import { loadFlags } from '../../../src/command/load-config.ts'
import { checkFiles } from '../../../src/features/config/check-files.ts'
import { MemoryRecords } from '../../support/memory-records.ts'
import { repeatCommand } from '../../support/repeat.ts'
import { until } from '../../support/wait.ts'
import { endAll, runCli } from './run-cli.ts'
import { flockmqOnPath, spawnShell } from './shell.ts'

// The files of a worker share their modules, so the mocks must reach fresh ones and must not outlast this file.
vi.hoisted(() => vi.resetModules())
afterAll(() => {
  vi.doUnmock('node:dns/promises')
  vi.resetModules()
})

// The made-up host names of these tests must not reach a DNS server. The machine is one without IPv6.
vi.mock('node:dns/promises', () => ({
  lookup: async (name: string, { hints }: { hints?: number }) =>
    name === 'dual' && !hints ? [{ address: '127.0.0.1' }, { address: '2001:db8::1' }] : [{ address: '127.0.0.1' }],
}))

const root = mkdtempSync(join(tmpdir(), 'flockmq-init-'))
afterEach(endAll)
afterAll(() => rmSync(root, { recursive: true }))

async function run(directory: string, flags: Partial<InitFlags>): Promise<{ password: string; files: string[] }> {
  const write = vi.spyOn(process.stdout, 'write').mockReturnValue(true)
  try {
    await init(directory, { user: 'admin', json: true, ...flags })
    return JSON.parse(String(write.mock.calls[0]![0]))
  } finally {
    write.mockRestore()
  }
}

test('writes a valid cluster configuration with TLS, and private secrets', async () => {
  const directory = join(root, `my \${broker} #1`)
  const flags = { cluster: ['a.example, 10.0.0.2:7000', '::1'], tlsName: ['mqtt.example'], user: 'acme/007' }
  const { password, files } = await run(directory, flags)
  const { config, warnings } = loadFlags({ config: join(directory, 'flockmq.yml') })
  expect([...warnings, ...(await checkFiles(config))]).toEqual([])
  expect(config.cluster).toMatchObject({ seeds: ['a.example:7946', '10.0.0.2:7000', '[::1]:7946'], expect: 3 })
  expect(config.tenants.default).toEqual({ overlappingSubscriptions: 'copy-each' })
  const { name, passwordHash } = config.plugins.authBuiltin.firstUser
  expect([name, await verifyPassword(parseStoredPassword(passwordHash!)!, Buffer.from(password))]).toEqual([
    'acme/007',
    true,
  ])
  const certificate = new X509Certificate(readFileSync(join(directory, 'tls-cert.pem')))
  expect([certificate.checkHost('mqtt.example'), certificate.checkIP('10.0.0.2')]).toEqual(['mqtt.example', '10.0.0.2'])
  const secrets = files.filter((file) => !/tls-(cert|ca)\.pem$/.test(file))
  if (process.platform !== 'win32')
    expect(secrets.map((file) => statSync(file).mode & 0o777)).toEqual(Array(7).fill(0o600))
})

test.each<[Partial<InitFlags>, string[]]>([
  [{}, ['tls']],
  [{ tls: true }, ['tls']],
  [{ plaintext: true }, ['tcp', 'tls']],
])('with %j, other machines reach the API by HTTPS, and the listeners %j', async (flags, types) => {
  const directory = mkdtempSync(join(root, 'exposed-'))
  await run(directory, flags)
  const { mqtt, api } = loadFlags({ config: join(directory, 'flockmq.yml') }).config
  const open = Object.values(mqtt.listeners).filter(({ host }) => !isLoopback(host))
  expect(open.map(({ type }) => type).sort()).toEqual(types)
  expect([mqtt.listeners.tcp!.enabled, api.tls.cert]).toEqual([true, join(directory, 'tls-cert.pem')])
})

test('the first start creates the role device, which allows only the topics of its user', async () => {
  const directory = mkdtempSync(join(root, 'roles-'))
  await run(directory, {})
  const { firstUser } = loadFlags({ config: join(directory, 'flockmq.yml') }).config.plugins.authBuiltin
  const records = new MemoryRecords()
  const creation = new FirstUser(firstUser, records, systemClock, silentLogger)
  await creation.start(30_000).finally(() => creation.stop())
  const { rules } = decodeRole(records.get({ table: 'roles', tenant: 'default', name: 'device' })!)
  expect(formatRuleLines(rules)).toEqual(['allow publish devices/%u/#', 'allow subscribe commands/%u/#'])
})

test("the nodes' certificate has their IPv6 addresses, even if this machine has none", async () => {
  const directory = mkdtempSync(join(root, 'families-'))
  await run(directory, { cluster: ['dual,other:7000'] })
  expect(new X509Certificate(readFileSync(join(directory, 'tls-cert.pem'))).checkIP('2001:db8::1')).toBeDefined()
})

test('a single node gets a cluster secret outside its data directory', async () => {
  const directory = mkdtempSync(join(root, 'secret-'))
  await run(directory, {})
  const { config } = loadFlags({ config: join(directory, 'flockmq.yml') })
  expect(config.cluster.secret).toEqual([readFileSync(join(directory, 'cluster-secret'), 'utf8').trim()])
  expect(config.node.data).toBe(join(directory, 'data'))
})

test.each([
  ['a,b', [[7946, 7947, 1883, 8083, 8091]]],
  ['a:7947,b:7947', [[7947, 7948, 1883, 8083, 8091]]],
  [
    'a,a:7947,b:7000',
    [
      [7946, 7948, 1883, 8083, 8091],
      [7947, 7949, 1884, 8084, 8092],
      [7000, 7947, 1883, 8083, 8091],
    ],
  ],
  [
    '127.0.0.1,127.0.0.2',
    [
      [7946, 7947, 1883, 8083, 8091],
      [7946, 7948, 1884, 8084, 8092],
    ],
  ],
])('--cluster %s gives each node its listed gossip port, and no port twice on a machine', async (hosts, expected) => {
  const { files } = await run(mkdtempSync(join(root, 'ports-')), { cluster: [hosts] })
  const configs = files.filter((file) => file.endsWith('.yml')).map((config) => loadFlags({ config }).config)
  const ports = configs.map(({ cluster, rpc, mqtt: { listeners }, api }) =>
    [cluster, rpc, listeners.tcp!, listeners.ws!, api].map(({ port }) => port),
  )
  expect(ports).toEqual(expected)
  expect(new Set(configs.map(({ node }) => node.data)).size).toBe(expected.length)
})

/** The printed commands use the default ports, so they run in a network namespace that has only loopback. */
const OWN_NETWORK = [
  'unshare',
  '--user',
  '--map-root-user',
  '--net',
  'sh',
  '-c',
  'ip link set lo up && exec "$@"',
  'sh',
]
const hasNamespaces = spawnSync(OWN_NETWORK[0]!, [...OWN_NETWORK.slice(1), 'true']).status === 0

test.skipIf(!hasNamespaces && !process.env.CI).each([
  [1, []],
  [3, ['--cluster', '127.0.0.1:7946,127.0.0.1:7947,127.0.0.1:7948']],
  [3, ['--cluster', 'localhost:7001,localhost:7002,localhost:7003', '--tls']],
])(
  'the printed commands start %i nodes with %j (skipped without network namespaces)',
  async (count, flags) => {
    const directory = mkdtempSync(join(root, 'first steps '))
    const { stdout } = await runCli(['init', directory, ...flags])
    const printed = (pattern: RegExp) => Array.from(stdout.matchAll(pattern), ([, text]) => text!)
    const network = spawnShell('echo up; exec sleep 600', {}, OWN_NETWORK)
    await network.waitFor(/up/)
    const inside = ['nsenter', `--target=${network.child.pid}`, '--user', '--net', '--preserve-credentials']
    const env = { PATH: await flockmqOnPath(directory), NODE_EXTRA_CA_CERTS: join(directory, 'tls-cert.pem') }
    const shell = (command: string) => spawnShell(`exec ${command}`, env, inside)

    const nodes = printed(/^ {2}(flockmq start .*)$/gm).map(shell)
    expect(nodes).toHaveLength(count)
    for (const node of nodes) await node.waitFor(/^ready /m)
    // Without a terminal, -P cannot prompt for the password.
    const publish = `${printed(/^ {2}(flockmq pub .*)$/gm)} ${printed(/^password +(\S+)/gm)}`
    await repeatCommand('pub', () => shell(publish).finished)

    const [page] = printed(/^ {2}(http\S+)$/gm)
    const token = readFileSync(printed(/^Sign in .*\n {2}(.*)$/gm)[0]!, 'utf8').trim()
    const get = async (url: string) => {
      const script = `fetch("${url}", { headers: { authorization: "Bearer ${token}" } }).then((r) => r.text()).then(console.log)`
      return (await shell(`'${process.execPath}' -e '${script}'`).finished).stdout
    }
    expect(await get(page!)).toContain('<title>FlockMQ')
    await until(async () => {
      const { members } = JSON.parse(await get(new URL('/api/v1/members', page).href))
      expect(members).toMatchObject(Array(count).fill({ state: 'alive' }))
    })
  },
  120_000,
)

test('writes nothing if one of its files exists, even as a dangling link', async () => {
  const directory = mkdtempSync(join(root, 'used-'))
  symlinkSync(join(directory, 'elsewhere'), join(directory, 'cluster-secret'))
  await expect(run(directory, {})).rejects.toThrow(/already contains cluster-secret/)
  expect(readdirSync(directory)).toEqual(['cluster-secret'])
})

test.each<[Partial<InitFlags>, RegExp]>([
  [{ cluster: ['3'] }, /list 2 to 256 hosts/],
  [{ cluster: ['a,A:7946'] }, /listed twice/],
  [{ cluster: ['localhost,127.0.0.1'] }, /listed twice/],
  [{ cluster: ['a,mqtt://b'] }, /"mqtt:\/\/b" is not allowed/],
  [{ tlsName: ['mqtt://a'] }, /^--tls-name: /],
  [{ user: 'bad tenant/a' }, /^--user: /],
])('rejects %j', async (flags, message) => {
  await expect(run(join(root, 'unused'), flags)).rejects.toThrow(message)
  expect(readdirSync(root)).not.toContain('unused')
})

test('--data names a data directory, which must not contain the files or be shared by two nodes', async () => {
  const [directory, data] = [join(root, 'etc'), join(root, `var \${lib}`)]
  for (const parent of [directory, root])
    await expect(run(directory, { data: parent })).rejects.toThrow('would contain')
  await expect(run(directory, { data: '' })).rejects.toThrow('must not be empty')
  await expect(run(directory, { data, cluster: ['127.0.0.1:7001,127.0.0.1:7002'] })).rejects.toThrow('one file')
  await run(directory, { data })
  expect(loadFlags({ config: join(directory, 'flockmq.yml') }).config.node.data).toBe(data)
})
