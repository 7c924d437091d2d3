/**
 * Runs the packed release on linux-arm64, emulated by QEMU, alone and in a cluster with x64 nodes on RocksDB. The first
 * test follows the tutorial. The others are the steps of one scenario, because each emulated start is expensive.
 *
 * An emulated node may miss any timeout on a busy machine. Clients therefore reconnect and retry, and the tests compare
 * what arrived without counting duplicates.
 */
import { spawnSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { cpSync, existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { connect, type IClientOptions, type MqttClient } from 'mqtt'
import { afterAll, afterEach, beforeAll, describe, expect, test } from 'vitest'
import type { RangeList } from '../../src/features/ranges/views.ts'
import { blocksOf, Terminal } from '../docs/run-page.ts'
import { runCli } from '../modules/cli/run-cli.ts'
import { Fleet } from '../support/fleet.ts'
import type { NodeProcess } from '../support/node-process.ts'
import { isPermanentRefusal, repeatCommand, repeatIfAllowed } from '../support/repeat.ts'
import { until } from '../support/wait.ts'
import { INSTALL_MS_MAX, PackedRelease } from './packed-release.ts'

const QEMU = 'qemu-aarch64'
/** The processor of a Raspberry Pi 4 and of the first Graviton. It has only the base instructions of ARMv8.0. */
const CPU = 'cortex-a72'
/** Debian's cross packages install the arm64 C and C++ libraries here. */
const SYSROOT = '/usr/aarch64-linux-gnu'
const ARM64_NODE = resolve(process.env.ARM64_NODE_DIR ?? '', 'bin/node')
/** QEMU must translate all code that V8 compiles. For nodes with so little work, the interpreter is cheaper. */
const V8_FLAGS = '--no-opt --no-sparkplug'

const TEST_MS_MAX = 900_000
const MESSAGES = 50
const PERSISTENT: IClientOptions = { clean: false, properties: { sessionExpiryInterval: 3_600 } }
/** `flockmq init --tls` listens on every address. */
const LOOPBACK = {
  FLOCKMQ_CLUSTER_HOST: '127.0.0.1',
  FLOCKMQ_API_HOST: '127.0.0.1',
  FLOCKMQ_MQTT_LISTENERS_TLS_HOST: '127.0.0.1',
}

/** Returns whether the tests are skipped, and prints why. They are never skipped in CI on x64. */
function skipsArm64(): boolean {
  const isX64 = process.platform === 'linux' && process.arch === 'x64'
  if (isX64 && process.env.CI) return false
  const missing = [
    ...(isX64 ? [] : ['Linux on x64']),
    ...(spawnSync(QEMU, ['--version']).status === 0 ? [] : ['qemu-user']),
    ...(existsSync(join(SYSROOT, 'lib/libstdc++.so.6')) ? [] : ['libstdc++6-arm64-cross']),
    ...(existsSync(ARM64_NODE) ? [] : ['ARM64_NODE_DIR']),
  ]
  if (missing.length > 0) {
    console.warn(`The arm64 tests are skipped. Missing: ${missing.join(', ')} (see docs/contributing/README.md)`)
  }
  return missing.length > 0
}

function tutorialStep(title: string): string {
  const steps = readFileSync('docs/start/tutorial.md', 'utf8').split(/^(?=## )/m)
  const step = steps.find((each) => each.split('\n')[0]!.includes(title))
  expect(step, `the tutorial's step "${title}"`).toBeDefined()
  return step!
}

const clients: MqttClient[] = []

function clientOf(node: NodeProcess, options: IClientOptions = {}): MqttClient {
  return clientAt(`mqtt://${node.listener('tcp')}`, options)
}

function clientAt(url: string, options: IClientOptions): MqttClient {
  const reconnects = { reconnectPeriod: 250, reconnectOnConnackError: true }
  const client = connect(url, { protocolVersion: 5, ...reconnects, ...options })
  clients.push(client)
  // mqtt.js would also reconnect after a permanent refusal.
  return client.on('error', (error) => {
    if (!isPermanentRefusal(error)) return
    client.end(true)
    throw error
  })
}

/** Returns the messages of a batch, as payloads by topic. Each has 4 KiB, of which half can be compressed. */
function batchOf(name: string): Map<string, Buffer> {
  const topics = Array.from({ length: MESSAGES }, (_, index) => `data/${name}/${index}`)
  const noise = (topic: string) => createHash('shake256', { outputLength: 2_048 }).update(topic).digest()
  return new Map(topics.map((topic) => [topic, Buffer.concat([noise(topic), Buffer.alloc(2_048, topic)])]))
}

function subscribe(client: MqttClient, filter: string): Promise<unknown> {
  // With `resubscribe`, mqtt.js would answer a retry itself and send nothing.
  client.options.resubscribe = false
  return repeatIfAllowed(() => client.subscribeAsync(filter, { qos: 1 }), ['DISCONNECTED'])
}

async function publish(node: NodeProcess, name: string): Promise<void> {
  const client = clientOf(node)
  await Promise.all(
    [...batchOf(name)].map(([topic, payload]) =>
      repeatIfAllowed(() => client.publishAsync(topic, payload, { qos: 1, retain: true }), ['DISCONNECTED']),
    ),
  )
  await client.endAsync(true)
}

/** Collects a client's messages from now on. Returns a function that waits for the batch and compares it. */
function expectBatch(client: MqttClient, name: string, what: string): () => Promise<void> {
  const received = new Map<string, Buffer>()
  client.on('message', (topic, payload) => received.set(topic, payload))
  return async () => {
    await until(`${what} of "${name}"`, async () => received.size >= MESSAGES)
    const differing = [...batchOf(name)].filter(([topic, payload]) => !received.get(topic)?.equals(payload))
    expect(differing.map(([topic]) => topic)).toEqual([])
  }
}

/** Stores a batch in three ways: in the queue of an offline session, as retained messages and in the stream. */
async function store(node: NodeProcess, name: string): Promise<void> {
  const session = clientOf(node, { ...PERSISTENT, clientId: name })
  await subscribe(session, `data/${name}/#`)
  await session.endAsync(true)
  await publish(node, name)
}

async function expectStored(node: NodeProcess, name: string): Promise<void> {
  await expectBatch(clientOf(node, { ...PERSISTENT, clientId: name }), name, 'the queue')()
  for (const filter of [`data/${name}/#`, `$stream/history@earliest/data/${name}/#`]) {
    const client = clientOf(node)
    const arrived = expectBatch(client, name, filter)
    await subscribe(client, filter)
    await arrived()
  }
}

/** Waits until the given nodes are the voters of every range, as the first of them reports. */
async function untilVoters(...nodes: NodeProcess[]): Promise<void> {
  const votersByRange = async () => {
    const { ranges } = (await nodes[0]!.get('/api/v1/ranges')) as RangeList
    const voters = ranges.map(({ replicas }) => replicas.filter(({ kind }) => kind === 'voter').map(({ node }) => node))
    return [...new Set(voters.map((names) => names.sort().join()))]
  }
  const names = nodes.map(({ name }) => name).sort()
  await until(async () => expect(await votersByRange()).toEqual([names.join()]))
}

/** A new replica is always filled by a snapshot. The count shows that the ranges did not arrive in another way. */
async function expectSnapshots(node: NodeProcess): Promise<void> {
  const { ranges } = (await node.get('/api/v1/ranges')) as RangeList
  expect(ranges.map(({ service }) => service)).toEqual(expect.arrayContaining(['inbox', 'retain', 'stream']))
  expect(await node.metric('flockmq_store_snapshots_total', '"installed"')).toBeGreaterThanOrEqual(ranges.length)
}

describe.skipIf(skipsArm64())('the tarball, installed for linux-arm64', { timeout: TEST_MS_MAX }, () => {
  let release: PackedRelease
  let fleet: Fleet
  /** The installed command, and the wrapper that makes it run on the emulated Node.js. */
  let flockmq: string
  let emulated: string[]
  /** A directory whose `flockmq` runs emulated. Other programs keep the x64 Node.js. */
  let commands: string
  let firstArm: NodeProcess
  let x64: [NodeProcess, NodeProcess]

  beforeAll(async () => {
    release = new PackedRelease()
    fleet = new Fleet()
    await release.pack()
    const project = release.directory('arm64')
    const flags = [`--prefix=${project}`, '--cpu=arm64', '--ignore-scripts']
    await release.run(project, 'npm', 'install', ...flags, release.tarball)
    flockmq = join(project, 'node_modules/.bin/flockmq')

    // The command's launcher looks for `node` on the PATH. The shell drops the x64 Node.js that a fleet puts first.
    const bin = release.directory('bin')
    // The kernel cannot run the arm64 binary itself, so child processes, such as the daemon, need the wrapper too.
    const preload = join(bin, 'exec-path.cjs')
    writeFileSync(preload, `process.execPath = ${JSON.stringify(join(bin, 'node'))}\n`)
    const node = `${QEMU} -cpu ${CPU} -L ${SYSROOT} '${ARM64_NODE}' ${V8_FLAGS} --require '${preload}'`
    writeFileSync(join(bin, 'node'), `#!/bin/sh\nexec ${node} "$@"\n`, { mode: 0o755 })
    emulated = ['env', `PATH=${bin}:${process.env.PATH}`, 'sh', '-c', 'shift; exec "$@"', 'sh']
    commands = release.directory('commands')
    writeFileSync(join(commands, 'flockmq'), `#!/bin/sh\nPATH='${bin}':$PATH exec '${flockmq}' "$@"\n`, { mode: 0o755 })
  }, INSTALL_MS_MAX)

  afterEach(({ task }) => {
    for (const client of clients.splice(0)) client.end(true)
    if (task.result?.state !== 'fail') return
    for (const { name, allOutput } of fleet.nodes) console.error(`Output of ${name}:\n${allOutput.slice(-8_000)}`)
  })

  afterAll(async () => {
    await fleet.end()
    release.remove()
  }, INSTALL_MS_MAX)

  async function startArm(...args: string[]): Promise<NodeProcess> {
    const node = fleet.add(['--set', 'store.engine=auto', ...args], { prefix: emulated })
    await node.start(flockmq)
    expect(node.allOutput).toMatch(/using LMDB.*no prebuilt binary for linux-arm64/)
    expect(node.allOutput).not.toContain('File locking is not available')
    return node
  }

  test("runs the tutorial's commands, with TLS, passwords and roles", { timeout: 2 * TEST_MS_MAX }, async () => {
    const ports = { FLOCKMQ_MQTT_LISTENERS_TLS_PORT: 8883 }
    const terminal = await Terminal.open({ shell: 'bash', env: LOOPBACK, ports })
    const read = (file: string) => readFileSync(join(terminal.home, 'flockmq-tutorial', file), 'utf8')
    await terminal.run(`export PATH='${commands}':$PATH`)

    const [, password] = /^password +(\w+)/m.exec(await terminal.runPage(tutorialStep('Start a secure broker')))!
    expect(read('data/flockmq.log')).toContain('no prebuilt binary for linux-arm64')
    // An x64 client verifies the certificates that arm64 has issued. This user's password has an scrypt hash.
    const login = { username: 'admin', password: password!, ca: read('tls-ca.pem') }
    const admin = clientAt(terminal.withPorts('mqtts://127.0.0.1:8883'), login)
    const latest = new Map<string, unknown>()
    admin.on('message', (topic, payload) => latest.set(topic, JSON.parse(String(payload))))
    await subscribe(admin, '#')

    await terminal.runPage(tutorialStep('its own password'))
    expect(latest.size).toBe(0)
    await terminal.runPage(tutorialStep('Record the devices'))
    await until(() => expect([...latest.keys()].sort()).toEqual([1, 2, 3].map((n) => `devices/sensor-${n}/climate`)))
    await terminal.runPage(tutorialStep('export a CSV'))

    // The page allows ten seconds for the alarm and two for the presence record. The test waits for them instead.
    await terminal.run(`${blocksOf(tutorialStep('Raise an alert'))[0]!.content}touch sensor-1.hot`)
    await until(() => expect(latest.get('alerts/sensor-1')).toMatchObject({ alarm: true }))
    await terminal.run('kill $(cat sensor-3.pid)')
    await until(async () => {
      const { stdout } = await terminal.run('flockmq presence --sort longest-offline')
      expect(stdout).toMatch(/^sensor-3 +offline .* connection-lost$/m)
    })

    admin.end(true)
    await terminal.runPage(tutorialStep('Clean up').split('If you used Docker')[0]!)
  })

  test('starts on LMDB, and keeps what it acknowledged through kill -9', async () => {
    firstArm = await startArm()
    const create = ['streams', 'create', 'history', '--filter', 'data/#', '--data', firstArm.data]
    await repeatCommand('streams create', async () => {
      const result = await runCli(create)
      // An attempt that has timed out may have created the stream.
      return result.stderr.includes('already exists') ? { ...result, code: 0 } : result
    })
    await store(firstArm, 'before-kill')
    await firstArm.kill('SIGKILL')
    await firstArm.start(flockmq)
    await expectStored(firstArm, 'before-kill')
  })

  test('sends its data to x64 nodes in snapshots, and they serve it without the arm64 node', async () => {
    await store(firstArm, 'from-arm64')
    const args = ['--set', 'store.engine=rocksdb', '--seed', firstArm.address]
    x64 = [fleet.add(args), fleet.add(args)]
    await Promise.all(x64.map((node) => node.start()))
    await untilVoters(...x64, firstArm)
    for (const node of x64) await expectSnapshots(node)
    await firstArm.kill('SIGKILL')
    await expectStored(x64[0], 'from-arm64')
  })

  test('joins x64 nodes, exchanges messages with them, and stores their snapshots', async () => {
    await store(x64[0], 'from-x64')
    const arm = await startArm('--seed', x64[0].address)
    const decommission = async () => {
      const result = await x64[0].run('decommission', firstArm.name, '--yes')
      // A decommission continues after its command has failed, so a retry may find the node removed.
      return ((await x64[0].sees(firstArm))?.state ?? 'left') === 'left' ? { ...result, code: 0 } : result
    }
    await repeatCommand('decommission', decommission, [/no reachable replica|live node/])
    await untilVoters(...x64, arm)
    await expectSnapshots(arm)

    for (const [from, to] of [
      [arm, x64[0]],
      [x64[1], arm],
    ] as const) {
      const name = `live-to-${to.name}`
      const subscriber = clientOf(to, { ...PERSISTENT, clientId: name })
      const arrived = expectBatch(subscriber, name, 'the live messages')
      await subscribe(subscriber, `data/${name}/#`)
      await publish(from, name)
      await arrived()
    }

    // Any replica could serve a read in the cluster. So the arm64 node's directory is read alone, by a fast x64 process.
    await Promise.all(fleet.nodes.map((node) => node.kill()))
    expect(await runCli(['recover', arm.data, '--all', '--force', '--yes'])).toMatchObject({ code: 0 })
    const reader = fleet.add(['--set', 'store.engine=lmdb'])
    cpSync(arm.data, reader.data, { recursive: true })
    await reader.start()
    await expectStored(reader, 'from-x64')
  })
})
