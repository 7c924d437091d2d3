import { seededRandom } from '../../../src/base/time/clock.ts'

export class Dice {
  readonly #random: ReturnType<typeof seededRandom>

  constructor(...seeds: number[]) {
    this.#random = seededRandom(seeds.reduce((sum, seed) => Math.imul(sum ^ (sum >>> 15), 0x9e3779b1) + seed, 1) >>> 0)
  }

  readonly float = (): number => this.#random.float()
  chance = (share: number): boolean => this.float() < share
  between = (min: number, max: number): number => min + this.#random.below(max - min + 1)
  pick = <T>(...choices: T[]): T => choices[this.#random.below(choices.length)]!
}
