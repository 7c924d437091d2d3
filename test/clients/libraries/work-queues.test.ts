/** Runs the workers of docs/applications/groups.md with the real mqtt.js and paho-mqtt, on three nodes with TLS and passwords. */
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { type AddressInfo, connect, createServer } from 'node:net'
import { join } from 'node:path'
import { pipeline } from 'node:stream'
import { connectAsync } from 'mqtt'
import { expect, onTestFinished, test } from 'vitest'
import { RUNS_LONG_TESTS } from '../../suite/long.ts'
import { type Fleet, using } from '../../support/fleet.ts'
import { repeatIfAllowed } from '../../support/repeat.ts'
import { until } from '../../support/wait.ts'
import { PAHO, Program, skips } from './programs.ts'

const PAGE = readFileSync('docs/applications/groups.md', 'utf8').split('\n## Write a worker\n')[1]!
const QUEUE = `/tenants/default/queues/${encodeURIComponent('$share/workers/jobs/#')}`
const TOPICS = [1, 2, 3, 4, 5, 6].map((device) => `jobs/${device}`)

interface Recipe {
  language: string
  command: string[]
  /** The body of the recipe's `work`. */
  placeholder: string
  /** Fails on the payload in $BAD. Otherwise appends the job to $DONE, which thus has the order of all workers. */
  job: string
}

const MQTT_JS: Recipe = {
  language: 'js',
  command: [process.execPath, '--input-type=module', '-e'],
  placeholder: 'console.log(topic, payload.toString())',
  job: `if (String(payload) === process.env.BAD) throw new Error('bad job')
    await new Promise((resolve) => setTimeout(resolve, String(payload) === 'slow' ? 3000 : 10))
    process.getBuiltinModule('fs').appendFileSync(process.env.DONE, topic + ' ' + payload + '\\n')`,
}

const PAHO_MQTT: Recipe = {
  language: 'python',
  command: [`PYTHONPATH=${PAHO}`, 'python3', '-u', '-c'],
  placeholder: 'print(topic, payload.decode())',
  job: `assert payload.decode() != os.environ["BAD"], "bad job"
    time.sleep(3 if payload == b"slow" else 0.01)
    with open(os.environ["DONE"], "a") as done: done.write(f"{topic} {payload.decode()}\\n")`,
}

function blockOf(language: string): string {
  return new RegExp(`^\`\`\`${language}\\n(.*?)^\`\`\``, 'ms').exec(PAGE)![1]!
}

/** Returns the port of a load balancer that passes connections to the running nodes in turn. */
async function startBalancer({ nodes }: Fleet): Promise<number> {
  let turn = 0
  const server = createServer({ noDelay: true, allowHalfOpen: true }, (socket) => {
    const up = nodes.filter((node) => node.up)
    if (up.length === 0) return void socket.destroy()
    const { mqttPort: port } = up[turn++ % up.length]!
    pipeline(socket, connect({ host: '127.0.0.1', port, noDelay: true, allowHalfOpen: true }), socket, () => {})
  })
  onTestFinished(() => void server.close())
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return (server.address() as AddressInfo).port
}

/** Supervises workers: one that exits by itself is replaced. */
class Deployment {
  readonly running = new Set<Program>()
  /** The output of each worker that exited by itself. */
  readonly crashes: string[] = []
  readonly #args: string[]

  /** @param args the arguments of `env` */
  constructor(args: string[]) {
    this.#args = args
    onTestFinished(() => this.stop([...this.running], 'SIGKILL'))
  }

