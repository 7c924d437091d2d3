/** What an operator sees of a tenant whose storage quota is full, on a real broker. */
import { connectAsync, type IClientOptions } from 'mqtt'
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest'
import { listFullQuotas } from '../../../../src/features/tenant/full-quotas.ts'
import { startBroker, TEST_AUTH, type TestBroker } from '../../../support/broker.ts'
import { until } from '../../../support/wait.ts'
import { runCli } from '../../cli/run-cli.ts'

const TOKEN = 'root-7d20c9e41b5a8366'
let broker: TestBroker

beforeAll(async () => {
  const quotas = ['acme.persistentSessionBytesMax=100KiB', 'acme.retainTopicsMax=2', 'globex.retainTopicsMax=2']
  broker = await startBroker({ set: [TEST_AUTH, `api.token=${TOKEN}`, ...quotas.map((each) => `tenants.${each}`)] })
})
afterAll(() => broker.stop())

async function connect(tenant: string, options: IClientOptions = {}) {
  const login = { username: `${tenant}/a`, reconnectPeriod: 0 }
  const client = await connectAsync(`mqtt://127.0.0.1:${broker.port}`, { ...login, ...options })
  onTestFinished(() => client.endAsync(true))
  return client
}

test('status names a tenant at its quota, and its largest queue', async () => {
  for (const clientId of ['chatty', 'large']) {
    const device = await connect('acme', { clientId, clean: false })
    await device.subscribeAsync(clientId, { qos: 1 })
    await device.endAsync()
  }
  const [acme, globex] = [await connect('acme'), await connect('globex')]
  for (let i = 0; i < 3; i++) await acme.publishAsync('chatty', 'x', { qos: 1 })
  await acme.publishAsync('large', Buffer.alloc(95 * 1024), { qos: 1 })
  for (const topic of ['a', 'b']) await acme.publishAsync(topic, 'x', { qos: 1, retain: true })
  await globex.publishAsync('a', 'x', { qos: 1, retain: true })
  await until(async () => {
    const { stdout } = await runCli(['status', '--api', broker.api], { env: { FLOCKMQ_API_TOKEN: TOKEN } })
    expect(stdout.split('\n').filter((line) => line.startsWith('  quota '))).toEqual([
      '  quota      tenant acme uses 2 of its retainTopicsMax of 2',
      expect.stringMatching(/acme uses 95.* of its persistentSessionBytesMax of 100.*largest queue is large, with 95/),
    ])
  })
})

test('the shares of all nodes are added up', async () => {
  const share = (tenant: string, used: number) => ({ tenant, name: 'streamBytes', used, limit: 100 })
  const answers = [
    [share('full', 50), share('half', 25)],
    [share('full', 45), share('half', 25)],
  ].map((answer) => ({ answer }))
  const { quotas } = await listFullQuotas({ nodes: { storedShares: async () => ({ answers, silent: [] }) } } as never)
  expect(quotas).toEqual([{ ...share('full', 95), largestQueue: null }])
})
