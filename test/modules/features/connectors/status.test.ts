/** Tests how the status and the metrics of connectors are put together, with scripted nodes and a manual clock. */
import { setImmediate as turn } from 'node:timers/promises'
import { describe, expect, test, vi } from 'vitest'
import { BrokerError } from '../../../../src/base/errors.ts'
import { silentLogger as log } from '../../../../src/base/logging.ts'
import type { MetricLabels } from '../../../../src/base/metrics.ts'
import type { Backlog, ConnectorControl, ConnectorView, PartitionStatus } from '../../../../src/connectors/contract.ts'
import type { NodeId, TenantId } from '../../../../src/domain/ids.ts'
import { BACKLOGS_MS_MAX } from '../../../../src/features/connectors/backlogs.ts'
import { connectorProblems, formatConnectorProblems } from '../../../../src/features/connectors/cli/problems.ts'
import { formatConnector, formatConnectors } from '../../../../src/features/connectors/cli/tables.ts'
import { ConnectorAdmin } from '../../../../src/features/connectors/connector-admin.ts'
import { ConnectorMetrics, POLL_MS } from '../../../../src/features/connectors/metrics.ts'
import { STALLED_MS } from '../../../../src/features/connectors/schemas.ts'
import { type ConnectorsClient, connectorsServer } from '../../../../src/features/connectors/service.ts'
import { ManualClock } from '../../plugin/helpers.ts'
import { TABLE } from '../../telemetry/table.ts'

const tenant = 'acme' as TenantId
const [N1, N2] = ['n1', 'n2'] as [NodeId, NodeId]
const REQUEST = { tenant, name: 'hook', by: 'test' }
const VIEW: ConnectorView = {
  tenant,
  name: 'hook',
  id: 'a1',
  type: 'http',
  version: 1,
  source: 'api',
  paused: false,
  definition: { type: 'http', backlog: { messagesMax: 100, bytesMax: 1_000 } },
  nodes: [N1, N2],
}

function running(partition: number, changes: Partial<PartitionStatus> = {}): PartitionStatus {
  const counters = { sent: 5, received: 0, deadLetters: 0, retries: 0, sessionsLost: 0, refusal: null }
  return { tenant, name: 'hook', partition, state: 'connected', sinceMs: 0, lastError: null, ...counters, ...changes }
}

const backlog = (messages: number, oldestAgeMs: number | null = null): Backlog => ({
  messages,
  bytes: messages * 10,
  oldestAgeMs,
  dropped: 0,
})

interface Scene {
  view?: Partial<ConnectorView>
  /** The partitions that each node runs. A node that is missing does not respond. */
  nodes?: Record<string, PartitionStatus[]>
  deadLetters?: number
  backlogs?: () => Promise<Backlog[]>
}

function rig({
  view,
  deadLetters = 0,
  nodes = { n1: [running(0)], n2: [running(1)] },
  backlogs = async () => [backlog(0), backlog(0)],
}: Scene) {
  const clock = new ManualClock()
  const stored = { ...VIEW, ...view }
  const deleted = vi.fn(async () => {})
  const stubs: Partial<ConnectorControl> = { get: async () => stored, known: () => [stored], backlogs, delete: deleted }
  const controlOn = (node: NodeId) => ({ ...stubs, localStatus: () => nodes[node] ?? [] }) as ConnectorControl
  const all = (async (call: (stub: object) => Promise<unknown>) => ({
    answers: await Promise.all(
      (Object.keys(nodes) as NodeId[]).map(async (id) => ({
        node: { id },
        answer: await call(connectorsServer(controlOn(id))),
      })),
    ),
    silent: [N1, N2].filter((node) => !(node in nodes)).map((node) => ({ node, error: 'it is dead' })),
  })) as ConnectorsClient['all']
  const admin = new ConnectorAdmin({
    control: controlOn(N1),
    deadLetters: { isEnabled: true, count: async () => deadLetters, remove: async () => {} },
    nodes: { all, self: N1 },
    names: { of: String },
    clock,
    log,
  })
  const metricsOn = (self: NodeId) =>
    new ConnectorMetrics({ control: controlOn(self), nodes: { self, alive: () => [N2, N1] }, clock, log })
  return { admin, clock, deleted, metricsOn }
}

