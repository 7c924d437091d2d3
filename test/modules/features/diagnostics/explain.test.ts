import { expect, test } from 'vitest'
import { ALL_PERMISSIONS } from '../../../../src/auth/none.ts'
import {
  createDistClient,
  DIST_SERVICE,
  DistServer,
  type DistService,
  type TopicEntry,
} from '../../../../src/dist/index.ts'
import { connectorInbox } from '../../../../src/domain/connector-inbox.ts'
import type { InboxId, TenantId } from '../../../../src/domain/ids.ts'
import { formatExplanation } from '../../../../src/features/diagnostics/cli/explain.ts'
import { Explain } from '../../../../src/features/diagnostics/explain.ts'
import type { GroupKey, InboxClient, InboxHead, InboxKey } from '../../../../src/inbox/index.ts'
import type { ReportedRange } from '../../../../src/kv/controller/store-reports.ts'
import { defaultSettings } from '../../../../src/tenant/index.ts'
import { localAdminCluster, serveMqtt } from '../clients/local-cluster.ts'

const acme = 'acme' as TenantId
const bytes = (text: string) => new TextEncoder().encode(text)

/**
 * Nodes of which only the first has a route table. Inboxes of clients whose id starts with `x` have no quorum.
 */
function world(entry: Partial<TopicEntry>, { sure = true, clients = ['a', 'b'] } = {}) {
  const nodes = localAdminCluster('n1', 'n2')
  const match = () => ({
    nodes: [],
    inboxes: [],
    unlisted: null,
    groups: [],
    plugins: [],
    connectors: [],
    streams: [],
    ...entry,
  })
  const nearMisses = () => ({ found: [], complete: true })
  const dist = { hasMatchLease: () => sure, match, nearMisses } as unknown as DistService
  const inbox = {
    head: async ({ inbox: client }: InboxKey) => {
      if (client.startsWith('x')) throw new Error('no quorum')
      return { queuedMessages: 3, queuedBytes: 2048, user: '', node: client === 'here' ? 'id-n1' : null } as InboxHead
    },
    groupQueue: async ({ tenant }: GroupKey, msMax?: number) => {
      if (tenant === acme) return { queuedMessages: 7, queuedBytes: 70 }
      // A call to a range without a leader hangs unless it has a timeout.
      return msMax === undefined ? new Promise(() => {}) : Promise.reject(new Error('no leader'))
    },
  } as unknown as InboxClient
  const gossiped = () =>
    [
      { descriptor: { id: 'inbox-1', end: bytes('acme\0m') }, leader: 'id-n1' },
      { descriptor: { id: 'inbox-2', start: bytes('acme\0m') }, leader: 'id-n2' },
    ] as unknown as ReportedRange[]
  const subscribers = () => ({ total: clients.length, clients: clients.slice(0, 2) })
  const withheld = (_: string, { filters, sessions }: { filters: string[]; sessions: string[] }) => {
    return { withheld: [], checked: filters.length * clients.length + sessions.length }
  }
  const explains = nodes.map((node, index) => {
    const { services, names } = node
    if (index === 0) services.serve(DIST_SERVICE, new DistServer({ dist, node: 'id-n1', forwardTo: null }))
    const client = createDistClient(services)
    const mqtt = serveMqtt(node, { subscribers, withheld })
    const auth = { offlinePermissions: () => ALL_PERMISSIONS }
    return new Explain({
      node: `n${index + 1}`,
      path: (_, topic) => ({ notes: [], effects: [], destinations: [{ topic, conditional: false }] }),
      auth,
      settings: { of: defaultSettings },
      mqtt,
      names,
      inbox,
      gossiped,
      dist: client.any,
    })
  })
  return { nodes, explains }
}

