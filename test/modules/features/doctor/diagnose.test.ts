import { describe, expect, test } from 'vitest'
import { formatReport } from '../../../../src/features/doctor/cli/format.ts'
import { diagnose, healthNotices } from '../../../../src/features/doctor/diagnose.ts'
import { type ExaminedNode, warning } from '../../../../src/features/doctor/report.ts'
import type { CertificateFacts, PortCheck, Resources } from '../../../../src/rpc/generated/doctor.ts'

const GIB = 2 ** 30
const DAY_MS = 86_400_000
const NOW_MS = Date.UTC(2030, 0, 1)
const NAMES = ['a', 'b', 'c', 'd', 'e']
const RESOURCES: Resources = {
  filesMax: 65_536,
  connections: 10,
  connectionsMax: 1_000_000,
  connectionsFitting: 65_036,
  memoryBytes: GIB,
  processBytesMax: 3 * GIB,
  memoryBytesMax: 4 * GIB,
  diskFreeBytes: 10 * GIB,
  diskReserveBytes: GIB,
  cores: 2,
  workers: 1,
}

type Fails = (from: string, to: string, port: string) => boolean

function checksOf(to: string, fails: (port: string) => boolean, outcome = 'unreachable'): PortCheck[] {
  return ['gossip-udp', 'gossip-tcp', 'rpc'].map((port) => {
    const address = `${to}:${port === 'rpc' ? 7947 : 7946}`
    const id = NAMES.includes(to) ? to : ''
    return {
      id,
      to,
      seedName: '',
      port,
      address,
      outcome: fails(port) ? outcome : 'ok',
      cause: '',
      message: `Fix ${address}`,
    }
  })
}

function cluster(fails: Fails = () => false, outcome?: string): ExaminedNode[] {
  return NAMES.map((name) => {
    const ports = NAMES.flatMap((to) => (to === name ? [] : checksOf(to, (port) => fails(name, to, port), outcome)))
    const facts = { notices: [], ports, certificates: [], hosts: [name], resources: RESOURCES, isMember: true }
    return {
      id: name,
      name,
      address: `${name}:7946`,
      version: '1',
      state: 'checked',
      error: null,
      clockAheadMs: 0,
      facts,
    }
  })
}

const findingsOf = (nodes: ExaminedNode[]) => diagnose(nodes, [], NOW_MS).findings
const linesOf = (nodes: ExaminedNode[]) => findingsOf(nodes).map(({ severity, message }) => `${severity} ${message}`)

function report({ facts }: ExaminedNode, part: string, message: string): void {
  facts!.notices.push(...healthNotices({ reasons: [{ part, message }] }))
}

test('a healthy cluster takes one line', () => {
  expect(formatReport(diagnose(cluster(), [], NOW_MS))).toBe(
    'No problems found. Checked 5 nodes with 60 port probes.\n',
  )
})

