import { expect, test } from 'vitest'
import { seededRandom } from '../../../../src/base/time/clock.ts'
import { BurstCopier } from '../../../../src/mqtt/codec/index.ts'

test('copies the same bytes as Buffer.copy, in bursts and while the buffers change', () => {
  const random = seededRandom(1)
  const part = (offset: number) => Buffer.from(Array.from({ length: 1_000 }, () => random.below(256))).subarray(offset)
  const [sources, targets] = [
    [part(1), part(6)],
    [part(3), part(0)],
  ]
  const copier = new BurstCopier()
  for (let burst = 0; burst < 100; burst++) {
    const [source, target] = [sources[random.below(2)]!, targets[random.below(2)]!]
    for (let left = random.below(10); left > 0; left--) {
      const [start, length, offset] = [random.below(600), random.below(300), random.below(600)]
      const expected = Buffer.from(target)
      source.copy(expected, offset, start, start + length)
      copier.copy(source, start, start + length, target, offset)
      expect(target.equals(expected)).toBe(true)
    }
  }
})
