/** Runs the code of docs/applications/clients.md with the real Node-RED, paho-mqtt and mqtt.js. */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { connectAsync, type MqttClient } from 'mqtt'
import { expect, onTestFinished, test } from 'vitest'
import { runCli } from '../../modules/cli/run-cli.ts'
import { startBroker, type TestBroker } from '../../support/broker.ts'
import { until } from '../../support/wait.ts'
import { PAHO, Program, skips } from './programs.ts'

const PAGE = readFileSync('docs/applications/clients.md', 'utf8')
const NODE_RED = join(process.env.NODE_RED_DIR ?? '/missing', 'node_modules/node-red/red.js')
const HISTORY = '$stream/t@earliest;prefix/'

/** Node-RED runs without an editor, an HTTP server, telemetry or module downloads, and prints what each node receives. */
const NODE_RED_SETTINGS = `module.exports = {
  uiHost: '127.0.0.1', httpAdminRoot: false, httpNodeRoot: false, flowFile: 'flows.json', credentialSecret: false,
  telemetry: { enabled: false, updateNotification: false },
  externalModules: { autoInstall: false, palette: { allowInstall: false }, modules: { allowInstall: false } },
  nodesIncludes: ['10-mqtt.js', '21-debug.js'],
}
require.main.require('@node-red/util').hooks.add('onSend', (events) => {
  for (const { source, msg } of events) console.log(source.id, msg.topic.replace('${HISTORY}', ''), msg.payload)
})`

interface Application {
  name: string
  isSkipped: boolean
  /** Starts the recipe as the instance with this number. It prints `HANDLER TOPIC PAYLOAD` for each message. */
  start(broker: TestBroker, instance: number): Program
}

function blockOf(language: string): string {
  return new RegExp(`^\`\`\`${language}\\n(.*?)^\`\`\``, 'ms').exec(PAGE)![1]!
}

