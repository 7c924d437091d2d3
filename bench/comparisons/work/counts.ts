/** Counts what a build does per message and per connection, and compares that with the recorded counts. */
import { readFileSync, writeFileSync } from 'node:fs'
import { LOADS } from './loads.ts'
import type { Work } from './protocol.ts'
import { SteppedNode } from './stepped-node.ts'

const RECORD = new URL('recorded.json', import.meta.url)
const TOLERANCE = 0.1

/**
 * `slack` is a change of a load's total that is never reported. A periodic task can fall into one load or the next, and
 * some loads write nothing else.
 */
export const MEASURES = {
  allocatedBytes: { slack: 0, of: (work: Work) => work.heapBytes + work.bufferBytes },
  operations: { slack: 0, of: (work: Work) => Object.values(work.operations).reduce((sum, each) => sum + each, 0) },
  writes: { slack: 2, of: (work: Work) => work.writes },
  writtenBytes: { slack: 4_096, of: (work: Work) => work.writtenBytes },
}
export type Measure = keyof typeof MEASURES
export const measures = Object.keys(MEASURES) as Measure[]

/** Each measure is divided by `units`, the load's number of messages, connections or seconds. */
export type Counts = Record<string, Record<Measure | 'units', number>>
export type Works = Map<string, Work & { units: number }>

/** @param samples whether to sample the allocations of each function */
export async function runLoads(program: string, { loads = LOADS, samples = false } = {}): Promise<Works> {
  await using node = new SteppedNode(program)
  await node.ready()
  const works: Works = new Map()
  for (const [i, load] of loads.entries()) {
    await load(node, `load${i}`, async (name, units, part) => {
      works.set(name, { ...(await node.count(part, samples)), units })
    })
  }
  return works
}

export function countsOf(works: Works): Counts {
  const row = (work: Work, units: number) =>
    Object.fromEntries(measures.map((name) => [name, Number((MEASURES[name].of(work) / units).toPrecision(4))]))
  return Object.fromEntries(
    [...works].map(([name, work]) => [name, { units: work.units, ...row(work, work.units) } as Counts[string]]),
  )
}

export function recordedCounts(): Counts {
  return JSON.parse(readFileSync(RECORD, 'utf8'))
}

export function recordCounts(counts: Counts): void {
  writeFileSync(RECORD, `${JSON.stringify(counts, null, 2)}\n`)
}

/** Describes each count that is more than a tenth above or below its record. */
export function deviations(counts: Counts, recorded: Counts): string[] {
  return Object.keys({ ...recorded, ...counts }).flatMap((load) => {
    const [now, before] = [counts[load], recorded[load]]
    if (now === undefined || before === undefined) return `${load}: ${now ? 'has no record' : 'did not run'}`
    return measures.flatMap((name) => {
      const change = now[name] - before[name]
      if (Math.abs(change) <= Math.max(TOLERANCE * before[name], MEASURES[name].slack / now.units)) return []
      return `${load}: ${name} ${change > 0 ? 'rose' : 'fell'} from ${before[name]} to ${now[name]}`
    })
  })
}
