/** The acceptance test that every deployment recipe must pass, however its nodes are run. */
import { connectAsync, type IClientOptions, type MqttClient } from 'mqtt'
import { expect } from 'vitest'
import { repeatIfAllowed } from '../support/repeat.ts'
import { until } from '../support/wait.ts'
import { unlessClosed } from './unless-closed.ts'

export interface TlsEndpoint {
  /** A full URL, such as `mqtts://127.0.0.1:18883`. */
  url: string
  /** The text of the CA file that the recipe gives to devices. */
  ca: string | Buffer
  /** The name that the certificate must have, if that is not the URL's host. */
  servername?: string
}

/** A ready cluster, with the operations that its page of the manual describes. Each one rejects if it fails. */
export interface Deployment {
  /** Runs `flockmq` with these arguments, which are not quoted for a shell. Returns its standard output. */
  flockmq(args: readonly string[]): Promise<string>
  /** Called for each connection, because the URL may change. Devices keep the CA of the first call. */
  endpoint(): TlsEndpoint | Promise<TlsEndpoint>
  /** Kills a node with SIGKILL, and waits until it is ready again. */
  killNode(): Promise<void>
  backUp(): Promise<void>
  /** Discards the data of every node, starts the nodes again, and restores the backup. */
  wipeAndRestore(): Promise<void>
}

const DEVICE = 'acceptance-1'
const BACK_END = 'acceptance-app'
const TOPIC = `devices/${DEVICE}/climate`
const NOT_AUTHORIZED = { code: 0x87 }
const PERSISTENT = { clean: false, properties: { sessionExpiryInterval: 86_400 } }

/** Checks that a device's login, its permissions and its messages survive a crash, and then the loss of all data. */
export async function expectAcceptance(deployment: Deployment): Promise<void> {
  const { ca } = await deployment.endpoint()
  const addUser = async (name: string, role: string): Promise<IClientOptions> => {
    const secret = await deployment.flockmq(['users', 'add', name, '--role', role, '--client-id', name, '--generate'])
    return { clientId: name, username: name, password: secret.trim() }
  }
  const connected = (login: IClientOptions, work: (client: MqttClient) => Promise<unknown>) =>
    repeatIfAllowed(async () => {
      const { url, servername } = await deployment.endpoint()
      const options = {
        ca,
        ...(servername && { servername }),
        rejectUnauthorized: true,
        protocolVersion: 5,
        reconnectPeriod: 0,
      } as const
      const client = (await connectAsync(url, { ...options, ...login }, false)).on('error', () => {})
      await unlessClosed(client, work(client)).finally(() => client.endAsync(true))
    }, ['DISCONNECTED'])
  const publish = (login: IClientOptions, topic: string, text: string) =>
    connected(login, (client) => client.publishAsync(topic, text, { qos: 1 }))

  await deployment.flockmq(['roles', 'set', 'device', 'allow publish devices/%u/#', 'allow subscribe commands/%u/#'])
  const device = await addUser(DEVICE, 'device')
  // The recipe must have created this role, as the configuration of `flockmq init` does.
  const backEnd = { ...(await addUser(BACK_END, 'backend')), ...PERSISTENT }
  const expectOnlyDevice = async (text: string) => {
    await publish(device, TOPIC, text)
    await expect(connected({}, async () => {})).rejects.toMatchObject(NOT_AUTHORIZED)
    await expect(publish(device, 'devices/other/climate', 'foreign')).rejects.toMatchObject(NOT_AUTHORIZED)
  }

  await connected(backEnd, (client) => client.subscribeAsync('devices/#', { qos: 1 }))
  await expectOnlyDevice('before the crash')
  await deployment.killNode()
  await expectOnlyDevice('after the crash')
  await deployment.backUp()
  // If this message arrives, the data was not wiped.
  await publish(device, TOPIC, 'after the backup')
  await deployment.wipeAndRestore()
  await expectOnlyDevice('after the restore')

  const received = new Set<string>()
  const customHandleAcks: IClientOptions['customHandleAcks'] = (_topic, payload, _packet, done) => {
    received.add(String(payload))
    done(0)
  }
  await connected({ ...backEnd, customHandleAcks }, () =>
    until('the last message arrives', () => received.has('after the restore')),
  )
  expect([...received]).toEqual(['before the crash', 'after the crash', 'after the restore'])
}
