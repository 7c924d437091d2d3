import { X509Certificate } from 'node:crypto'
import {
  appendFileSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { afterAll, afterEach, beforeEach, expect, test, vi } from 'vitest'
import { type InitFlags, init } from '../../../src/cli/init/init.ts'
import type { CertificateFlags } from '../../../src/cli/invite/certificates.ts'
import {
  decodeInvitation,
  encodeInvitation,
  type Invitation,
  pathInDirectory,
} from '../../../src/cli/invite/invitation.ts'
import { unpackInvitation } from '../../../src/cli/invite/join.ts'
import { type Invitee, type Inviter, planInvitation } from '../../../src/cli/invite/plan.ts'
import { loadFlags } from '../../../src/command/load-config.ts'
import { maskConfig } from '../../../src/config/index.ts'
import { createServerCertificate } from '../../../src/features/certificates/cli/run.ts'
import { checkFiles } from '../../../src/features/config/check-files.ts'
import { frozen } from '../../support/formats.ts'
import { repeatCommand } from '../../support/repeat.ts'
import { ANY_PORTS, endAll, runCli, spawnCli } from './run-cli.ts'

const root = mkdtempSync(join(tmpdir(), 'flockmq-invite-'))
const ALPHA = { name: 'alpha', state: 'alive', address: '198.51.100.1:7946' }
const BETA: Invitee = { host: 'beta', addresses: ['198.51.100.2'], tlsNames: [], portOffset: null }
const read = (file: string) => readFileSync(file, 'utf8')

beforeEach(() => {
  for (const stream of [process.stdout, process.stderr]) vi.spyOn(stream, 'write').mockReturnValue(true)
})
afterEach(async () => {
  vi.restoreAllMocks()
  vi.unstubAllEnvs()
  await endAll()
})
afterAll(() => rmSync(root, { recursive: true }))

/** Runs `init --tls`, and returns a function that gives the path of one of its files. */
async function initialized(flags: Partial<InitFlags> = {}): Promise<(name: string) => string> {
  const directory = mkdtempSync(join(root, 'alpha-'))
  await init(directory, { user: 'admin', tls: true, ...flags })
  return (name) => join(directory, name)
}

function written(name: string, content: string | Buffer): string {
  const file = join(mkdtempSync(join(root, `my \${files} #`)), name)
  writeFileSync(file, content)
  return file
}

interface Case {
  set?: string[]
  inviter?: Partial<Inviter>
  invitee?: Partial<Invitee>
  flags?: CertificateFlags
}

/** Invites a node from a configuration file, and unpacks the invitation without the inviter's environment. */
async function grow(config: string, { set = [], inviter, invitee, flags = {} }: Case = {}) {
  const loaded = loadFlags({ config, set })
  const { invitation, warnings } = await planInvitation(
    { loaded, running: maskConfig(loadFlags({ config })), members: [ALPHA], addresses: ['198.51.100.1'], ...inviter },
    { ...BETA, ...invitee },
    flags,
  )
  vi.unstubAllEnvs()
  const file = unpackInvitation(written('beta.invite', encodeInvitation(invitation)), {})
  const joined = loadFlags({ config: file })
  const files = Object.fromEntries(readdirSync(dirname(file)).map((name) => [name, read(join(dirname(file), name))]))
  return { alpha: loaded.config, beta: joined.config, joined, files, warnings }
}

test.each([{}, { cluster: ['alpha,a2,a3'] }])('a node gets its own certificate after init --tls %j', async (flags) => {
  const path = await initialized({ tlsName: ['mqtt.example'], ...flags })
  const { alpha, beta, joined, files, warnings } = await grow(path('flockmq.yml'))
  const problems = await checkFiles(beta, warnings)
  expect([...problems, ...warnings, ...joined.warnings]).toEqual([])
  expect(beta.cluster).toMatchObject({
    host: '0.0.0.0',
    secret: alpha.cluster.secret,
    seeds: [ALPHA.address],
    expect: null,
  })
  expect([beta.node.name, beta.api.token, beta.plugins, beta.tenants]).toEqual([
    'beta',
    alpha.api.token,
    alpha.plugins,
    alpha.tenants,
  ])
  expect(beta.rpc.tls.cert).toBe(alpha.rpc.tls.cert && beta.api.tls.cert)
  const certificate = new X509Certificate(read(beta.mqtt.listeners.tls!.tls.cert!))
  expect(files['tls-ca.pem']).toBe(read(path('tls-ca.pem')))
  expect(certificate.verify(new X509Certificate(files['tls-ca.pem']!).publicKey)).toBe(true)
  for (const name of ['beta', 'mqtt.example', 'localhost']) expect(certificate.checkHost(name)).toBe(name)
  expect(certificate.checkIP('198.51.100.2')).toBeDefined()
  for (const key of ['tls-key.pem', 'tls-ca-key.pem'])
    expect(Object.values(files).join()).not.toContain(read(path(key)))
  for (const name of ['flockmq.yml', 'tls-key.pem', 'cluster-secret', 'api-token']) {
    if (process.platform !== 'win32') expect(statSync(join(beta.node.data, '..', name)).mode & 0o777).toBe(0o600)
  }
})

test("without the CA's key, the operator chooses the certificate", async () => {
  const path = await initialized({ cluster: ['alpha,a2'] })
  const config = path('flockmq.yml')
  const tls = { cert: path('tls-cert.pem'), key: path('tls-key.pem'), ca: path('tls-cert.pem') }
  appendFileSync(config, `rpc: ${JSON.stringify({ tls })}\n`)
  await createServerCertificate(['beta'], { ca: path('tls-ca.pem'), out: path('beta.pem') })
  renameSync(path('tls-ca-key.pem'), path('safe.pem'))
  await expect(grow(config)).rejects.toThrow(/found no key of its CA.*--ca-key.*--cert.*--copy-key/s)
  expect((await grow(config, { flags: { caKey: path('safe.pem') } })).warnings).toEqual([])
  const given = await grow(config, { flags: { cert: path('beta.pem') } })
  expect(read(given.beta.rpc.tls.key!)).toBe(read(path('beta-key.pem')))
  expect(given.warnings).toEqual(['clients will reject the certificate at 198.51.100.2: it is for beta'])
  expect((await grow(config, { flags: { copyKey: true } })).files['tls-key.pem']).toBe(read(path('tls-key.pem')))
  await expect(grow(config, { flags: { cert: path('beta.pem'), key: path('safe.pem') } })).rejects.toThrow(
    'not the key',
  )
  await expect(grow(config, { flags: { cert: path('tls-ca.pem'), key: path('safe.pem') } })).rejects.toThrow('is a CA')
  // The other nodes would reject a certificate from another CA.
  const other = await initialized()
  await expect(grow(config, { flags: { cert: other('tls-cert.pem') } })).rejects.toThrow(/^rpc.tls: cannot issue/)
  renameSync(path('tls-ca.pem'), path('tls-cert.pem'))
  await expect(grow(config)).rejects.toThrow(/is self-signed.*--copy-key/s)
})

test('settings, variables and files reach the new node, and what describes one machine does not', async () => {
  const key = '-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----'
  vi.stubEnv('FLOCKMQ_CLUSTER_SECRET', `a \${literal} secret of some length`)
  vi.stubEnv('FLOCKMQ_INBOX_REPLICAS', '5')
  vi.stubEnv('USERS', written('data', 'users'))
  vi.stubEnv('ACL', written('data', 'acl'))
  vi.stubEnv('CA', written('ca.pem', `certificate${key}`))
  vi.stubEnv('HOOK', written('hook', 'https://127.0.0.1/private'))
  const yaml = `
node: { name: alpha, zone: east, workers: auto }
cluster: { host: 0.0.0.0, advertise: 198.51.100.1 }
mqtt: { listeners: { ws: { path: /ws }, off: { enabled: false, type: tls, tls: { cert: missing } } } }
plugins: { auth: file, authFile: { path: "\${USERS}", acl: "\${ACL}" }, events: [my-plugin] }
tenants: { a.b: { queueBytesMax: 1MiB }, empty: {} }
streams: { all: { filters: ["#"] } }
connectors: { hook: { type: http, url: "\${file:\${HOOK}}", tls: { ca: "\${CA}" }, out: [{ filter: a/# }] } }
rules: [{ name: r, filter: a, publish: { topic: b, payload: "'$\${directory}x'" } }]`
  const { alpha, beta, joined, files, warnings } = await grow(written('a.yml', yaml), { set: ['node.zone=west'] })
  for (const section of ['tenants', 'streams', 'rules', 'inbox'] as const) expect(beta[section]).toEqual(alpha[section])
  expect(beta).toMatchObject({
    node: { name: 'beta', zone: 'west', workers: 1 },
    cluster: { secret: alpha.cluster.secret, advertise: null },
    mqtt: { listeners: { ws: { path: '/ws' }, off: { enabled: false } } },
    connectors: { hook: { url: 'https://127.0.0.1/private', out: [{ filter: 'a/#' }] } },
  })
  expect([...joined.hidden]).toEqual(['connectors.hook.url'])
  const { path, acl } = beta.plugins.authFile
  expect([read(path!), read(acl!), files['ca.pem']]).toEqual(['users', 'acl', 'certificate'])
  expect(warnings.join('\n')).toMatch(/node.workers describes.*install my-plugin on the new machine/s)
})

const OPEN = 'cluster: { host: 0.0.0.0, secret: 0123456789abcdef0123 }\n'

test('seeds are never loopback addresses, except for a node on the same machine', async () => {
  const members = [{ name: 'alpha', state: 'alive', address: '127.0.1.1:7946' }]
  const inviter = { members, addresses: ['127.0.0.1', '198.51.100.1', '203.0.113.1', '2001:db8::1'] }
  expect((await grow(written('a.yml', OPEN), { inviter })).beta.cluster.seeds).toEqual([
    ALPHA.address,
    '203.0.113.1:7946',
  ])
  expect((await grow(written('a.yml', ''), { inviter, invitee: { portOffset: 10 } })).beta).toMatchObject({
    cluster: { host: '127.0.0.1', port: 7956, seeds: ['127.0.1.1:7946'] },
    rpc: { port: 7957 },
    api: { port: 8101 },
    mqtt: { listeners: { tcp: { port: 1893 }, ws: { port: 8093 } } },
  })
})

test.each<[RegExp, string, Case]>([
  [/put "host: 0.0.0.0" under "cluster:"\.\nThen restart/, 'cluster: { secret: s }', {}],
  [/with a "secret:"/, '', {}],
  [/already has a node named alpha/, OPEN, { invitee: { host: 'alpha' } }],
  [/alpha already listens at/, OPEN, { invitee: { addresses: ['198.51.100.1'] } }],
  [/is this machine.*--local/, OPEN, { invitee: { addresses: ['127.0.1.1'] } }],
  [/is this node's address/, 'cluster: { advertise: a }', { set: ['cluster.advertise=a'] }],
  [/above 65535/, OPEN, { invitee: { portOffset: 60_000 } }],
  [/need a node with TLS/, OPEN, { invitee: { tlsNames: ['b'] } }],
  [/--set api.host=ADDRESS/, `${OPEN}api: { host: 198.51.100.1, token: t }`, {}],
  [/plugins.authFile.path: cannot read/, `${OPEN}plugins: { authFile: { path: missing } }`, {}],
  [
    /other values of inbox.replicas\./,
    '',
    { inviter: { running: maskConfig(loadFlags({ set: ['inbox.replicas=5'] })) } },
  ],
])('invite refuses with %s', async (message, yaml, options) => {
  await expect(grow(written('a.yml', yaml), options)).rejects.toThrow(message)
})

const FORMAT_1 = `# Holds the secrets of a FlockMQ cluster. On b, run: flockmq start --join FILE
-----BEGIN FLOCKMQ INVITATION-----
lVdsbtHYqfSqiJr5aUYLqIS/axdBD+19Rdd9uLnPnMh7ImZvcm1hdCI6MSwiaG9zdCI6ImIiLCJp
c0xvY2FsIjp0cnVlLCJzZWVkcyI6WyJhOjEiXSwic2V0dGluZ3MiOnsiayI6IiR7ZGlyZWN0b3J5
fWYifSwiZmlsZXMiOlt7Im5hbWUiOiJmIiwiYmFzZTY0IjoiZUE9PSIsImlzUHVibGljIjp0cnVl
fV19
-----END FLOCKMQ INVITATION-----
`

frozen<Invitation>(
  'invitation',
  {
    encode: (value) => Buffer.from(encodeInvitation(value)),
    decode: (bytes) => decodeInvitation(Buffer.from(bytes).toString()).invitation,
  },
  {
    'format 1': [
      {
        host: 'b',
        isLocal: true,
        seeds: ['a:1'],
        settings: { k: pathInDirectory('f') },
        files: [{ name: 'f', base64: 'eA==', isPublic: true }],
      },
      Buffer.from(FORMAT_1).toString('hex'),
    ],
  },
)

const encoded = (fields: Partial<Invitation> = {}) =>
  encodeInvitation({ host: 'beta', isLocal: false, seeds: [ALPHA.address], settings: {}, files: [], ...fields })

test("--join drops the seeds that are this machine's addresses", () => {
  const config = unpackInvitation(written('b', encoded({ seeds: ['127.0.0.1:7946', ALPHA.address] })), {})
  expect(loadFlags({ config }).config.cluster.seeds).toEqual([ALPHA.address])
})

test('an invitation is unpacked once, however it was saved, and overwrites nothing', () => {
  const file = written('beta.invite', encoded())
  const config = unpackInvitation(file, {})
  appendFileSync(config, '# edited')
  writeFileSync(file, Buffer.from(`\uFEFF${encoded().replaceAll('\n', ' \r\n  ')}`, 'utf16le'))
  expect(unpackInvitation(file, {})).toBe(config)
  expect(() => unpackInvitation(written('b', encoded({ isLocal: true })), { config })).toThrow('already contains')
  expect(read(config)).toMatch(/# edited$/)
})

test.each([
  ['not a file that', OPEN],
  ['truncated', encoded().slice(0, -50)],
  ['edited or damaged', encoded().replace(/-\n.{4}/, '-\n')],
  ['more than one', encoded().repeat(2)],
  ['content is invalid', encoded({ host: '/../b' })],
  ['is for another machine', encoded({ seeds: ['127.0.0.1:7946'] })],
  ["inside the node's directory", encoded({ files: [{ name: '../b', base64: '', isPublic: true }] })],
  ["inside the node's directory", encoded({ settings: { node: { data: pathInDirectory('..') } } })],
])('--join writes nothing, and says: %s', (message, text) => {
  const file = written('beta.invite', text)
  expect(() => unpackInvitation(file, {})).toThrow(message)
  expect(readdirSync(dirname(file))).toEqual(['beta.invite'])
})

test('an invited node joins, and serves a client of the first node over TLS', async () => {
  const cwd = mkdtempSync(join(root, 'real-'))
  await init(cwd, { user: 'admin', tls: true, json: true })
  const { password } = JSON.parse(String(vi.mocked(process.stdout.write).mock.lastCall![0]))
  const hosts = ['cluster', 'api', 'mqtt.listeners.tls'].map((key) => `--set=${key}.host=127.0.0.1`)
  const flags = ['-c', 'flockmq.yml', ...ANY_PORTS, '--set=mqtt.listeners.tls.port=0', ...hosts]
  await (await spawnCli(['start', ...flags], { cwd })).waitFor(/^ready /m)
  const invited = await runCli(['invite', 'beta', '--local', '10', ...flags], { cwd })
  expect(invited).toEqual({ code: 0, stdout: expect.stringContaining("holds the cluster's secrets"), stderr: '' })
  if (process.platform !== 'win32') expect(statSync(join(cwd, 'beta.invite')).mode & 0o777).toBe(0o600)
  const beta = await spawnCli(['start', '--join', 'beta.invite'], { cwd })
  await beta.waitFor(/^ready /m)
  const [, port] = await beta.waitFor(/^listening +tls .*:(\d+)$/m)
  const publish = `pub --url mqtts://127.0.0.1:${port} --ca tls-ca.pem -u admin -P ${password} -t a -m b -q 1`
  await repeatCommand('pub', () => runCli(publish.split(' '), { cwd }))
  const { members } = JSON.parse(
    (await runCli(['members', '--json', '-c', 'flockmq-beta/flockmq.yml'], { cwd })).stdout,
  )
  expect(members).toMatchObject([{ state: 'alive' }, { state: 'alive' }])
}, 120_000)

test('the dead node that an invited one replaces is not among its seeds', async () => {
  const dead = (name: string, last: number) => ({ name, state: 'dead', address: `198.51.100.${last}:7946` })
  const inviter = { members: [ALPHA, dead('beta', 9), dead('gamma', 3)] }
  const { beta } = await grow((await initialized())('flockmq.yml'), { inviter })
  expect(beta.cluster.seeds).toEqual([ALPHA.address, '198.51.100.3:7946'])
})
