/**
 * The rows of the `growth` benchmark. `n` is the size. "n/10" in a row's name is its amount, and such a row's input
 * grows with the size, as does that of a row with the word "all". Every other row is a request of constant size.
 */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { until } from '../../harness/until.ts'
import type { Site } from './site.ts'

type Run = (site: Site, n: number) => Promise<unknown>
type Via = 'MQTT' | 'HTTP' | 'gRPC' | 'CLI' | 'console'
/** A row that is `use` or `view` leaves the data as it was, and can be repeated. */
type Phase = 'fill' | 'use' | 'view' | 'delete'
type Entry = [via: Via, operation: string, run: Run]

export interface Row {
  feature: string
  phase: Phase
  via: Via
  operation: string
  grows: boolean
  run: Run
}

const PERSISTENT = { clean: false, sessionExpirySeconds: 86_400 }
const CONCURRENCY = 50
const KINDS = ['temp', 'hum', 'power', 'state']

const http = (request: string, body?: object): Entry => ['HTTP', request, (site) => site.http(request, body)]
const pages = (request: string): Entry => ['HTTP', `${request}, all pages`, (site) => site.pages(request)]
const grpc = (name: string, request: object = {}): Entry => ['gRPC', name, (site) => site.grpc(name, request)]
const grpcPages = (name: string, request: object): Entry => [
  'gRPC',
  `${name}, all pages`,
  (site) => site.grpcPages(name, request),
]
const cli = (line: string, amount = ''): Entry => ['CLI', line + (amount && `, ${amount}`), (site) => site.cli(line)]
const view = (route: string): Entry => ['console', route, (site) => site.view(route)]
const subscribe = (filter: string, amount: string, count: (n: number) => number): Entry => [
  'MQTT',
  `subscribe to ${filter}${amount && `, ${amount}`}`,
  (site, n) => site.visit('reader', {}, (client) => client.subscribe([filter], 1).then(() => client.receive(count(n)))),
]

function publish(site: Site, count: number, topicOf: (i: number) => string, retain = false): Promise<void> {
  return site.visit('publisher', {}, (client) => client.publish(count, topicOf, retain))
}

async function times(count: number, work: (i: number) => Promise<unknown>, concurrency = CONCURRENCY): Promise<void> {
  let next = 0
  const worker = async () => {
    while (next < count) await work(next++)
  }
  await Promise.all(Array.from({ length: concurrency }, worker))
}

function logIn(site: Site, count: number): Promise<void> {
  const lines = readFileSync(join(site.directory, 'secrets.csv'), 'utf8').split(/\r?\n/, count + 1)
  return times(count, (i) => {
    const [username, secret] = lines[i + 1]!.split(',') as [string, string]
    return site.visit(username, { port: site.ports.login, username, password: Buffer.from(secret) })
  })
}

const sensor = (i: number) => `plant/${(i >> 2) % 50}/sensor-${i >> 2}/${KINDS[i % 4]}`
const entity = (i: number) => `home/${i % 7 === 0 ? '+' : 'hub'}/entity-${i}/set`
const list = <Item>(length: number, itemOf: (i: number) => Item) => Array.from({ length }, (_, i) => itemOf(i))
const batch = (payload: unknown) => list(1_000, (i) => ({ topic: `api/${i}`, payload, qos: 1 }))

