/**
 * A program that embeds the broker, written against the library types of release 50485092. It is compiled and never
 * run. It fails if an option becomes required, or if the type of an argument or a result changes.
 */
import { type Broker, type BrokerConfig, BrokerError, type EventPlugin, type PluginSource, startBroker } from 'flockmq'

/** Compiles only if `values` have the given types. */
declare function read<Types extends unknown[]>(...values: Types): boolean

const plugin: EventPlugin = { name: 'sample', types: null, report() {} }
const events: PluginSource<EventPlugin>[] = [plugin, () => plugin, async () => plugin, './events.mjs']

const config: BrokerConfig = {
  node: { name: 'n1' },
  store: { engine: 'lmdb' },
  api: { port: 0, tokenFile: 'token' },
  cluster: { seeds: ['127.0.0.1:1'] },
  mqtt: { listeners: { tcp: { port: 0 } } },
  tenants: { acme: { maximumQos: 1, queueBytesMax: '1MiB' } },
  connectors: { hook: { type: 'http', url: 'http://127.0.0.1:1/', out: [{ filter: 'a/#' }] } },
  plugins: { auth: 'builtin', events },
}

export async function run(): Promise<void> {
  const broker: Broker = await (read() ? startBroker() : startBroker(config))
  read<[string, Readonly<Record<string, string>>]>(broker.url, broker.addresses)
  await broker.subscribe('a/#', () => {})
  const unsubscribe: () => void = await broker.subscribe(
    'a/#',
    ({ topic, payload, qos, retain, contentType, responseTopic, correlationData }) =>
      read<[string, Buffer, 0 | 1 | 2, boolean]>(topic, payload, qos, retain) &&
      read<[string | undefined, string | undefined]>(contentType, responseTopic) &&
      read<[Uint8Array | undefined]>(correlationData),
    { tenant: 'acme' },
  )
  await broker.publish('a/b', 'text')
  await broker.publish('a/b', new Uint8Array(1), {
    qos: 2,
    retain: true,
    expirySeconds: 1,
    tenant: 'acme',
    contentType: 'text/plain',
    responseTopic: 'reply',
    correlationData: new Uint8Array(1),
    userProperties: { one: 'value', many: ['a', 'b'] },
  })
  unsubscribe()
  await broker.stop()
  const error: Error | null = await broker.closed
  if (error instanceof BrokerError) read<[string, number]>(error.code, error.reasonCode)
}
