/** An upgraded cluster runs with the feature gates of its old release for as long as the gates are held. */
import { expect, test } from 'vitest'
import { GATE_RELEASES, gatesOfRelease } from '../../../src/cluster/feature-gates.ts'
import { fewerInCi } from '../../suite/long.ts'
import { run } from './run.ts'

const RELEASED = GATE_RELEASES.slice(0, -1).map((release, index) => [release, index + 1] as const)

test.each(fewerInCi(RELEASED.toReversed()))(
  'the guarantees hold with only the gates of %s, seed %i',
  async (release, seed) => {
    const meanMs = { crash: 4_000, transfer: 2_000, split: 3_000 }
    const { counts, gates } = await run(seed, { release, nodes: 3, durationMs: 5_000, meanMs })
    expect(gates).toEqual(gatesOfRelease(release).sort())
    expect(counts['published 1 accepted']).toBeGreaterThan(10)
    expect(counts.received).toBeGreaterThan(50)
  },
)