// biome-ignore format: a table
const FEATURES: Record<string, Partial<Record<Phase, Entry[]>>> = {
  retained: {
    fill: [
      ['MQTT', 'publish n in a tree', (site, n) => publish(site, n, sensor, true)],
      ['MQTT', 'publish n in a flat tree', (site, n) => publish(site, n, (i) => (i === 0 ? 'r/z/rare' : `r/${i}/state`), true)],
    ],
    use: [
      subscribe('r/#', 'all', (n) => n),
      subscribe('r/+/rare', 'one among n', () => 1),
      subscribe('plant/+/+/temp', 'n/4', (n) => n / 4),
      subscribe('plant/+/sensor-7/#', '', () => 4),
      subscribe('r/7/state', '', () => 1),
      http('GET ~/retained'), pages('GET ~/retained?filter=r/%23&limit=500'), http('GET ~/retained/message?topic=r/7/state'),
      http('GET ~/topics'), http('GET ~/topics?prefix=r/'), http('GET ~/topics?prefix=plant/&counts=true'),
      ['HTTP', 'search all topics', (site) => site.http('GET ~/topics/search?text=rare')],
      grpc('Retain/Get', { topic: 'r/7/state' }), grpcPages('Retain/Match', { filter: 'r/#', limit: 500 }),
      cli('retained plant/#'),
    ],
    view: [view('/topics'), view('/topics?prefix=r/')],
    delete: [
      cli('retained clear r/#', 'all'),
      ['HTTP', 'GET ~/retained of the cleared tree', (site) => site.http('GET ~/retained?filter=r/%23')],
      ['HTTP', 'expire all', (site) => site.http('POST ~/retained/expire', { olderThanSeconds: 0 })],
    ],
  },
  subscriptions: {
    fill: [
      ['MQTT', 'n/10 SUBSCRIBEs, persistent, 100 in flight', (site, n) => site.visit('hub', PERSISTENT, (client) => client.subscribeEach(n / 10, entity, 100))],
      ['MQTT', 'n/20 SUBSCRIBEs, persistent, one in flight', (site, n) => site.visit('slow-hub', PERSISTENT, (client) => client.subscribeEach(n / 20, entity, 1))],
      ['MQTT', 'n/10 SUBSCRIBEs, persistent, in one write', (site, n) => site.visit('fast-hub', PERSISTENT, (client) => client.subscribeEach(n / 10, entity, n))],
      ['MQTT', 'n/10 SUBSCRIBEs, clean, in one write', async (site, n) => (await site.connect('clean-hub')).subscribeEach(n / 10, entity, n)],
    ],
    use: [
      ['MQTT', 'resume with n/10', (site) => site.visit('hub', PERSISTENT)],
      ['MQTT', 'resume and repeat n/10', (site, n) => site.visit('hub', PERSISTENT, (client) => client.subscribeEach(n / 10, entity, 100))],
      ['MQTT', 'publish 500 to them', (site) => publish(site, 500, (i) => `home/hub/entity-${i}/set`)],
      http('GET ~/sessions/hub'), http('GET ~/sessions/hub/subscriptions'), http('GET ~/sessions/clean-hub/subscriptions'),
      pages('GET ~/sessions/hub/subscriptions?limit=100'), pages('GET ~/sessions/clean-hub/subscriptions?limit=100'),
      http('GET ~/subscriptions'), pages('GET ~/subscriptions?limit=1000'),
      http('GET ~/explain?topic=home/hub/entity-7/set'), http('GET ~/explain?topic=home/hub/entity-7/sett'),
      http('POST ~/sessions/hub/subscriptions', { filter: 'extra', qos: 1 }),
      grpc('Dist/Match', { topic: 'home/hub/entity-7/set' }), grpc('Dist/ListRoutes'), grpcPages('Dist/ListRoutes', { limit: 1000 }),
      cli('subs hub'),
    ],
    view: [view('/clients/hub'), view('/topics/subscriptions')],
    delete: [
      ['MQTT', 'n/10 UNSUBSCRIBEs', (site, n) => site.visit('hub', PERSISTENT, (client) => client.unsubscribeEach(n / 10, entity, 100))],
      ['MQTT', 'Clean Start with n/10', (site) => site.visit('fast-hub', {})],
    ],
  },
  sessions: {
    fill: [
      http('PUT ~/settings', { settings: { presence: true } }),
      ['MQTT', 'create n/5, with presence', (site, n) => times(n / 5, (i) => site.visit(`meter-${i}`, PERSISTENT, (client) => client.subscribe([`meters/${i}/#`, 'meters/every'], 1)))],
      ['MQTT', 'connect n/20, clean', (site, n) => times(n / 20, async (i) => (await site.connect(`app-${i}`)).subscribe([`apps/${i}`], 0))],
      ['MQTT', 'publish one message to all', (site) => publish(site, 1, () => 'meters/every')],
    ],
    use: [
      ['MQTT', 'resume 100', (site) => times(100, (i) => site.visit(`meter-${i}`, PERSISTENT))],
      http('GET ~/sessions'), http('GET ~/sessions?state=online'), http('GET ~/sessions?state=offline'), http('GET ~/sessions?prefix=meter-77'),
      pages('GET ~/sessions?limit=1000'), pages('GET ~/sessions?state=online&limit=100'), http('GET ~/sessions/meter-7'), http('GET ~/clients'),
      ['HTTP', 'search all clients', (site) => site.http('GET ~/clients?search=none')],
      ['HTTP', 'rank all clients by backlog', (site) => site.http('GET ~/clients?sort=backlog')],
      http('GET ~/explain?topic=meters/every'), http('GET ~/events?client=meter-7'),
      http('GET ~/presence'), http('GET ~/presence/meter-7'), pages('GET ~/presence?limit=1000'),
      ['HTTP', 'count all presence states', (site) => site.http('GET ~/presence-counts')],
      ['HTTP', 'sort all presence states', (site) => site.http('GET ~/presence?sort=longest-offline')],
      grpc('Mqtt/ListClients'), grpc('Mqtt/GetClient', { clientId: 'app-7' }), grpcPages('Inbox/ListSessions', { limit: 1000 }),
      cli('sessions'), cli('sessions show meter-7'), cli('presence'),
    ],
    view: [view('/clients'), view('/clients/meter-7'), view('/clients?view=presence'), view('/events')],
    delete: [
      cli('kick app-7'), grpc('Mqtt/DisconnectClient', { clientId: 'app-8' }), http('DELETE ~/sessions/meter-8?remove=true'),
    ],
  },
  queues: {
    fill: [
      ['MQTT', 'fill two with n', async (site, n) => {
        await times(2, (i) => site.visit(`back-end-${i}`, PERSISTENT, (client) => client.subscribe(['orders/#'], 1)))
        await publish(site, n, (i) => `orders/${i % 1000}`)
      }],
    ],
    use: [
      http('GET ~/queues'), http('GET ~/queues?sort=age'), http('GET ~/queue-problems'), http('GET ~/queues/back-end-0'),
      http('GET ~/queues/back-end-0/messages'), pages('GET ~/queues/back-end-0/messages?limit=1000'),
      grpc('Inbox/PeekMessages', { clientId: 'back-end-0' }), cli('queues list'), cli('queues peek back-end-0'),
    ],
    view: [view('/queues'), view('/queues/back-end-0')],
    delete: [
      http('DELETE ~/queues/back-end-0/messages/1500'), cli('queues purge back-end-0 --yes', 'n'),
      ['MQTT', 'drain n', (site, n) => site.visit('back-end-1', PERSISTENT, (client) => client.receive(n))],
    ],
  },
  groups: {
    fill: [
      ['HTTP', 'declare n/1000', (site, n) => times(n / 1000, (i) => site.http('POST ~/declared-groups', { name: `g${i}`, filter: `jobs/${i}/#`, deadLetterPause: false }), 1)],
      ['MQTT', 'publish n/2 jobs', (site, n) => publish(site, n / 2, (i) => `jobs/${i % 5 === 0 ? 0 : 1}/${i}`)],
      ['MQTT', 'reject n/10 jobs', (site, n) => site.visit('broken', {}, async (client) => {
        client.ackReason = 0x80
        await client.subscribe(['$share/g0/jobs/0/#'], 1)
        await client.receive(n / 10)
      })],
    ],
    use: [
      ['HTTP', 'list all declared', (site) => site.http('GET ~/declared-groups')], ['HTTP', 'list all shared', (site) => site.http('GET ~/groups')],
      http('GET ~/declared-groups/g1'), http('GET ~/declared-groups/g0/dead-letters'), pages('GET ~/declared-groups/g0/dead-letters?limit=1000'),
      cli('groups dead-letters list g0'),
    ],
    view: [view('/groups'), view('/groups/g0')],
    delete: [
      cli('groups dead-letters retry g0 --all', 'n/10'), subscribe('$share/g1/jobs/1/#', '2n/5', (n) => 0.4 * n), http('DELETE ~/declared-groups/g0'),
    ],
  },
  delayed: {
    fill: [['MQTT', 'publish n/2', (site, n) => publish(site, n / 2, (i) => `$delayed/${3600 + ((i * 7919) % 80_000)}/lamps/${i}`)]],
    use: [
      http('GET ~/delayed'), pages('GET ~/delayed?limit=500'), http('GET ~/delayed-usage'),
      ['HTTP', 'list those of one topic', (site) => site.pages('GET ~/delayed?filter=lamps/7')], cli('delayed list'),
    ],
    view: [view('/topics/delayed')],
    delete: [cli('delayed cancel -t lamps/7'), cli('delayed cancel -t lamps/#', 'all')],
  },
  users: {
    fill: [
      ['HTTP', 'create n/100 roles', (site, n) => times(n / 100, (i) => site.http(`PUT ~/roles/role-${i}`, { rules: [{ effect: 'allow', action: 'both', topics: [`areas/${i}/%u/#`] }] }), 4)],
      ['CLI', 'users import, n', (site, n) => {
        writeFileSync(join(site.directory, 'users.csv'), `name,roles\n${list(n, (i) => `user-${i},role-${i % (n / 100)}\n`).join('')}`)
        return site.cli('users import users.csv --generate secrets.csv')
      }],
    ],
    use: [
      ['MQTT', 'log in 200', (site) => logIn(site, 200)],
      http('GET ~/users'), http('GET ~/users/user-7'), pages('GET ~/users?limit=1000'), http('GET ~/users/user-7/access?action=publish&topic=areas/7'),
      http('PUT ~/users/user-7', { disabled: false }), http('GET ~/roles'), http('GET ~/roles/role-7'),
      http('PUT ~/roles/spare', { rules: [{ effect: 'allow', action: 'both', topics: ['spare/#'] }] }),
      cli('users export -', 'all'), cli('users import users.csv --dry-run', 'all'),
    ],
    view: [view('/users'), view('/users/roles')],
    delete: [http('DELETE ~/users/user-8'), http('DELETE ~/roles/role-9?force=true'),
      ['HTTP', 'delete an unused role', (site) => site.http('PUT ~/roles/unused', { rules: [] }).then(() => site.http('DELETE ~/roles/unused'))]],
  },
  bans: {
    fill: [['HTTP', 'create n/100', (site, n) => times(n / 100, (i) => site.http(i % 2 ? `PUT ~/bans/client/bad-${i}` : `PUT /bans/address/10.${i >> 8}.${i & 255}.0%2F24`, {}), 4)]],
    use: [http('GET ~/bans'), http('GET /matching-bans?address=10.0.2.1'), http('PUT ~/bans/user/mallory', { replace: true }), cli('bans')],
    view: [view('/users/bans')],
    delete: [http('DELETE ~/bans/client/bad-1')],
  },
  tenants: {
    fill: [['HTTP', 'create n/100', (site, n) => times(n / 100, async (i) => {
      await site.http(`PUT /tenants/t${i}/settings`, { settings: { connectionsMax: 100 + i } })
      await site.http(`POST /tenants/t${i}/publish`, { topic: 'state', payload: 'on', qos: 1, retain: true })
    }, 4)]],
    use: [
      http('GET /tenants'), http('GET /tenants/t7/settings'), http('PUT /tenants/t7/settings', { settings: { maximumQos: 1 } }), http('GET ~/quotas'),
      http('GET /tenants/t7/sessions'), http('GET /tenants/t7/clients?sort=backlog'), http('GET /tenants/t7/subscriptions'), http('GET /tenants/t7/queues'),
      http('GET /tenants/t7/groups'), http('GET /tenants/t7/deletion'), ['HTTP', 'count all that a deletion removes', (site) => site.http('GET ~/deletion')],
      http('GET /usage'), http('GET /quota-problems'), http('GET /audit'), cli('tenants'),
    ],
    view: [view('/tenants')],
    delete: [http('POST /tenants/t8/suspend', {}), http('DELETE /tenants/t9')],
  },
  rules: {
    fill: [['HTTP', 'store n/2000', (site, n) => site.http('PUT ~/rules', { rules: list(n / 2000, (i) => ({ name: `rule-${i}`, filter: `lines/${i}/#`, when: 'payload.temp > 300', publish: { topic: 'alerts/{topic}' } })) })]],
    use: [
      ['MQTT', 'publish 5,000 through one', (site) => publish(site, 5_000, (i) => `lines/0/${i}`)],
      ['HTTP', 'list all', (site) => site.http('GET ~/rules')], http('PUT ~/rules/spare', { filter: 'spare', drop: true }),
      http('POST ~/rule-tests', { message: { topic: 'lines/0/a', payload: '{"temp":301}' } }), cli('rules export', 'all'),
    ],
    view: [view('/rules')],
  },
  streams: {
    fill: [
      ['HTTP', 'create n/2000', (site, n) => times(n / 2000, (i) => site.http('POST ~/streams', { name: `s${i}`, filters: [`cars/${i}/#`] }), 1)],
      ['MQTT', 'record n', (site, n) => publish(site, n, (i) => `cars/0/${i % (n / 100)}`)],
    ],
    use: [
      subscribe('$stream/s0@earliest/cars/#', 'all', (n) => n), subscribe('$stream/s0@earliest/cars/0/7', '', () => 100),
      ['HTTP', 'list all', (site) => site.http('GET ~/streams')], http('GET ~/streams/s0'), http('GET ~/streams/s0/readers'),
      http('GET ~/streams/s0/messages?order=newest'), pages('GET ~/streams/s0/messages?limit=1000'), http('GET ~/streams/s0/fields?topic=cars/0/7&fields=temp'),
      ['HTTP', 'hourly fields of all', (site) => site.http('GET ~/streams/s0/fields?fields=temp,hum&every=1h')],
      cli('streams read s0 --csv --fields temp,hum', 'all'),
    ],
    view: [view('/streams'), view('/streams/s0')],
    delete: [['HTTP', 'purge one topic', (site) => site.pages('DELETE ~/streams/s0/messages?filter=cars/0/7')], http('DELETE ~/streams/s0')],
  },
  connectors: {
    fill: [
      ['HTTP', 'create and pause n/2000', (site, n) => times(n / 2000, async (i) => {
        const definition = { type: 'http', url: `http://127.0.0.1:${site.ports.unused}/`, out: [{ filter: `export/${i}/#` }] }
        await site.http('POST ~/connectors', { name: `c${i}`, definition })
        await site.http(`POST ~/connectors/c${i}/pause`)
      }, 1)],
      ['MQTT', 'queue n/2', (site, n) => publish(site, n / 2, (i) => `export/0/${i}`)],
    ],
    use: [['HTTP', 'list all', (site) => site.http('GET /connectors')], http('GET ~/connectors/c0'), cli('connectors show c0')],
    view: [view('/connectors')],
    delete: [http('DELETE ~/connectors/c0?force=true')],
  },
  publish: {
    use: [
      ['MQTT', '5,000 without a subscriber', (site) => publish(site, 5_000, (i) => `api/${i}`)],
      ['HTTP', '100 requests', (site) => times(100, () => site.http('POST ~/publish', batch('21.5')[0]), 1)],
      http('POST ~/publish/batch', { messages: batch('21.5') }),
      ['gRPC', '100 calls', (site) => times(100, () => site.grpc('Mqtt/Publish', { message: { topic: 'api/0', qos: 1 } }), 1)],
      grpc('Mqtt/PublishBatch', { messages: batch(Buffer.from('21.5')) }), cli('pub -t api/0 -m 21.5 -q 1'),
    ],
  },
  node: {
    use: [
      ['HTTP', 'nothing for a second', () => delay(1_000)],
      http('GET /metrics'), http('GET /status'), http('GET /overview'), http('GET /history'), http('GET /ranges'), http('GET /space'), http('GET /doctor'), http('GET /top'),
      cli('status'), cli('doctor'), cli('config export', 'all'), cli('config apply --dry-run'), http('POST /config/reload'),
    ],
    view: [view('/overview'), view('/cluster')],
    delete: [['HTTP', 'delete the tenant with all that is left', async (site) => {
      await site.http('DELETE ~')
      await until('the tenant is deleted', async () => (await delay(250).then(() => site.json<{ state: string }>('GET ~/state'))).state !== 'deleting')
    }]],
  },
}

export const ROWS: readonly Row[] = Object.entries(FEATURES).flatMap(([feature, phases]) =>
  (Object.entries(phases) as [Phase, Entry[]][]).flatMap(([phase, entries]) =>
    entries.map(([via, operation, run]) => ({
      feature,
      phase,
      via,
      operation,
      grows: /\b(\d*n|all)\b/.test(operation),
      run,
    })),
  ),
)
