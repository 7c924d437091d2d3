/** Events that change no stored byte, but can look like damage. Each ends with its cause removed and its nodes started. */
import { createHash } from 'node:crypto'
import { cpSync, existsSync, readdirSync, readFileSync, renameSync, rmSync } from 'node:fs'
import { join, relative } from 'node:path'
import { Client } from '../../compat/client.ts'
import { Violation } from '../../simulation/stores/violation.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'
import type { Cluster } from './cluster.ts'
import { retry } from './retry.ts'

export const SCOPES = ['one', 'all'] as const
export type Scope = (typeof SCOPES)[number]

interface HarmlessEvent {
  /** True if one node alone has really lost data for the cluster, which therefore rebuilds it. */
  rebuildsOne?: true
  happen(victims: NodeProcess[], cluster: Cluster): Promise<void>
}

const EXCHANGED = /was replaced, moved or mounted over while the node was running/
/** The files that releases before 0.4.0 do not write. */
const NEWER_FILES = ['node.json', 'durable', 'store/identity.json', 'store/mend.json', 'store/rocksdb/lengths']

const TABLE = {
  /** The nodes boot before their volumes are mounted. One alone is replaced, and follows the advice that it prints. */
  'late-volume': {
    rebuildsOne: true,
    async happen(victims, cluster) {
      const isAll = victims.length > 1
      await stop(victims)
      for (const { data } of victims) renameSync(data, `${data}.volume`)
      const { args } = victims[0]!
      const seeds = cluster.nodes.flatMap(({ address }) => ['--seed', address])
      for (const node of victims) node.args = isAll ? [...seeds, '--set', 'cluster.expect=3'] : seeds
      await start(victims)
      await cluster.ready()
      if (!isAll) await victims[0]!.logged(/Replaced the dead node of the same name/)
      await mountVolumes(victims, '')
      if (isAll) return await start(victims)
      await expectRefusal(victims[0]!, /started with an empty data directory.* Empty ".*", and start .* --seed \S+:\d+/)
      rmSync(victims[0]!.data, { recursive: true })
      await start(victims)
      await victims[0]!.logged(/Replaced the dead node of the same name/)
      victims[0]!.args = args
    },
  },
  /** The same for a volume that holds only `store/`. */
  'late-store': {
    rebuildsOne: true,
    async happen(victims) {
      await stop(victims)
      for (const { data } of victims) renameSync(join(data, 'store'), `${data}.volume`)
      await start(victims)
      for (const node of victims)
        await node.logged(victims.length > 1 ? /^not ready .*it is missing/m : /Repair finished/)
      await mountVolumes(victims, 'store')
      await start(victims)
    },
  },
  /** The data directories are moved away under the running nodes, and back. */
  moved: {
    async happen(victims) {
      for (const node of victims) renameSync(node.data, `${node.data}.volume`)
      await expectExits(victims)
      for (const { data } of victims) renameSync(`${data}.volume`, data)
      await start(victims)
    },
  },
  /** A new node is started and stopped, and then the directory of an earlier release is copied over its own. */
  'copied-over': {
    async happen(victims) {
      await stop(victims)
      for (const node of victims) {
        const { data, args } = node
        renameSync(data, `${data}.volume`)
        for (const name of NEWER_FILES) rmSync(join(`${data}.volume`, name), { force: true })
        node.args = ['--set', 'cluster.name=trial']
        await node.start()
        await node.stop()
        node.args = args
        cpSync(`${data}.volume`, data, { recursive: true })
        rmSync(`${data}.volume`, { recursive: true })
      }
      await start(victims)
      for (const node of victims) await node.logged(/copied over that of another node/)
    },
  },
  /** Each node starts with the store of another one. */
  'wrong-store': {
    async happen(victims, { nodes }) {
      const others = victims.map((node) => nodes[(nodes.indexOf(node) + 1) % nodes.length]!)
      await stop(victims)
      for (const [i, { data }] of victims.entries()) {
        const other = others[i]!
        await other.paused(() => cpSync(join(other.data, 'store'), `${data}.other`, { recursive: true }))
      }
      for (const node of victims) {
        const store = join(node.data, 'store')
        renameSync(store, `${node.data}.volume`)
        renameSync(`${node.data}.other`, store)
        await expectRefusal(node, /it has files of two nodes: .* the store belongs to node/)
        rmSync(store, { recursive: true })
        renameSync(`${node.data}.volume`, store)
      }
      await start(victims)
    },
  },
  /** The storage nodes are reverted to snapshots, while a node without a storage role keeps running. */
  reverted: { rebuildsOne: true, happen: (victims, cluster) => revert(victims, cluster, '') },
  'reverted-store': { rebuildsOne: true, happen: (victims, cluster) => revert(victims, cluster, 'store') },
  /** The nodes start three times with less address space than LMDB maps by default. */
  'address-limit': { happen: (victims) => startLimited(victims, `--as=${8 * 1024 ** 3}`) },
  'file-limit': { happen: (victims) => startLimited(victims, '--nofile=48') },
} satisfies Record<string, HarmlessEvent>

