/** Compares a cluster in the middle of an upgrade with the release alone. README.md defines "worse". */
import type { Installation } from '../../compat/installation.ts'
import type { Release } from '../../compat/release.ts'
import { drawProgram, drawShape } from './generate.ts'
import type { Difference } from './model/history.ts'
import type { Case } from './program.ts'
import { BROADCAST, type Finding, judge, newReport, type Report, using } from './search.ts'
import { processTarget, processVenue } from './targets/processes.ts'
import type { Target } from './targets/target.ts'
import type { Venue } from './targets/venue.ts'

export const MIXED_RELEASE: Release = '5243c3a9'

/** The thresholds that a mixed cluster lowers. The others keep their defaults on all nodes. */
const SHARED_THRESHOLDS = ['broadcastSessionsMax', 'broadcastCleanSessionsMax', 'broadcastSlice']

/**
 * Three nodes of the release with their gates held, of which `count` are upgraded. By default, consecutive seeds upgrade
 * one, two and three nodes. The seed also chooses the nodes.
 */
export function mixedVenue(release: Installation, waitMsMax: number, count?: number): Venue {
  return {
    ...processVenue(waitMsMax),
    shapeOf: (seed) => {
      const shape = drawShape(seed)
      const shared = Object.entries(shape.thresholds).filter(([name]) => SHARED_THRESHOLDS.includes(name))
      return { ...shape, nodes: 3, thresholds: Object.fromEntries(shared) }
    },
    open: (shape, seed) => {
      const length = Math.min(shape.nodes, count ?? 1 + (seed % 3))
      const upgraded = Array.from({ length }, (_, i) => (Math.floor(seed / 3) + i) % shape.nodes)
      return processTarget(shape, { release, upgraded })
    },
  }
}

/** A difference of the mixed cluster, of a kind that the release alone showed in no run of the same program. */
export interface Suspect extends Finding {
  /** Whether the mixed cluster showed it in a second run. */
  isRepeated: boolean
}

/** The first difference of each kind in one run of a program. */
type Kinds = Map<string, Difference>

export class Comparison {
  /** The numbers of programs whose first run had a difference: of any kind, and of each kind. */
  readonly counts: Record<string, { release: number; mixed: number }> = { any: { release: 0, mixed: 0 } }
  /** Counts the first runs on the mixed cluster. */
  readonly report = newReport()
  readonly suspects: Suspect[] = []
  readonly #releaseKinds = new Set<string>()
  readonly #mixed: Venue
  readonly #release: Venue
  readonly #tries: number

  constructor(mixed: Venue, release: Venue, tries: number) {
    this.#mixed = mixed
    this.#release = release
    this.#tries = tries
  }

  /** Real timing varies, so a single occurrence does not count if the release showed its kind in another program. */
  get worse(): Suspect[] {
    return this.suspects.filter(({ isRepeated, difference }) => isRepeated || !this.#releaseKinds.has(difference.kind))
  }

  /** Both clusters run each program at the same time, so that they have the same load beside them. */
  async runSeed(seed: number, programs: number): Promise<void> {
    const shape = (this.#mixed.shapeOf ?? drawShape)(seed)
    await using(this.#release, shape, seed, (release) =>
      using(this.#mixed, shape, seed, async (mixed) => {
        for (let index = 1; index <= programs; index++) {
          const given = { shape, program: drawProgram(seed, index, this.#mixed) }
          const suspects = await this.#compare(mixed, release, given).catch((cause: Error) => {
            throw new Error(`Program ${index} of seed ${seed} failed: ${cause.message}`, { cause })
          })
          this.suspects.push(...suspects.map((each) => ({ seed, index, ...given, ...each })))
        }
      }),
    )
  }

  async #compare(mixed: Target, release: Target, given: Case): Promise<Pick<Suspect, 'difference' | 'isRepeated'>[]> {
    const runBoth = async (report?: Report) => {
      const both = await Promise.all([
        kindsOf(this.#mixed, mixed, given, report),
        kindsOf(this.#release, release, given),
      ])
      for (const kind of both[1].keys()) this.#releaseKinds.add(kind)
      return both
    }
    const [inMixed, inRelease] = await runBoth(this.report)
    this.#count('mixed', inMixed)
    this.#count('release', inRelease)
    let onlyMixed = [...inMixed.values()].filter(({ kind }) => !inRelease.has(kind))
    const repeated = new Set<string>()
    for (let run = 1; run < this.#tries && onlyMixed.length > 0; run++) {
      const [againInMixed, againInRelease] = await runBoth()
      for (const kind of againInMixed.keys()) repeated.add(kind)
      onlyMixed = onlyMixed.filter(({ kind }) => !againInRelease.has(kind))
    }
    return onlyMixed.map((difference) => ({ difference, isRepeated: repeated.has(difference.kind) }))
  }

  #count(cluster: 'release' | 'mixed', kinds: Kinds): void {
    for (const kind of kinds.size > 0 ? ['any', ...kinds.keys()] : []) {
      this.counts[kind] ??= { release: 0, mixed: 0 }
      this.counts[kind][cluster]++
    }
  }
}

/** The release does not report its broadcasts, so the kinds are compared without that suffix. */
async function kindsOf(venue: Venue, target: Target, given: Case, report?: Report): Promise<Kinds> {
  const { differences } = await judge(venue, target, given, report)
  const plain = differences.map((each) => ({ ...each, kind: each.kind.replace(BROADCAST, '') }))
  return new Map(plain.toReversed().map((each) => [each.kind, each]))
}
