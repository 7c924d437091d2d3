/** `streams disk`: write amplification, disk use, open files and memory while a stream runs far beyond its retention. */
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { bytesWritten, directoryBytes } from '../../harness/generator/disk-cost.ts'
import { count, formatNumber, medianOf, table } from '../../harness/report.ts'
import { createStream, verifyRecorded } from './api.ts'
import { fillJson } from './json-payload.ts'
import { FILTER, type Load, log, openPublishers, publish, rateOf, STREAM, sum, verdict, withCluster } from './load.ts'

export interface DiskLoad extends Load {
  topics: number
  bytes: number
  retention: number
  /** Sends telemetry as JSON instead of random bytes. */
  json?: boolean
}

const STEPS = 10
const SAMPLE_MS = 1_000
const GOALS = { written: { random: 3.2, json: 1.5 }, disk: 2, files: 1_000, memory: 1.25 }

export function measureDisk(load: DiskLoad): Promise<string> {
  return withCluster(load, async (cluster) => {
    const { target, nodes } = cluster
    const { partitions, retention, payload } = load
    await createStream(target, { name: STREAM, filters: [FILTER], partitions, retentionBytes: retention })
    const publishers = await openPublishers(target, { ...load, ...(load.json && { fill: fillJson }) }, load.topics)
    const acknowledged = () => publishers.acknowledged
    const written = () => sum(nodes.map(({ child }) => bytesWritten(child.pid) ?? Number.NaN)) / nodes.length
    const writtenBefore = written()
    const amplification = () => (written() - writtenBefore) / (acknowledged() * payload)
    const passed = () => sum(nodes.map(({ child }) => bytesPassed(child.pid))) / nodes.length
    const passedBefore = passed()
    const steps: { disk: number; files: number; rssMib: number[] }[] = []
    const rows: string[][] = []
    while (steps.length < STEPS) {
      const step = { disk: 0, files: 0, rssMib: [] as number[] }
      const sample = () => {
        step.disk = Math.max(step.disk, ...nodes.map((node) => directoryBytes(node.target.directory!)))
        step.files = Math.max(step.files, ...nodes.map(({ child }) => openFiles(child.pid)))
        step.rssMib.push(Math.max(...cluster.rssMib()))
      }
      const sampler = setInterval(sample, SAMPLE_MS)
      const messages = Math.ceil(load.bytes / STEPS / payload)
      const rate = await rateOf(cluster, acknowledged, () => publish(publishers, messages)).finally(() =>
        clearInterval(sampler),
      )
      sample()
      steps.push(step)
      const { bytes } = await verifyRecorded(target, STREAM, acknowledged())
      rows.push([
        ...[acknowledged() * payload, bytes, step.disk].map((each) => formatNumber(each / 1e6)),
        ...[amplification(), (passed() - passedBefore) / (acknowledged() * payload)].map((each) => each.toFixed(2)),
        ...[count(step.files), count(medianOf(step.rssMib))],
        ...[count(rate.perSecond), formatNumber(rate.cpuMicros)],
      ])
      log(rows.at(-1)!.join('  '))
    }
    await publishers.close()
    const rssMib = (from: number) => medianOf(steps.slice(from, from + 2).flatMap((step) => step.rssMib))
    const peakDisk = Math.max(...steps.map(({ disk }) => disk))
    const goals = [
      [
        'bytes written / payload bytes',
        ...verdict(amplification(), '<=', GOALS.written[load.json ? 'json' : 'random']),
      ],
      ['peak disk use / retention', ...verdict(peakDisk / retention, '<=', GOALS.disk)],
      ['open files, with the connections', ...verdict(Math.max(...steps.map(({ files }) => files)), '<=', GOALS.files)],
      ['RSS in the last fifth / in the second', ...verdict(rssMib(STEPS - 2) / rssMib(2), '<=', GOALS.memory)],
    ]
    const head = [
      'recorded MB',
      'kept MB',
      'peak disk MB',
      'written/byte',
      'in write calls',
      'open files',
      'RSS MiB',
      'messages/s',
      'CPU us/message',
    ]
    return `${table(head, rows)}\n\n${table(['per node', 'result', 'goal'], goals)}`
  })
}

/**
 * Returns the bytes that a process has passed to write calls, including those to sockets, or NaN without /proc.
 * `bytesWritten` overstates small overwrites such as LMDB's, because Linux counts the whole page cache folio for each.
 */
function bytesPassed(pid: number): number {
  if (!existsSync('/proc/self/io')) return Number.NaN
  return Number(/^wchar: (\d+)/m.exec(readFileSync(`/proc/${pid}/io`, 'latin1'))?.[1])
}

/** Returns NaN on a system without /proc. */
function openFiles(pid: number): number {
  return existsSync('/proc/self/fd') ? readdirSync(`/proc/${pid}/fd`).length : Number.NaN
}