describe('the status', () => {
  test.each<[string, Scene, string[], string]>([
    ['all connected', {}, ['connected', 'connected'], 'connected'],
    ['a silent node', { nodes: { n1: [running(0)] } }, ['connected', 'unknown'], 'unknown'],
    ['a former owner', { nodes: { n1: [running(0), running(1)], n2: [] } }, ['connected', 'starting'], 'starting'],
    [
      'a namesake in another tenant',
      { nodes: { n1: [running(0, { tenant: 'x' as TenantId })], n2: [running(1)] } },
      ['starting', 'connected'],
      'starting',
    ],
    [
      'a state of a newer version',
      { nodes: { n1: [running(0, { state: 'new' as 'stopped' })], n2: [running(1)] } },
      ['unknown', 'connected'],
      'unknown',
    ],
    [
      'an old message',
      { backlogs: async () => [backlog(1, STALLED_MS), backlog(1, STALLED_MS + 1)] },
      ['connected', 'stalled'],
      'stalled',
    ],
    ['no eligible node', { view: { nodes: [null, null] } }, ['unassigned', 'unassigned'], 'unassigned'],
    ['a pause', { view: { paused: true, nodes: [null, null] } }, ['paused', 'paused'], 'paused'],
  ])('with %s', async (_, scene, partitions, state) => {
    const shown = await rig(scene).admin.show(REQUEST)
    expect([shown.partitions.map((each) => each.state), shown.state]).toEqual([partitions, state])
  })

  test("has the backlog of a silent node's partition, and names the node", async () => {
    const { admin } = rig({ nodes: { n1: [running(0)] }, backlogs: async () => [backlog(2, 10), backlog(3, 70)] })
    expect(await admin.show(REQUEST)).toMatchObject({ backlog: backlog(5, 70), sent: 5, silent: [{ node: 'n2' }] })
  })

  test('does not wait for a backlog that cannot be read', async () => {
    const { admin, clock } = rig({ backlogs: () => new Promise(() => {}) })
    const shown = admin.show(REQUEST)
    await turn()
    clock.advance(BACKLOGS_MS_MAX)
    expect(await shown).toMatchObject({ state: 'connected', backlog: null })
  })

  test('prints lost remote sessions, if there are any', async () => {
    const nodes = { n1: [running(0, { sessionsLost: 2 })], n2: [running(1, { sessionsLost: 1 })] }
    const shown = await rig({ nodes }).admin.show(REQUEST)
    expect(formatConnector(shown, 0)).toMatch(/^sessions lost +3 /m)
    expect(formatConnectors({ connectors: [shown], silent: [] }, 0)).toContain('sessions lost: 3 ')
    expect(formatConnectors({ connectors: [{ ...shown, sessionsLost: 0 }], silent: [] }, 0)).not.toContain('lost')
  })

  test('names a connected connector only while one of its inbound rules is refused', async () => {
    const lastError = { message: 'refused "old/#"', timeMs: 0 }
    const problems = async (refusal: string | null) => {
      const nodes = { n1: [running(0)], n2: [running(1, { lastError, refusal })] }
      const connectors = [await rig({ nodes }).admin.show(REQUEST)]
      return formatConnectorProblems(connectorProblems({ connectors, silent: [] }), '')
    }
    expect(await problems(lastError.message)).toBe(
      'hook of tenant acme: an inbound mapping receives nothing; refused "old/#"\n',
    )
    expect(await problems(null)).toBe('')
  })

  test('prints the newest error, and text from the external system stays on its line', async () => {
    const failed = (partition: number, message: string) => [
      running(partition, { lastError: { message, timeMs: partition } }),
    ]
    const shown = await rig({ nodes: { n1: failed(0, 'old\nline'), n2: failed(1, '\x1b[2J\nnew\u202e') } }).admin.show(
      REQUEST,
    )
    expect(formatConnectors({ connectors: [shown], silent: [] }, 0)).toContain('\\u{1b}[2J\\u{a}new\\u{202e}\n')
    expect(formatConnector(shown, 0)).toContain('last error  0s ago: \\u{1b}[2J\\u{a}new\\u{202e}\n')
    expect(formatConnector(shown, 0)).toContain('partition 0 failed 0s ago: old\\u{a}line\n')
  })
})

