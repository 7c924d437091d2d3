/** Runs the same programs on two builds in simulated time, and finds what the newer one delivers later or never. */
import { drawProgram, drawShape } from '../generate.ts'
import type { History } from '../model/history.ts'
import type { Case, Program } from '../program.ts'
import { type Outcome, runProgram } from '../runner.ts'
import { using } from '../search.ts'
import type { Shape, Target } from '../targets/target.ts'
import type { Venue } from '../targets/venue.ts'
import { type Wait, waitsOf } from './waits.ts'

/** A wait is much longer if it exceeds the older build's by this factor, and then by this time. */
const LATER_FACTOR = 1.5
const LATER_MS = 200

/** The share of the programs that have each load. */
const LOAD_SHARE = 0.25

export interface Regression {
  /** Such as "lost will" or "later response to a subscribe". */
  kind: string
  /** The longest wait on the older build, and the shortest on the newer one. */
  older: Wait
  newer: Wait
}

export interface IntendedChange {
  name: string
  /** @param history the run on the newer build */
  explains(regression: Regression, history: History): boolean
}

export interface Compared extends Case {
  /** The first run on each build. */
  older: Outcome
  newer: Outcome
  regressions: Regression[]
}

export interface Builds {
  older: Venue
  newer: Venue
  /** Each run has another timing. Something is a regression only if it is one in this many runs of both builds. */
  tries: number
  intended: readonly IntendedChange[]
}

export class RegressionSearch {
  /** The number of deliveries and responses that each intended change has explained. */
  readonly explained: Record<string, number>
  /** The number of deliveries and responses that were compared. */
  compared = 0
  readonly #builds: Builds

  constructor(builds: Builds) {
    this.#builds = builds
    this.explained = Object.fromEntries(builds.intended.map(({ name }) => [name, 0]))
  }

  runSeed(seed: number, programs: number): Promise<Compared[]> {
    const { older, newer } = this.#builds
    const scope = { ...newer, loadShare: LOAD_SHARE }
    const drawn = Array.from({ length: programs }, (_, i) => drawProgram(seed, i + 1, scope))
    return this.run((older.shapeOf ?? drawShape)(seed), seed, drawn)
  }

  /** Runs the programs one after another on one cluster of each build. */
  run(shape: Shape, seed: number, programs: Program[]): Promise<Compared[]> {
    return using(this.#builds.older, shape, seed, (older) =>
      using(this.#builds.newer, shape, seed, async (newer) => {
        const results: Compared[] = []
        for (const [i, program] of programs.entries()) {
          const compared = await this.#compare(older, newer, { shape, program }).catch((cause: Error) => {
            throw new Error(`Program ${i + 1} of seed ${seed} failed: ${cause.message}`, { cause })
          })
          results.push(compared)
        }
        return results
      }),
    )
  }

  async #compare(olderTarget: Target, newerTarget: Target, given: Case): Promise<Compared> {
    const conditions = this.#builds.newer.conditions(given.shape)
    const runBoth = async () => ({
      older: await runProgram(olderTarget, given.program, conditions),
      newer: await runProgram(newerTarget, given.program, conditions),
    })
    const first = await runBoth()
    const newerWaits = waitsOf(first.newer)
    const pairs = [...waitsOf(first.older).values()].filter(({ name }) => newerWaits.has(name))
    this.compared += pairs.length
    let regressions = pairs
      .flatMap((older) => regressionOf(older, newerWaits.get(older.name)!))
      .filter((each) => !this.#explain(each, first.newer.history))
    for (let run = 1; run < this.#builds.tries && regressions.length > 0; run++) {
      const again = await runBoth()
      const [olderAgain, newerAgain] = [waitsOf(again.older), waitsOf(again.newer)]
      regressions = regressions.flatMap((each) => {
        const [older, newer] = [olderAgain.get(each.older.name), newerAgain.get(each.older.name)]
        if (older === undefined || newer === undefined || regressionOf(older, newer).length === 0) return []
        return regressionOf(
          older.ms > each.older.ms ? older : each.older,
          newer.ms < each.newer.ms ? newer : each.newer,
        )
      })
    }
    return { ...given, ...first, regressions }
  }

  #explain(regression: Regression, history: History): boolean {
    const change = this.#builds.intended.find(({ explains }) => explains(regression, history))
    if (change !== undefined) this.explained[change.name]!++
    return change !== undefined
  }
}

/** A faster build lets a program send sooner, so a longer wait counts only if it also ends later. */
function regressionOf(older: Wait, newer: Wait): Regression[] {
  const isWorse = older.hasArrived && newer.ms > LATER_FACTOR * older.ms + LATER_MS && newer.endMs > older.endMs
  const isLost = !newer.hasArrived && (newer.ms === Infinity || !newer.what.startsWith('response'))
  return isWorse ? [{ kind: `${isLost ? 'lost' : 'later'} ${newer.what}`, older, newer }] : []
}

export function describeRegression({ kind, older, newer }: Regression): string {
  const now = newer.ms === Infinity ? 'never' : `${newer.hasArrived ? '' : 'not '}after ${Math.round(newer.ms)} ms`
  return `${kind}: ${newer.name} came after ${Math.round(older.ms)} ms, and now comes ${now}`
}
