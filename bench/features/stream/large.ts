/** `streams large`: the operations whose cost may grow with the store, on one node. Compare two sizes of `--bytes`. */
import { readdirSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { runFlockmq } from '../../harness/brokers/flockmq.ts'
import { removeDirectory, temporaryDirectory } from '../../harness/brokers/index.ts'
import type { LocalCluster } from '../../harness/brokers/local-cluster.ts'
import { untilFree } from '../../harness/brokers/space.ts'
import { bytesWritten, directoryBytes } from '../../harness/generator/disk-cost.ts'
import { count, formatNumber, medianOf, table } from '../../harness/report.ts'
import { until } from '../../harness/until.ts'
import { createStream, lastTopics, verifyRecorded } from './api.ts'
import { copyToNewNodes } from './copy.ts'
import { FILTER, type Load, log, openPublishers, publish, STREAM, topicOf, withCluster } from './load.ts'

/** The phases after recording. In this order, the disk holds at most two copies of the data. */
export const PHASES = ['restart', 'lookup', 'backup', 'shrink', 'delete', 'restore', 'copy'] as const

export interface LargeLoad extends Load {
  topics: number
  bytes: number
  phases: (typeof PHASES)[number][]
}

const SAMPLE_MS = 250
const LOOKUPS = 40
const LOOKUP_MESSAGES = 20

export async function measureLarge(load: LargeLoad): Promise<string> {
  const phases = PHASES.filter((phase) => load.phases.includes(phase))
  if (load.nodes !== 1) throw new Error('The stream is recorded on one node: omit --nodes')
  if (phases.includes('restore') && !(phases.includes('backup') && phases.includes('delete')))
    throw new Error('The phase restore needs the phases backup and delete')
  if (phases.includes('copy') && phases.includes('delete') && !phases.includes('restore'))
    throw new Error('After the phase delete, the phase copy needs the phase restore')
  const directory = temporaryDirectory('large')
  try {
    return await withCluster(load, async (cluster) => {
      const run = new LargeRun(cluster, load, join(directory, 'large.backup'))
      for (const phase of ['record', ...phases] as const) await run[phase]()
      return table(['phase', 'seconds', 'CPU s', 'open files', 'anonymous MiB', 'disk MB', 'result'], run.rows)
    })
  } finally {
    removeDirectory(directory)
  }
}

class LargeRun {
  readonly rows: string[][] = []
  readonly #cluster: LocalCluster
  readonly #load: LargeLoad
  readonly #backupFile: string
  #messages = 0
  /** The size of the whole stream, as its retention counts it. */
  #streamBytes = 0
  /** The CPU time of the processes that have exited. */
  #exitedCpuMicros = 0

  constructor(cluster: LocalCluster, load: LargeLoad, backupFile: string) {
    this.#cluster = cluster
    this.#load = load
    this.#backupFile = backupFile
  }

  async record(): Promise<void> {
    const { target } = this.#cluster
    const { partitions, bytes, payload, topics } = this.#load
    await createStream(target, { name: STREAM, filters: [FILTER], partitions, retentionBytes: 2 ** 40 })
    const publishers = await openPublishers(target, this.#load, topics)
    this.#messages = Math.ceil(bytes / payload)
    await this.#measure('record', async () => {
      await publish(publishers, this.#messages)
      return `${((bytesWritten(target.pid) ?? Number.NaN) / bytes).toFixed(2)} bytes written per byte`
    })
    await publishers.close()
    this.#streamBytes = (await this.#status()).bytes
  }

  async restart(): Promise<void> {
    const cluster = this.#cluster
    const node = cluster.nodes[0]!
    this.#exitedCpuMicros += cluster.cpuMicros()
    await cluster.kill(node)
    await this.#measure('start after kill -9', async () => {
      cluster.relaunch(node)
      await cluster.untilReady()
      return `${count((await this.#status()).messages)} messages`
    })
  }

  lookup(): Promise<void> {
    const { topics } = this.#load
    const wanted = Math.min(LOOKUP_MESSAGES, Math.floor(this.#messages / topics / 2))
    if (wanted === 0) throw new Error('The phase lookup needs two messages per topic: raise --bytes')
    return this.#measure('lookup', async () => {
      const medianMs = async (expected: number, topicAt: (device: number) => string) => {
        const times: number[] = []
        for (let i = 0; i < LOOKUPS; i++) {
          const topic = topicAt(Math.floor((i * topics) / LOOKUPS))
          const beganMs = performance.now()
          const found = await lastTopics(this.#cluster.target, STREAM, topic, wanted)
          times.push(performance.now() - beganMs)
          if (found.length !== expected || found.some((each) => each !== topic))
            throw new Error(`The query for ${topic} returned ${found.length} messages, on ${[...new Set(found)]}`)
        }
        return formatNumber(medianOf(times))
      }
      const present = await medianMs(wanted, topicOf)
      // A topic without messages is the worst case, because the query visits the index of every segment.
      const absent = await medianMs(0, (device) => `${topicOf(device)}/absent`)
      return `${present} ms for a topic's last ${wanted}, ${absent} ms for a topic without messages`
    })
  }

  backup(): Promise<void> {
    return this.#measure('backup', () => this.#runCommand('backup'))
  }

  shrink(): Promise<void> {
    return this.#measure('halve the retention', () => this.#halve())
  }

  async delete(): Promise<void> {
    const { bytes } = await this.#status()
    await this.#measure('delete', async () => {
      await this.#change('DELETE')
      return await this.#untilFree(0, bytes)
    })
  }

  async restore(): Promise<void> {
    await this.#measure('restore', () => this.#runCommand('restore'))
    const { messages } = await this.#status()
    if (messages !== this.#messages) throw new Error(`${messages} of ${this.#messages} messages were restored`)
  }

  /** Copies half of the stream, because three whole copies would need more disk space than any other phase. */
  async copy(): Promise<void> {
    rmSync(this.#backupFile, { force: true })
    log(`halving the stream before the copy: ${await this.#halve()}`)
    await this.#measure('copy half to two new nodes', async () => {
      const { live } = await copyToNewNodes(this.#cluster, { rate: 200, payload: 1024 })
      return `live acknowledgements: p99 ${formatNumber(live.p99Ms)} ms, ${live.failed} failed`
    })
  }

  /** Runs a phase and logs its row. Open files and memory are the peaks of any node, and the CPU time is their sum. */
  async #measure(name: string, work: () => Promise<string>): Promise<void> {
    const cluster = this.#cluster
    const peak = { files: 0, mib: 0 }
    const sample = () => {
      for (const { child } of cluster.running) {
        const { files, mib } = usageOf(child.pid)
        Object.assign(peak, { files: Math.max(peak.files, files), mib: Math.max(peak.mib, mib) })
      }
    }
    const cpu = () => cluster.cpuMicros() + this.#exitedCpuMicros
    const before = { ms: performance.now(), cpu: cpu() }
    const sampler = setInterval(sample, SAMPLE_MS)
    const result = await work().finally(() => clearInterval(sampler))
    const seconds = [(performance.now() - before.ms) / 1_000, (cpu() - before.cpu) / 1e6].map(formatNumber)
    sample()
    const ranges = (await cluster.ranges.list()).filter(({ service }) => service === 'stream').length
    const sizes = [peak.files, peak.mib, directoryBytes(cluster.target.directory!) / 1e6].map(count)
    this.rows.push([name, ...seconds, ...sizes, `${result}; stream ranges: ${ranges}`])
    log(this.rows.at(-1)!.join('  '))
  }

  #runCommand(name: 'backup' | 'restore'): Promise<string> {
    return runFlockmq([name, this.#backupFile, '--api', this.#url], this.#load.checkout)
  }

  async #halve(): Promise<string> {
    const retentionBytes = Math.floor(this.#streamBytes / 2)
    await this.#change('PUT', { retentionBytes })
    await until('the oldest messages have expired', async () => (await this.#status()).bytes <= retentionBytes)
    return await this.#untilFree(retentionBytes, this.#streamBytes - retentionBytes)
  }

  async #untilFree(keptBytes: number, deletedBytes: number): Promise<string> {
    const isFree = await untilFree(this.#cluster, keptBytes, deletedBytes)
    return isFree ? 'the space is free' : 'MISSED: the space is not free'
  }

  async #change(method: 'PUT' | 'DELETE', body?: object): Promise<void> {
    const content = body && { headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) }
    const response = await fetch(`${this.#url}/api/v1/tenants/default/streams/${STREAM}`, { method, ...content })
    const text = await response.text()
    if (!response.ok) throw new Error(`Cannot change the stream ${STREAM}: ${response.status} ${text}`)
  }

  #status(): Promise<{ messages: number; bytes: number }> {
    return verifyRecorded(this.#cluster.target, STREAM, this.#messages)
  }

  get #url(): string {
    const { host, apiPort } = this.#cluster.target
    return `http://${host}:${apiPort}`
  }
}

/** Returns a process's open files, including sockets, and its anonymous memory. Both are 0 once it has exited. */
function usageOf(pid: number): { files: number; mib: number } {
  try {
    const kib = /^RssAnon:\s+(\d+) kB/m.exec(readFileSync(`/proc/${pid}/status`, 'latin1'))?.[1] ?? 0
    return { files: readdirSync(`/proc/${pid}/fd`).length, mib: Number(kib) / 1024 }
  } catch {
    return { files: 0, mib: 0 }
  }
}