describe('the network', () => {
  test.each<[string, Fails, string[]]>([
    [
      'a closed port',
      (_, to, port) => to === 'c' && port === 'rpc',
      ['a, b, d, e cannot reach c over RPC. Fix c:7947'],
    ],
    [
      'one pair',
      (from, to, port) => from + to === 'ab' && port === 'gossip-tcp',
      ['a cannot reach b over gossip TCP. Fix b:7946'],
    ],
    [
      'no UDP anywhere',
      (_from, _to, port) => port === 'gossip-udp',
      [
        'a, b, c, d, e cannot reach each other over gossip UDP. Fix b:7946. The same applies to a:7946, c:7946, d:7946, e:7946',
      ],
    ],
    [
      'no UDP on one host',
      (from, to, port) => [from, to].includes('c') && port === 'gossip-udp',
      ['a, b, d, e cannot reach c, and c cannot reach a, b, d, e over gossip UDP'],
    ],
    ['outgoing connections', (from, _, port) => from === 'e' && port === 'rpc', ['e cannot reach a, b, c, d over RPC']],
    [
      'two sites',
      (from, to, port) => from < 'c' !== to < 'c' && port === 'rpc',
      ['a, b cannot reach c, d, e, and c, d, e cannot reach a, b over RPC'],
    ],
    [
      'two causes',
      (_, to, port) => ['b rpc', 'c gossip-tcp'].includes(`${to} ${port}`),
      ['cannot reach b over RPC', 'cannot reach c over gossip TCP'],
    ],
  ])('%s', (_, fails, expected) => {
    expect(linesOf(cluster(fails))).toEqual(expected.map((text) => expect.stringContaining(text)))
  })

  test('a rejection is reported once for all ports', () => {
    expect(linesOf(cluster((_, to) => to === 'e', 'rejected'))).toEqual([
      'error a, b, c, d cannot work with e. Fix e:7946',
    ])
  })

  test('a dead node is one finding with its effects, and hides no other fault', () => {
    const nodes = cluster((_, to) => to === 'e')
    Object.assign(nodes[4]!, { state: 'unreachable', facts: null })
    for (const node of nodes.slice(0, 4)) report(node, 'range r1', 'Range r1 has no quorum')
    report(nodes[0]!, 'network', 'Fix e:7946')
    report(nodes[0]!, 'disk', 'Disk almost full')
    expect(formatReport(diagnose(nodes, [warning('settings', 'They differ')], NOW_MS)).split('\n')).toEqual([
      'error    network: a, b, c, d cannot reach e. Fix e:7946. If it is not running, start it or decommission it',
      '         - a, b, c, d: Range r1 has no quorum',
      'error    disk: a: Disk almost full',
      'warning  settings: They differ',
      '2 errors, 1 warning. Checked 4 nodes with 48 port probes.',
      'Not checked: e (unreachable).',
      '',
    ])
  })

  test('a failed link that no probe shows is one finding for both ends', () => {
    const nodes = cluster()
    report(nodes[0]!, 'node', 'Use another node')
    report(nodes[0]!, 'rpc', 'No link with b')
    report(nodes[1]!, 'rpc', 'No link with a')
    expect(findingsOf(nodes)).toMatchObject([
      { message: 'a: No link with b', related: ['b: No link with a', 'a: Use another node'] },
    ])
  })

  test.each([
    [true, 'warning'],
    [false, 'error'],
  ])('a silent seed of a node with isMember=%s: %s', (isMember, severity) => {
    const [node] = cluster()
    Object.assign(node!.facts!, { isMember, ports: checksOf('seed', () => true) })
    if (!isMember) for (const part of ['dist', 'cluster']) report(node!, part, 'Waiting')
    const remedy = isMember ? '. If it is retired, remove it from cluster.seeds and run `flockmq config reload`' : ''
    expect(linesOf([node!])).toEqual([`${severity} a cannot reach seed. Fix seed:7946${remedy}`])
  })

  test('a retired seed has its name if any node remembers it', () => {
    const nodes = cluster().slice(0, 2)
    for (const { facts } of nodes) facts!.ports = checksOf('10.0.0.9', () => true)
    nodes[1]!.facts!.ports[0]!.seedName = 'old'
    expect(linesOf(nodes)).toEqual([expect.stringContaining('warning a, b cannot reach old at 10.0.0.9. ')])
  })
})

test.each<[Partial<ExaminedNode>, string[]]>([
  [{ state: 'stopped', facts: null, version: '0' }, ['warning Stopped: a.']],
  [{ state: 'unreachable', facts: null, error: 'timeout' }, ['error No report from a (timeout)']],
  [
    { state: 'unreachable', facts: null, error: 'dead', name: 'b' },
    ['No report from b (dead). Another b runs at b:7946'],
  ],
  [{ state: 'older-release', facts: null, version: '0' }, ['warning Versions differ: 0 on a; 1 on b, c, d, e.']],
  [{ clockAheadMs: 5_000 }, []],
  [{ clockAheadMs: -90_000 }, ['a is 90 s behind: check NTP']],
])('a node with %j', (change, expected) => {
  const nodes = cluster()
  Object.assign(nodes[0]!, change)
  expect(linesOf(nodes)).toEqual(expected.map((text) => expect.stringContaining(text)))
})