/** Returns a recipe with the broker's port and the instance's client id. */
function codeOf(language: string, { port }: TestBroker, instance: number): string {
  const code = blockOf(language)
  expect(code).toMatch(/127\.0\.0\.1.{1,12}1883/)
  return code.replace('1883', String(port)).replace(/-1(?=["'])/, `-${instance}`)
}

const APPLICATIONS: Application[] = [
  {
    name: 'Node-RED',
    isSkipped: skips('Node-RED', NODE_RED, 'NODE_RED_DIR'),
    start(broker, instance) {
      const directory = mkdtempSync(join(tmpdir(), 'flockmq-node-red-'))
      onTestFinished(() => rmSync(directory, { recursive: true, force: true }))
      writeFileSync(join(directory, 'flows.json'), codeOf('json', broker, instance))
      writeFileSync(join(directory, 'settings.js'), NODE_RED_SETTINGS)
      const settings = ['--settings', join(directory, 'settings.js')]
      return new Program(process.execPath, [NODE_RED, '--no-telemetry', '--userDir', directory, ...settings])
    },
  },
  {
    name: 'paho-mqtt',
    isSkipped: skips('paho-mqtt', join(PAHO, 'paho'), 'PAHO_DIR'),
    start: (broker, instance) =>
      new Program('env', [`PYTHONPATH=${PAHO}`, 'python3', '-u', '-c', codeOf('python', broker, instance)]),
  },
  {
    name: 'mqtt.js',
    isSkipped: false,
    start: (broker, instance) =>
      new Program(process.execPath, ['--input-type=module', '-e', codeOf('js', broker, instance)]),
  },
]

async function preparedBroker(): Promise<TestBroker> {
  const broker = await startBroker()
  onTestFinished(() => broker.stop())
  for (const line of blockOf('sh').trim().split('\n')) {
    const words = line.replaceAll("'", '').split(' ').slice(1)
    expect(await runCli([...words, '--api', broker.api])).toMatchObject({ code: 0 })
  }
  return broker
}

async function publisher(broker: TestBroker, clientId: string): Promise<MqttClient> {
  const client = await connectAsync(`mqtt://127.0.0.1:${broker.port}`, { clientId, reconnectPeriod: 0 })
  onTestFinished(() => client.endAsync(true))
  return client
}

/** Returns `TOPIC PAYLOAD` of each message that a handler has received. */
function received({ lines }: Program, handler: string): string[] {
  return lines.filter((line) => line.startsWith(`${handler} `)).map((line) => line.slice(handler.length + 1))
}

for (const application of APPLICATIONS) {
  test.skipIf(application.isSkipped)(`the recipe for ${application.name} works`, async () => {
    const broker = await preparedBroker()
    const device = await publisher(broker, 'device')
    const get = async (path: string) => (await fetch(`${broker.api}/api/v1/tenants/default/${path}`)).text()
    const start = async (instance: number, lastRecord: string) => {
      const program = application.start(broker, instance)
      onTestFinished(async () => {
        program.child.kill('SIGKILL')
        await program.end()
      })
      await until(() => expect(received(program, 'history'), program.lines.join('\n')).toContain(lastRecord))
      return program
    }

    await device.publishAsync('sensors/a', '1', { qos: 1 })
    await device.publishAsync('home/lamp', 'stored', { qos: 1, retain: true })
    const [first, second] = await Promise.all([start(1, 'sensors/a 1'), start(2, 'sensors/a 1')])
    for (const handler of ['home', 'lamp'])
      await until(() => expect(received(first, handler)).toContain('home/lamp stored'))
    await until(async () =>
      expect(JSON.parse(await get('groups')).groups).toMatchObject([{ online: 2, ordered: true }]),
    )
    await device.publishAsync('home/lamp', '', { qos: 1, retain: true })

    // Both overlapping handlers get each message once.
    for (const qos of [0, 1, 2] as const) await device.publishAsync('home/lamp', `qos-${qos}`, { qos })
    await device.publishAsync('home/door', 'qos-1', { qos: 1 })
    const live = (handler: string) => received(first, handler).filter((line) => line.includes(' qos-'))
    const lamp = ['home/lamp qos-0', 'home/lamp qos-1', 'home/lamp qos-2']
    await until(() => expect([live('home'), live('lamp')]).toEqual([[...lamp, 'home/door qos-1'], lamp]))

    // Each publisher's jobs go to one instance, in order.
    const names = ['p1', 'p2', 'p3', 'p4', 'p5', 'p6']
    const series = (name: string) => [1, 2, 3, 4].map((i) => `jobs/${name} ${i}`)
    for (const name of names) {
      const client = await publisher(broker, name)
      for (const i of [1, 2, 3, 4]) await client.publishAsync(`jobs/${name}`, String(i), { qos: 1 })
    }
    const shares = () => [first, second].map((program) => received(program, 'job'))
    await until(() => expect(shares().flat()).toHaveLength(names.length * 4))
    for (const name of names) {
      const parts = shares().map((share) => share.filter((line) => line.startsWith(`jobs/${name} `)))
      expect(parts.filter((part) => part.length > 0)).toEqual([series(name)])
    }
    expect(shares().map((share) => share.length > 0)).toEqual([true, true])

    // After a restart, it gets what it has missed, and the stream does not start again.
    first.child.kill('SIGTERM')
    await first.end()
    await until(async () => expect(await get('sessions?state=offline')).toMatch(/-1"/))
    await device.publishAsync('home/lamp', 'missed', { qos: 1 })
    await device.publishAsync('sensors/b', '2', { qos: 1 })
    const resumed = await start(1, 'sensors/b 2')
    expect(received(resumed, 'history')).toEqual(['sensors/b 2'])
    const missed = () => ['home', 'lamp'].map((handler) => received(resumed, handler))
    await until(() => expect(missed()).toEqual([['home/lamp missed'], ['home/lamp missed']]))
  })
}
