/** A single node with records of every kind, and the clients that use it. */
import { pbkdf2Sync } from 'node:crypto'
import { totalmem } from 'node:os'
import mqtt, { type IClientOptions, type MqttClient } from 'mqtt'
import { expect } from 'vitest'
import { silentLogger } from '../../../../src/base/logging.ts'
import { loadConfig } from '../../../../src/config/index.ts'
import { openDataDirectory } from '../../../../src/data-dir/data-dir.ts'
import type { Engine } from '../../../../src/kv/engine/engine.ts'
import { startNode } from '../../../../src/node/index.ts'
import { verifyNode } from '../../../../src/node/verify.ts'
import { repeatIfAllowed } from '../../../support/repeat.ts'
import { ANY_PORTS } from '../../cli/run-cli.ts'

export const TENANT = '/tenants/default'
export const NUMBERS = ['1', '2', '3']
export const PERSISTENT = { clean: false, properties: { sessionExpiryInterval: 3_600 } }
export const STAFF_RULES = [{ effect: 'deny', action: 'both', topics: ['secret'] }]
const SALT = Buffer.alloc(12)
export const PASSWORD_HASH = `$7$101$${SALT.toString('base64')}$${pbkdf2Sync('password', SALT, 101, 64, 'sha512').toString('base64')}`

export type Client = MqttClient & { received: string[] }

export interface SingleNode {
  api(method: string, path: string, body?: object): Promise<Response>
  /** Connects to the open listener, or with a user name to the one that authenticates. */
  connect(clientId: string, options?: IClientOptions): Promise<Client>
  stop(): Promise<void>
}

export async function startSingle(data: string, engine: string): Promise<SingleNode> {
  const settings = [
    ...ANY_PORTS.filter((argument) => argument !== '--set'),
    `node.data=${data}`,
    `store.engine=${engine}`,
    'api.tokens.test.token=a-token-for-the-tests',
    'store.scrubIntervalMs=1000',
    'api.tokens.test.role=admin',
    ...['host=127.0.0.1', 'port=0', 'auth=builtin'].map((each) => `mqtt.listeners.users.${each}`),
  ]
  const machine = { hostName: 'test', memoryBytes: totalmem(), cores: 1 }
  const { config } = loadConfig({ file: null, settings, environment: {}, machine })
  const { hostId, path, lock } = openDataDirectory(data)
  const node = await startNode(config, { log: silentLogger, hostId, dataPath: path, version: '1.0.0-test' })
  const portOf = (listener: string) =>
    /:(\d+)\/?$/.exec(node.listeners.find(({ name }) => name === listener)!.address)![1]
  const clients: Client[] = []
  return {
    api: (method, route, body) =>
      fetch(`http://127.0.0.1:${portOf('api')}/api/v1${route}`, {
        method,
        headers: { authorization: 'Bearer a-token-for-the-tests', 'content-type': 'application/json' },
        ...(body && { body: JSON.stringify(body) }),
      }),
    connect: (clientId, options = {}) => {
      const url = `mqtt://127.0.0.1:${portOf(options.username ? 'users' : 'tcp')}`
      const client = mqtt.connect(url, { clientId, protocolVersion: 5, reconnectPeriod: 0, ...options }) as Client
      clients.push(client)
      client.received = []
      client.on('message', (topic) => client.received.push(topic))
      return new Promise((resolve, reject) => client.on('connect', () => resolve(client)).on('error', reject))
    },
    stop: async () => {
      await Promise.all(clients.map((client) => client.endAsync(true)))
      await node.stop()
      lock.release()
    },
  }
}

export async function call(node: SingleNode, method: string, path: string, body?: object): Promise<string> {
  const response = await node.api(method, path, body)
  const text = await response.text()
  expect(response.ok, `${method} ${path}: ${text}`).toBe(true)
  return text
}

export async function populate(node: SingleNode): Promise<void> {
  await repeatIfAllowed(() => call(node, 'PUT', `${TENANT}/roles/staff`, { rules: STAFF_RULES }))
  await call(node, 'PUT', `${TENANT}/roles/all`, { rules: [{ effect: 'allow', action: 'both', topics: ['#'] }] })
  await call(node, 'PUT', `${TENANT}/roles/default`, { rules: STAFF_RULES })
  await call(node, 'POST', `${TENANT}/users`, { name: 'alice', passwordHash: PASSWORD_HASH, roles: ['staff', 'all'] })
  await call(node, 'POST', `${TENANT}/users`, { name: 'bob', passwordHash: PASSWORD_HASH })
  await call(node, 'POST', '/tokens', { name: 'ci', role: 'admin' })
  await call(node, 'PUT', '/bans/client/eve', {})
  await call(node, 'PUT', `${TENANT}/bans/client/mallory`, {})
  await call(node, 'PUT', `${TENANT}/settings`, { settings: { presence: true, presenceClientIds: ['device'] } })
  await call(node, 'PUT', `${TENANT}/rules`, { rules: [{ name: 'noise', filter: 'noise', drop: true }] })
  await call(node, 'POST', `${TENANT}/streams`, { name: 's', filters: ['t/#'], partitions: 1, retentionBytes: 16_384 })
  // The connector is paused before it has a message, so it never connects.
  const url = (await node.api('GET', '/status')).url
  await call(node, 'POST', `${TENANT}/connectors`, {
    name: 'hook',
    definition: { type: 'http', url, out: [{ filter: 't/#' }] },
  })
  await call(node, 'POST', `${TENANT}/connectors/hook/pause`)

  const will = { topic: 'gone', payload: Buffer.from('gone'), properties: { willDelayInterval: 3_000 } }
  const device = await node.connect('device', { ...PERSISTENT, will })
  await device.subscribeAsync('t/#', { qos: 2 })
  await device.endAsync(true)
  const worker = await node.connect('worker', PERSISTENT)
  await worker.subscribeAsync('$share/g/t/#', { qos: 1 })
  // Without acknowledgements, the messages stay assigned to the worker, and return to the group when it leaves.
  worker.handleMessage = () => {}
  const publisher = await node.connect('publisher', PERSISTENT)
  for (const number of NUMBERS) {
    const options = { qos: 2, retain: true, properties: { messageExpiryInterval: 3_600 } } as const
    await publisher.publishAsync(`t/${number}`, number.repeat(600), options)
    await publisher.publishAsync(`$delayed/3000/later/${number}`, number, { qos: 2 })
  }
}

/** Returns what `flockmq check` finds, and its counts over all tenants. */
export function verify(engine: Engine): { problems: string[]; counts: Record<string, number> } {
  const problems: string[] = []
  const counts: Record<string, number> = {}
  verifyNode(engine, {
    family: () => ({
      damage: (_key, reason) => void problems.push(reason),
      count: (_tenant, what, by = 1) => void (counts[what] = (counts[what] ?? 0) + by),
      step: () => {},
    }),
  })
  return { problems, counts }
}
