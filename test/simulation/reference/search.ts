/** Runs the programs of many seeds, collects the differences by kind, and shrinks them. */
import { THRESHOLD_DEFAULTS, type ThresholdName } from '../../../src/domain/thresholds.ts'
import { drawProgram, drawShape } from './generate.ts'
import type { Difference, History } from './model/history.ts'
import type { Case, Program } from './program.ts'
import { type Outcome, runProgram } from './runner.ts'
import { plainerPrograms, shorterPrograms, shrink, withoutParts } from './shrink.ts'
import type { Shape, Target } from './targets/target.ts'
import type { Venue } from './targets/venue.ts'
import { LIMITS } from './thresholds.ts'

export interface Finding extends Case {
  seed: number
  index: number
  difference: Difference
}

export interface Report {
  programs: number
  /** For each kind of difference, its first occurrence in each program. */
  findings: Map<string, Finding[]>
  /** The numbers of programs with a difference that a stated limit or a broken statement explains. */
  excused: Record<string, number>
  /** The numbers of programs in which the checker has used each of its own excuses. */
  excusedByChecker: Record<string, number>
  crossings: Record<string, number>
}

/** Ends the kind of a difference in a program that had a broadcast to persistent sessions. */
export const BROADCAST = ', with a broadcast'

export const PLAIN_SHAPE: Shape = { nodes: 1, workers: 0, diskMs: 5, clientMs: 5, thresholds: {} }

export const newReport = (): Report => ({
  programs: 0,
  findings: new Map(),
  excused: {},
  excusedByChecker: {},
  crossings: {},
})

/** Runs one program, and counts what it crossed. A difference that a crossed limit explains is counted, and left out. */
export async function judge(
  venue: Venue,
  target: Target,
  { shape, program }: Case,
  report = newReport(),
): Promise<Outcome> {
  const before = await target.crossings()
  const isExpected = (kind: string, history: History) => !!(venue.isKnown?.(kind) || venue.explain?.(history))
  const outcome = await runProgram(target, program, { ...venue.conditions(shape), isExpected })
  const { history, differences, excuses } = outcome
  for (const excuse of excuses) report.excusedByChecker[excuse] = (report.excusedByChecker[excuse] ?? 0) + 1
  const limits: ThresholdName[] = []
  for (const [name, count] of Object.entries(await target.crossings()) as [ThresholdName, number][]) {
    report.crossings[name] = (report.crossings[name] ?? 0) + count - before[name]!
    if (count > before[name]! && name in LIMITS) limits.push(name)
  }
  report.programs++
  const isBroadcast = (await target.crossings()).broadcastSessionsMax !== before.broadcastSessionsMax
  const excuseOf = ({ kind }: Difference) =>
    venue.explain?.(history) ?? limits.find((name) => LIMITS[name]!.includes(kind))
  for (const excuse of new Set(differences.flatMap((each) => excuseOf(each) ?? [])))
    report.excused[excuse] = (report.excused[excuse] ?? 0) + 1
  const unexplained = differences.filter((each) => excuseOf(each) === undefined)
  return {
    ...outcome,
    differences: unexplained.map((each) => (isBroadcast ? { ...each, kind: each.kind + BROADCAST } : each)),
  }
}

/** Runs a seed's programs one after another on its cluster, each in its own tenant. Returns the last one. */
export async function runSeed(venue: Venue, seed: number, programs: number, report: Report): Promise<Case & Outcome> {
  const shape = venue.isPlain ? PLAIN_SHAPE : (venue.shapeOf ?? drawShape)(seed)
  return await using(venue, shape, seed, async (target) => {
    for (let index = 1; ; index++) {
      const program = drawProgram(seed, index, venue)
      const outcome = await judge(venue, target, { shape, program }, report).catch((cause: Error) => {
        throw new Error(`Program ${index} of seed ${seed} failed: ${cause.message}`, { cause })
      })
      for (const difference of new Map(outcome.differences.toReversed().map((each) => [each.kind, each])).values()) {
        const findings = report.findings.get(difference.kind) ?? []
        report.findings.set(difference.kind, [...findings, { seed, index, shape, program, difference }])
      }
      if (index === programs) return { shape, program, ...outcome }
    }
  })
}

export async function using<T>(
  venue: Venue,
  shape: Shape,
  seed: number,
  act: (target: Target) => Promise<T>,
): Promise<T> {
  const target = await venue.open(shape, seed)
  return await act(target).finally(() => target.close())
}

/** Runs a program until it shows a difference that passes the test. Each run has another timing. */
export async function provoke(
  venue: Venue,
  target: Target,
  given: Case,
  isWanted: (difference: Difference) => boolean,
  tries: number,
): Promise<Outcome | null> {
  for (let i = 0; i < tries; i++) {
    const outcome = await judge(venue, target, given)
    if (outcome.differences.some(isWanted)) return outcome
  }
  return null
}

/** Returns a small case that shows the same kind of difference, or the given one if that is too rare to repeat. */
export async function shrinkCase(venue: Venue, given: Case, kind: string, triesMax: number): Promise<Case> {
  let tries = triesMax
  const shows = async (target: Target, each: Case, count = tries) =>
    (await provoke(venue, target, each, (difference) => difference.kind === kind, count)) !== null
  // A smaller program must fail twice, or luck would lead to one that hardly ever fails.
  const fails = async (target: Target, each: Case) => (await shows(target, each)) && (await shows(target, each))
  const shrinkProgram = ({ shape, program }: Case, smaller: (program: Program) => Program[]) =>
    using(venue, shape, 1, async (target) => {
      // The more often a program fails, the fewer runs show that a smaller one does not.
      let hits = 0
      for (let i = 0; i < triesMax; i++) hits += Number(await shows(target, { shape, program }, 1))
      tries = Math.min(triesMax, Math.ceil((2 * triesMax) / hits))
      if (hits === 0 && program === given.program) return { shape, program }
      return { shape, program: await shrink(program, smaller, (each) => fails(target, { shape, program: each })) }
    })
  const { program } = await shrinkProgram(given, shorterPrograms)
  const failsOn = (shape: Shape) => using(venue, shape, 1, (target) => fails(target, { shape, program }))
  if (program === given.program && !(await failsOn(given.shape))) return { shape: given.shape, program }
  const shape = venue.isPlain ? given.shape : await shrink(given.shape, plainerShapes, failsOn)
  return await shrinkProgram({ shape, program }, plainerPrograms)
}

function plainerShapes(shape: Shape): Shape[] {
  const small = Object.entries(shape.thresholds).filter(
    ([name, value]) => value !== THRESHOLD_DEFAULTS[name as ThresholdName],
  )
  return [
    ...(shape.workers > 0 ? [{ ...shape, workers: 0 } as const] : []),
    ...(shape.diskMs !== PLAIN_SHAPE.diskMs ? [{ ...shape, diskMs: PLAIN_SHAPE.diskMs }] : []),
    ...(shape.clientMs !== PLAIN_SHAPE.clientMs ? [{ ...shape, clientMs: PLAIN_SHAPE.clientMs }] : []),
    ...(shape.nodes > 1 ? [{ ...shape, nodes: 1 } as const] : []),
    ...[...(small.length > 1 ? [[]] : []), ...withoutParts(small)].map((kept) => ({
      ...shape,
      thresholds: Object.fromEntries(kept),
    })),
  ]
}