test('a wrong clock on the reporting node is blamed on that node, once', () => {
  const nodes = cluster()
  for (const node of nodes.slice(1)) {
    node.clockAheadMs = -90_000
    report(node, 'clock', 'The clock of a is ahead')
    report(nodes[0]!, 'clock', `The clock of ${node.name} is behind`)
  }
  expect(findingsOf(nodes)).toMatchObject([{ nodes: ['a'], message: expect.stringContaining('a is 90 s ahead') }])
})

test.each<[Partial<Resources>, string[]]>([
  [{ filesMax: 1_024, connectionsFitting: 524 }, ['files']],
  [{ filesMax: 1_024, connectionsFitting: 100, connectionsMax: 100 }, []],
  [{ filesMax: 0, connectionsFitting: 1_000_000 }, []],
  [{ connections: 60_000 }, ['files']],
  [{ connections: 95, connectionsFitting: 100, connectionsMax: 100 }, ['connections']],
  [{ memoryBytes: 2.9 * GIB }, ['memory']],
  [{ memoryBytesMax: 2 * GIB }, ['memory']],
  [{ diskFreeBytes: 1.5 * GIB }, ['disk']],
  [{ diskFreeBytes: 0, diskReserveBytes: 0 }, []],
  [{ cores: 0.5 }, ['cpu']],
  [{ workers: 4 }, ['cpu']],
  [{ workers: 2, cores: 1.5 }, []],
])('all nodes with %j: %j', (change, checks) => {
  const nodes = cluster()
  for (const { facts } of nodes) facts!.resources = { ...RESOURCES, ...change }
  expect(findingsOf(nodes)).toMatchObject(checks.map((check) => ({ check, severity: 'warning', nodes: NAMES })))
})

test.each<[string, Partial<CertificateFacts>, string[]]>([
  ['that is valid', {}, []],
  [
    'that expires soon',
    { expiresMs: NOW_MS + DAY_MS },
    ['a, b, c, d, e: api.tls.cert, mqtt.tls.cert: the certificate expires at 2030-01-02'],
  ],
  ['that is short-lived', { expiresMs: NOW_MS + DAY_MS, lifetimeMs: 2 * DAY_MS }, []],
  ['with an expired CA', { caExpiresMs: NOW_MS - 1 }, ['a CA certificate expired']],
  ['of a load balancer', { names: ['mqtt.example.com'] }, []],
  ['with a wildcard', { names: ['a', '*.example.com'] }, []],
  [
    'of the first node',
    { names: ['a.example.com'] },
    ['warning b, c, d, e: api.tls.cert, mqtt.tls.cert: the certificate is for another node'],
  ],
])('a shared certificate %s', (_, change, expected) => {
  const nodes = cluster()
  const valid = { names: NAMES, lifetimeMs: 90 * DAY_MS, expiresMs: NOW_MS + 15 * DAY_MS, caExpiresMs: 0 }
  for (const { facts } of nodes)
    facts!.certificates = ['api', 'mqtt'].map((endpoint) => ({ endpoint, ...valid, ...change }))
  expect(linesOf(nodes)).toEqual(expected.map((text) => expect.stringContaining(text)))
})

test('a node that is down while its namesake runs may be under replacement', () => {
  const nodes = cluster((_, to) => to === 'a')
  nodes.push({ ...nodes[0]!, id: 'rebuilt', address: 'new:7946' })
  Object.assign(nodes[0]!, { state: 'unreachable', facts: null })
  expect(linesOf(nodes)).toEqual([
    expect.stringContaining('Another a runs at new:7946. If that is its rebuilt host, wait'),
  ])
})