test('a connector with dead letters is shown with them, and deleted only by force', async () => {
  const { admin, deleted } = rig({ deadLetters: 3 })
  const hint = '3 (see `flockmq connectors dead-letters list hook'
  expect(formatConnector(await admin.show(REQUEST), 0)).toContain(hint)
  await expect(admin.delete(REQUEST, false)).rejects.toThrow('of which dead letters: 3')
  expect(deleted).not.toHaveBeenCalled()
  expect(await admin.delete(REQUEST, true)).toMatchObject({ discarded: 3 })
})

test('a backlog of unknown size is deleted only by force', async () => {
  const { admin, deleted } = rig({ backlogs: () => Promise.reject(new BrokerError('NO_QUORUM', 'no quorum')) })
  await expect(admin.delete(REQUEST, false)).rejects.toMatchObject({ code: 'CONFLICT' })
  expect(deleted).not.toHaveBeenCalled()
  expect(await admin.delete(REQUEST, true)).toEqual({ tenant, name: 'hook', discarded: null })
  expect(deleted).toHaveBeenCalledOnce()
})

describe('the metrics', () => {
  /** Polls once on both nodes, and returns the samples of both. */
  async function scrape(scene: Scene) {
    const { metricsOn, clock } = rig(scene)
    const sources = [metricsOn(N1), metricsOn(N2)]
    for (const source of sources) source.start()
    clock.advance(POLL_MS)
    await turn()
    const samples: { name: string; type: string; meaning: string; value: unknown; labels: string[] }[] = []
    const record =
      (type: string) =>
      (name: string, help: string, value: unknown, labels: MetricLabels = {}) =>
        void samples.push({ name, type, meaning: help.slice(0, -1), value, labels: Object.keys(labels) })
    for (const source of sources) {
      source.collect({ gauge: record('gauge'), counter: record('counter'), histogram: record('histogram') })
      source.stop()
    }
    expect(clock.pending).toBe(0)
    const values = (name: string) =>
      samples.filter((each) => each.name === `flockmq_connector_${name}`).map(({ value }) => value)
    return { samples, values }
  }

  test('are the documented ones', async () => {
    const { samples } = await scrape({})
    const exposed = new Map(samples.map(({ value: _, ...row }) => [row.name, { ...row, section: 'Connectors' }]))
    expect(exposed).toEqual(
      new Map(TABLE.filter(({ section }) => section === 'Connectors').map((row) => [row.name, row])),
    )
  })

  test('have the backlog of a paused connector, from one node', async () => {
    const backlogs = async () => [backlog(7, 400_000), backlog(0)]
    const { values } = await scrape({ view: { paused: true, nodes: [null, null] }, nodes: {}, backlogs })
    expect(['paused', 'backlog_messages', 'oldest_message_age_seconds', 'connected'].map(values)).toEqual([
      [1],
      [7, 0],
      [400, 0],
      [],
    ])
  })

  test('do not report an unreadable backlog as empty', async () => {
    const { values } = await scrape({ backlogs: () => Promise.reject(new BrokerError('NO_QUORUM', 'no quorum')) })
    expect(['backlog_readable', 'backlog_messages'].map(values)).toEqual([[0], []])
  })
})