  start(badPayload = 'bad'): void {
    const worker = new Program('env', [`BAD=${badPayload}`, ...this.#args])
    this.running.add(worker)
    worker.child.once('close', () => {
      if (!this.running.delete(worker)) return
      this.crashes.push(worker.lines.join('\n'))
      this.start(badPayload)
    })
  }

  async stop(workers = [...this.running], signal: NodeJS.Signals = 'SIGTERM'): Promise<void> {
    for (const worker of workers) {
      this.running.delete(worker)
      worker.child.kill(signal)
    }
    for (const worker of workers)
      expect(await worker.end(), worker.lines.join('\n')).toBe(signal === 'SIGTERM' ? 0 : null)
  }
}

async function followRecipe(fleet: Fleet, { language, command, placeholder, job }: Recipe): Promise<void> {
  const { certificate } = await fleet.addSecured(3)
  await fleet.startAll()
  await fleet.replicated(3)
  await fleet.gatesOpen()
  await fleet.ready()
  const node = fleet.nodes[0]!
  await until(() => node.call('GET', '/tenants/default/roles/backend'))
  const flockmq = async (...words: string[]) => (await node.runUntilOk(...words, ...node.args)).stdout
  let password = ''
  for (const [, command] of PAGE.matchAll(/flockmq ((?:groups create|users add) [^)\n]+)/g))
    password = (await flockmq(...command!.replaceAll("'", '').split(' '))).trim()

  const doneFile = join(fleet.directory, 'done')
  writeFileSync(doneFile, '')
  expect(blockOf(language)).toMatch(/127\.0\.0\.1.{1,3}8883/)
  const code = blockOf(language)
    .replace('8883', String(await startBalancer(fleet)))
    .replace('tls-ca.pem', join(fleet.directory, 'init/tls-ca.pem'))
    .replace(placeholder, job)
  const workers = new Deployment([`MQTT_PASSWORD=${password}`, `DONE=${doneFile}`, ...command, code])
  const login = { protocolVersion: 5, username: 'worker', password, ca: certificate, reconnectPeriod: 0 } as const
  const publisher = await repeatIfAllowed(() => connectAsync(node.mqttUrl, login))
  onTestFinished(() => publisher.endAsync(true))
  publisher.on('error', () => {})

  const sent: string[] = []
  const publish = (topic: string, payload: string) =>
    repeatIfAllowed(() => publisher.publishAsync(topic, payload, { qos: 1 }))
  const publishRounds = async (rounds: number) => {
    for (let i = 0; i < rounds; i++) {
      const number = String(sent.length / TOPICS.length)
      await Promise.all(TOPICS.map((topic) => publish(topic, number)))
      sent.push(...TOPICS.map((topic) => `${topic} ${number}`))
    }
  }
  const done = () => readFileSync(doneFile, 'utf8').split('\n').slice(0, -1)
  const queue = () => repeatIfAllowed(() => node.call<{ consumers: number; messages: number }>('GET', QUEUE))
  /** Keeps the workers busy while it waits. */
  const untilWorkers = (count: number) =>
    until(
      () => `${count} workers consume:\n${[...workers.running].flatMap(({ lines }) => lines).join('\n')}`,
      async () => {
        if (sent.length - done().length < 100) await publishRounds(10)
        return (await queue()).consumers === count
      },
    )
  const expectAllInOrder = async () => {
    await until('the queue is empty', async () => (await queue()).messages === 0)
    const byTopic = (jobs: string[]) => TOPICS.map((topic) => jobs.filter((each) => each.startsWith(`${topic} `)))
    // A job whose PUBACK was lost with its connection is processed again.
    expect(byTopic([...new Set(done())])).toEqual(byTopic(sent))
  }
  const deadLetters = async () => JSON.parse(await flockmq('groups', 'dead-letters', 'list', 'workers', '--json'))

  // A rolling deployment, with jobs from before the first worker.
  await publishRounds(10)
  workers.start()
  workers.start()
  await untilWorkers(2)
  for (const old of [...workers.running]) {
    workers.start()
    await untilWorkers(3)
    await workers.stop([old])
    await untilWorkers(2)
  }

  // Scale to zero, and back.
  await workers.stop()
  await untilWorkers(0)
  await publishRounds(10)
  workers.start()
  await expectAllInOrder()
  expect(workers.crashes).toEqual([])

  // One bad job among good ones.
  await publishRounds(3)
  await publish(TOPICS[0]!, 'bad')
  await publishRounds(3)
  await expectAllInOrder()
  expect(await deadLetters()).toMatchObject({ deadLetters: [{ message: { topic: TOPICS[0] }, attempts: 3 }] })
  for (const output of workers.crashes.splice(0)) expect(output).toContain('Error: bad job')

  // A corrected worker on each node, of which one dies.
  await untilWorkers(1)
  await workers.stop()
  await untilWorkers(0)
  for (const _ of fleet.nodes) workers.start('none')
  await untilWorkers(3)
  await publishRounds(10)
  await fleet.nodes[1]!.kill()
  await publishRounds(10)
  await expectAllInOrder()
  await untilWorkers(3)
  await expectAllInOrder()
  expect((await deadLetters()).deadLetters).toHaveLength(1)

  await flockmq('groups', 'dead-letters', 'retry', 'workers', '--all')
  await until(() => expect(done().at(-1)).toBe(`${TOPICS[0]} bad`))
  expect((await deadLetters()).deadLetters).toEqual([])
  expect(workers.crashes).toEqual([])

  // A job that takes three timeouts.
  if (!RUNS_LONG_TESTS) return
  await flockmq('groups', 'update', 'workers', '--ack-timeout', '1s')
  await publish(TOPICS[0]!, 'slow')
  await until('the queue is empty', async () => (await queue()).messages === 0)
  await until(async () => expect((await deadLetters()).deadLetters).toEqual([]))
  expect(done()).toContain(`${TOPICS[0]} slow`)
}

test('mqtt.js workers survive a deployment, scaling to zero, a bad job and the death of a node', () =>
  using((fleet) => followRecipe(fleet, MQTT_JS), { engine: 'rocksdb' }))

test.skipIf(skips('paho-mqtt', join(PAHO, 'paho'), 'PAHO_DIR'))(
  'paho-mqtt workers survive the same, on nodes with worker processes',
  { tags: 'long' },
  () => using((fleet) => followRecipe(fleet, PAHO_MQTT), { engine: 'rocksdb', workers: 2 }),
)