export type EventName = keyof typeof TABLE
export const EVENTS: Record<EventName, HarmlessEvent> = TABLE
export const EVENT_NAMES = Object.keys(EVENTS) as EventName[]

async function stop(nodes: readonly NodeProcess[]): Promise<void> {
  await Promise.all(nodes.map((node) => node.stop()))
}

async function start(nodes: readonly NodeProcess[]): Promise<void> {
  await Promise.all(nodes.map((node) => node.start()))
}

/** Puts each node's `.volume` in the place of a part of its data directory. The running node must exit, and not touch it. */
async function mountVolumes(nodes: readonly NodeProcess[], part: string): Promise<void> {
  const before = nodes.map(({ data }) => fingerprint(`${data}.volume`))
  for (const node of nodes) {
    await node.paused(() => {
      if (existsSync(join(node.data, part))) renameSync(join(node.data, part), `${node.data}.hidden`)
      renameSync(`${node.data}.volume`, join(node.data, part))
    })
  }
  await expectExits(nodes)
  for (const [i, { name, data }] of nodes.entries()) {
    if (fingerprint(join(data, part)) !== before[i]) throw new Violation(`${name} changed the files of its volume`)
    rmSync(`${data}.hidden`, { recursive: true, force: true })
  }
}

async function expectExits(nodes: readonly NodeProcess[]): Promise<void> {
  for (const node of nodes) await until(`${node.name} exits`, () => node.exitReport)
  for (const node of nodes) {
    const { code, stderr } = (await node.kill())!
    if (code !== 1 || !EXCHANGED.test(stderr)) throw new Violation(`${node.name} exited with ${code}: ${stderr}`)
  }
}

async function expectRefusal(node: NodeProcess, cause: RegExp): Promise<void> {
  const isForeign = cause.source.includes('two nodes')
  const before = fingerprint(node.data)
  const { code, stderr } = await node.ends()
  if (code !== 1 || !cause.test(stderr)) throw new Violation(`${node.name} exited with ${code}: ${stderr}`)
  if (isForeign && fingerprint(node.data) !== before)
    throw new Violation(`${node.name} changed the files of another node`)
}

async function revert(victims: NodeProcess[], cluster: Cluster, part: string): Promise<void> {
  const seeds = cluster.nodes.flatMap(({ address }) => ['--seed', address])
  const frontEnd = cluster.add([...seeds, '--set', 'node.roles=mqtt,api'], { ...victims[0]!.options, name: 'front' })
  await start([frontEnd])
  await cluster.ready()
  await stop(victims)
  for (const { data } of victims) cpSync(join(data, part), `${data}.snapshot`, { recursive: true })
  await start(victims)
  await cluster.ready()
  // The front end's copy of the routes gets ahead of the snapshots.
  await retry('a route is stored', async () => {
    const client = await Client.connect(frontEnd.mqttPort, 'forgotten')
    await client.subscribe('forgotten/#', 1)
    await client.disconnect()
  })
  await stop(victims)
  for (const { data } of victims) {
    rmSync(join(data, part), { recursive: true })
    renameSync(`${data}.snapshot`, join(data, part))
  }
  const lengths = victims.map(({ allOutput }) => allOutput.length)
  await start(victims)
  const outcome = victims.length > 1 ? /rolled back: continuing with the old copy/ : /Repair finished/
  const outputs = () => victims.map(({ allOutput }, i) => allOutput.slice(lengths[i]))
  const states = () =>
    outputs().map((output, i) => victims[i]!.exitReport ?? `waits: ${/Store not in use/.test(output)}`)
  await until(
    () => `a node logs ${outcome} (${states().join('; ')})`,
    () => outputs().some((output) => outcome.test(output)),
  )
}

/** A node may run or exit with an error under the limit. If it runs, it is killed, which looks like a crash too. */
async function startLimited(victims: NodeProcess[], limit: string): Promise<void> {
  await stop(victims)
  const limited = async (node: NodeProcess) => {
    const { prefix = [] } = node.options
    node.options.prefix = [...prefix, 'prlimit', limit]
    for (let i = 0; i < 3; i++) {
      await node.spawn()
      await until(`${node.name} starts or exits`, () => node.exitReport ?? /^(ready|started) /m.test(node.output))
      const { stderr } = (await node.kill())!
      if (node.exits.at(-1)?.startsWith('SIG')) throw new Violation(`${node.name} crashed: ${stderr}`)
    }
    node.options.prefix = prefix
  }
  await Promise.all(victims.map(limited))
  await start(victims)
}

/** Hashes the names and contents of all files. */
function fingerprint(directory: string): string {
  const files = readdirSync(directory, { recursive: true, withFileTypes: true }).filter((entry) => entry.isFile())
  const hash = createHash('sha256')
  for (const path of files.map(({ parentPath, name }) => join(parentPath, name)).sort()) {
    hash.update(relative(directory, path)).update(readFileSync(path))
  }
  return hash.digest('hex')
}