const subscription = (filter: string) => {
  return { filter, qos: 1, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const
}
const stored = (inbox: string, ...filters: string[]) => {
  const merged = { qos: 1, noLocal: false, retainAsPublished: false, subscriptionIds: [] } as const
  return { ...merged, inbox: inbox as InboxId, incarnation: 1, subscriptions: filters.map(subscription) }
}

test("shows a connector's queue as a connector, not as a session", async () => {
  const { explains } = world({ connectors: [stored(connectorInbox({ name: 'lake', id: 'x' }, 1, 2), 'a/#')] })
  const explanation = await explains[0]!.topic(acme, 'a/b')
  expect(explanation.receivers).toEqual([{ kind: 'connector', filter: 'a/#', qos: 1, connector: 'lake', partition: 1 }])
  expect(formatExplanation(explanation)).toContain('connector lake  partition 1')
})

test('does not list a route that a node keeps without a subscriber', async () => {
  const { explains } = world({ nodes: [{ node: 'id-n1', filters: ['a/#'] }] }, { clients: [] })
  expect((await explains[0]!.topic(acme, 'a/b')).receivers).toEqual([])
})

test('lists clients, sessions, groups and plugins, each with its filter and queue', async () => {
  const { explains } = world(
    {
      nodes: [{ node: 'id-n2', filters: ['a/+', '#'] }],
      inboxes: [stored('here', 'a/b'), stored('zoe', 'a/#', 'a/b'), stored('x1', 'a/b')],
      groups: [
        {
          group: 'g',
          filter: 'a/b',
          ordered: false,
          members: [
            { kind: 'node', node: 'id-n1', count: 2 },
            { kind: 'inbox', inbox: 's' as InboxId, incarnation: 1 },
          ],
        },
      ],
      plugins: [{ broker: 'kafka', receiver: 'r', filter: 'a/b', incarnation: 1 }],
    },
    { clients: ['', 'b', 'c'] },
  )
  const explanation = await explains[0]!.topic(acme, 'a/b')
  expect(explanation).toMatchObject({ topic: 'a/b', node: 'n1', complete: true, more: 0, silent: [] })
  expect(await explains[1]!.topic(acme, 'a/b')).toEqual(explanation)
  expect(formatExplanation(explanation)).toBe(
    [
      'FILTER  RECEIVER                         WHERE           QUEUED    BYTES  RANGE    LEADER',
      'a/+     (HTTP subscriber), b and 1 more  n2                   -        -  -        -',
      '#       (HTTP subscriber), b and 1 more  n2                   -        -  -        -',
      'a/b     here                             n1                   3  2.0 KiB  inbox-1  n1',
      'a/#     zoe                              offline              3  2.0 KiB  inbox-2  n2',
      'a/b     zoe                              offline              3  2.0 KiB  inbox-2  n2',
      'a/b     x1                               offline              -        -  inbox-2  n2',
      'a/b     shared group g                   n1 (2), stored       7     70 B  inbox-1  n1',
      'a/b     plugin kafka: r                  -                    -        -  -        -',
      'The permissions of 1 of these clients could not be checked.',
      '',
    ].join('\n'),
  )
})

test('a node without a route table forwards the request', async () => {
  const { nodes, explains } = world({ inboxes: [stored('here', 'a')] })
  expect(await explains[1]!.topic(acme, 'a')).toMatchObject({ node: 'n1', receivers: [{ client: 'here' }] })
  nodes[0]!.up = false
  await expect(explains[1]!.topic(acme, 'a')).rejects.toMatchObject({ code: 'UNAVAILABLE' })
})

test('a leaderless queue and an unresponsive node do not prevent the rest of the result', async () => {
  const members = [{ kind: 'inbox', inbox: 's' as InboxId, incarnation: 1 }] as const
  const { nodes, explains } = world({
    nodes: [{ node: 'id-n2', filters: ['a'] }],
    groups: [{ group: 'g', filter: 'a', ordered: false, members }] as unknown as TopicEntry['groups'],
  })
  nodes[1]!.up = false
  const { receivers, silent } = await explains[0]!.topic('other' as TenantId, 'a')
  expect(silent).toMatchObject([{ node: 'n2' }])
  expect(receivers[1]).toMatchObject({ kind: 'group', queuedMessages: null })
})

test('incomplete results are flagged', async () => {
  const filters = Array.from({ length: 130 }, (_, i) => `a/${i}`)
  const many = world({ nodes: [{ node: 'id-n2', filters }] }, { sure: false })
  many.nodes[1]!.up = false
  const explanation = await many.explains[0]!.topic(acme, 'a')
  expect(explanation).toMatchObject({ complete: false, more: 30, silent: [{ node: 'n2' }] })
  expect(explanation.receivers[0]).toEqual({ kind: 'clients', filter: 'a/0', node: 'n2', total: null, clients: [] })
  const text = formatExplanation(explanation)
  expect(text).toContain(
    '\n30 more subscribers are not shown.\nNode n1 cannot confirm that its subscriptions are current (no match lease): ',
  )
  expect(text).toContain('node n2 did not respond: it is away\n')
  expect(formatExplanation(await world({}).explains[0]!.topic(acme, 'a\x1b[2J'))).toBe(
    'No subscription matches a\\u{1b}[2J.\n',
  )
})
